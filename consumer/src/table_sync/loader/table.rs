//! The loader's state for one table, and the choice of its next step.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use uuid::Uuid;
use walbraid_schemas::Lsn;
use walbraid_schemas::table_sync::{Id, TableCopy};

use super::backlog::BacklogTrend;
use super::ddl_order::StatementGroup;
use super::job::{LoadJob, LoadOutcome};
use super::load::TableLoad;
use super::replay::TableReplay;
use super::store::SyncRow;
use crate::table_sync::State;

/// How often a table that has caught up applies what was parked since.
const REPLAY_INTERVAL: Duration = Duration::from_millis(500);

/// After so many failed handovers, a table that still has a backlog counts as outpaced. A few slow
/// transactions can fit into every turn, and yet into no pause.
const POSTPONEMENTS_MAX: u32 = 4;

/// The tables that are not ready, by request id.
pub(super) type SyncTables = BTreeMap<Id, SyncTable>;

/// One request for a table. While it lasts, this state is newer than the stored one.
pub(super) struct SyncTable {
    pub(super) row: SyncRow,
    pub(super) seen_at: Instant,
    /// Steps that are running.
    pub(super) running: usize,
    /// The request has failed or was superseded, and is dropped when its steps have ended.
    pub(super) is_obsolete: bool,
    /// The producer must not be asked for a copy yet.
    pub(super) awaits_horizon: bool,
    /// The producer's current copy, and its number of chunks and checksum once it is complete.
    pub(super) offered: Option<Arc<TableCopy>>,
    pub(super) expected: Option<(u64, u64)>,
    /// The snapshot of the last copy on offer. A step can still use a copy that was withdrawn.
    pub(super) offered_lsn: Option<Lsn>,
    /// The producer's error that was last stored.
    pub(super) reported: Option<String>,
    pub(super) load: Option<TableLoad>,
    /// Deferred statements that wait for a session.
    groups: VecDeque<StatementGroup>,
    /// Sequences must be raised past the copied rows. The lanes do it for parked changes.
    needs_sequences: bool,
    replay: Option<Box<TableReplay>>,
    /// The backlog has stopped shrinking, so the lanes must pause until it is applied.
    pub(super) is_outpaced: bool,
    postponements: u32,
    /// When a replay last ended with little left to do.
    caught_up_at: Option<Instant>,
}

impl SyncTable {
    pub(super) fn new(row: SyncRow, needs_sequences: bool) -> Self {
        Self {
            row,
            seen_at: Instant::now(),
            running: 0,
            is_obsolete: false,
            awaits_horizon: false,
            offered: None,
            expected: None,
            offered_lsn: None,
            reported: None,
            load: None,
            groups: VecDeque::new(),
            needs_sequences,
            replay: None,
            is_outpaced: false,
            postponements: 0,
            caught_up_at: None,
        }
    }

    pub(super) fn needs_copy(&self) -> bool {
        !self.is_obsolete
            && !self.awaits_horizon
            && self.row.is_parked
            && self.row.state < State::CatchingUp
    }

    /// The load of the producer's current copy.
    pub(super) fn current_load(&self) -> Option<&TableLoad> {
        let offered = self.offered.as_ref()?;
        self.load.as_ref().filter(|load| load.copy == offered.id)
    }

    pub(super) fn has_all_chunks(&self) -> bool {
        self.current_load()
            .is_some_and(|load| self.expected == Some((load.chunks.len() as u64, load.checksum)))
    }

    /// Whether all lanes are past the snapshot, so that none can repeat a change that it holds.
    fn is_passed(&self, reached: Lsn) -> bool {
        self.row.snapshot_lsn.is_none_or(|lsn| lsn <= reached)
    }

    pub(super) fn can_hand_over(&self, reached: Lsn) -> bool {
        let row = &self.row;
        let has_caught_up = !row.has_ddl
            && !self.needs_sequences
            && (!row.has_backlog || self.caught_up_at.is_some() || self.is_outpaced);
        !self.is_obsolete
            && row.state == State::CatchingUp
            && self.is_passed(reached)
            && (has_caught_up || row.snapshot_lsn.is_none())
    }

