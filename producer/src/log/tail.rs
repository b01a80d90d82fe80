//! Where the slot stands in the log.
//!
//! Owns the walk back from our own claim to the record at the slot's confirmed LSN, and the
//! comparison of what lies on the way with the publisher: is the log ahead of its WAL, or on a
//! timeline that it left? What that record says is the chain's ([`Tail`]). Does not read Kafka
//! (`reader`) and does not hold the slot.
//!
//! Everything below the confirmed LSN is in the log, because nothing is confirmed before Kafka has
//! it. So the record is there, or the slot was moved by others, or the log was lost. What the log
//! holds above it (records that were acknowledged and not yet confirmed) is simply written again:
//! readers drop what they have.
//!
//! A server that crashes may set its slot back by as long as its oldest transaction was open, and
//! retention may have removed the record since. The log's first record lies above the confirmed LSN
//! then. All between them was in the log, and is written again likewise, with the confirmed LSN
//! itself for a predecessor: no reader stands before it.
//!
//! The walk goes back in growing windows, each read forward, because only forward can a record be
//! told from one that an older claim wrote behind a newer one: such a record says nothing of how
//! far the log reaches. At the start of a window the newest claim is not known yet; the first
//! record names one, and a newer one corrects it.
//!
//! A window may begin in the middle of a run, which a producer that died may have left unfinished
//! and large. The part tells how many lie before it, and the walk goes on in front of them.
//! Another's record may stand between them, though, and be the one: if none is found, the walk is
//! made again, and passes over nothing.
//!
//! The walk ends early where the record cannot exist: once a record is known to be valid (its own
//! claim was seen in the window) and ends below the confirmed LSN, everything further back does so.

use std::collections::BTreeMap;
use std::ops::Range;

use walbraid_schemas::chain::{Tail, TailStep};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn, Stop, StopKind};

use crate::error::ProducerFailure;
use crate::hints::BEGIN_ANEW;
use crate::log::reader::{Found, LaneReader};
use crate::source::connect::PublisherTimelines;

/// Records in the first window of the walk, few as they may be large, and how windows grow.
pub(super) const WINDOW_RECORDS: i64 = 32;
pub(super) const WINDOW_GROWTH: i64 = 8;

/// What the walk saw.
#[derive(Debug, Clone)]
pub(crate) struct TailScan {
    tail: Tail,
    incarnation: Incarnation,
    confirmed: Lsn,
    window_start: i64,
    /// How many parts of a run lie in front of the window, which begins with the next.
    parts_before: i64,
    newest_claim: Option<i64>,
    /// The offset of a claim record that has replaced `newest_claim`.
    replaced_at: Option<i64>,
    claim_in_window: bool,
    /// The highest claim number of any record.
    pub(crate) highest_claim: i64,
    /// The timeline of the record at the confirmed LSN.
    found_on: Option<u32>,
    /// The end of the newest link on each timeline.
    links: BTreeMap<u32, Lsn>,
    /// The end of the link before the confirmed LSN, as the record that ends there says.
    previous_end_lsn: Option<Lsn>,
    /// The incarnation of a record of another life that ends there.
    elsewhere: Option<Incarnation>,
    /// A valid record ends below the confirmed LSN, so nothing before it can end there.
    passed: bool,
    /// The newest end LSN on each timeline.
    highest: BTreeMap<u32, Lsn>,
    lowest: Option<Lsn>,
}

impl TailScan {
    fn new(incarnation: Incarnation, confirmed: Lsn) -> TailScan {
        TailScan {
            tail: Tail::new(incarnation, confirmed),
            incarnation,
            confirmed,
            window_start: 0,
            parts_before: 0,
            newest_claim: None,
            replaced_at: None,
            claim_in_window: false,
            highest_claim: NO_CLAIM,
            found_on: None,
            links: BTreeMap::new(),
            previous_end_lsn: None,
            elsewhere: None,
            passed: false,
            highest: BTreeMap::new(),
            lowest: None,
        }
    }

    fn begin_window(&mut self, start: i64) {
        self.window_start = start;
        self.parts_before = 0;
        self.newest_claim = None;
        self.replaced_at = None;
        self.claim_in_window = false;
    }

