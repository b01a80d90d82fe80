//! Rehearses closing the publisher to writes, and checks that the subscriber can take them.
//!
//! A database is closed only if the stream moves all of it. Otherwise the applications that stay
//! there must keep writing.

mod logins;

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::identifier;
use walbraid_subscriber::store::streams::copies::list_others;
use walbraid_subscriber::store::{schema, streams, write_watches};

use super::obstacle::{CutoverObstacle, describe_refusal};
use super::roles;
use crate::command::init::reverse;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::SqlServer;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::writers;
use crate::servers::published::{ForeignSchemas, describe_search_path, locate_tables};
use crate::servers::publisher::relations::RelationList;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::table_sync::copy_targets::{self, list};
use crate::servers::write_gate::step::GateStep;
use crate::servers::write_gate::{self, GateState, OtherSession, WriteGate};
use crate::servers::write_watch;

/// Defines `listed`: the tables whose schemas and names are in `$1` and `$2`.
const WITH_LISTED: &str = "
WITH listed AS MATERIALIZED (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE ARRAY[nspname::text, relname::text] IN (
        SELECT ARRAY[space, name] FROM unnest($1::text[], $2::text[]) t (space, name)))";

/// The logins whose own setting overrides the database's, and whether it is for this database.
const EXEMPT_ROLES: &str = "
SELECT role, is_local FROM (
    SELECT DISTINCT ON (rolname) rolname::text AS role, setdatabase <> 0 AS is_local,
        split_part(one, '=', 2)::boolean AS is_read_only
    FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole
    JOIN pg_database d ON datname = current_database() AND setdatabase IN (0, d.oid),
        unnest(setconfig) one
    WHERE starts_with(one, 'default_transaction_read_only=') AND rolcanlogin
      AND has_database_privilege(r.oid, d.oid, 'CONNECT')
    ORDER BY rolname, setdatabase DESC) s
WHERE NOT is_read_only ORDER BY 1";

/// The database, its enabled subscriptions, and its job schedulers.
const BACKGROUND_WRITERS: &str = "
SELECT datname::text,
    ARRAY(SELECT subname::text FROM pg_subscription
          WHERE subdbid = d.oid AND subenabled ORDER BY 1),
    ARRAY(SELECT extname::text FROM pg_extension
          WHERE extname IN ('pgagent', 'pg_partman', 'timescaledb') ORDER BY 1)
FROM pg_database d WHERE datname = current_database()";

/// The roles of `$3` that may use one of the listed tables, also after SET ROLE.
const TABLE_USERS: &str = "
SELECT ARRAY(
    SELECT r.rolname::text FROM pg_roles r WHERE r.rolname = ANY ($3::text[]) AND EXISTS (
        SELECT FROM pg_roles g, listed l WHERE pg_has_role(r.oid, g.oid, 'MEMBER')
          AND has_any_column_privilege(g.oid, l.oid, 'SELECT, INSERT, UPDATE')))";

/// The result of the rehearsal.
pub(crate) struct GatePlan {
    /// The database is wholly published, and walbraid may close it.
    pub(crate) closes_publisher: bool,
    pub(crate) obstacles: Vec<CutoverObstacle>,
}

/// Finds the clients that could not follow a switch. If only a part of the database moves, the
/// roles that use none of that part stay.
pub(super) async fn find_locked_out(
    config: &Config,
    publisher: &Session,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let subscriber = Box::pin(session::subscriber(config, "walbraid cutover")).await?;
    let is_way_back = streams::is_reversal(&subscriber, &config.stream).await?;
    let mut found = roles::find_locked_out(publisher, &subscriber, is_way_back, operator).await?;
    if !found.is_empty() && find_unpublished(config, publisher).await?.is_some() {
        let (schemas, names) = list_replicated(config, publisher).await?;
        let logins = Vec::from_iter(found.iter().map(|one| one.name.clone()));
        let select = format!("{WITH_LISTED}{TABLE_USERS}");
        let row = (publisher.fetch_one(&select, &[&schemas, &names, &logins])).await?;
        let users: Vec<String> = row.get(0);
        found.retain(|one| users.contains(&one.name));
    }
    Ok(found)
}

/// The schemas and the names that the replicated tables have on the publisher.
async fn list_replicated(
    config: &Config,
    publisher: &Session,
) -> Result<(Vec<String>, Vec<String>), Stop> {
    let tables = copy_targets::replicated(config, publisher).await?;
    let tables = locate_tables(config, &tables).into_publisher_names();
    Ok(tables.into_iter().map(|one| (one.schema, one.name)).unzip())
}

