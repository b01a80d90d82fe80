//! Holds back each link (a transaction, or another event from the WAL) until other lanes are ready.
//!
//! The *peers* of an engine are the lanes that other engines apply. A link is *released* when the
//! peers have applied its dependencies, and *settled* when they have applied everything before it.
//! Links are released in order. Only released links become units, so no unit spans an unmet wait.
//! An error or a missing row is final only if the link was settled when its attempt began.
//!
//! Waits cannot form a cycle. Each wait is for an LSN at or below its link's commit LSN, and each
//! lane reports the commit LSN of its oldest unapplied link, even while that link waits. The oldest
//! unapplied link of the stream is therefore always released.

mod coverage;
mod waits;

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::envelope::Body;
use walbraid_schemas::envelope::lanes::{Dependency, LANES_MAX, LaneInfo};
use walbraid_schemas::lsn::Lsn;

use self::coverage::KeyCoverage;
pub(crate) use self::waits::LaneWait;
use self::waits::{BARRIER, CrossLaneWaits, FLOOR, RETRY};
pub use self::waits::{WaitCount, WaitReason};
use crate::transaction::buffer::Buffer;
use crate::transaction::record::Record;
use crate::transaction::unit::Piece;

/// How long a failed transaction waits for other lanes before it is retried anyway. The cause of
/// its error may have been fixed meanwhile, while an unrelated lane stays stopped.
const RETRY_UNSETTLED_MS: u64 = 5_000;

/// The progress that a lane reports to the engines of the other lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Watermark {
    /// The end LSN of the lane's newest applied link (a transaction, or another WAL event).
    pub applied: Lsn,
    /// The lane has applied each of its transactions whose commit LSN is below this.
    pub reached: Lsn,
    /// The publisher's timeline for `reached`. A later timeline can put transactions into a range
    /// that heartbeats reported as empty.
    pub timeline: u32,
}

impl Watermark {
    /// Creates a watermark from its fields.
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

#[derive(Debug)]
struct UncommittedLink {
    commit_lsn: Lsn,
    claim: i64,
    timeline: u32,
    /// One bit for each lane of another engine that existed when this transaction was written.
    peers: u64,
    /// Once all other lanes have applied up to this LSN, this transaction's errors can be final.
    settled_at: Lsn,
    floor: Lsn,
    after: Vec<Dependency>,
    /// If set, why this transaction may not start until all other lanes have reached `settled_at`.
    waits_for_all: Option<WaitReason>,
    /// `waits_for_all` is set only because an attempt failed, so that wait may time out.
    may_retry: bool,
    is_complete: bool,
}

/// The state saved before one record of a transaction is offered to the transaction buffer.
pub(crate) struct OfferedPart {
    link: UncommittedLink,
    info: LaneInfo,
    offset: i64,
    end_lsn_before: Lsn,
}

/// One engine's view of the other lanes. If this engine applies all lanes, it holds nothing back.
#[derive(Debug, Default)]
pub(crate) struct CrossLane {
    /// One bit for each lane that this engine applies. It is zero if there is no other engine.
    own: u64,
    watermarks: Vec<Watermark>,
    /// The offset and lane information of each record that the engine has not processed yet.
    announced: VecDeque<(i64, LaneInfo)>,
    links: VecDeque<UncommittedLink>,
    /// How many entries at the front of `links` need not wait for another lane any more.
    released: usize,
    /// The end LSN and the `settled_at` of the newest transaction that was read completely.
    previous: Option<(Lsn, Lsn)>,
    pub(crate) timeline: u32,
    /// The commit LSN of a transaction that waits for all lanes if reread. Kept across takeovers.
    deferred: Option<(Lsn, WaitReason)>,
    /// The commit LSN of a transaction that the engine's caller has read but not yet passed on.
    pub(crate) withheld_lsn: Lsn,
    /// Whether the engine's caller is waiting for the other lanes to reach an LSN.
    pub(crate) is_caller_waiting: bool,
    coverage: KeyCoverage,
    first_table: Option<Arc<str>>,
    pub(crate) waits: CrossLaneWaits,
}

impl CrossLane {
    pub(crate) fn set_own_lanes(&mut self, own: &[u32]) {
        self.own = own.iter().fold(0, |set, lane| set | bit(*lane));
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.own != 0
    }

    /// Forgets all transactions, and the other lanes' progress, which a subscriber crash may undo.
    pub(crate) fn restart(&mut self) {
        self.waits.end_wait();
        *self = Self {
            own: self.own,
            deferred: self.deferred.take(),
            waits: std::mem::take(&mut self.waits),
            ..Self::default()
        };
    }

