//! Decides when a merged chain's records may go on: after a delay, and up to a limit.
//!
//! Commit times are not quite monotonic. Reading pauses at the first link that is refused, so what
//! has passed is always a prefix. The later records stay in Kafka.
//!
//! Inventories and sequence values wait too, or a mark could start a copy that brings the present.
//! They leave with the first link after them, or when they are as old as the delay. Heartbeats stay
//! behind a waiting inventory, so that a restarted reader finds it again.

use std::collections::VecDeque;
use std::time::Duration;

use walbraid_schemas::{Body, Lsn, Part};

use crate::log::record::FetchedRecord;

/// Reading pauses while the waiting inventories and sequence values are larger than this.
const WAITING_BYTES_MAX: usize = 8 << 20;

/// The first transaction that is not applied. With both fields, the earlier one counts.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ApplyLimit {
    /// The first that commits at or above this LSN.
    pub lsn: Option<Lsn>,
    /// The first that commits at or after this time, in microseconds since 1970.
    pub time_us: Option<i64>,
}

impl ApplyLimit {
    /// Whether the part's link is at or beyond the limit.
    pub fn excludes(&self, part: &Part) -> bool {
        self.lsn.is_some_and(|lsn| part.commit_lsn >= lsn)
            || self.time_us.is_some_and(|us| part.commit_time_us >= us)
    }
}

/// A reader's delay, and the conditions that end its reading.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReleaseRule {
    pub delay: Duration,
    pub limit: ApplyLimit,
    /// Whether reading ends with the records that the topic had when it began.
    pub ends_with_topic: bool,
    /// Every link up to this LSN is known to be applied.
    pub complete_lsn: Lsn,
}

impl ReleaseRule {
    /// Whether any record can be refused.
    pub(crate) fn holds_records(&self) -> bool {
        !self.delay.is_zero() || self.limit != ApplyLimit::default()
    }
}

/// Why reading has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ReadingEnd {
    /// Everything before the limit has been read.
    Limit,
    /// The topic has no further transaction that is complete and follows the last one.
    Topic,
}

/// The headers of one heartbeat.
struct WaitingHeaders {
    lsn: Lsn,
    written_us: i64,
    inventory_chunks: Vec<Vec<u8>>,
    sequence_headers: Vec<Vec<u8>>,
}

impl WaitingHeaders {
    fn size_bytes(&self) -> usize {
        let headers = self.inventory_chunks.iter().chain(&self.sequence_headers);
        headers.map(Vec::len).sum()
    }
}

/// Applies a [`ReleaseRule`] to one merge.
pub(crate) struct ReleaseGate {
    pub(crate) rule: ReleaseRule,
    /// Records that were committed or written after this time are held back.
    cutoff_us: i64,
    waiting: VecDeque<WaitingHeaders>,
    waiting_bytes: usize,
    /// The end of the last record that left the merge.
    covered_lsn: Lsn,
    has_met_limit: bool,
}

impl ReleaseGate {
    pub(crate) fn new(rule: ReleaseRule) -> Self {
        Self {
            rule,
            cutoff_us: i64::MAX,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            covered_lsn: Lsn::INVALID,
            has_met_limit: false,
        }
    }

    /// Sets the clock, in microseconds since 1970. Without a delay, the clock holds nothing back.
    pub(crate) fn set_time(&mut self, now_us: i64) {
        if let delay_us @ 1.. = i64::try_from(self.rule.delay.as_micros()).unwrap_or(i64::MAX) {
            self.cutoff_us = now_us.saturating_sub(delay_us);
        }
    }

    /// Whether the link that begins with `part` may leave the merge.
    pub(crate) fn releases(&mut self, part: &Part) -> bool {
        self.has_met_limit = self.rule.limit.excludes(part);
        !self.has_met_limit && part.commit_time_us <= self.cutoff_us
    }

    /// Whether nothing further can leave.
    pub(crate) fn is_at_limit(&self) -> bool {
        self.has_met_limit || (self.rule.limit.lsn).is_some_and(|lsn| self.covered_lsn >= lsn)
    }

    /// Whether more headers may be read. Without a delay, time does not make room.
    pub(crate) fn has_room(&self) -> bool {
        self.waiting_bytes <= WAITING_BYTES_MAX || self.rule.delay.is_zero()
    }

    /// Takes the headers of a heartbeat that enters the merge.
    pub(crate) fn keep_headers(&mut self, record: &mut FetchedRecord, written_us: i64) {
        let envelope = record.envelope.as_ref();
        let headers = WaitingHeaders {
            lsn: envelope.map_or(Lsn::INVALID, |envelope| envelope.end_lsn),
            written_us,
            inventory_chunks: std::mem::take(&mut record.inventory_chunks),
            sequence_headers: std::mem::take(&mut record.sequence_headers),
        };
        self.waiting_bytes += headers.size_bytes();
        self.waiting.push_back(headers);
    }

    /// Whether headers only lack a record to leave with.
    pub(crate) fn needs_heartbeat(&self) -> bool {
        let first = self.waiting.front();
        self.rule.holds_records() && first.is_some_and(|first| self.is_due(first, None))
    }

