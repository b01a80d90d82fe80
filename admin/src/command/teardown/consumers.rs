//! Refuses a teardown while the stream is consumed, on this database or on another one.
//!
//! A consumer that runs elsewhere shows that this database is a copy, also if the stream's location
//! is not recorded or is the same for both.

use std::time::Duration;

use walbraid_reader::log::client::SESSION_TIMEOUT_MS;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::holder::{self, Holder};
use walbraid_subscriber::store::streams::Stream;

use super::{TopicOwnership, whose_log};
use crate::config::Config;
use crate::operator::options::TeardownArgs;
use crate::servers::session::Session;
use crate::servers::subscriber::fan_out;
use crate::stream::stream_state::poll_within;

/// The time that the brokers get to remove a member whose session has expired.
const EXPIRY_MARGIN_MS: u64 = 3_000;
const GROUP_POLL: Duration = Duration::from_millis(500);

/// Fails if a consumer of the configured group runs without holding a lane in this database. Kafka
/// lists a crashed consumer until its session expires, so this waits that long. A user who may not
/// describe the group is not refused.
pub(super) async fn refuse_consumed_elsewhere(
    config: &Config,
    options: &TeardownArgs,
    subscriber: &Session,
    stream: &Stream,
) -> Result<(), Stop> {
    let mut config = config.clone();
    config.producer.kafka.topic.clone_from(&stream.topic);
    let (roster, group) = (
        fan_out::roster(&config),
        config.consumer.kafka.group_id.clone(),
    );
    let timeout = config.consumer.kafka.properties.get("session.timeout.ms");
    let timeout_ms = timeout.and_then(|value| value.parse::<u32>().ok());
    let timeout_ms = timeout_ms.map_or(SESSION_TIMEOUT_MS, u64::from);
    let timeout = Duration::from_millis(timeout_ms + EXPIRY_MARGIN_MS);
    let emptied = poll_within(timeout, GROUP_POLL, async || {
        if !roster.has_consumer(&group).await.unwrap_or(false) {
            return Ok(Some(()));
        }
        refuse_consumed(subscriber, stream).await.map(|()| None)
    });
    if emptied.await?.is_some() {
        return Ok(());
    }
    // Such a teardown removes nothing of the stream that has taken the topic over.
    if options.without_slot
        && whose_log(&config.producer.kafka, stream).await? == TopicOwnership::Foreign
    {
        return Ok(());
    }
    let message = "this database may be a copy of another subscriber";
    Err(Stop::new(StopKind::SlotForeign, message)
        .detail(format!(
            "A consumer of group \"{group}\" is running, but holds no lane in this database. \
             Nothing was removed."
        ))
        .hint(
            "Discard a copy without a teardown, which would end the original's stream. If this \
             database is the original or has replaced it, stop that consumer first.",
        ))
}

/// Fails if a consumer is connected to this database.
pub(super) async fn refuse_consumed(subscriber: &Session, stream: &Stream) -> Result<(), Stop> {
    let waiting = holder::waiting_holders(subscriber, &stream.name).await?;
    if let Some(Holder { lane, pid, .. }) = waiting.first() {
        let message = format!(
            "lane {lane} of stream \"{}\" has a consumer that waits for a repair",
            stream.name
        );
        return Err(Stop::new(StopKind::LaneOwnedElsewhere, message)
            .detail(format!("Process {pid} on the subscriber is its session."))
            .hint(
                "To keep the stream, fix the error that `walbraid status` shows. To remove it, \
                 stop its consumers first.",
            ));
    }
    let holders = holder::holders(subscriber, &stream.name).await?;
    let Some(Holder { lane, pid, .. }) = holders.first() else {
        return Ok(());
    };
    let message = format!(
        "lane {lane} of stream \"{}\" is being consumed",
        stream.name
    );
    Err(Stop::new(StopKind::LaneOwnedElsewhere, message)
        .detail(format!(
            "Process {pid} on the subscriber holds the lane's lock."
        ))
        .hint("Stop the consumers of the stream first."))
}
