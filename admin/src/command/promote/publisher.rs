//! Refuses a promotion while the publisher shows signs of life, and closes it after one.
//!
//! This host may be the only one that cannot reach the publisher, so a growing topic counts too.

use std::time::Duration;

use walbraid_producer::log::reader::LaneEnd;
use walbraid_producer::log::survey::inspect_all;
use walbraid_schemas::{Stop, StopKind};

use super::APPLICATION;
use super::history::SubscriberStream;
use crate::command::cutover::gate::find_unpublished;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::SqlServer;
use crate::servers::session::{self, Session};
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::startup::same_database;
use crate::servers::write_gate::WriteGate;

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

/// Closes the publisher to writes if it answers. The promotion stands without that.
pub(super) async fn close_reachable(stream: &SubscriberStream, operator: &dyn Operator) {
    let config = &stream.config;
    if !config.sides.publisher {
        return;
    }
    let connection = tokio::time::timeout(PATIENCE, session::primary(config, APPLICATION));
    let Ok(Ok(publisher)) = connection.await else {
        return;
    };
    operator.report(&match close_whole(stream, &publisher).await {
        Ok(None) => "closed    the publisher to writes".to_owned(),
        Ok(Some(cause)) => format!("note      the publisher stays open to writes, because {cause}"),
        Err(stop) => format!(
            "failed    to close the publisher to writes: {}. Revoke the applications' access.",
            stop.message
        ),
    });
}

/// Returns the reason if the database must stay open.
async fn close_whole(
    stream: &SubscriberStream,
    publisher: &Session,
) -> Result<Option<String>, Stop> {
    let config = &stream.config;
    // The publisher's address may lead to the promoted server by now, or to a new one.
    let system = session::identify(config).await?.system_identifier;
    if system != stream.stream.publisher_system_identifier
        || same_database::is_same(publisher, &stream.sql).await?
    {
        return Ok(Some("\"publisher.url\" leads to another server".to_owned()));
    }
    let unpublished = find_unpublished(config, publisher).await?;
    if unpublished.is_none() {
        let mut gate = WriteGate::new(config, SqlServer::Publisher);
        gate.close(&[]).await?;
    }
    Ok(unpublished)
}
