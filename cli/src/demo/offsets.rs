//! Checks that the consumer group's offsets follow the position that the subscriber has stored.
//!
//! A sample reads the offsets from Kafka first, and `walbraid.progress` second. Both only advance,
//! so an offset beyond the position was really ahead of it. The opposite order would prove nothing.
//! The record at an offset supplies the LSN by which the two are compared.
//!
//! A sample sees a progress row once it is committed, which is some milliseconds before the
//! subscriber flushes it. Only the last sample also requires the flush.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use tokio_util::sync::CancellationToken;
use walbraid_admin::config::Config;
use walbraid_admin::servers::session::{self, Session};
use walbraid_kafka::topic::TopicConfig;
use walbraid_producer::log::unread::read_group_offsets;
use walbraid_reader::log::client::Clients;
use walbraid_reader::log::fetch::Reader;
use walbraid_reader::log::record::{FetchedBatch, FetchedRecord};
use walbraid_schemas::{Body, Lsn, Stop, StopKind};

use super::board::grouped;
use crate::report::output::block;

/// The consumer commits its offsets about this often.
const SAMPLE_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const KAFKA_TIMEOUT: Duration = Duration::from_secs(60);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
/// Only one record is needed, so the clients fetch little.
const QUEUE_BYTES: usize = 1 << 20;

const POSITIONS: &str = "
SELECT l.lane, s.start_lsn, coalesce(l.flushed_lsn, s.start_lsn) AS flushed_lsn,
       coalesce((SELECT max(end_lsn) FROM walbraid.progress WHERE lane_id = l.id), s.start_lsn)
           AS stored_lsn
FROM walbraid.lanes l JOIN walbraid.streams s USING (stream) WHERE stream = $1 ORDER BY l.lane";

/// The committed offset of a lane, and then its position on the subscriber.
#[derive(Clone, Copy, Debug)]
struct LaneSample {
    lane: u32,
    /// `None` until the group has an offset for the lane.
    offset: Option<i64>,
    /// The end of the transaction at that offset, or else the stream's start.
    offset_lsn: Lsn,
    stored_lsn: Lsn,
    /// It is written only once a second, so it can trail the offset.
    flushed_lsn: Lsn,
}

impl LaneSample {
    fn is_ahead(&self) -> bool {
        self.offset_lsn > self.stored_lsn
    }

    fn has_caught_up(&self) -> bool {
        self.offset_lsn == self.stored_lsn && self.flushed_lsn >= self.stored_lsn
    }

    fn describe(&self) -> String {
        let stored = self.stored_lsn;
        let Some(offset) = self.offset else {
            return format!("no offset yet, the subscriber is at LSN {stored}");
        };
        let offset = grouped(offset.unsigned_abs());
        let lsn = self.offset_lsn;
        format!("offset {offset} is LSN {lsn}, the subscriber is at {stored}")
    }

    fn report(&self, problem: &str) -> Stop {
        let message = format!("the Kafka offset of lane {} {problem}", self.lane);
        Stop::new(
            StopKind::Internal,
            format!("{message}: {}", self.describe()),
        )
    }
}

struct OffsetSampler {
    subscriber: Session,
    stream: String,
    kafka: TopicConfig,
    clients: Clients,
    lanes: u32,
}

impl OffsetSampler {
    /// Samples every lane. Fails if an offset is ahead of the subscriber.
    async fn sample(&self) -> Result<Vec<LaneSample>, Stop> {
        let offsets = within_timeout(self.read_offsets()).await?;
        let rows = self
            .subscriber
            .fetch_all(POSITIONS, &[&self.stream])
            .await?;
        let mut lanes = Vec::new();
        for row in &rows {
            lanes.push(self.sample_lane(row, &offsets));
        }
        let lanes = try_join_all(lanes).await?;
        match lanes.iter().find(|lane| lane.is_ahead()) {
            Some(lane) => Err(lane.report("is ahead of the subscriber")),
            None => Ok(lanes),
        }
    }

    async fn read_offsets(&self) -> BTreeMap<u32, i64> {
        loop {
            match read_group_offsets(&self.kafka, &self.clients.group_id, self.lanes).await {
                Some(offsets) => return offsets,
                None => sleep(RETRY_PAUSE).await,
            }
        }
    }

    async fn sample_lane(
        &self,
        row: &Row,
        offsets: &BTreeMap<u32, i64>,
    ) -> Result<LaneSample, Stop> {
        let read_lsn = |column: &str| Lsn(row.get::<_, PgLsn>(column).into());
        let lane = row.get::<_, i32>("lane").unsigned_abs();
        let mut sample = LaneSample {
            lane,
            offset: None,
            offset_lsn: read_lsn("start_lsn"),
            stored_lsn: read_lsn("stored_lsn"),
            flushed_lsn: read_lsn("flushed_lsn"),
        };
        if let Some(&offset) = offsets.get(&lane) {
            let reader = Reader::open(&self.clients, &self.kafka.topic, lane.cast_signed())?;
            let record = within_timeout(read_record(&reader, offset)).await;
            reader.close().await;
            if let Some(record) = record?? {
                sample.offset = Some(offset);
                sample.offset_lsn = decode_lsn(record)?;
            }
        }
        Ok(sample)
    }
}

async fn within_timeout<T>(request: impl Future<Output = T>) -> Result<T, Stop> {
    let silence = |_| Stop::new(StopKind::Internal, "Kafka does not report the offsets");
    timeout(KAFKA_TIMEOUT, request).await.map_err(silence)
}

