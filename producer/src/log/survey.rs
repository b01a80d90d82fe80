//! Reads the newest records of all partitions at once, and derives the stream's layout from them.
//!
//! The records decide how many lanes a stream has. The topic may have more partitions.

use std::sync::Arc;
use std::time::Duration;

use walbraid_schemas::chain::{Tail, TailStep};
use walbraid_schemas::envelope::lanes::{LANES_MAX, Layout, Rules};
use walbraid_schemas::{Body, Incarnation, Lsn, Stop, StopKind};

use crate::error::ProducerFailure;
use crate::log::claim_copy::ClaimCopy;
use crate::log::reader::{LaneEnd, LaneReader, LaneWindow, READ_TIMEOUT, SkimmedRecord};
use crate::log::tail::{WINDOW_GROWTH, WINDOW_RECORDS};
use walbraid_kafka::topic::TopicConfig;

/// Windows stop growing at this many records in total.
const RECORDS_MAX: i64 = 50_000;

/// How many records per lane a report starts with. They can be large.
const GLANCE_RECORDS: i64 = 4;

/// The end of each partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionSurvey {
    pub incarnation: Incarnation,
    pub windows: Vec<Arc<LaneWindow>>,
}

impl PartitionSurvey {
    pub(crate) fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            windows: Vec::new(),
        }
    }

    /// Reads the partitions that have changed since the last call.
    pub(crate) async fn refresh(&mut self, reader: &LaneReader) -> Result<(), ProducerFailure> {
        self.refresh_with(reader, WINDOW_RECORDS).await
    }

    async fn refresh_with(
        &mut self,
        reader: &LaneReader,
        records: i64,
    ) -> Result<(), ProducerFailure> {
        let partitions = reader.partitions().await?.clamp(1, LANES_MAX);
        self.windows.resize_with(partitions as usize, Arc::default);
        for (lane, window) in (0..).zip(&mut self.windows) {
            let offsets = reader.for_lane(lane, None).offsets().await?;
            if offsets != window.offsets {
                *window = Arc::new(LaneWindow {
                    from: offsets.end,
                    offsets,
                    records: Vec::new(),
                });
            }
        }
        let has_chain = |survey: &Self, lane| survey.newest(lane).is_some();
        self.extend(reader, records, has_chain).await
    }

    /// Reads back to the records at `confirmed`, so that locating the slot needs no further reads.
    pub(crate) async fn reach(
        &mut self,
        reader: &LaneReader,
        confirmed: Lsn,
    ) -> Result<(), ProducerFailure> {
        let tail = Tail::new(self.incarnation, confirmed);
        let covers = |survey: &Self, lane| {
            let mut records = survey.own(lane);
            records.any(|one| tail.offer(&one.found.envelope) != TailStep::GoOn)
        };
        self.extend(reader, WINDOW_RECORDS, covers).await
    }

    async fn extend(
        &mut self,
        reader: &LaneReader,
        first_records: i64,
        is_enough: impl Fn(&Self, u32) -> bool,
    ) -> Result<(), ProducerFailure> {
        loop {
            let (mut ranges, mut total) = (Vec::new(), 0);
            for (lane, window) in (0..).zip(&self.windows) {
                let (offsets, mut from) = (&window.offsets, window.from);
                if from > offsets.start && !is_enough(self, lane) {
                    let depth = (offsets.end - from) * WINDOW_GROWTH + first_records;
                    from = offsets.start.max(offsets.end - depth);
                    ranges.push((lane, from..window.from));
                }
                total += offsets.end - from;
            }
            if ranges.is_empty() || total > RECORDS_MAX {
                return Ok(());
            }
            let mut read = reader.skim(&ranges).await?;
            for (lane, range) in ranges {
                let window = Arc::make_mut(&mut self.windows[lane as usize]);
                window.from = range.start;
                window
                    .records
                    .splice(..0, read.remove(&lane).unwrap_or_default());
            }
        }
    }

    pub(crate) fn partitions(&self) -> u32 {
        self.windows.len() as u32
    }

    /// A reader of `lane` as it was surveyed.
    pub(crate) fn reader(&self, reader: &LaneReader, lane: u32) -> LaneReader {
        reader.for_lane(lane, self.windows.get(lane as usize).cloned())
    }

    fn own(&self, lane: u32) -> impl Iterator<Item = &SkimmedRecord> {
        let window = self.windows.get(lane as usize);
        let records = window.into_iter().flat_map(|window| &window.records);
        records.filter(|one| one.found.envelope.incarnation == self.incarnation)
    }

    /// The last part or heartbeat under the lane's highest claim number.
    pub(crate) fn newest(&self, lane: u32) -> Option<&SkimmedRecord> {
        self.own(lane)
            .filter(|one| matches!(one.found.envelope.body, Body::Part(_) | Body::Heartbeat(_)))
            .max_by_key(|one| one.found.envelope.claim_offset)
    }

    /// The layout in force and the options hash of its records. `None` for a single lane.
    pub(crate) fn layout(&self) -> Option<(Layout, i64)> {
        let newest = (0..self.partitions()).filter_map(|lane| self.newest(lane));
        let layouts = newest.filter_map(|one| {
            let envelope = &one.found.envelope;
            Some((
                one.info.as_ref()?.layout,
                envelope.options_hash,
                envelope.claim_offset,
            ))
        });
        let (layout, hash, _) = layouts.max_by_key(|(layout, _, claim)| (layout.epoch, *claim))?;
        Some((layout, hash))
    }

    /// The number of lanes in use. Fails if the topic lacks some of them.
    pub(crate) fn lanes(&self, topic: &str) -> Result<u32, Stop> {
        let lanes = self.layout().map_or(1, |(layout, _)| layout.lanes);
        let partitions = self.partitions();
        if lanes <= partitions {
            return Ok(lanes);
        }
        let message = format!("topic \"{topic}\" has {partitions} partitions for {lanes} lanes");
        Err(Stop::new(StopKind::TopicMismatch, message)
            .hint("A mirror must keep every record in the partition with the same number."))
    }

    /// The largest number of lanes that any record asks for.
    pub(crate) fn requested(&self) -> u32 {
        let records = (0..self.partitions()).flat_map(|lane| self.own(lane));
        let counts = records.filter_map(|one| Some(one.info.as_ref()?.layout.lanes));
        counts.max().unwrap_or(1).min(self.partitions())
    }

    /// The LSN at which the last producer ended all lanes, if it did.
    pub(crate) fn closed_at(&self) -> Option<Lsn> {
        let (layout, _) = self.layout()?;
        let end = |lane| {
            let newest = self.newest(lane)?;
            let info = newest.info.as_ref()?;
            (info.closed && info.layout == layout).then_some(newest.found.envelope.end_lsn)
        };
        end(0).filter(|first| (1..layout.lanes).all(|lane| end(lane) == Some(*first)))
    }

    /// The rules of `layout`, unless retention has removed its claims and their copies.
    pub(crate) async fn rules(
        &self,
        reader: &LaneReader,
        layout: &Layout,
    ) -> Result<Option<Rules>, ProducerFailure> {
        // In a mirror, a claim is not at its number, but `seq` records before the newest one.
        for is_mirror in [false, true] {
            let range = |lane| {
                let newest = &self.newest(lane)?.found;
                let (last, margin) = match is_mirror {
                    false => (newest.envelope.claim_offset, 0),
                    true => (newest.offset - newest.envelope.seq.max(0), WINDOW_RECORDS),
                };
                let first = self.windows[lane as usize].offsets.start.max(last - margin);
                Some((lane, first..last.min(newest.offset) + 1))
            };
            let ranges: Vec<_> = (0..layout.lanes).filter_map(range).collect();
            let records = reader.skim(&ranges).await?.into_values().flatten();
            let mut all = records.filter_map(|one| one.info?.rules);
            if let Some(rules) = all.find(|one| one.fingerprint() == layout.rules_fingerprint) {
                return Ok(Some(*rules));
            }
        }
        let Some(newest) = self.newest(0) else {
            return Ok(None);
        };
        let start = self.windows[0].offsets.start;
        let copy = Box::pin(ClaimCopy::find(reader, &newest.found, start)).await?;
        let rules = copy.and_then(|one| one.rules).map(|rules| *rules);
        Ok(rules.filter(|one| one.fingerprint() == layout.rules_fingerprint))
    }
}

