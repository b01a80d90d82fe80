//! Feeds records to the buffer, moves its output to the window, and pauses fetching.
//!
//! While the buffer waits for a prepared transaction from the store, it can take no record from the
//! topic. Records that arrive meanwhile are held here, in order.

use std::collections::VecDeque;

use walbraid_schemas::chain::Start;
use walbraid_schemas::error::Stop;

use super::entry::UnitEntry;
use super::prepared::MissingPrepare;
use super::{Engine, EnginePhase};
use crate::protocol::action::{Action, TakeOver};
use crate::transaction::buffer::replay::ParkedRecord;
use crate::transaction::buffer::{self, Buffered};
use crate::transaction::record::Record;
use crate::transaction::unit::Extension;

/// Why no further record can be read.
#[derive(Debug)]
pub(super) enum LogEnd {
    /// The next record cannot be used.
    Stop(Stop),
    /// The caller must restart its reading, for example to merge a different set of lanes.
    Remerge,
}

#[derive(Debug)]
pub(super) enum HeldInput {
    Record(Box<Record>),
    End(LogEnd),
}

impl HeldInput {
    fn size_bytes(&self) -> usize {
        match self {
            Self::Record(record) => buffer::size_as_piece(record),
            Self::End(_) => 0,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct RecordIntake {
    held: VecDeque<HeldInput>,
    /// A running sum, because the size is needed at every event.
    held_bytes: usize,
    /// If set, further records are ignored. The engine ends when the earlier transactions commit.
    pub(super) log_end: Option<LogEnd>,
    /// The caller was told to pause fetching.
    pub(super) is_paused: bool,
    /// The engine applies changes from `walbraid.parked`, which were set aside during a table copy.
    pub(super) is_replay: bool,
    /// The last COMMIT PREPARED that caused a takeover, because the store lacked its transaction.
    pub(super) missing_prepare: Option<MissingPrepare>,
    /// The buffer's output, until `fill_window` moves it on.
    pub(super) buffered: Vec<Buffered>,
}

impl RecordIntake {
    pub(super) fn hold(&mut self, input: HeldInput) {
        self.held_bytes += input.size_bytes();
        self.held.push_back(input);
    }

    pub(super) fn take_held(&mut self) -> Option<HeldInput> {
        let input = self.held.pop_front()?;
        self.held_bytes -= input.size_bytes();
        Some(input)
    }

    pub(super) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    pub(super) fn restart(&mut self) {
        self.drop_held();
        self.log_end = None;
        self.is_paused = false;
    }

    fn drop_held(&mut self) {
        self.held = VecDeque::new();
        self.held_bytes = 0;
    }
}

impl Engine {
    pub(super) fn buffer_record(&mut self, now_ms: u64, record: Record, actions: &mut Vec<Action>) {
        if self.intake.log_end.is_some() {
            return;
        }
        let offered = self.lanes.before_record(&record, &self.buffer);
        self.buffer
            .record(now_ms, record, &mut self.intake.buffered);
        self.lanes.after_record(offered, &self.buffer);
        self.fill_window(actions);
        let ends_burst = self.window.ends_alone() || self.buffer.awaits();
        self.unit_sizer.count_arrival(now_ms, ends_burst);
    }

    /// Moves the buffer's output to the window, or to the open unit.
    pub(super) fn fill_window(&mut self, actions: &mut Vec<Action>) {
        let mut buffered = std::mem::take(&mut self.intake.buffered);
        for output in buffered.drain(..) {
            self.check_lanes(&output, actions);
            match output {
                _ if !self.is_applying() => {}
                Buffered::Transaction(transaction) => self.window.push(*transaction),
                Buffered::Extension(piece) if self.window.ends_open() => self.window.extend(piece),
                Buffered::Extension(piece) => {
                    if self.extend_open_unit(piece, actions).is_none() {
                        self.stop_for_bug("a piece of a transaction that is not open", actions);
                    }
                }
                Buffered::Void => self.drop_open_transaction(actions),
                Buffered::SeekBack => actions.push(Action::SeekBack),
                Buffered::ReadAgain => self.take_over(TakeOver::ReadAgain, actions),
                Buffered::Stop(stop) => {
                    self.intake.log_end.get_or_insert(LogEnd::Stop(*stop));
                }
            }
        }
        self.intake.buffered = buffered;
    }

    /// Adds the next piece to the open unit. Returns `None` if no unit is open.
    fn extend_open_unit(&mut self, extension: Extension, actions: &mut Vec<Action>) -> Option<()> {
        let entry = self.coordinator.open_unit()?;
        let is_last = extension.ending.is_some();
        self.analyzer.add_piece(entry, &extension.piece);
        entry.extend(extension, &mut self.scheduler, actions)?;
        if is_last && entry.narrow_to_tables() {
            self.analyzer.rebuild_dag(&self.coordinator, &mut self.dag);
        }
        Some(())
    }

    /// Discards the open transaction: it is void, has timed out, or was cut off by a seek.
    pub(super) fn drop_open_transaction(&mut self, actions: &mut Vec<Action>) {
        let units = &mut self.coordinator;
        if self.window.ends_open() {
            self.window.drop_open();
        } else if units.drop_open_unit(&mut self.scheduler, actions) {
            self.analyzer.rebuild_dag(units, &mut self.dag);
        }
    }

    /// Handles a seek: drops the held records, and a transaction that was arriving from the topic.
    pub(super) fn restart_reading(&mut self, start: Start, actions: &mut Vec<Action>) {
        self.intake.drop_held();
        self.lanes.discard_after_seek();
        if self.buffer.restart(start) {
            self.drop_open_transaction(actions);
        }
    }

    pub(super) fn buffer_parked(&mut self, record: ParkedRecord, actions: &mut Vec<Action>) {
        self.intake.is_replay = true;
        self.buffer.replay(record, &mut self.intake.buffered);
        self.fill_window(actions);
    }

    /// Notes that no record follows the ones that were received.
    pub(super) fn end_log(&mut self, end: LogEnd) {
        if self.buffer.awaits() {
            self.intake.hold(HeldInput::End(end));
        } else {
            self.intake.log_end.get_or_insert(end);
        }
    }

    /// If no further record can be read, stops once every whole transaction is committed.
    pub(super) fn stop_at_log_end(&mut self, actions: &mut Vec<Action>) {
        let is_done = self.window.is_empty() && self.coordinator.iter().all(UnitEntry::is_open);
        match self.intake.log_end.take_if(|_| is_done) {
            Some(LogEnd::Stop(stop)) => self.stop(stop, actions),
            Some(LogEnd::Remerge) => self.phase = EnginePhase::Remerging,
            None => {}
        }
    }

    /// The memory of everything that was read and is not committed.
    pub(super) fn buffered_bytes(&self) -> usize {
        let arriving = self.intake.held_bytes + self.buffer.size_bytes();
        arriving + self.window.size_bytes() + self.coordinator.size_bytes()
    }

    /// Pauses fetching above the memory limit, but only if some memory can be freed without further
    /// records. Otherwise the pause would never end.
    pub(super) fn throttle_fetch(&mut self, actions: &mut Vec<Action>) {
        let limit = self.config.buffer_bytes_max;
        let total = self.buffered_bytes();
        let arriving = self.intake.held_bytes + self.buffer.size_bytes();
        let freeable = total - arriving - self.coordinator.pinned_bytes();
        // A COMMIT PREPARED asks the store only once its PREPARE has committed, which needs no
        // record. After the request, fetching must resume: the answer uses the records' channel.
        let awaits_prepare = self.buffer.wants().is_some();
        if self.intake.is_paused {
            if total <= limit / 4 * 3 || (freeable <= limit / 8 && !awaits_prepare) {
                self.intake.is_paused = false;
                actions.push(Action::ResumeFetch);
            }
        } else if total > limit && (freeable > limit / 4 || awaits_prepare) {
            self.intake.is_paused = true;
            actions.push(Action::PauseFetch);
        }
    }
}
