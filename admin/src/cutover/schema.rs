//! Reports schema differences as obstacles.

use tokio_postgres::Row;
use walbraid_catalog::{SchemaDifference, StepTiming};
use walbraid_consumer::ddl::DdlReport;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::operator::Operator;
use crate::options::diagnosis::ObstacleKind;
use crate::servers::copy_targets::list;
use crate::servers::ddl::reports;
use crate::servers::schema::{SchemaComparer, SchemaComparison};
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

const OTHER_TABLES: &str = "
SELECT n.nspname::text, c.relname::text
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relpersistence <> 't'
  AND n.nspname NOT IN ('walbraid', 'walbraid_ddl') AND c.oid NOT IN (SELECT unnest($1::oid[]))
ORDER BY 1, 2";

/// One obstacle for each difference between the two schemas, and for each unreplicated command that
/// the comparison cannot see.
pub(super) async fn obstacles(
    servers: &SchemaComparer,
    comparison: &SchemaComparison,
    scope: &CutoverScope<'_>,
    reports: Vec<DdlReport>,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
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
    let (compared, others): (Vec<_>, Vec<_>) = reports.into_iter().partition(|one| one.is_compared);
    if !found.is_empty() {
        for line in reports::describe(&compared, "note      ") {
            operator.report(&line);
        }
    }
    found.extend(others.iter().map(|report| {
        let text = format!("{report}. {}", reports::MANUAL_REMEDY);
        CutoverObstacle::new(ObstacleKind::Report, &report.object, text)
    }));
    found.extend(missing_settings(servers).await?);
    for object in servers.list_uncompared(comparison).await? {
        if object.is_missing {
            let text = format!("{object}. Create it there if the application needs it.");
            found.push(CutoverObstacle::new(
                ObstacleKind::Schema,
                object.name,
                text,
            ));
        } else {
            operator.report(&format!("note      {object}"));
        }
    }
    let rows = servers
        .publisher
        .query(OTHER_TABLES, &[&scope.on_publisher])
        .await
        .or_stop("publisher")?;
    let name = |row: &Row| TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1));
    let others = Vec::from_iter(rows.iter().map(name));
    if !others.is_empty() {
        operator.report(&format!(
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
