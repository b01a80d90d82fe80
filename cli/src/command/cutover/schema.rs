//! Reports schema differences as obstacles.

use walbraid_catalog::{Difference, StepTiming};
use walbraid_schemas::Stop;

use super::obstacle::Obstacle;
use crate::args::diagnosis::ObstacleKind;
use crate::config::Config;
use crate::servers::schema::SchemaComparer;

/// One obstacle for each difference between the two schemas.
pub(super) async fn obstacles(config: &Config) -> Result<Vec<Obstacle>, Stop> {
    let mut servers = SchemaComparer::open(config, "walbraid cutover").await?;
    let comparison = servers.compare(config).await?;
    let plan = comparison.plan(false);
    let obstacle = |difference: &Difference| {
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
        Obstacle::new(
            ObstacleKind::Schema,
            object.label(),
            format!("{difference}. {remedy}"),
        )
    };
    Ok(comparison.differences().iter().map(obstacle).collect())
}