    pub(crate) fn discard_after_seek(&mut self) {
        self.announced.clear();
        self.drop_incomplete();
    }

    /// Counts a record in the statistics, and keeps its lane information for `before_record`.
    pub(crate) fn announce(&mut self, record: &Record, info: LaneInfo) {
        let Body::Part(part) = &record.envelope.body else {
            return;
        };
        self.coverage.register(&part.tables, &record.targets);
        if part.number == 0 {
            let table = part.tables.first().filter(|_| part.gid.is_none());
            self.first_table = table.and_then(|table| self.coverage.name(table.fingerprint));
        }
        if part.last && part.commit_lsn > self.waits.counted_lsn {
            self.waits.counted_lsn = part.commit_lsn;
            let reasons = info.after.iter().map(|one| self.reason(one)).collect();
            self.waits.count_link(reasons);
            if let Some(table) = self.first_table.take() {
                *self.waits.routed.entry((info.lane, table)).or_default() += 1;
            }
        }
        if self.has_peers() {
            self.announced.push_back((record.offset, info));
        }
    }

    pub(crate) fn merge_watermarks(&mut self, watermarks: &[Watermark]) {
        let lanes = watermarks.len().max(self.watermarks.len());
        self.watermarks.resize(lanes, Watermark::default());
        for (known, new) in self.watermarks.iter_mut().zip(watermarks) {
            known.advance(*new);
        }
    }

    /// Registers the tables of a record that comes from the store of prepared transactions.
    pub(crate) fn register_stored_tables(&mut self, record: &Record) {
        if let (true, Body::Part(part)) = (self.has_peers(), &record.envelope.body) {
            self.coverage.register(&part.tables, &record.targets);
        }
    }

