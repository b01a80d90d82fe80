//! Finds where a further subscriber starts reading an existing topic.

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::notice::LaneStop;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Stop, StopKind, headers};

use super::setup::first_record;
use crate::config::{Config, Kafka};
use crate::error::ProducerFailure;
use crate::log::reader::{Found, LaneReader};
use crate::log::{last_claim, topic};

/// The first window of the backward search. Each further one is twice as large.
const WINDOW_RECORDS: i64 = 64;

/// The stream name and incarnation in the topic, unless it is missing, empty, or written from
/// another slot than the configured one, which is at `confirmed`.
pub async fn topic_owner(
    config: &Config,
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
        let config = Config {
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
            None => last_link(&reader, incarnation, confirmed).await?.is_some(),
        };
        Ok::<_, ProducerFailure>(is_ours.then_some((config.stream, incarnation)))
    }
    .await;
    reader.close().await;
    Ok(owner?)
}

/// The publications of the last producer, if the topic still holds its claim.
pub async fn publications(config: &Config) -> Result<Option<Vec<String>>, Stop> {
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
    kafka: &Kafka,
    incarnation: Incarnation,
    confirmed: Option<Lsn>,
) -> Result<(Lsn, Vec<Position>), Stop> {
    Ok(start_positions_with_remedy(kafka, incarnation, confirmed).await?)
}

/// Like [`start_positions`], and an error has its remedy.
#[doc(hidden)]
pub async fn start_positions_with_remedy(
    kafka: &Kafka,
    incarnation: Incarnation,
    confirmed: Option<Lsn>,
) -> Result<(Lsn, Vec<Position>), LaneStop> {
    let partitions = topic::inspect(kafka)
        .await?
        .map_or(0, |topic| topic.partitions);
    let (mut start, mut positions) = (confirmed, Vec::new());
    for lane in 0..partitions {
        let reader = LaneReader::new(&Kafka {
            lane,
            ..kafka.clone()
        })?;
        let found = match confirmed {
            Some(confirmed) => last_link(&reader, incarnation, confirmed).await,
            None => first_record(&reader, incarnation).await.map(|first| {
                first
                    .filter(is_lane_start)
                    .map(|first| Position::start(incarnation, first.end_lsn))
            }),
        };
        let offsets = reader.offsets().await;
        reader.close().await;
        match found? {
            Some(position) if position.end_lsn <= *start.get_or_insert(position.end_lsn) => {
                positions.push(position);
            }
            None if offsets?.start > 0 => {
                return Err(truncated(kafka, confirmed).into());
            }
            // The partition is unused, or the consumer adds it when the stream reaches its start.
            _ => break,
        }
    }
    match start {
        Some(start) if !positions.is_empty() => Ok((start, positions)),
        _ => Err(truncated(kafka, confirmed).into()),
    }
}

fn truncated(kafka: &Kafka, confirmed: Option<Lsn>) -> Stop {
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

/// The position after the last link that ends at or below `limit`. `None` if the lane's records do
/// not span that LSN.
async fn last_link(
    reader: &LaneReader,
    incarnation: Incarnation,
    limit: Lsn,
) -> Result<Option<Position>, ProducerFailure> {
    let offsets = reader.offsets().await?;
    let (mut search, mut end, mut window) =
        (LastLinkSearch::default(), offsets.end, WINDOW_RECORDS);
    let see = move |search: &mut LastLinkSearch, found: Found| {
        if found.envelope.incarnation == incarnation {
            search.see(&found.envelope, limit);
        }
    };
    while end > offsets.start && search.claim().is_none() {
        let start = offsets.start.max(end - window);
        search = reader.fold(start..end, search, see).await?;
        (end, window) = (start, window * 2);
    }
    // If retention has removed the link, a position without a claim reads from the first record.
    let claim_offset = search.claim().unwrap_or(NO_CLAIM);
    Ok(search.wanted.map(|lsn| Position {
        claim_offset,
        ..Position::start(incarnation, lsn)
    }))
}

/// Records can repeat and zombies can append old ones, so the last record below the limit is not
/// necessarily the last link. The record that spans the limit names it.
#[derive(Default)]
struct LastLinkSearch {
    wanted: Option<Lsn>,
    /// The end and claim of the highest link seen at or below the limit.
    highest: Option<(Lsn, i64)>,
}

impl LastLinkSearch {
    fn see(&mut self, record: &Envelope, limit: Lsn) {
        let is_link = match &record.body {
            Body::Part(part) if part.last => true,
            Body::Heartbeat(_) => is_lane_start(record),
            _ => return,
        };
        let mut last = record.previous_end_lsn;
        if is_link && record.end_lsn <= limit {
            last = record.end_lsn;
            self.highest = self.highest.max(Some((last, record.claim_offset)));
        }
        if (last..=record.end_lsn).contains(&limit) {
            self.wanted = self.wanted.max(Some(last));
        }
    }

    fn claim(&self) -> Option<i64> {
        let (lsn, claim) = self.highest?;
        (self.wanted == Some(lsn)).then_some(claim)
    }
}
