//! Waits between lanes in dependency order.
//!
//! The *peers* of an engine are the lanes that other engines apply. A link is *released* when the
//! peers have applied what it depends on, and *settled* when they have applied everything before
//! it. Links are released in order. Only released links become units, so no unit spans an unmet
//! wait. Only a settled attempt can treat an error or a missing row as final.
//!
//! Waits cannot form a cycle. Each names an LSN at or below its link's commit LSN, and each lane
//! reports the commit LSN of its oldest unapplied link, also while it waits. The oldest unapplied
//! link of the stream is therefore always released.

mod coverage;
mod waits;

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::envelope::Body;
use walbraid_schemas::lanes::{Dependency, LANES_MAX, LaneInfo};
use walbraid_schemas::lsn::Lsn;

use self::coverage::KeyCoverage;
use self::waits::{BARRIER, CrossLaneWaits, FLOOR, RETRY};
pub use self::waits::{LaneWait, WaitCount, WaitReason};
use crate::transaction::buffer::Buffer;
use crate::transaction::record::Record;
use crate::transaction::unit::Piece;

/// How long a failed link waits for its peers before it runs again anyway. Its error may have been
/// fixed meanwhile, while an unrelated lane stays stopped.
const RETRY_UNSETTLED_MS: u64 = 5_000;

/// The progress that a lane reports to its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Watermark {
    /// The end of the lane's newest applied link.
    pub applied: Lsn,
    /// The lane has applied every link whose commit LSN is below this.
    pub reached: Lsn,
    /// The publisher's timeline for `reached`. A later timeline can put links into a range that
    /// heartbeats reported as empty.
    pub timeline: u32,
}

impl Watermark {
    /// A watermark with these fields.
    pub fn new(applied: Lsn, reached: Lsn, timeline: u32) -> Self {
        Self {
            applied,
            reached,
            timeline,
        }
    }

    /// Combines two reports about one lane, which may arrive in either order.
    pub fn advance(&mut self, other: Self) {
        self.applied = self.applied.max(other.applied);
        (self.timeline, self.reached) =
            (self.timeline, self.reached).max((other.timeline, other.reached));
    }

    fn covers(self, lsn: Lsn, timeline: u32) -> bool {
        self.applied >= lsn || (self.reached >= lsn && self.timeline >= timeline)
    }
}

/// A link that was read, at least in part, and is not committed.
#[derive(Debug)]
struct UncommittedLink {
    commit_lsn: Lsn,
    claim: i64,
    timeline: u32,
    /// One bit for each peer that existed when the link was written.
    peers: u64,
    /// The link is settled once every peer has reached this LSN.
    settled_at: Lsn,
    floor: Lsn,
    after: Vec<Dependency>,
    /// Why the link is not released until it is settled.
    waits_for_all: Option<WaitReason>,
    /// A failed attempt is known to be the only cause of `waits_for_all`.
    may_retry: bool,
    is_whole: bool,
}

/// A part that is about to be offered to the chain reader.
pub(crate) struct OfferedPart {
    link: UncommittedLink,
    info: LaneInfo,
    offset: i64,
    /// The reader's position before the part.
    position: Lsn,
}

/// One engine's view of the other lanes. Without peers it holds nothing back.
#[derive(Debug, Default)]
pub(crate) struct CrossLane {
    /// One bit for each lane of this engine. Zero if there are no peers.
    own: u64,
    watermarks: Vec<Watermark>,
    /// Lane information of records that the engine has not taken in yet, by offset.
    announced: VecDeque<(i64, LaneInfo)>,
    links: VecDeque<UncommittedLink>,
    /// How many of the first links are released.
    released: usize,
    /// The end and the `settled_at` of the newest whole link.
    previous: Option<(Lsn, Lsn)>,
    pub(crate) timeline: u32,
    /// A link that waits for all peers if it is read again. Kept across take-overs.
    deferred: Option<(Lsn, WaitReason)>,
    /// The commit LSN of a link that the shell holds back.
    pub(crate) withheld: Lsn,
    /// The shell waits for the peers.
    pub(crate) is_awaited: bool,
    coverage: KeyCoverage,
    /// The first table of the link that is being announced.
    routed_by: Option<Arc<str>>,
    pub(crate) waits: CrossLaneWaits,
}

