//! The mapper's state for replicated DDL.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use walbraid_reader::error::Failure;
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_reader::log::record::FetchedRecord;
use walbraid_schemas::chain::{Position, Reader, Start};
use walbraid_schemas::{LinkKind, Lsn, Part, StopKind};
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::fence::Ownership;

use crate::ddl::{DdlContext, DdlSession, DdlTransaction};

/// How long the session stays open for a further transaction.
const SESSION_IDLE_MAX: Duration = Duration::from_secs(10);

/// While it exists, the epoch does not end for the loader, which would undo a long index build.
pub(crate) type SettledGuard = Arc<()>;

/// Asks the epoch to reply once its engine has committed everything, and its peers have reached an
/// LSN.
#[derive(Debug)]
pub(crate) struct SettleRequest {
    /// The number of lanes, the LSN, and its timeline.
    pub(crate) peers: (u32, Lsn, u32),
    pub(crate) reply: oneshot::Sender<SettledGuard>,
}

/// The lanes that the current epoch owns.
#[derive(Default)]
pub(crate) struct OwnedLanes {
    pub(crate) ownerships: Vec<Ownership>,
    /// The row id of lane 0.
    pub(crate) leader_id: i32,
    pub(crate) ledger: Option<LaneProgressMap>,
    pub(crate) has_peers: bool,
    pub(crate) conflicts: ConflictInbox,
}

impl OwnedLanes {
    /// The row id of the lane of the link that ends at `offset`, and its position in that lane.
    pub(super) fn locate_link(
        &self,
        offset: i64,
        position: Position,
    ) -> Result<(i32, Position), Failure> {
        let found = match &self.ledger {
            Some(ledger) => ledger.link_position(offset),
            None => self.ownerships.first().map(|lane| (lane.lane_id, position)),
        };
        found.ok_or_else(|| {
            Failure::definite(StopKind::Internal, "a schema change has no lane".to_owned())
        })
    }
}

/// Where the mapper is in relation to a transaction with schema changes.
pub(super) enum DdlPhase {
    /// Between transactions, with the session of the last one.
    Idle(Option<Box<DdlSession>>),
    /// Some of its parts are applied.
    Open(Box<DdlTransaction>, SettledGuard),
    /// Its next part did not come in time, so it was rolled back.
    TimedOut,
}

/// The state. It outlives an epoch.
pub(crate) struct DdlIntake {
    pub(super) context: DdlContext,
    pub(crate) lanes: OwnedLanes,
    /// The subscriber's schema and copies contain every transaction that commits before this.
    pub(super) start_lsn: Lsn,
    /// Judges records as the engine's reader will, so that no repeated or void one is applied.
    pub(super) chain: Option<Reader>,
    /// The transactions that are known to hold schema changes, and are not applied yet.
    pub(super) xids: HashSet<u32>,
    /// The commit LSN of the last transaction that needed a rerun with conflict detection.
    pub(super) rerun_lsn: Option<Lsn>,
    pub(super) phase: DdlPhase,
    pub(super) used_at: Instant,
    /// The highest barrier that the peers are known to have passed.
    pub(super) floor: Lsn,
    /// The last transaction with schema changes that the mappings reflect.
    pub(super) mapped_after: Option<Lsn>,
}

impl DdlIntake {
    pub(crate) fn new(context: DdlContext, start_lsn: Lsn) -> Self {
        Self {
            context,
            lanes: OwnedLanes::default(),
            start_lsn,
            chain: None,
            xids: HashSet::new(),
            rerun_lsn: None,
            phase: DdlPhase::Idle(None),
            used_at: Instant::now(),
            floor: Lsn::INVALID,
            mapped_after: None,
        }
    }

    /// Notes that reading starts again.
    pub(crate) fn restart(&mut self, position: Position, start: Start) {
        self.chain = Some(Reader::new(position, start));
        (self.floor, self.mapped_after) = (Lsn::INVALID, None);
    }

    /// Whether the record's transaction has schema changes, or may follow another lane's.
    pub(super) fn must_examine(&self, record: &FetchedRecord, part: &Part) -> bool {
        let floor = record.lane_info.as_ref().map(|info| info.floor_lsn);
        let is_after_barrier = self.lanes.has_peers && floor > Some(self.floor);
        part.kind == LinkKind::Ddl || self.xids.contains(&part.xid) || is_after_barrier
    }

    /// Closes the session, which rolls an open transaction back.
    pub(super) fn close(&mut self) {
        self.phase = DdlPhase::Idle(None);
        self.context.metrics.running.set(0);
    }

    /// Closes an idle session. A transaction whose producer has stopped must not keep its locks.
    pub(super) fn expire(&mut self) {
        let limit = Duration::from_millis(self.context.config.apply.run_idle_timeout_ms);
        match self.phase {
            DdlPhase::Idle(Some(_)) if self.used_at.elapsed() >= SESSION_IDLE_MAX => self.close(),
            DdlPhase::Open(..) if self.used_at.elapsed() >= limit => {
                self.close();
                self.phase = DdlPhase::TimedOut;
            }
            _ => {}
        }
    }
}