    fn is_due(&self, headers: &WaitingHeaders, link_lsn: Option<Lsn>) -> bool {
        let ApplyLimit { lsn, time_us } = self.rule.limit;
        let is_before_limit = lsn.is_none_or(|lsn| headers.lsn <= lsn)
            && time_us.is_none_or(|us| headers.written_us < us);
        let is_old = headers.written_us <= self.cutoff_us && is_before_limit;
        !self.rule.holds_records()
            || link_lsn.is_some_and(|lsn| headers.lsn <= lsn)
            || is_old && headers.lsn <= self.covered_lsn
    }

    /// Gives a record that left the merge the headers that are due. Returns false if the record is
    /// a heartbeat that must be left out.
    pub(crate) fn pass_record(&mut self, record: &mut FetchedRecord) -> bool {
        let Ok(envelope) = &record.envelope else {
            return true;
        };
        self.covered_lsn = self.covered_lsn.max(envelope.end_lsn);
        let is_heartbeat = matches!(envelope.body, Body::Heartbeat(_));
        let link_lsn = match &envelope.body {
            Body::Part(part) => Some(part.commit_lsn),
            _ => None,
        };
        let due = self.waiting.iter();
        let due = due.take_while(|one| self.is_due(one, link_lsn)).count();
        for mut headers in self.waiting.drain(..due) {
            self.waiting_bytes -= headers.size_bytes();
            (record.inventory_chunks).append(&mut headers.inventory_chunks);
            (record.sequence_headers).append(&mut headers.sequence_headers);
        }
        let mut passed = (self.waiting.iter()).take_while(|one| one.lsn <= self.covered_lsn);
        !is_heartbeat || due > 0 || passed.all(|one| one.inventory_chunks.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::{Envelope, Heartbeat, Incarnation, LinkKind};

    use super::*;

    const DELAY: Duration = Duration::from_micros(100);

    fn part(lsn: u64, commit_time_us: i64) -> Part {
        Part {
            kind: LinkKind::Transaction,
            xid: 1,
            commit_lsn: Lsn(lsn),
            commit_time_us,
            prepare_end_lsn: Lsn::INVALID,
            gid: None,
            origin: None,
            number: 0,
            last: true,
            tables: Vec::new(),
            changes: Vec::new(),
            fragment: None,
        }
    }

    fn record(end_lsn: u64, body: Body) -> FetchedRecord {
        let envelope = Envelope {
            incarnation: Incarnation([0; 16]),
            timeline: 1,
            claim_offset: 0,
            options_hash: 0,
            seq: 0,
            end_lsn: Lsn(end_lsn),
            previous_end_lsn: Lsn::INVALID,
            body,
        };
        FetchedRecord::from_merge(0, envelope)
    }

    fn heartbeat(end_lsn: u64) -> FetchedRecord {
        record(end_lsn, Body::Heartbeat(Heartbeat {}))
    }

    /// A delayed gate at time 1,000, with an inventory at LSN 50 that was written at time 950.
    fn gate_with_inventory() -> ReleaseGate {
        let mut gate = ReleaseGate::new(ReleaseRule {
            delay: DELAY,
            ..ReleaseRule::default()
        });
        gate.set_time(1_000);
        let mut carrier = heartbeat(50);
        carrier.inventory_chunks.push(vec![1]);
        gate.keep_headers(&mut carrier, 950);
        gate
    }

    #[test]
    fn a_link_leaves_if_it_is_old_enough_and_before_the_limit() {
        // The delay, the limit's LSN and time, and the results for a link at LSN 10 and time 900.
        for (delay_us, lsn, time_us, is_released, is_at_limit) in [
            (100, None, None, true, false),
            (101, None, None, false, false),
            (0, Some(11), Some(901), true, false),
            (0, Some(10), None, false, true),
            (0, None, Some(900), false, true),
        ] {
            let mut gate = ReleaseGate::new(ReleaseRule {
                delay: Duration::from_micros(delay_us),
                limit: ApplyLimit {
                    lsn: lsn.map(Lsn),
                    time_us,
                },
                ..ReleaseRule::default()
            });
            gate.set_time(1_000);
            let found = (gate.releases(&part(10, 900)), gate.is_at_limit());
            assert_eq!(found, (is_released, is_at_limit), "{:?}", gate.rule);
        }
    }

    #[test]
    fn an_inventory_and_the_heartbeats_after_it_wait_for_the_delay() {
        let mut gate = gate_with_inventory();
        assert!(gate.pass_record(&mut heartbeat(49)));
        assert!(!gate.pass_record(&mut heartbeat(60)) && !gate.needs_heartbeat());
        gate.set_time(1_050);
        let mut next = heartbeat(60);
        assert!(gate.needs_heartbeat() && gate.pass_record(&mut next));
        assert_eq!(next.inventory_chunks, [[1]]);
        assert!(!gate.needs_heartbeat());
    }

    #[test]
    fn an_inventory_leaves_with_the_first_link_after_it() {
        let mut gate = gate_with_inventory();
        for (lsn, chunks) in [(40, 0), (50, 1)] {
            let mut link = record(lsn + 5, Body::Part(part(lsn, 0)));
            assert!(gate.pass_record(&mut link));
            assert_eq!(link.inventory_chunks.len(), chunks);
        }
    }
}