impl CrossLane {
    /// Sets the lanes that this engine applies. All others become its peers.
    pub(crate) fn join(&mut self, own: &[u32]) {
        self.own = own.iter().fold(0, |set, lane| set | bit(*lane));
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.own != 0
    }

    /// Forgets what was read and the peers' progress, which a crashed subscriber may have lost.
    pub(crate) fn restart(&mut self) {
        self.waits.end();
        *self = Self {
            own: self.own,
            deferred: self.deferred.take(),
            waits: std::mem::take(&mut self.waits),
            ..Self::default()
        };
    }

    /// Forgets the records that a seek discards.
    pub(crate) fn seek(&mut self) {
        self.announced.clear();
        self.drop_unfinished();
    }

    /// Counts a record's lane and dependencies, and keeps them until the engine takes it in.
    pub(crate) fn announce(&mut self, record: &Record, info: LaneInfo) {
        let Body::Part(part) = &record.envelope.body else {
            return;
        };
        self.coverage.register(&part.tables, &record.targets);
        if part.number == 0 {
            let table = part.tables.first().filter(|_| part.gid.is_none());
            self.routed_by = table.and_then(|table| self.coverage.name(table.fingerprint));
        }
        if part.last && part.commit_lsn > self.waits.counted_lsn {
            self.waits.counted_lsn = part.commit_lsn;
            let reasons = info.after.iter().map(|one| self.reason(one)).collect();
            self.waits.depends(reasons);
            if let Some(table) = self.routed_by.take() {
                *self.waits.routed.entry((info.lane, table)).or_default() += 1;
            }
        }
        if self.has_peers() {
            self.announced.push_back((record.offset, info));
        }
    }

    /// Takes in the watermarks of the lanes, indexed by lane.
    pub(crate) fn learn(&mut self, watermarks: &[Watermark]) {
        let lanes = watermarks.len().max(self.watermarks.len());
        self.watermarks.resize(lanes, Watermark::default());
        for (known, new) in self.watermarks.iter_mut().zip(watermarks) {
            known.advance(*new);
        }
    }

    /// Notes the tables of a record from the store of prepared transactions.
    pub(crate) fn register(&mut self, record: &Record) {
        if let (true, Body::Part(part)) = (self.has_peers(), &record.envelope.body) {
            self.coverage.register(&part.tables, &record.targets);
        }
    }

    /// Looks at a record before `buffer` takes it. Pass the result to [`Self::after_record`].
    pub(crate) fn before_record(
        &mut self,
        record: &Record,
        buffer: &Buffer,
    ) -> Option<OfferedPart> {
        if !self.has_peers() {
            return None;
        }
        let Record {
            offset, envelope, ..
        } = record;
        let announced = self.announced.pop_front_if(|(at, _)| at == offset);
        if matches!(envelope.body, Body::Part(_) | Body::Heartbeat(_)) {
            self.timeline = self.timeline.max(envelope.timeline);
        }
        let Body::Part(part) = &envelope.body else {
            return None;
        };
        // A record without lane information was written when the stream had one lane.
        let mut info = announced.map(|(_, info)| info).unwrap_or_default();
        let settled_at = match self.previous {
            Some((end, settled_at)) if end == info.wal_previous_lsn => settled_at,
            _ => info.wal_previous_lsn,
        };
        let mut after = std::mem::take(&mut info.after);
        after.retain(|dependency| self.own & bit(dependency.lane) == 0);
        let deferred = self.deferred.as_ref();
        let deferred = deferred.filter(|(commit_lsn, _)| *commit_lsn == part.commit_lsn);
        let barrier = info.barrier.then(|| {
            let table = part.tables.first().map(|table| table.fingerprint);
            WaitReason::new(table.and_then(|table| self.coverage.name(table)), BARRIER)
        });
        let link = UncommittedLink {
            commit_lsn: part.commit_lsn,
            claim: envelope.claim_offset,
            timeline: envelope.timeline,
            peers: bit(info.layout.lanes).wrapping_sub(1) & !self.own,
            settled_at,
            floor: info.floor_lsn.min(settled_at),
            after,
            waits_for_all: deferred.map(|(_, reason)| reason.clone()).or(barrier),
            may_retry: false,
            is_whole: part.last,
        };
        Some(OfferedPart {
            link,
            info,
            offset: *offset,
            position: buffer.position().end_lsn,
        })
    }