    /// The table's replay; `None` if its copy was abandoned.
    pub(super) fn replay(&mut self) -> Option<&mut TableReplay> {
        let lsn = self.row.snapshot_lsn?;
        let new = || Box::new(TableReplay::new(&self.row, lsn));
        Some(self.replay.get_or_insert_with(new).as_mut())
    }

    /// Makes the table catch up again after a handover that failed.
    pub(super) fn postpone_handover(&mut self) {
        (self.caught_up_at, self.is_outpaced) = (None, false);
        self.postponements += 1;
        if let Some(replay) = &mut self.replay {
            replay.trend = BacklogTrend::default();
        }
    }

    /// The step that begins the offered copy, unless an earlier step is still running.
    pub(super) fn begin(&self) -> Option<LoadJob> {
        let offered = self.offered.as_ref().filter(|_| self.running == 0)?;
        Some(LoadJob::Begin(Arc::clone(offered)))
    }

    /// The next step other than a chunk.
    pub(super) fn next_job(&mut self, reached: Lsn) -> Option<LoadJob> {
        if self.is_obsolete {
            return None;
        }
        if let Some(group) = self.groups.pop_front() {
            return Some(LoadJob::RunGroup(group));
        }
        if self.running > 0 {
            return None;
        }
        if self.row.state < State::CatchingUp {
            let Some(load) = self.current_load() else {
                return self.begin();
            };
            if self
                .row
                .horizon
                .is_some_and(|horizon| horizon.awaits_peers(load.copy))
            {
                return None;
            }
            // Replaced rows are visible at once, and must not be ahead of the other tables.
            let is_due =
                self.has_all_chunks() && (!self.row.is_staged() || self.is_passed(reached));
            return self.load.take_if(|_| is_due).map(LoadJob::Complete);
        }
        self.replay()?;
        if self.row.has_ddl {
            return Some(LoadJob::BuildIndexes);
        }
        if self.needs_sequences {
            return Some(LoadJob::RaiseSequences);
        }
        let is_due = self.row.has_backlog
            && self.is_passed(reached)
            && self
                .caught_up_at
                .is_none_or(|at| at.elapsed() >= REPLAY_INTERVAL);
        Some(LoadJob::CatchUp(self.replay.take_if(|_| is_due)?, reached))
    }