/// `None` for the offset of an earlier demo, whose records were deleted from a topic that stayed.
async fn read_record(reader: &Reader, offset: i64) -> Result<Option<FetchedRecord>, Stop> {
    let missing = || {
        let message = format!("the committed Kafka offset {offset} is not in the topic");
        Stop::new(StopKind::Internal, message)
    };
    let (first, end) = reader.ends().await?;
    if offset < first {
        return Ok(None);
    }
    if offset >= end {
        return Err(missing());
    }
    let mut fetch = reader.fetch(None, offset)?;
    let record = loop {
        match fetch.batches.recv().await {
            Some(FetchedBatch::Records(records)) if !records.is_empty() => {
                break records.into_iter().next();
            }
            Some(FetchedBatch::OutOfRange) | None => break None,
            Some(_) => {}
        }
    };
    fetch.stop().await;
    record.map(Some).ok_or_else(missing)
}

/// The end of the last transaction that is complete with this record.
fn decode_lsn(record: FetchedRecord) -> Result<Lsn, Stop> {
    let envelope = record.envelope.map_err(|error| {
        let message = format!("cannot decode record {}: {error}", record.offset);
        Stop::new(StopKind::Internal, message)
    })?;
    Ok(match envelope.body {
        Body::Part(part) if part.last => envelope.end_lsn,
        _ => envelope.previous_end_lsn,
    })
}

/// Samples the offsets in the background, until [`Self::confirm`].
pub(super) struct OffsetWatch {
    sampler: Arc<OffsetSampler>,
    /// Its one task returns the number of samples in which a lane had an offset.
    background: JoinSet<Result<u64, Stop>>,
    end: CancellationToken,
    after_kill: Vec<LaneSample>,
}

impl OffsetWatch {
    pub(super) async fn start(config: &Config, lanes: u64) -> Result<Self, Stop> {
        let sampler = Arc::new(OffsetSampler {
            subscriber: session::subscriber(config, "walbraid demo").await?,
            stream: config.stream.clone(),
            kafka: config.producer.kafka.clone(),
            clients: Clients {
                properties: config.consumer.kafka.properties.clone(),
                group_id: config.consumer.kafka.group_id.clone(),
                queue_bytes: QUEUE_BYTES,
            },
            lanes: u32::try_from(lanes).unwrap_or(u32::MAX),
        });
        let end = CancellationToken::new();
        let mut background = JoinSet::new();
        background.spawn(sample_repeatedly(Arc::clone(&sampler), end.clone()));
        Ok(Self {
            sampler,
            background,
            end,
            after_kill: Vec::new(),
        })
    }

    /// Checks the offsets that the killed consumer has left.
    pub(super) async fn check_after_kill(&mut self) -> Result<(), Stop> {
        self.after_kill = self.sampler.sample().await?;
        Ok(())
    }

    /// Fails unless no offset was ever ahead, and all catch up with the drained subscriber.
    pub(super) async fn confirm(mut self) -> Result<(), Stop> {
        self.end.cancel();
        let mut samples = count_offsets(&self.after_kill);
        while let Some(joined) = self.background.join_next().await {
            samples +=
                joined.map_err(|error| Stop::new(StopKind::Internal, error.to_string()))??;
        }
        let began = Instant::now();
        let last = loop {
            let lanes = self.sampler.sample().await?;
            samples += count_offsets(&lanes);
            match lanes.iter().find(|lane| !lane.has_caught_up()) {
                None => break lanes,
                Some(lane) if began.elapsed() >= CATCH_UP_TIMEOUT => {
                    return Err(lane.report("did not catch up with the subscriber"));
                }
                Some(_) => sleep(RETRY_PAUSE).await,
            }
        };
        block(format_args!(
            "Kafka offset   never ahead of the subscriber's stored position in {samples} samples, \
             and caught up"
        ));
        for (moment, lanes) in [
            ("after the kill:", &self.after_kill),
            ("at the end:", &last),
        ] {
            if let [lane] = lanes.as_slice() {
                block(format_args!("{:15}{moment:<16}{}", "", lane.describe()));
            }
        }
        Ok(())
    }
}

/// A sample without any offset checks nothing, so it does not count.
fn count_offsets(lanes: &[LaneSample]) -> u64 {
    u64::from(lanes.iter().any(|lane| lane.offset.is_some()))
}

async fn sample_repeatedly(
    sampler: Arc<OffsetSampler>,
    end: CancellationToken,
) -> Result<u64, Stop> {
    let mut samples = 0;
    // Each lane of a sample needs a Kafka client.
    let pause = SAMPLE_PAUSE * sampler.lanes;
    while end.run_until_cancelled(sleep(pause)).await.is_some() {
        samples += count_offsets(&sampler.sample().await?);
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_may_trail_and_catches_up_only_with_a_flushed_position() {
        for (offset_lsn, stored_lsn, flushed_lsn, is_ahead, has_caught_up) in [
            (10, 20, 20, false, false),
            (20, 20, 10, false, false),
            (20, 20, 20, false, true),
            (21, 20, 20, true, false),
            (21, 20, 30, true, false),
        ] {
            let sample = LaneSample {
                lane: 0,
                offset: Some(7),
                offset_lsn: Lsn(offset_lsn),
                stored_lsn: Lsn(stored_lsn),
                flushed_lsn: Lsn(flushed_lsn),
            };
            assert_eq!(sample.is_ahead(), is_ahead, "{sample:?}");
            assert_eq!(sample.has_caught_up(), has_caught_up, "{sample:?}");
        }
    }
}
