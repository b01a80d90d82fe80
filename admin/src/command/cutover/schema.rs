//! Reports schema differences as obstacles.

use walbraid_catalog::{SchemaDifference, StepTiming};
use walbraid_consumer::ddl::DdlReport;
use walbraid_schemas::Stop;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::ddl::reports;
use crate::schema::schema_diff::{SchemaComparer, SchemaComparison};

/// One obstacle for each difference between the two schemas, and for each unreplicated command that
/// the comparison cannot see.
pub(super) async fn obstacles(
    config: &Config,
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
            _ => (comparison.find_owner_remedy(object))
                .unwrap_or_else(|| "Run `walbraid schema apply`.".to_owned()),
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
    found.extend(super::database::obstacles(config, servers, scope, operator).await?);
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
    for object in comparison.source.objects.values() {
        if let Some(schema) = object.former_schema() {
            let text = format!(
                "{} keeps the publisher's schema name \"{schema}\". On the subscriber it fails, \
                 or uses the schema of that name. Accept this, and change it before the \
                 applications use it.",
                object.id
            );
            found.push(CutoverObstacle::new(ObstacleKind::Schema, "map", text));
        }
    }
    Ok(found)
}