/// Finds out whether the cutover closes the publisher, and who could still write. Changes nothing.
pub(super) async fn plan_closing(
    config: &Config,
    publisher: &Session,
    operator: &dyn Operator,
) -> Result<GatePlan, Stop> {
    // Without commands, a person stops the clients.
    let are_clients_held = config.cutover.pause.is_some() || !config.cutover.has_commands();
    let stay_open = |obstacles| {
        Ok(GatePlan {
            closes_publisher: false,
            obstacles,
        })
    };
    let refuse = |text| stay_open(vec![CutoverObstacle::new(ObstacleKind::Writes, "", text)]);
    if let Some(closure) = write_gate::read_closure(publisher).await? {
        return refuse(format!(
            "{}, so its clients are on another server. Switch back first, or reopen it with \
             `walbraid teardown` for that stream.",
            closure.describe("publisher")
        ));
    }
    if let Some(cause) = find_unpublished(config, publisher).await? {
        if !are_clients_held {
            return refuse(format!(
                "nothing would stop the clients' writes. The publisher must stay open, because \
                 {cause}. Set \"cutover.pause_command\"."
            ));
        }
        operator.report(&format!(
            "note      the cutover will not close the publisher to writes, because {cause}"
        ));
        return stay_open(Vec::new());
    }
    let mut gate = WriteGate::new(config, SqlServer::Publisher);
    if let Some(refusal) = gate.find_refusal(GateStep::Close, &config.stream).await? {
        let text = describe_refusal(refusal);
        if !are_clients_held {
            return refuse(text + " Otherwise set \"cutover.pause_command\".");
        }
        let text = text + " If you accept this, the publisher stays open.";
        let obstacle = CutoverObstacle::new(ObstacleKind::Writer, "publisher", text);
        return stay_open(vec![obstacle]);
    }
    let mut others = gate.list_sessions().await?;
    let mut obstacles = Box::pin(logins::rehearse(config, &mut gate, &others, operator)).await?;
    others.retain(|one| !one.can_be_ended);
    others.dedup_by(|one, other| one.role == other.role);
    obstacles.extend(others.iter().map(describe_session));
    obstacles.extend(find_other_writers(config, publisher, operator).await?);
    operator.report("checked   that the publisher can be closed to writes");
    Ok(GatePlan {
        closes_publisher: true,
        obstacles,
    })
}

/// Finds what would keep the subscriber read-only after a cutover or a promotion.
pub(crate) async fn check_target(config: &Config) -> Result<Vec<CutoverObstacle>, Stop> {
    let subscriber = Box::pin(session::subscriber(config, "walbraid cutover")).await?;
    let state = GateState::read(&subscriber).await.or_stop("subscriber")?;
    let mut texts = Vec::new();
    if write_gate::is_subscriber_read_only(config, &state).await? {
        let database = identifier(config.consumer.subscriber.connect.database());
        texts.push(format!(
            "the subscriber's sessions are read-only by default, so the application could not \
             write. Run ALTER DATABASE {database} SET default_transaction_read_only = off there."
        ));
    }
    if let Some(record) = &state.record {
        let mut gate = WriteGate::new(config, SqlServer::Subscriber);
        let refusal = gate.find_refusal(GateStep::Open, &record.stream).await?;
        texts.extend(refusal.map(describe_refusal));
    }
    let describe = |text: String| CutoverObstacle::new(ObstacleKind::ReadOnly, "", text);
    Ok(texts.into_iter().map(describe).collect())
}

/// Warns that the subscriber has other schema names. For a switch, that is an obstacle: no check
/// can see the applications' SQL, and a switch gives no time to change it.
pub(crate) fn check_schema_map(
    config: &Config,
    is_switch: bool,
    operator: &dyn Operator,
) -> Option<CutoverObstacle> {
    let text = describe_search_path(config.schema_map())?;
    if !is_switch {
        operator.report(&format!("warning   {text}"));
        return None;
    }
    let text = format!("{text} The switched clients would otherwise use other tables.");
    Some(CutoverObstacle::new(ObstacleKind::Schema, "map", text))
}

/// Marks the latest foreign writes to a closed subscriber. A failure is an obstacle, which the
/// operator can accept when the way back is urgent.
pub(crate) async fn check_watch(config: &Config) -> Vec<CutoverObstacle> {
    let describe = |stop: Stop| {
        let text = format!(
            "{}. Remove the cause, or compare the rows instead.",
            stop.message
        );
        CutoverObstacle::new(ObstacleKind::LateWrites, "watch", text)
    };
    Vec::from_iter(write_watch::check_writes(config).await.err().map(describe))
}

/// Lets the clients write to the subscriber after a safe promotion.
pub(crate) async fn open_subscriber(
    config: &Config,
    subscriber: &Session,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    write_watch::end_watch(config, subscriber).await?;
    if WriteGate::new(config, SqlServer::Subscriber)
        .reopen()
        .await?
    {
        operator.report(write_gate::OPENED_SUBSCRIBER);
    }
    write_gate::departure::unmark_subscriber(config, subscriber, operator).await;
    Ok(())
}

