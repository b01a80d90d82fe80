//! Refuses a promotion while the publisher shows signs of life.
//!
//! This host may be the only one that cannot reach the publisher, so a growing topic counts too.

use std::time::Duration;

use walbraid_producer::log::reader::LaneEnd;
use walbraid_producer::log::survey::inspect_all;
use walbraid_schemas::{Stop, StopKind};

use super::APPLICATION;
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session;
use crate::servers::startup::refusal::PATIENCE;

/// The topic must stand still for this long.
const QUIET_PERIOD: Duration = Duration::from_millis(1_200);

/// A producer that has lost its publisher gets this many periods to write what it has read.
const PERIODS_MAX: u32 = 8;

const USE_CUTOVER: &str = "To switch without loss, use \"walbraid cutover\". To stop before a \
    mistake, add --until. To promote anyway, add --force.";

pub(super) async fn refuse_reachable(config: &Config, operator: &dyn Operator) -> Result<(), Stop> {
    if !config.sides.publisher {
        operator
            .report("note      the publisher was not tried, because \"publisher.url\" is not set");
        return Ok(());
    }
    let stop = Stop::new(
        StopKind::Usage,
        "the publisher is reachable; nothing was changed",
    );
    match tokio::time::timeout(PATIENCE, session::publisher(config, APPLICATION)).await {
        Ok(Ok(_)) => Err(stop.hint(USE_CUTOVER)),
        Ok(Err(answer)) if answer.kind != StopKind::ServerUnreachable => Err(stop
            .detail(format!(
                "It answers, although with an error: {}.",
                answer.message
            ))
            .hint(USE_CUTOVER)),
        _ => Ok(()),
    }
}

/// Waits until the topic, which ended at `ends` a moment ago, has stopped growing.
pub(super) async fn await_last_record(config: &Config, mut ends: Vec<LaneEnd>) -> Result<(), Stop> {
    let count = |ends: &[LaneEnd]| ends.iter().map(|end| end.offsets.end).sum::<i64>();
    for _ in 0..PERIODS_MAX {
        tokio::time::sleep(QUIET_PERIOD).await;
        let before = count(&ends);
        ends = inspect_all(&config.producer.kafka, PATIENCE).await?;
        if count(&ends) == before {
            return Ok(());
        }
    }
    let message = "a producer is still writing to the topic; nothing was changed";
    Err(Stop::new(StopKind::Usage, message)
        .detail("The publisher may be running, or the producer is writing what it had read.")
        .hint(format!(
            "Try again when the producer has finished. {USE_CUTOVER}"
        )))
}