    /// Takes the next record of the window.
    fn record(&mut self, found: &Found) {
        let Envelope { claim_offset, .. } = found.envelope;
        if found.envelope.incarnation != self.incarnation {
            if found.envelope.end_lsn == self.confirmed {
                self.elsewhere = Some(found.envelope.incarnation);
            }
            return;
        }
        self.highest_claim = self.highest_claim.max(claim_offset);
        if let Body::Part(part) = &found.envelope.body
            && found.offset == self.window_start
        {
            self.parts_before = part.number.into();
        }
        if matches!(found.envelope.body, Body::Claim(_)) {
            self.replaced_at = Some(found.offset);
            return;
        }
        if let TailStep::Found(previous_end_lsn) = self.tail.offer(&found.envelope) {
            self.previous_end_lsn = Some(previous_end_lsn);
            self.found_on = Some(found.envelope.timeline);
        }
        if self.newest_claim.is_none_or(|newest| claim_offset > newest) {
            self.newest_claim = Some(claim_offset);
            self.claim_in_window = self.replaced_at.take() == Some(claim_offset);
        }
        if self.newest_claim == Some(claim_offset) && self.replaced_at.is_none() {
            self.valid(&found.envelope);
        }
    }

    /// Whether the scan found no link or heartbeat.
    pub(crate) fn is_empty(&self) -> bool {
        self.highest.is_empty() && self.previous_end_lsn.is_none()
    }

    /// Whether judging the scan takes the history of the publisher's `current` timeline.
    pub(crate) fn needs_history(&self, current: u32) -> bool {
        let mut seen = self.unchecked(current).chain(self.found_on);
        seen.any(|timeline| timeline < current)
    }

    /// The timelines to compare with the publisher. A producer that wrote on the current timeline
    /// has already compared the earlier ones.
    fn unchecked(&self, current: u32) -> impl Iterator<Item = u32> {
        let lowest = self.found_on.filter(|found| *found == current).unwrap_or(0);
        self.highest.range(lowest..).map(|(timeline, _)| *timeline)
    }

    fn valid(&mut self, envelope: &Envelope) {
        let end = envelope.end_lsn;
        let link_end = match &envelope.body {
            Body::Part(part) if part.last => end,
            Body::Heartbeat(_) => envelope.previous_end_lsn,
            Body::Part(_) | Body::Claim(_) | Body::Notice(_) => return,
        };
        let link = self.links.entry(envelope.timeline).or_insert(link_end);
        *link = link_end.max(*link);
        let highest = self.highest.entry(envelope.timeline).or_insert(end);
        *highest = end.max(*highest);
        self.lowest = Some(self.lowest.map_or(end, |lowest| lowest.min(end)));
        self.passed |= end < self.confirmed && self.claim_in_window;
    }
}

/// Walks back from `end`, the end of the lane or the offset of our own claim.
pub(crate) async fn scan(
    reader: &LaneReader,
    incarnation: Incarnation,
    confirmed: Lsn,
    end: i64,
) -> Result<TailScan, ProducerFailure> {
    let start = reader.offsets().await?.start;
    let scan = TailScan::new(incarnation, confirmed);
    let (found, passed_over) = walk(reader, scan.clone(), start..end, true).await?;
    match found.previous_end_lsn.is_none() && passed_over {
        true => Ok(walk(reader, scan, start..end, false).await?.0),
        false => Ok(found),
    }
}

/// Walks back through a range; also says whether parts of runs were passed over.
async fn walk(
    reader: &LaneReader,
    mut scan: TailScan,
    Range { start, end }: Range<i64>,
    pass_over: bool,
) -> Result<(TailScan, bool), ProducerFailure> {
    let mut passed_over = false;
    let mut records = WINDOW_RECORDS;
    let mut window = window_before(end, records, start);
    while !window.is_empty() {
        // A producer that catches up through SQL can confirm its last record just after another
        // one has claimed the lane. That record precedes the claim, so one more window is read.
        let was_passed = scan.passed;
        scan.begin_window(window.start);
        scan = reader
            .fold(window.clone(), scan, |scan, found| scan.record(&found))
            .await?;
        if scan.previous_end_lsn.is_some() || was_passed {
            break;
        }
        tracing::debug!(
            "slot's position not found in the topic after offset {}",
            window.start
        );
        let before = match pass_over {
            true => scan.parts_before,
            false => 0,
        };
        records *= WINDOW_GROWTH;
        passed_over |= before > 0;
        window = window_before(window.start - before, records, start);
    }
    Ok((scan, passed_over))
}

