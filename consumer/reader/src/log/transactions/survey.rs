//! Answers questions about single lanes, without merging them or reading schemas.

mod time_search;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use walbraid_schemas::envelope::change_lsns::is_lsn_message;
use walbraid_schemas::envelope::sequences::{SequenceBatch, SequenceName};
use walbraid_schemas::{Body, Incarnation, LinkKind, Lsn, Part};

pub use self::time_search::TimeSearchOutcome;
use super::build_clients;
use super::partition::{PartitionReader, PartitionRecord, SEARCH_RECORDS_MIN};
use crate::error::Failure;
use walbraid_kafka::topic::TopicConfig;

/// No commit time is this much later than its record's timestamp, unless a clock is wrong.
const DISORDER_MAX_US: i64 = 60_000_000;

/// Rates are measured over this time, unless that takes more records than the last window has.
const RATE_SPAN_MS: i64 = 10_000;
const RATE_WINDOWS: [i64; 3] = [256, 8_192, 131_072];

/// The records of one incarnation in the first `lane_count` partitions.
pub struct TopicSurvey<'a> {
    pub config: &'a TopicConfig,
    pub incarnation: Incarnation,
    pub lane_count: u32,
}

/// Whether the part's link makes changes visible.
pub fn commits_changes(part: &Part) -> bool {
    match part.kind {
        LinkKind::Transaction => !part.tables.is_empty() || part.number > 0,
        LinkKind::Ddl => part.gid.is_none(),
        kind => kind == LinkKind::CommitPrepared,
    }
}

/// `None` for a link that has no commit time.
pub fn read_commit_time(part: &Part) -> Option<SystemTime> {
    let micros = u64::try_from(part.commit_time_us).ok()?;
    (micros > 0).then(|| UNIX_EPOCH + Duration::from_micros(micros))
}

/// When the record's content came to exist on the publisher. A forwarded transaction has the commit
/// time of its origin, so it counts from its arrival in the topic, as records without a time do.
fn date_record(record: &PartitionRecord) -> SystemTime {
    let committed = match &record.envelope.body {
        Body::Part(part) if part.origin.is_none() => read_commit_time(part),
        _ => None,
    };
    let written = Duration::from_millis(record.written_ms.max(0).unsigned_abs());
    committed.unwrap_or(UNIX_EPOCH + written)
}

impl<'a> TopicSurvey<'a> {
    /// A survey of the topic's newest incarnation. `None` if it has no records of walbraid.
    pub async fn of_newest(config: &'a TopicConfig) -> Result<Option<Self>, Failure> {
        let lane = PartitionReader::open(&build_clients(config), &config.topic, 0).await?;
        Ok(lane.newest().await?.map(|newest| Self {
            config,
            incarnation: newest.envelope.incarnation,
            lane_count: newest.layout.lanes.max(1),
        }))
    }

    async fn open_lane(&self, lane: u32) -> Result<PartitionReader, Failure> {
        PartitionReader::open(&build_clients(self.config), &self.config.topic, lane).await
    }

    /// An LSN before every transaction that committed at or after the time.
    pub async fn find_lsn_before(&self, time_us: i64) -> Result<Lsn, Failure> {
        let (mut found, early_us) = (Lsn::INVALID, time_us.saturating_sub(DISORDER_MAX_US));
        for number in 0..self.lane_count {
            let mut lane = self.open_lane(number).await?;
            let (mut low, mut high) = (lane.offsets.start, lane.offsets.end);
            while high - low > SEARCH_RECORDS_MIN {
                let middle = low.midpoint(high);
                match self.find_commit(&mut lane, middle).await? {
                    Some((lsn, us)) if us < early_us => (low, found) = (middle, found.max(lsn)),
                    _ => high = middle,
                }
            }
        }
        Ok(found)
    }

    /// The LSN and time of the first commit shortly after `offset`. A commit time can be older than
    /// those before it, so the record's timestamp counts if that is later.
    async fn find_commit(
        &self,
        lane: &mut PartitionReader,
        offset: i64,
    ) -> Result<Option<(Lsn, i64)>, Failure> {
        lane.seek(offset, false)?;
        while let Some(record) = lane.read().await?
            && record.offset < offset + SEARCH_RECORDS_MIN
        {
            if let Body::Part(part) = &record.envelope.body
                && record.envelope.incarnation == self.incarnation
                && part.commit_time_us != 0
            {
                let written_us = record.written_ms.saturating_mul(1_000);
                return Ok(Some((part.commit_lsn, part.commit_time_us.max(written_us))));
            }
        }
        Ok(None)
    }

    /// The commit time of the lane's first transaction that ends in the range.
    pub async fn find_commit_time(
        &self,
        lane: u32,
        ends: RangeInclusive<Lsn>,
    ) -> Result<Option<SystemTime>, Failure> {
        let mut lane = self.open_lane(lane).await?;
        let offset = lane.search_lsn(self.incarnation, *ends.start()).await?;
        lane.seek(offset, false)?;
        while let Some(record) = lane.read().await?
            && record.envelope.end_lsn <= *ends.end()
        {
            if let Body::Part(part) = &record.envelope.body
                && record.envelope.incarnation == self.incarnation
                && (!part.last || record.envelope.end_lsn >= *ends.start())
                && part.commit_lsn < *ends.end()
                && let Some(time) = read_commit_time(part)
            {
                return Ok(Some(time));
            }
        }
        Ok(None)
    }

    /// The time since which the lane's first link after `lsn` exists. `None` if there is no link.
    pub async fn date_next_link(&self, lane: u32, lsn: Lsn) -> Result<Option<SystemTime>, Failure> {
        let is_next = |body: &Body, end_lsn: Lsn| match body {
            Body::Part(part) => end_lsn > lsn || !part.last && part.commit_lsn >= lsn,
            _ => false,
        };
        self.date_first(lane, Lsn(lsn.0 + 1), is_next).await
    }

