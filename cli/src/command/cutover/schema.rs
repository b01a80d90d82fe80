//! Reports schema differences as obstacles.

use std::collections::HashSet;

use walbraid_catalog::{ObjectKind, SchemaDifference, StepTiming};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use super::obstacle::CutoverObstacle;
use crate::args::diagnosis::ObstacleKind;
use crate::config::Config;
use crate::report::output::line;
use crate::servers::copy_targets::list;
use crate::servers::schema::SchemaComparer;
use crate::servers::session::OrStop;

/// This database's settings that change what an application's SQL means, each with the statement
/// that sets it. A list such as `search_path` is stored in SQL syntax.
const SETTINGS: &str = "
SELECT name, format('ALTER %s SET %s = %s',
    CASE setrole WHEN 0 THEN format('DATABASE %I', $1::text)
        ELSE format('ROLE %s IN DATABASE %I', setrole::regrole, $1::text) END,
    name, CASE name WHEN 'search_path' THEN value ELSE quote_literal(value) END)
FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) setting,
     split_part(setting, '=', 1) name, substr(setting, length(name) + 2) value
WHERE d.datname = current_database() AND name IN ('search_path', 'TimeZone') ORDER BY 2";

const TABLES: &str = "
SELECT n.nspname::text, c.relname::text
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relpersistence <> 't' AND n.nspname <> 'walbraid'
ORDER BY 1, 2";

/// One obstacle for each difference between the two schemas.
pub(super) async fn obstacles(config: &Config) -> Result<Vec<CutoverObstacle>, Stop> {
    let mut servers = SchemaComparer::open(config, "walbraid cutover").await?;
    let comparison = servers.compare(config).await?;
    let plan = comparison.plan(false);
    let obstacle = |difference: &SchemaDifference| {
        let object = &difference.object;
        let left = plan.left.iter().find(|(id, _)| id == object);
        let mut steps = plan.steps.iter().filter(|step| step.object == *object);
        let remedy = match (left, steps.next()) {
            (Some((_, remedy)), _) => {
                format!("`walbraid schema apply` leaves it as it is. {remedy}")
            }
            (None, Some(step)) if step.timing == StepTiming::Cutover => {
                format!(
                    "Once writes have stopped, run this on the subscriber: {};",
                    step.sql
                )
            }
            _ => "Run `walbraid schema apply`.".to_owned(),
        };
        CutoverObstacle::new(
            ObstacleKind::Schema,
            object.label(),
            format!("{difference}. {remedy}"),
        )
    };
    let mut found = Vec::from_iter(comparison.differences().iter().map(obstacle));
    found.extend(missing_settings(&servers).await?);
    let in_scope = comparison.source.of_kind(ObjectKind::Table);
    let in_scope = HashSet::<TableName>::from_iter(in_scope.filter_map(|one| one.table_name()));
    let rows = servers
        .publisher
        .query(TABLES, &[])
        .await
        .or_stop("publisher")?;
    let names = rows
        .iter()
        .map(|row| TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1)));
    let others = Vec::from_iter(names.filter(|name| !in_scope.contains(name)));
    if !others.is_empty() {
        line(format_args!(
            "note      neither replicated nor compared: {}",
            list(&others)
        ));
    }
    Ok(found)
}

async fn missing_settings(servers: &SchemaComparer) -> Result<Vec<CutoverObstacle>, Stop> {
    let database = servers
        .subscriber
        .query_one("SELECT current_database()::text", &[])
        .await;
    let database: String = database.or_stop("subscriber")?.get(0);
    let wanted = servers
        .publisher
        .query(SETTINGS, &[&database])
        .await
        .or_stop("publisher")?;
    let present = servers
        .subscriber
        .query(SETTINGS, &[&database])
        .await
        .or_stop("subscriber")?;
    let mut found = Vec::new();
    for row in &wanted {
        let (name, sql): (&str, &str) = (row.get(0), row.get(1));
        if present.iter().all(|other| other.get::<_, &str>(1) != sql) {
            let text =
                format!("the publisher's database sets {name}. Run this on the subscriber: {sql};");
            found.push(CutoverObstacle::new(ObstacleKind::Schema, name, text));
        }
    }
    Ok(found)
}