fn window_before(end: i64, records: i64, start: i64) -> Range<i64> {
    start.max(end - records)..end
}

/// The end of the link before the slot's place in the log, or why the log is not this slot's.
pub(crate) fn previous_end_lsn(
    scan: &TailScan,
    timelines: &PublisherTimelines,
    slot: &str,
) -> Result<Lsn, Stop> {
    if let Some(stop) = diverged(scan, timelines) {
        return Err(stop);
    }
    // A heartbeat says nothing about the WAL that the new timeline has past the fork.
    let fork = scan.found_on.and_then(|found| timelines.left.get(&found));
    if fork.is_some_and(|fork| scan.confirmed > *fork) {
        return Err(lost(scan, slot));
    }
    match (scan.previous_end_lsn, scan.elsewhere) {
        (Some(previous_end_lsn), _) => Ok(previous_end_lsn),
        (None, Some(other)) => Err(Stop::new(
            StopKind::Incarnation,
            format!("slot \"{slot}\" belongs to another setup of the stream"),
        )
        .detail(format!(
            "The slot is of incarnation {other}, and the lane's newest record of {}.",
            scan.incarnation
        ))
        .hint(format!(
            "Use the slot that was set up for this lane. If it is lost: {BEGIN_ANEW}"
        ))),
        (None, None) if scan.lowest.is_some_and(|lowest| lowest > scan.confirmed) => {
            Ok(scan.confirmed)
        }
        (None, None) => Err(lost(scan, slot)),
    }
}

fn lost(scan: &TailScan, slot: &str) -> Stop {
    let confirmed = scan.confirmed;
    match scan.highest.values().max() {
        Some(highest) => Stop::new(
            StopKind::SlotAheadOfLog,
            format!("slot \"{slot}\" is at {confirmed}, where no record in the topic ends"),
        )
        .detail(format!(
            "The topic reaches {highest}. The slot was advanced, or dropped and recreated; \
             transactions in between may be missing."
        ))
        .hint(BEGIN_ANEW),
        None => Stop::new(
            StopKind::SlotAheadOfLog,
            format!("slot \"{slot}\" is at {confirmed}, but the topic is empty"),
        )
        .detail("The topic was emptied or recreated.")
        .hint(BEGIN_ANEW),
    }
}

/// Whether the log holds what this publisher never wrote.
fn diverged(scan: &TailScan, timelines: &PublisherTimelines) -> Option<Stop> {
    let current = timelines.current;
    scan.unchecked(current).find_map(|timeline| {
        let (end, link_end) = (scan.highest.get(&timeline)?, scan.links.get(&timeline)?);
        let (end, limit, what) = match timelines.left.get(&timeline) {
            _ if timeline == current => (end, timelines.wal_end, "the publisher's WAL ends"),
            // Heartbeats past the fork lose nothing: readers take them back.
            Some(left) => (link_end, *left, "the publisher left that timeline"),
            None => {
                let message = format!("the topic reaches {end} on timeline {timeline}");
                return Some(
                    Stop::new(StopKind::Timeline, message)
                        .detail(format!(
                            "That timeline is not in the history of the publisher's timeline \
                             {current}."
                        ))
                        .hint(format!("{DIVERGED} {BEGIN_ANEW}")),
                );
            }
        };
        (*end > limit).then(|| {
            let message = format!("the topic reaches {end} on timeline {timeline}");
            Stop::new(StopKind::Timeline, message)
                .detail(format!("{} at {limit}.", capital(what)))
                .hint(match *link_end > limit {
                    true => format!("{DIVERGED} {BEGIN_ANEW}"),
                    false => format!("{REWOUND} Alternatively: {BEGIN_ANEW}"),
                })
        })
    })
}