    /// The time at which the lane first reached `lsn`, however often it has repeated it since.
    pub async fn date_position(&self, lane: u32, lsn: Lsn) -> Result<Option<SystemTime>, Failure> {
        self.date_first(lane, lsn, |_, end| end >= lsn).await
    }

    /// Dates the first record from `start` on that is wanted, given its body and its end.
    async fn date_first(
        &self,
        lane: u32,
        start: Lsn,
        is_wanted: impl Fn(&Body, Lsn) -> bool,
    ) -> Result<Option<SystemTime>, Failure> {
        let mut lane = self.open_lane(lane).await?;
        let offset = lane.search_lsn(self.incarnation, start).await?;
        lane.seek(offset, false)?;
        while let Some(record) = lane.read().await? {
            let envelope = &record.envelope;
            if envelope.incarnation == self.incarnation
                && is_wanted(&envelope.body, envelope.end_lsn)
            {
                return Ok(Some(date_record(&record)));
            }
        }
        Ok(None)
    }

    /// The number of the lane's complete transactions that end in the range.
    pub async fn count_commits(
        &self,
        lane: u32,
        ends: RangeInclusive<Lsn>,
    ) -> Result<u64, Failure> {
        let (mut next, mut count) = (*ends.start(), 0);
        let mut lane = self.open_lane(lane).await?;
        let offset = lane.search_lsn(self.incarnation, next).await?;
        lane.seek(offset, false)?;
        while let Some(record) = lane.read().await?
            && record.envelope.end_lsn <= *ends.end()
        {
            // A restarted producer repeats links.
            if let Body::Part(part) = &record.envelope.body
                && record.envelope.incarnation == self.incarnation
                && record.envelope.end_lsn >= next
            {
                next = Lsn(record.envelope.end_lsn.0 + 1);
                count += u64::from(commits_changes(part));
            }
        }
        Ok(count)
    }

    /// The changes in all lanes that end up to `end_lsn`, and may be later than the last poll of
    /// the sequences before it.
    pub async fn count_unpolled_changes(&self, end_lsn: Lsn) -> Result<u64, Failure> {
        let (start_lsn, mut count) = (self.find_earlier_poll(end_lsn).await?, 0);
        for number in 0..self.lane_count {
            let mut lane = self.open_lane(number).await?;
            let offset = lane.search_lsn(self.incarnation, start_lsn).await?;
            lane.seek(offset, false)?;
            while let Some(record) = lane.read().await? {
                let envelope = &record.envelope;
                match &envelope.body {
                    _ if envelope.incarnation != self.incarnation => {}
                    _ if envelope.end_lsn > end_lsn => break,
                    Body::Part(part) if part.commit_lsn >= end_lsn => break,
                    Body::Part(part) if part.commit_lsn >= start_lsn => {
                        let changes = part.changes.iter().filter(|one| !is_lsn_message(one));
                        count += changes.count() as u64;
                    }
                    _ => {}
                }
            }
        }
        Ok(count)
    }

    /// The position of the last poll but one below `lsn`. The last one may have been read before
    /// the transaction that precedes it in the topic.
    async fn find_earlier_poll(&self, lsn: Lsn) -> Result<Lsn, Failure> {
        let mut lane = self.open_lane(0).await?;
        let (mut end, mut window) = (
            lane.search_lsn(self.incarnation, lsn).await?,
            RATE_WINDOWS[0],
        );
        let mut polls = BTreeSet::new();
        while polls.len() < 2 && end > lane.offsets.start {
            let from = lane.offsets.start.max(end - window);
            lane.seek(from, false)?;
            while let Some(record) = lane.read().await?
                && record.offset < end
            {
                if record.envelope.incarnation == self.incarnation
                    && !record.sequence_headers.is_empty()
                {
                    polls.insert(record.envelope.end_lsn);
                }
            }
            (end, window) = (from, window.saturating_mul(4));
        }
        Ok(polls.into_iter().nth_back(1).unwrap_or_default())
    }

    /// The highest rate, in values per second, of each sequence that the last polls show moving.
    pub async fn measure_sequence_rates(&self) -> Result<BTreeMap<SequenceName, f64>, Failure> {
        let mut lane = self.open_lane(0).await?;
        let mut rates = BTreeMap::new();
        for window in RATE_WINDOWS {
            let from = lane.offsets.start.max(lane.offsets.end - window);
            lane.seek(from, false)?;
            let (mut first_ms, mut last_ms, mut polled) = (i64::MAX, 0, BTreeMap::new());
            while let Some(record) = lane.read().await? {
                (first_ms, last_ms) = (first_ms.min(record.written_ms), record.written_ms);
                let headers = record.sequence_headers.iter();
                let batches = headers.filter_map(|header| SequenceBatch::decode(header));
                for one in batches.flat_map(|batch| batch.values) {
                    let now = (one.value, last_ms);
                    if let Some((value, ms)) = polled.insert(one.sequence.clone(), now) {
                        // Polls are a second apart, even if their records were written together.
                        let seconds = (last_ms - ms).max(1_000) as f64 / 1e3;
                        let rate = rates.entry(one.sequence).or_insert(0.0_f64);
                        *rate = rate.max(one.value.abs_diff(value) as f64 / seconds);
                    }
                }
            }
            if from == lane.offsets.start || last_ms.saturating_sub(first_ms) >= RATE_SPAN_MS {
                break;
            }
        }
        Ok(rates)
    }
}