/// Finds the roles that could not write after a promotion, which has no publisher to compare with.
pub(crate) async fn check_promoted_roles(
    subscriber: &Session,
    foreign: &ForeignSchemas,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    note_closed_subscriber(subscriber, operator).await?;
    roles::find_read_only_writers(subscriber, foreign).await
}

/// Says how to run a remedy on a subscriber that a cutover has closed.
pub(super) async fn note_closed_subscriber(
    subscriber: &Session,
    operator: &dyn Operator,
) -> Result<(), Stop> {
    if write_gate::read_closure(subscriber).await?.is_some() {
        operator.report(
            "note      a cutover has closed the subscriber to writes. To run a statement there, \
             connect as an administrator, and begin with: SET default_transaction_read_only = off;",
        );
    }
    Ok(())
}

/// Names the data of the database that the stream does not move.
pub(crate) async fn find_unpublished(
    config: &Config,
    publisher: &Session,
) -> Result<Option<String>, Stop> {
    let partial = writers::list_partial(config, publisher, None).await?;
    if !partial.is_empty() {
        let tables = list(&partial);
        return Ok(Some(format!("the stream has only a part of {tables}")));
    }
    let relations = Box::pin(RelationList::read(config, publisher)).await?;
    // The rows of unlogged tables and of extensions have obstacles of their own.
    let outside = relations
        .list_left_behind()
        .filter(|one| !(one.is_unlogged || one.membership.is_some() || one.is_in_extension_schema));
    let outside = Vec::from_iter(outside.map(|one| &one.name));
    Ok((!outside.is_empty()).then(|| format!("the stream does not replicate {}", list(&outside))))
}

/// Finds the writers that the database's default does not stop.
async fn find_other_writers(
    config: &Config,
    publisher: &Session,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let row = publisher.fetch_one(BACKGROUND_WRITERS, &[]).await?;
    let (database, subscriptions, schedulers): (&str, Vec<&str>, Vec<&str>) =
        (row.get(0), row.get(1), row.get(2));
    let mut found = Vec::new();
    let mut add = |name: &str, text: String| {
        found.push(CutoverObstacle::new(ObstacleKind::Writer, name, text));
    };
    for exempt in publisher.fetch_all(EXEMPT_ROLES, &[]).await? {
        let role = identifier(exempt.get(0));
        let place = match exempt.get(1) {
            true => format!(" IN DATABASE {}", identifier(database)),
            false => String::new(),
        };
        let text = format!(
            "role {role} could write to the closed publisher, because of its own setting. Run \
             ALTER ROLE {role}{place} RESET default_transaction_read_only there."
        );
        add(exempt.get(0), text);
    }
    for name in subscriptions {
        let quoted = identifier(name);
        let text = format!(
            "subscription {quoted} would go on writing to the closed publisher. Run ALTER \
             SUBSCRIPTION {quoted} DISABLE there. After the switch, subscribe on the new server \
             with a new copy of its rows, or the changes in between are lost."
        );
        add(name, text);
    }
    for name in write_watches::list_foreign_origins(publisher).await? {
        let text = format!(
            "a tool with replication origin \"{name}\" could go on writing to the closed \
             publisher. Stop it, unless it writes to another database. Then accept this, or drop \
             the origin."
        );
        add(&name, text);
    }
    for name in list_incoming_streams(config, publisher).await {
        let text = format!(
            "stream \"{name}\" would go on writing to the closed publisher. Remove it with \
             `walbraid teardown` and its own configuration. After the switch, set it up for the \
             new server and resync its tables, or the changes in between are lost."
        );
        add(&name, text);
    }
    if !schedulers.is_empty() {
        operator.report(&format!(
            "note      jobs of {} that write will fail on the closed publisher; unless pg_cron \
             runs them, schedule them on the subscriber",
            list(&schedulers)
        ));
    }
    Ok(found)
}

/// The streams that apply to the publisher, apart from the reverse stream. A role that may not read
/// them finds none here, but the drain still finds their writes.
async fn list_incoming_streams(config: &Config, publisher: &Session) -> Vec<String> {
    let (Ok(Some(_)), Ok(back)) = (schema::version(publisher).await, reverse::configure(config))
    else {
        return Vec::new();
    };
    // The stream does not carry their rows, which reach the subscriber from their own origin.
    if config.consumer.replication.may_be_two_way() {
        return Vec::new();
    }
    let streams = list_others(publisher, &back.stream).await;
    streams.unwrap_or_default()
}

fn describe_session(session: &OtherSession) -> CutoverObstacle {
    let remedy = match session.is_superuser {
        true => "Only a superuser can end it. Disconnect it, or accept it if it does not write.",
        false => {
            "Grant pg_signal_backend to the role that ran init's script, or without one to \
             walbraid's role."
        }
    };
    let text = format!(
        "walbraid cannot end session {} of role {}, which could then write to the closed \
         publisher. {remedy}",
        session.pid,
        identifier(&session.role)
    );
    CutoverObstacle::new(ObstacleKind::Writer, &session.role, text)
}