    /// Keeps the waits of a part that `buffer` accepted, and drops a link that it voided.
    pub(crate) fn after_record(&mut self, offered: Option<OfferedPart>, buffer: &Buffer) {
        if let Some(offered) = offered {
            self.accept(offered, buffer);
        }
        if buffer.first_offset().is_none() {
            self.drop_unfinished();
        }
    }

    fn accept(&mut self, offered: OfferedPart, buffer: &Buffer) {
        let mut link = offered.link;
        let end_lsn = buffer.position().end_lsn;
        let ends = end_lsn != offered.position;
        let begins = buffer.first_offset() == Some(offered.offset);
        let continues = self.links.back().is_some_and(|last| {
            !last.is_whole && (last.commit_lsn, last.claim) == (link.commit_lsn, link.claim)
        });
        if !(begins || continues || ends) {
            return;
        }
        let earlier = self.drop_unfinished().filter(|_| continues);
        self.coverage.track(offered.info, earlier.is_some());
        if let Some(earlier) = earlier {
            link.waits_for_all = earlier.waits_for_all.or(link.waits_for_all);
        }
        if ends {
            self.previous = Some((end_lsn, link.settled_at));
        }
        self.links.push_back(link);
    }

    fn drop_unfinished(&mut self) -> Option<UncommittedLink> {
        let link = self.links.pop_back_if(|link| !link.is_whole)?;
        self.released = self.released.min(self.links.len());
        Some(link)
    }

    /// Makes the newest link wait for all peers if the subscriber needs more ordering for this
    /// piece of it than the producer tracked.
    pub(crate) fn inspect(&mut self, piece: &Piece) {
        let Some(link) = self.links.back_mut() else {
            return;
        };
        link.may_retry = false;
        if link.peers != 0 && link.waits_for_all.is_none() {
            link.waits_for_all = self.coverage.untracked(piece);
            self.released = self.released.min(self.links.len() - 1);
        }
    }

    /// Makes the oldest link wait for all peers, because it failed before it was settled.
    pub(crate) fn defer_oldest(&mut self, table: Option<Arc<str>>) {
        if let Some(link) = self.links.front_mut() {
            let reason = WaitReason::new(table, RETRY);
            self.deferred = Some((link.commit_lsn, reason.clone()));
            link.may_retry = link.is_whole && link.waits_for_all.is_none();
            link.waits_for_all = Some(reason);
            self.released = 0;
        }
    }

    /// Whether the newest link has an unmet wait. If so, it waits for all peers when it is read
    /// again, so that none of its later parts can interrupt it a second time.
    pub(crate) fn defer_newest_if_held(&mut self) -> bool {
        let Some(wait) = self.links.back().and_then(|link| self.unmet(link)) else {
            return false;
        };
        self.deferred = Some((wait.commit_lsn, wait.reason));
        true
    }

    /// When the oldest link runs again after a failure, even if it is not settled.
    pub(crate) fn retry_at_ms(&self) -> Option<u64> {
        let wait = self.waits.current.as_ref()?;
        self.links
            .front()?
            .may_retry
            .then_some(wait.since_ms + RETRY_UNSETTLED_MS)
    }

    /// Releases the links whose waits are met.
    pub(crate) fn release(&mut self, now_ms: u64) {
        if self.retry_at_ms().is_some_and(|at_ms| at_ms <= now_ms)
            && let Some(link) = self.links.front_mut()
        {
            (link.waits_for_all, link.may_retry) = (None, false);
        }
        let mut unmet = None;
        while let Some(link) = self.links.get(self.released) {
            unmet = self.unmet(link);
            if unmet.is_some() {
                break;
            }
            self.released += 1;
        }
        self.waits
            .note(now_ms, unmet.filter(|_| self.released == 0));
    }

    /// The commit LSN of the oldest link that is not released.
    pub(crate) fn held_from(&self) -> Option<Lsn> {
        self.links.get(self.released).map(|link| link.commit_lsn)
    }

    /// Whether the link with this commit LSN is not released.
    pub(crate) fn holds(&self, commit_lsn: Lsn) -> bool {
        self.held_from().is_some_and(|from| from <= commit_lsn)
    }