/// The end of every lane in use. Kafka has `patience` for each response.
pub async fn inspect_all(kafka: &TopicConfig, patience: Duration) -> Result<Vec<LaneEnd>, Stop> {
    Ok(glance(kafka, patience).await?.1)
}

/// The layout in force. `None` for a stream with one lane.
pub async fn layout(kafka: &TopicConfig) -> Result<Option<Layout>, Stop> {
    Ok(glance(kafka, READ_TIMEOUT).await?.0)
}

async fn glance(
    kafka: &TopicConfig,
    patience: Duration,
) -> Result<(Option<Layout>, Vec<LaneEnd>), ProducerFailure> {
    let reader = LaneReader::new(kafka)?.for_lane(0, None).within(patience);
    let read = async {
        let first = reader.end().await?;
        let mut survey = match &first.newest {
            Some(newest) if reader.partitions().await? > 1 => {
                PartitionSurvey::new(newest.envelope.incarnation)
            }
            _ => return Ok((None, vec![first])),
        };
        survey.refresh_with(&reader, GLANCE_RECORDS).await?;
        let mut ends = Vec::new();
        for lane in 0..survey.lanes(&kafka.topic)? {
            ends.push(survey.reader(&reader, lane).end().await?);
        }
        Ok((survey.layout().map(|(layout, _)| layout), ends))
    };
    let result = read.await;
    reader.close().await;
    result
}