    /// Call this before `buffer` receives a record, and pass the result to [`Self::after_record`].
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
            is_complete: part.last,
        };
        Some(OfferedPart {
            link,
            info,
            offset: *offset,
            end_lsn_before: buffer.position().end_lsn,
        })
    }

    /// Keeps the waits of a record that `buffer` accepted, and drops a transaction it discarded.
    pub(crate) fn after_record(&mut self, offered: Option<OfferedPart>, buffer: &Buffer) {
        if let Some(offered) = offered {
            self.accept(offered, buffer);
        }
        if buffer.first_offset().is_none() {
            self.drop_incomplete();
        }
    }

    fn accept(&mut self, offered: OfferedPart, buffer: &Buffer) {
        let mut link = offered.link;
        let end_lsn = buffer.position().end_lsn;
        let is_end = end_lsn != offered.end_lsn_before;
        let is_start = buffer.first_offset() == Some(offered.offset);
        let is_continued = self.links.back().is_some_and(|last| {
            !last.is_complete && (last.commit_lsn, last.claim) == (link.commit_lsn, link.claim)
        });
        if !(is_start || is_continued || is_end) {
            return;
        }
        let earlier = self.drop_incomplete().filter(|_| is_continued);
        self.coverage.track(offered.info, earlier.is_some());
        if let Some(earlier) = earlier {
            link.waits_for_all = earlier.waits_for_all.or(link.waits_for_all);
        }
        if is_end {
            self.previous = Some((end_lsn, link.settled_at));
        }
        self.links.push_back(link);
    }

    fn drop_incomplete(&mut self) -> Option<UncommittedLink> {
        let link = self.links.pop_back_if(|link| !link.is_complete)?;
        self.released = self.released.min(self.links.len());
        Some(link)
    }

    /// Makes the newest transaction wait for all other lanes if `piece` can conflict on the
    /// subscriber in a way that the producer did not track.
    pub(crate) fn check_key_coverage(&mut self, piece: &Piece) {
        let Some(link) = self.links.back_mut() else {
            return;
        };
        link.may_retry = false;
        if link.peers != 0 && link.waits_for_all.is_none() {
            link.waits_for_all = self.coverage.find_untracked(piece);
            self.released = self.released.min(self.links.len() - 1);
        }
    }

    /// Makes the oldest transaction wait for all other lanes, because it failed while they lagged.
    pub(crate) fn defer_oldest(&mut self, table: Option<Arc<str>>) {
        if let Some(link) = self.links.front_mut() {
            let reason = WaitReason::new(table, RETRY);
            self.deferred = Some((link.commit_lsn, reason.clone()));
            link.may_retry = link.is_complete && link.waits_for_all.is_none();
            link.waits_for_all = Some(reason);
            self.released = 0;
        }
    }

    /// Returns whether the newest transaction must wait for another lane. If so, it will wait for
    /// all lanes when it is reread, so that none of its later records can interrupt it again.
    pub(crate) fn defer_newest_if_held(&mut self) -> bool {
        let Some(wait) = self.links.back().and_then(|link| self.unmet_wait(link)) else {
            return false;
        };
        self.deferred = Some((wait.commit_lsn, wait.reason));
        true
    }

    /// When the oldest transaction is retried after a failure, even if other lanes still lag.
    pub(crate) fn retry_at_ms(&self) -> Option<u64> {
        let wait = self.waits.current.as_ref()?;
        self.links
            .front()?
            .may_retry
            .then_some(wait.since_ms + RETRY_UNSETTLED_MS)
    }

    pub(crate) fn release(&mut self, now_ms: u64) {
        if self.retry_at_ms().is_some_and(|at_ms| at_ms <= now_ms)
            && let Some(link) = self.links.front_mut()
        {
            (link.waits_for_all, link.may_retry) = (None, false);
        }
        let mut unmet = None;
        while let Some(link) = self.links.get(self.released) {
            unmet = self.unmet_wait(link);
            if unmet.is_some() {
                break;
            }
            self.released += 1;
        }
        self.waits
            .update(now_ms, unmet.filter(|_| self.released == 0));
    }

    /// The commit LSN of the oldest transaction that must still wait for another lane.
    pub(crate) fn held_from(&self) -> Option<Lsn> {
        self.links.get(self.released).map(|link| link.commit_lsn)
    }

    pub(crate) fn is_held(&self, commit_lsn: Lsn) -> bool {
        self.held_from().is_some_and(|from| from <= commit_lsn)
    }

    pub(crate) fn is_settled(&self, commit_lsn: Lsn) -> bool {
        self.find_link(commit_lsn)
            .is_none_or(|link| self.lagging_peer(link, link.settled_at).is_none())
    }

    /// Whether each lane of another engine, among the first `lanes`, has reached `lsn`.
    pub(crate) fn have_reached(&self, lanes: u32, lsn: Lsn, timeline: u32) -> bool {
        let mut peers = (0..lanes).filter(|lane| self.has_peers() && self.own & bit(*lane) == 0);
        peers.all(|lane| {
            let watermark = self.watermarks.get(lane as usize).copied();
            watermark.unwrap_or_default().covers(lsn, timeline)
        })
    }

    /// Whether the oldest uncommitted transaction exists and need not wait for another lane.
    pub(crate) fn has_work(&self) -> bool {
        self.released > 0
    }

    /// Whether every transaction that was read is committed.
    pub(crate) fn is_empty(&self) -> bool {
        self.links.is_empty()
    }

    pub(crate) fn forget_committed(&mut self, end_lsn: Lsn) {
        while let Some(link) = self.links.pop_front_if(|link| link.commit_lsn < end_lsn) {
            self.released = self.released.saturating_sub(1);
            self.waits.count_link(Vec::from_iter(link.waits_for_all));
        }
    }

    /// The progress to report to other lanes, if the engine has applied and read up to these LSNs.
    pub(crate) fn watermark(&self, applied: Lsn, read: Lsn) -> Watermark {
        let reached = self.links.front().map_or(read, |link| link.commit_lsn);
        Watermark::new(applied, reached, self.timeline)
    }

    /// Describes the dependencies on other lanes of the transaction with this commit LSN.
    pub(crate) fn describe_dependencies(&self, commit_lsn: Lsn) -> Vec<String> {
        let Some(link) = self.find_link(commit_lsn) else {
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

    fn find_link(&self, commit_lsn: Lsn) -> Option<&UncommittedLink> {
        let place = self
            .links
            .binary_search_by_key(&commit_lsn, |link| link.commit_lsn);
        self.links.get(place.ok()?)
    }

    fn unmet_wait(&self, link: &UncommittedLink) -> Option<LaneWait> {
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
        let lane = self.lagging_peer(link, lsn)?;
        let reason = link.waits_for_all.clone();
        Some(wait(
            lane,
            lsn,
            reason.unwrap_or(WaitReason::new(None, FLOOR)),
        ))
    }

    fn lagging_peer(&self, link: &UncommittedLink, lsn: Lsn) -> Option<u32> {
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

/// Returns a lane's bit in a set of lanes, or zero if `lane` is [`LANES_MAX`] or above.
fn bit(lane: u32) -> u64 {
    1_u64.checked_shl(lane).unwrap_or(0)
}
