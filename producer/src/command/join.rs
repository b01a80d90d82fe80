//! Finds where a further subscriber starts reading an existing topic.

mod around;
mod last_link;

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::{NO_CLAIM, headers};
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Stop, StopKind};

pub use self::around::{JoinPoint, NearbyCommit};
use self::last_link::{LaneStart, find_last_link};
use super::setup::first_record;
use crate::config::ProducerConfig;
use crate::error::ProducerFailure;
use crate::log::reader::LaneReader;
use crate::log::{last_claim, topic};
use walbraid_kafka::topic::TopicConfig;

/// The stream name and incarnation in the topic, unless it is missing, empty, or written from
/// another slot than the configured one, which is at `confirmed`.
pub async fn topic_owner(
    config: &ProducerConfig,
    system_identifier: &str,
    confirmed: Lsn,
) -> Result<Option<(String, Incarnation)>, Stop> {
    if topic::inspect(&config.kafka).await?.is_none() {
        return Ok(None);
    }
    let reader = LaneReader::new(&config.kafka)?;
    let owner = async {
        let end = reader.end().await?;
        let key = end.newest.and_then(|newest| newest.key).unwrap_or_default();
        let Some((stream, incarnation)) = headers::parse_key(key.as_bytes()) else {
            return Ok(None);
        };
        let config = ProducerConfig {
            stream: stream.to_owned(),
            ..config.clone()
        };
        let before = last_claim::read(&reader, &config, None).await?;
        let is_ours = match before.claim {
            Some(_) => before
                .foreign(system_identifier, &config.publisher.slot)
                .is_none(),
            // No producer has run, so the slot is still where setup left it.
            None if before.claim_offset == NO_CLAIM => end.published_lsn >= Some(confirmed),
            // Retention removed the claim that names the slot.
            None => find_last_link(&reader, incarnation, confirmed)
                .await?
                .is_some(),
        };
        Ok::<_, ProducerFailure>(is_ours.then_some((config.stream, incarnation)))
    }
    .await;
    reader.close().await;
    Ok(owner?)
}

/// The publications of the last producer, if the topic still holds its claim.
pub async fn publications(config: &ProducerConfig) -> Result<Option<Vec<String>>, Stop> {
    let reader = LaneReader::new(&config.kafka)?;
    let before = last_claim::read(&reader, config, None).await;
    reader.close().await;
    Ok(before?.claim.map(|claim| claim.publications))
}

/// The start LSN of a new subscriber, and the position of each lane that exists at that LSN.
///
/// `confirmed` is the slot's confirmed LSN, up to which all lanes are complete. Without it, the
/// subscriber starts at the stream's first record.
pub async fn start_positions(
    kafka: &TopicConfig,
    incarnation: Incarnation,
    confirmed: Option<Lsn>,
) -> Result<(Lsn, Vec<Position>), Stop> {
    let (start, lanes) = find_lane_starts(kafka, incarnation, confirmed).await?;
    Ok((start, lanes.iter().map(|lane| lane.position).collect()))
}

async fn find_lane_starts(
    kafka: &TopicConfig,
    incarnation: Incarnation,
    confirmed: Option<Lsn>,
) -> Result<(Lsn, Vec<LaneStart>), ProducerFailure> {
    let partitions = topic::inspect(kafka)
        .await?
        .map_or(0, |topic| topic.partitions);
    let (mut start, mut lanes) = (confirmed, Vec::new());
    for lane in 0..partitions {
        let reader = LaneReader::new(&TopicConfig {
            lane,
            ..kafka.clone()
        })?;
        let found = match confirmed {
            Some(confirmed) => find_last_link(&reader, incarnation, confirmed).await,
            None => first_record(&reader, incarnation).await.map(|first| {
                first.filter(is_lane_start).map(|first| LaneStart {
                    position: Position::start(incarnation, first.end_lsn),
                    offset: 0,
                    commits: Vec::new(),
                })
            }),
        };
        let offsets = reader.offsets().await;
        reader.close().await;
        match found? {
            Some(one) if one.position.end_lsn <= *start.get_or_insert(one.position.end_lsn) => {
                lanes.push(one);
            }
            None if offsets?.start > 0 => {
                return Err(truncated(kafka, confirmed).into());
            }
            // The partition is unused, or the consumer adds it when the stream reaches its start.
            _ => break,
        }
    }
    match start {
        Some(start) if !lanes.is_empty() => Ok((start, lanes)),
        _ => Err(truncated(kafka, confirmed).into()),
    }
}

fn truncated(kafka: &TopicConfig, confirmed: Option<Lsn>) -> Stop {
    let (what, hint) = match confirmed {
        Some(_) => (
            "the slot's position",
            "Run the producer until it has caught up, then try again.",
        ),
        None => (
            "the start of the stream",
            "Set snapshot.mode = \"initial\" to start from a fresh copy.",
        ),
    };
    let message = format!(
        "cannot join: topic \"{}\" no longer holds {what}",
        kafka.topic
    );
    Stop::new(StopKind::LogTruncated, message).hint(hint)
}

fn is_lane_start(record: &Envelope) -> bool {
    record.claim_offset == NO_CLAIM && matches!(record.body, Body::Heartbeat(_))
}