const REWOUND: &str = "The publisher was restored, or this is a copy of it. If it is the right \
    server, call pg_switch_wal() between writes until its WAL passes that position, then restart \
    the producer. The consumer stops if the restore discarded a replicated transaction.";

const DIVERGED: &str = "The publisher was restored, or promoted before it had all WAL, so the \
     subscriber may have transactions that the publisher lost. Save any that you need.";

fn capital(text: &str) -> String {
    let mut characters = text.chars();
    match characters.next() {
        Some(first) => first.to_uppercase().chain(characters).collect(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::{Claim, Heartbeat, LinkKind, Part};

    use super::*;

    const OURS: Incarnation = Incarnation([7; 16]);

    fn envelope(claim_offset: i64, timeline: u32, end: u64, previous: u64, body: Body) -> Envelope {
        Envelope {
            incarnation: OURS,
            timeline,
            claim_offset,
            options_hash: 1,
            seq: 0,
            end_lsn: Lsn(end),
            previous_end_lsn: Lsn(previous),
            body,
        }
    }

    fn claim() -> Envelope {
        let claim = Claim {
            generation: 1,
            id: [0; 16],
            confirmed_lsn: Lsn(0),
            system_identifier: "1".to_owned(),
            database: "d".to_owned(),
            slot: "s".to_owned(),
            publications: Vec::new(),
            protocol: 4,
            writer: "w".to_owned(),
            two_phase_lsn: Lsn(0),
        };
        envelope(-1, 1, 0, 0, Body::Claim(claim))
    }

    fn beat(claim_offset: i64, end: u64, previous: u64) -> Envelope {
        envelope(
            claim_offset,
            1,
            end,
            previous,
            Body::Heartbeat(Heartbeat {}),
        )
    }

    fn link(claim_offset: i64, end: u64, previous: u64) -> Envelope {
        let part = Part {
            kind: LinkKind::Transaction,
            xid: 1,
            commit_lsn: Lsn(end.saturating_sub(1)),
            commit_time_us: 0,
            prepare_end_lsn: Lsn(0),
            gid: None,
            origin: None,
            number: 0,
            last: true,
            tables: Vec::new(),
            changes: Vec::new(),
            fragment: None,
        };
        envelope(claim_offset, 1, end, previous, Body::Part(part))
    }

    /// Scans `records` as one window that starts at `start` for a slot at `confirmed`.
    fn scanned(confirmed: u64, start: i64, records: &[Envelope]) -> TailScan {
        let mut scan = TailScan::new(OURS, Lsn(confirmed));
        scan.begin_window(start);
        for (index, envelope) in records.iter().enumerate() {
            let offset = start + index as i64;
            scan.record(&Found {
                offset,
                key: None,
                written_at: None,
                schema_id: 1,
                envelope: envelope.clone(),
            });
        }
        scan
    }

    fn check(confirmed: u64, records: &[Envelope], expected: Option<u64>) {
        let scan = scanned(confirmed, 0, records);
        let previous = scan.previous_end_lsn.map(|lsn| lsn.0);
        assert_eq!(previous, expected, "{records:?}");
    }

    #[test]
    fn a_link_or_a_heartbeat_at_the_confirmed_lsn_is_the_place() {
        check(100, &[beat(-1, 100, 100)], Some(100));
        check(
            120,
            &[beat(-1, 100, 100), claim(), link(1, 120, 100)],
            Some(120),
        );
        check(
            150,
            &[claim(), link(0, 120, 100), beat(0, 150, 120)],
            Some(120),
        );
        check(150, &[claim(), link(0, 120, 100), link(0, 140, 120)], None);
    }

    #[test]
    fn a_slot_that_was_set_back_stands_in_what_reaches_over_it() {
        check(
            130,
            &[claim(), link(0, 120, 100), link(0, 140, 120)],
            Some(120),
        );
        check(
            130,
            &[claim(), link(0, 120, 100), beat(0, 150, 120)],
            Some(120),
        );
    }

    #[test]
    fn a_window_that_begins_in_a_run_tells_how_much_of_it_lies_before() {
        let part = |number| {
            let mut envelope = link(3, 0, 100);
            if let Body::Part(part) = &mut envelope.body {
                (part.number, part.last) = (number, false);
            }
            envelope
        };
        let check = |records: &[Envelope], expected| {
            assert_eq!(scanned(100, 50, records).parts_before, expected);
        };
        check(&[part(40), part(41)], 40);
        check(&[part(0), part(1)], 0);
        check(&[beat(3, 100, 100), part(0), part(1)], 0);
    }

    #[test]
    fn what_an_older_claim_wrote_behind_a_newer_one_does_not_count() {
        let records = [
            claim(),
            link(0, 120, 100),
            claim(),
            link(0, 190, 120),
            link(2, 140, 120),
        ];
        let scan = scanned(140, 0, &records);
        assert_eq!(scan.previous_end_lsn, Some(Lsn(140)));
        assert_eq!(scan.highest, BTreeMap::from([(1, Lsn(140))]));
    }

    #[test]
    fn the_walk_ends_where_the_record_cannot_exist() {
        let own_claim_seen = scanned(130, 0, &[claim(), link(0, 120, 100), link(0, 140, 120)]);
        assert!(own_claim_seen.passed);
        let claim_further_back = scanned(130, 50, &[link(10, 120, 100), link(10, 140, 120)]);
        assert!(!claim_further_back.passed);
    }

    fn stops(scan: &TailScan, timelines: &PublisherTimelines) -> Option<StopKind> {
        previous_end_lsn(scan, timelines, "s")
            .err()
            .map(|stop| stop.kind)
    }

    #[test]
    fn a_log_that_is_not_the_publishers_has_a_name() {
        let at = |current, wal_end, left: &[(u32, u64)]| PublisherTimelines {
            current,
            wal_end: Lsn(wal_end),
            left: left
                .iter()
                .map(|(timeline, lsn)| (*timeline, Lsn(*lsn)))
                .collect(),
        };
        let scan = scanned(120, 0, &[claim(), link(0, 120, 100), link(0, 140, 120)]);
        assert_eq!(stops(&scan, &at(1, 140, &[])), None);
        assert_eq!(stops(&scan, &at(2, 200, &[(1, 140)])), None);
        assert_eq!(stops(&scan, &at(1, 130, &[])), Some(StopKind::Timeline));
        assert_eq!(
            stops(&scan, &at(2, 200, &[(1, 139)])),
            Some(StopKind::Timeline)
        );
        assert_eq!(
            stops(&scan, &at(3, 200, &[(2, 150)])),
            Some(StopKind::Timeline)
        );
        // Only a heartbeat lies past the fork. The slot must not.
        let records = [claim(), link(0, 120, 100), beat(0, 150, 120)];
        let (quiet, promoted) = (scanned(120, 0, &records), at(2, 145, &[(1, 130)]));
        assert!(quiet.needs_history(2) && !quiet.needs_history(1));
        assert_eq!(stops(&quiet, &promoted), None);
        let recreated = scanned(140, 0, &records);
        assert_eq!(stops(&recreated, &promoted), Some(StopKind::SlotAheadOfLog));
        let missing = scanned(150, 0, &[claim(), link(0, 120, 100), link(0, 140, 120)]);
        assert_eq!(
            stops(&missing, &at(1, 150, &[])),
            Some(StopKind::SlotAheadOfLog)
        );
        // Retention has removed what stood there.
        let before = scanned(90, 0, &[claim(), link(0, 120, 100)]);
        let begins = previous_end_lsn(&before, &at(1, 140, &[]), "s").unwrap();
        assert_eq!(begins, Lsn(90));
        let mut other = beat(-1, 120, 100);
        other.incarnation = Incarnation([8; 16]);
        let other = scanned(120, 0, &[other, beat(-1, 150, 150)]);
        assert_eq!(stops(&other, &at(1, 150, &[])), Some(StopKind::Incarnation));
    }
}