    /// Whether the peers have applied everything before the link with this commit LSN.
    pub(crate) fn is_settled(&self, commit_lsn: Lsn) -> bool {
        self.link(commit_lsn)
            .is_none_or(|link| self.peer_behind(link, link.settled_at).is_none())
    }

    /// Whether each peer among the first `lanes` has reached `lsn`.
    pub(crate) fn have_reached(&self, lanes: u32, lsn: Lsn, timeline: u32) -> bool {
        let mut peers = (0..lanes).filter(|lane| self.has_peers() && self.own & bit(*lane) == 0);
        peers.all(|lane| {
            let watermark = self.watermarks.get(lane as usize).copied();
            watermark.unwrap_or_default().covers(lsn, timeline)
        })
    }

    /// Whether some link is released and not committed.
    pub(crate) fn has_work(&self) -> bool {
        self.released > 0
    }

    /// Whether every link that was read is committed.
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    /// Forgets the links that are committed.
    pub(crate) fn committed(&mut self, end_lsn: Lsn) {
        while let Some(link) = self.links.pop_front_if(|link| link.commit_lsn < end_lsn) {
            self.released = self.released.saturating_sub(1);
            self.waits.depends(Vec::from_iter(link.waits_for_all));
        }
    }

    /// The watermark of an engine that has applied and read up to these LSNs.
    pub(crate) fn watermark(&self, applied: Lsn, read: Lsn) -> Watermark {
        let reached = self.links.front().map_or(read, |link| link.commit_lsn);
        Watermark::new(applied, reached, self.timeline)
    }

    /// Describes what the link with this commit LSN depends on in other lanes.
    pub(crate) fn edges(&self, commit_lsn: Lsn) -> Vec<String> {
        let Some(link) = self.link(commit_lsn) else {
            return Vec::new();
        };
        let after = link.after.iter().map(|one| {
            let commit_lsn = Lsn(one.lsn.0.saturating_sub(1));
            format!("{commit_lsn} in lane {}, {}", one.lane, self.reason(one))
        });
        let all = link.waits_for_all.iter();
        let all = all.map(|reason| format!("all other lanes, {reason}"));
        after.chain(all).collect()
    }

    fn link(&self, commit_lsn: Lsn) -> Option<&UncommittedLink> {
        let place = self
            .links
            .binary_search_by_key(&commit_lsn, |link| link.commit_lsn);
        self.links.get(place.ok()?)
    }

    fn unmet(&self, link: &UncommittedLink) -> Option<LaneWait> {
        let wait = |lane, lsn, reason| LaneWait {
            commit_lsn: link.commit_lsn,
            lane,
            lsn,
            reason,
            since_ms: 0,
        };
        let mut after = link.after.iter();
        if let Some(one) = after.find(|one| !self.has_reached(one.lane, one.lsn, link)) {
            return Some(wait(one.lane, one.lsn, self.reason(one)));
        }
        let lsn = match link.waits_for_all {
            Some(_) => link.settled_at,
            None => link.floor,
        };
        let lane = self.peer_behind(link, lsn)?;
        let reason = link.waits_for_all.clone();
        Some(wait(
            lane,
            lsn,
            reason.unwrap_or(WaitReason::new(None, FLOOR)),
        ))
    }

    fn peer_behind(&self, link: &UncommittedLink, lsn: Lsn) -> Option<u32> {
        let mut lanes = 0..LANES_MAX - link.peers.leading_zeros();
        lanes.find(|lane| link.peers & bit(*lane) != 0 && !self.has_reached(*lane, lsn, link))
    }

    fn has_reached(&self, lane: u32, lsn: Lsn, link: &UncommittedLink) -> bool {
        let watermark = self.watermarks.get(lane as usize).copied();
        watermark.unwrap_or_default().covers(lsn, link.timeline)
    }

    fn reason(&self, dependency: &Dependency) -> WaitReason {
        WaitReason::new(
            self.coverage.name(dependency.table),
            dependency.cause.name(),
        )
    }
}

/// The bit of a lane in a set of lanes; zero from [`LANES_MAX`] on.
fn bit(lane: u32) -> u64 {
    1_u64.checked_shl(lane).unwrap_or(0)
}