    pub(super) fn finish(&mut self, done: LoadOutcome) {
        match done {
            LoadOutcome::Begun(load, lsn) => {
                let reason = self.row.reason.name();
                tracing::info!(
                    event = "table_copy_started", reason, snapshot = %lsn,
                    "copying table {}", self.row.name
                );
                self.row.state = State::Copying;
                self.row.is_partial = load.is_direct;
                self.row.copy = Some(Uuid::from_bytes(load.copy.0));
                self.row.snapshot_lsn = Some(lsn);
                self.load = Some(load);
            }
            LoadOutcome::Chunk { .. } | LoadOutcome::GroupEnded => {}
            LoadOutcome::GroupsDue(groups) => self.groups = groups.into(),
            LoadOutcome::Completed(horizon) => {
                self.row.state = State::CatchingUp;
                self.row.horizon = horizon;
            }
            LoadOutcome::Withheld(lsn) => {
                self.row.state = State::CatchingUp;
                self.row.snapshot_lsn = Some(lsn);
                self.load = None;
            }
            LoadOutcome::IndexesBuilt => self.row.has_ddl = false,
            LoadOutcome::SequencesRaised => self.needs_sequences = false,
            LoadOutcome::Replayed {
                replay,
                has_caught_up,
            } => {
                self.is_outpaced = replay.trend.is_outpaced()
                    || has_caught_up && self.postponements >= POSTPONEMENTS_MAX;
                self.replay = Some(replay);
                self.caught_up_at = has_caught_up.then(Instant::now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::inventory::TableName;
    use walbraid_subscriber::store::table_sync::CopyRow;

    use super::*;
    use crate::table_sync::{OtherWriter, Reason};

    /// A parked table whose snapshot is at LSN 100.
    fn create_table(state: State) -> SyncTable {
        let row = CopyRow {
            id: 1,
            name: TableName::new("public", "t"),
            request: Uuid::nil(),
            reason: Reason::Initial,
            state,
            is_parked: true,
            is_partial: false,
            copy: None,
            snapshot_lsn: Some(Lsn(100)),
            failures: 0,
            has_backlog: false,
            has_ddl: false,
        };
        SyncTable::new(SyncRow::new(row), false)
    }

    #[test]
    fn the_state_decides_between_a_copy_and_a_handover() {
        use State::{CatchingUp, Copying, Pending};
        let unchanged: fn(&mut SyncTable) = |_| {};
        let is_unparked: fn(&mut SyncTable) = |one| one.row.is_parked = false;
        let awaits_horizon: fn(&mut SyncTable) = |one| one.awaits_horizon = true;
        let is_obsolete: fn(&mut SyncTable) = |one| one.is_obsolete = true;
        let is_ahead: fn(&mut SyncTable) = |one| one.row.snapshot_lsn = Some(Lsn(101));
        let has_ddl: fn(&mut SyncTable) = |one| one.row.has_ddl = true;
        let has_backlog: fn(&mut SyncTable) = |one| one.row.has_backlog = true;
        let is_outpaced: fn(&mut SyncTable) = |one| {
            (one.row.has_backlog, one.is_outpaced) = (true, true);
        };
        let is_abandoned: fn(&mut SyncTable) = |one| {
            (one.row.has_ddl, one.row.snapshot_lsn) = (true, None);
        };
        let cases = [
            (Pending, unchanged, [true, false]),
            (Pending, is_unparked, [false, false]),
            (Pending, awaits_horizon, [false, false]),
            (Copying, unchanged, [true, false]),
            (Copying, is_obsolete, [false, false]),
            (CatchingUp, unchanged, [false, true]),
            (CatchingUp, is_obsolete, [false, false]),
            (CatchingUp, is_ahead, [false, false]),
            (CatchingUp, has_ddl, [false, false]),
            (CatchingUp, has_backlog, [false, false]),
            (CatchingUp, is_outpaced, [false, true]),
            (CatchingUp, is_abandoned, [false, true]),
        ];
        for (index, (state, change, expected)) in cases.into_iter().enumerate() {
            let mut table = create_table(state);
            change(&mut table);
            let found = [table.needs_copy(), table.can_hand_over(Lsn(100))];
            assert_eq!(found, expected, "case {index}");
        }
    }

    #[test]
    fn later_statements_wait_for_all_groups() {
        let mut table = create_table(State::CatchingUp);
        table.row.has_ddl = true;
        table.finish(LoadOutcome::GroupsDue(vec![vec![1], vec![2]]));
        for id in [1, 2] {
            let job = table.next_job(Lsn(100));
            assert!(matches!(job, Some(LoadJob::RunGroup(ids)) if ids == [id]));
            table.running += 1;
        }
        assert!(table.next_job(Lsn(100)).is_none());
        table.running = 0;
        let job = table.next_job(Lsn(100));
        assert!(matches!(job, Some(LoadJob::BuildIndexes)));
    }

    #[test]
    fn only_a_first_copy_without_other_writers_is_loaded_directly() {
        for (reason, writer, expected) in [
            (Reason::Initial, None, true),
            (Reason::Initial, Some(OtherWriter::TwoWay), false),
            (Reason::Resync, None, false),
            (Reason::OutOfSync, None, false),
        ] {
            let mut row = create_table(State::Pending).row;
            (row.reason, row.other_writers) = (reason, writer);
            assert_eq!(row.loads_directly(), expected, "{row:?}");
        }
    }
}
