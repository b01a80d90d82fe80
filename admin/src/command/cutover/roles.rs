//! Compares what the application's roles have outside the schema: memberships, attributes and
//! settings.
//!
//! No event trigger sees these, so they are never replicated. The remedies come in an order in
//! which no role ever has more access than on the publisher, and one round of them is enough.

mod catalog;
mod comparison;
mod defaults;
mod logins;
mod secrets;
mod settings;
#[cfg(test)]
mod tests;

use walbraid_schemas::Stop;

use self::catalog::RoleCatalog;
use self::comparison::RoleComparison;
use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::published::ForeignSchemas;
use crate::servers::session::Session;

/// The session's role, its database, and whether every role may connect to that.
const SESSION: &str = "
SELECT current_user::text, current_database()::text,
    has_database_privilege('public', current_database(), 'CONNECT'),
    quote_ident(current_database()) AS quoted_database";

/// The effect of a remedy, in the order in which the remedies must run.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum RemedyStep {
    Create,
    Restrict,
    Configure,
    Extend,
}

#[derive(Debug)]
struct RoleDifference {
    step: RemedyStep,
    /// The name for `--accept`.
    name: String,
    problem: String,
    /// `None` if no statement can make the subscriber equal.
    statement: Option<String>,
}

/// One obstacle for each difference. Logins get only a note, because they may differ on purpose
/// until the applications start again. [`find_locked_out`] is stricter.
pub(super) async fn obstacles(
    config: &Config,
    servers: &SchemaComparer,
    scope: &CutoverScope<'_>,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let (publisher, subscriber) = (&servers.publisher, &servers.subscriber);
    let source = publisher.fetch_one(SESSION, &[]).await?;
    let target = subscriber.fetch_one(SESSION, &[]).await?;
    if !source.get::<_, bool>(2) && target.get(2) {
        operator.report(
            "note      every role may connect to the subscriber's database, but not to the \
             publisher's. To restrict it, grant CONNECT there to walbraid's role and the clients' \
             roles, and then revoke it from PUBLIC.",
        );
    }
    let own: Vec<&str> = vec![source.get(0), target.get(0)];
    let database: &str = target.get(1);
    let source_roles = RoleCatalog::read(publisher, &own).await?;
    let target_roles = RoleCatalog::read(subscriber, &own).await?;
    let comparison = RoleComparison::new(&source_roles, &target_roles, servers.is_way_back);
    let names = comparison.list_compared();
    let defaults = defaults::compare(config, target.get("quoted_database")).await?;
    let mut wanted = settings::read(publisher, database, &names, &defaults.compared).await?;
    let mut present = settings::read(subscriber, database, &names, &defaults.compared).await?;
    // With a map, the publisher's search path would be wrong. The command says that instead.
    for settings in [&mut wanted, &mut present] {
        settings.retain(|one| scope.map.is_empty() || one.name != "search_path");
    }
    let (mut differences, mut notes) = settings::compare(&wanted, &present);
    differences.extend(defaults.differences);
    notes.extend(defaults.notes);
    differences.extend(comparison.list_differences());
    notes.extend(comparison.list_notes());
    for note in notes {
        operator.report(&format!("note      {note}"));
    }
    let mut found = order_remedies(differences);
    let source_logins = logins::read(publisher, &[]).await?;
    let target_logins = logins::read(subscriber, scope.foreign.names()).await?;
    let on_publisher = Some((&comparison, &source_logins));
    found.extend(logins::find_read_only(on_publisher, &target_logins));
    Ok(found)
}

/// One obstacle for each of the publisher's clients that could not connect to the subscriber.
pub(super) async fn find_locked_out(
    publisher: &Session,
    subscriber: &Session,
    is_way_back: bool,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let source = publisher.fetch_one(SESSION, &[]).await?;
    let target = subscriber.fetch_one(SESSION, &[]).await?;
    let own: Vec<&str> = vec![source.get(0), target.get(0)];
    let source_roles = RoleCatalog::read(publisher, &own).await?;
    let target_roles = RoleCatalog::read(subscriber, &own).await?;
    let comparison = RoleComparison::new(&source_roles, &target_roles, is_way_back);
    let wanted = logins::read(publisher, &[]).await?;
    let present = logins::read(subscriber, &[]).await?;
    let mut found = logins::find_locked_out(&comparison, &wanted, &present);
    let must_move = |name: &str| logins::is_client(&comparison, name, &wanted[name], &present);
    let clients = wanted
        .iter()
        .filter(|(name, login)| login.has_sessions || must_move(name));
    let clients = Vec::from_iter(clients.map(|(name, _)| name.as_str()));
    let missing = secrets::compare((publisher, subscriber), &clients, must_move, operator).await?;
    found.extend(missing);
    Ok(found)
}

/// One obstacle for each login that may write to a table, but is read-only by its own setting.
pub(super) async fn find_read_only_writers(
    subscriber: &Session,
    foreign: &ForeignSchemas,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let present = logins::read(subscriber, foreign.names()).await?;
    Ok(logins::find_read_only(None, &present))
}

fn order_remedies(mut differences: Vec<RoleDifference>) -> Vec<CutoverObstacle> {
    differences.sort_by_key(|one| one.step);
    let has_excess = (differences.iter()).any(|one| one.step == RemedyStep::Restrict);
    let describe = |one: RoleDifference| {
        let order = match has_excess && one.step == RemedyStep::Extend {
            true => "Restrict the roles first, as shown above. ",
            false => "",
        };
        let remedy = match one.statement {
            Some(sql) => format!("{order}Run this on the subscriber: {sql};"),
            None => "Give the role its privileges in another way.".to_owned(),
        };
        let text = format!("{}. {remedy}", one.problem);
        CutoverObstacle::new(ObstacleKind::Schema, one.name, text)
    };
    differences.into_iter().map(describe).collect()
}
