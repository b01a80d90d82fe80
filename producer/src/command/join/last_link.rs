//! Finds a lane's last link at or below an LSN, without reading the records after it.
//!
//! The lane is read backwards in windows. Between two windows, a binary search skips records.
//! Repeats and zombies break the order of LSNs, so that search only saves time: it skips to a
//! record that proves by its own content that the link was written earlier.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::ops::Range;

use walbraid_schemas::chain::seek::{Search, Seen, Wanted};
use walbraid_schemas::chain::{Position, Side};
use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::{Body, Envelope, Incarnation, Lsn};

use super::around::NearbyCommit;
use super::is_lane_start;
use crate::error::ProducerFailure;
use crate::log::reader::{Found, LaneReader};

/// The size of the first window. Each further one is twice as large, up to the maximum.
const WINDOW_RECORDS: i64 = 64;
const WINDOW_RECORDS_MAX: i64 = 16_384;
/// How many records one step of the binary search reads to find a part or a heartbeat.
const PROBE_RECORDS: i64 = 3;

/// Where a subscriber starts in one lane.
#[derive(Debug)]
pub(super) struct LaneStart {
    pub(super) position: Position,
    /// The links above the LSN are written at or after this offset.
    pub(super) offset: i64,
    /// The nearest commits on both sides of the LSN that the search has read.
    pub(super) commits: Vec<NearbyCommit>,
}

/// A part or a heartbeat, without its rows.
#[derive(Clone, Copy, Debug)]
struct ChainRecord {
    offset: i64,
    claim_offset: i64,
    previous_end_lsn: Lsn,
    end_lsn: Lsn,
    kind: RecordKind,
    commit: Option<NearbyCommit>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RecordKind {
    /// The last part of a link, or the heartbeat that starts the lane.
    LinkEnd,
    EarlierPart,
    Heartbeat,
}

impl ChainRecord {
    fn of(offset: i64, record: &Envelope) -> Option<Self> {
        let kind = match &record.body {
            Body::Part(part) if part.last => RecordKind::LinkEnd,
            Body::Part(_) => RecordKind::EarlierPart,
            Body::Heartbeat(_) if is_lane_start(record) => RecordKind::LinkEnd,
            Body::Heartbeat(_) => RecordKind::Heartbeat,
            Body::Claim(_) | Body::Notice(_) => return None,
        };
        Some(Self {
            offset,
            claim_offset: record.claim_offset,
            previous_end_lsn: record.previous_end_lsn,
            end_lsn: record.end_lsn,
            kind,
            commit: NearbyCommit::of(record),
        })
    }
}

/// The start after the last link that ends at or below `limit`. `None` if the lane's records do not
/// span that LSN.
pub(super) async fn find_last_link(
    reader: &LaneReader,
    incarnation: Incarnation,
    limit: Lsn,
) -> Result<Option<LaneStart>, ProducerFailure> {
    let keep = move |records: &mut Vec<ChainRecord>, found: Found| {
        if found.envelope.incarnation == incarnation {
            records.extend(ChainRecord::of(found.offset, &found.envelope));
        }
    };
    let offsets = reader.offsets().await?;
    let read = move |range: Range<i64>| reader.fold(range, Vec::new(), keep);
    search_lane(incarnation, limit, offsets, read).await
}

async fn search_lane<F>(
    incarnation: Incarnation,
    limit: Lsn,
    offsets: Range<i64>,
    read: impl Fn(Range<i64>) -> F,
) -> Result<Option<LaneStart>, ProducerFailure>
where
    F: Future<Output = Result<Vec<ChainRecord>, ProducerFailure>>,
{
    let (mut search, mut commits) = (LastLinkSearch::new(limit), Vec::new());
    let (mut end, mut window) = (offsets.end, WINDOW_RECORDS);
    while end > offsets.start {
        let start = offsets.start.max(end - window);
        for record in read(start..end).await? {
            search.see(&record);
            commits.extend(record.commit);
        }
        NearbyCommit::keep_nearest(&mut commits, limit);
        (end, window) = (start, WINDOW_RECORDS_MAX.min(window * 2));
        if search.link().is_some() {
            break;
        }
        let mut bisection = Search::new(NO_CLAIM, offsets.start, end, None);
        while let Wanted::Look(offset) = bisection.wanted() {
            let records = read(offset..end.min(offset + PROBE_RECORDS)).await?;
            let side = match records.first() {
                Some(record) if search.is_after_link(record) => {
                    end = record.offset;
                    Side::After
                }
                _ => Side::AtOrBefore,
            };
            bisection.seen(Some(Seen { offset, side }));
        }
    }
    Ok(search.position(incarnation).map(|position| LaneStart {
        position,
        offset: end,
        commits,
    }))
}

/// Records can repeat and zombies can append old ones, so the last record below the limit is not
/// necessarily the last link. The record that spans the limit names it.
struct LastLinkSearch {
    limit: Lsn,
    wanted: Option<Lsn>,
    /// The end and claim of the highest link seen at or below the limit.
    highest: Option<(Lsn, i64)>,
    /// The highest predecessor seen at or below the limit, and the oldest claim that names it.
    follower: Option<(Lsn, Reverse<i64>)>,
}

impl LastLinkSearch {
    fn new(limit: Lsn) -> Self {
        Self {
            limit,
            wanted: None,
            highest: None,
            follower: None,
        }
    }

    fn see(&mut self, record: &ChainRecord) {
        let mut last = record.previous_end_lsn;
        if last <= self.limit {
            let follower = (last, Reverse(record.claim_offset));
            self.follower = self.follower.max(Some(follower));
        }
        if record.kind == RecordKind::LinkEnd && record.end_lsn <= self.limit {
            last = record.end_lsn;
            self.highest = self.highest.max(Some((last, record.claim_offset)));
        }
        if record.kind != RecordKind::EarlierPart && (last..=record.end_lsn).contains(&self.limit) {
            self.wanted = self.wanted.max(Some(last));
        }
    }

    /// Whether the records from this one to those already seen can be skipped. Either it follows a
    /// link above the limit, or its producer wrote no link between it and a record that was seen.
    fn is_after_link(&self, record: &ChainRecord) -> bool {
        let previous = record.previous_end_lsn;
        previous > self.limit
            || self.wanted == Some(previous)
                && self.follower == Some((previous, Reverse(record.claim_offset)))
    }

    /// The end and claim of the link. It is above the wanted one if a producer with other options
    /// wrote the record that spans the limit.
    fn link(&self) -> Option<(Lsn, i64)> {
        let wanted = self.wanted?;
        self.highest.filter(|(lsn, _)| *lsn >= wanted)
    }

    fn position(&self, incarnation: Incarnation) -> Option<Position> {
        // If retention removed the link, a position without a claim reads from the first record.
        let (lsn, claim_offset) = self.link().unwrap_or((self.wanted?, NO_CLAIM));
        Some(Position {
            claim_offset,
            ..Position::start(incarnation, lsn)
        })
    }
}
