//! The engine's extensible entry point, and the settings that a caller can change while it runs.
//!
//! [`Event`], [`Action`] and [`Record`] are stable API and cannot grow. A new input, output or
//! per-record field belongs in [`Input`], [`Output`] or [`InputRecord`].

use walbraid_schemas::lanes::LaneInfo;
use walbraid_schemas::lsn::Lsn;

use super::intake::LogEnd;
use super::{Engine, EnginePhase, ParkedRecord, Watermark};
use crate::protocol::action::Action;
use crate::protocol::event::Event;
use crate::schedule::scheduler::WorkerId;
use crate::transaction::record::Record;
use crate::transaction::unit::Unit;

/// A record that is mapped to the subscriber's tables, with its information about other lanes.
#[derive(Debug)]
pub struct InputRecord {
    /// The record.
    pub record: Box<Record>,
    /// The dependencies of the record's transaction on other lanes, if the stream has several.
    pub lane_info: Option<LaneInfo>,
}

impl From<Box<Record>> for InputRecord {
    fn from(record: Box<Record>) -> Self {
        Self {
            record,
            lane_info: None,
        }
    }
}

/// An input of [`Engine::handle`].
#[derive(Debug)]
pub enum Input {
    /// An event.
    Event(Event),
    /// The next record of the topic.
    Record(InputRecord),
    /// The next row of `walbraid.parked` in commit order: changes set aside during a table copy. It
    /// takes effect with the next event, so that rows read together can share a unit. An engine
    /// that takes such rows takes no records, and its `run_idle_timeout_ms` must be `u64::MAX`.
    Parked(ParkedRecord),
    /// The progress of all lanes, indexed by lane. It takes effect with the next event or record,
    /// and [`Engine::resume`] forgets it.
    Watermarks(Vec<Watermark>),
    /// The caller holds back the transaction with this commit LSN, and has passed on all earlier
    /// ones. The engine can then report progress up to that LSN to other lanes. There is no output.
    Withheld(Lsn),
    /// No further record follows, for example because the caller must merge a different set of
    /// lanes. The engine commits the whole transactions that it has, then returns
    /// [`Output::Remerge`].
    Remerge,
}

impl From<Event> for Input {
    fn from(event: Event) -> Self {
        match event {
            Event::Record(record) => Self::Record(record.into()),
            event => Self::Event(event),
        }
    }
}

/// An output of [`Engine::handle`].
#[derive(Debug)]
pub enum Output {
    /// An action.
    Action(Action),
    /// The worker must detect and resolve unique violations. This output precedes the
    /// [`Action::Run`] that needs it, and occurs only after [`Engine::detect_conflicts`].
    Examine {
        /// The worker.
        worker: WorkerId,
        /// The commit LSN of the last transaction that needs detection.
        until: Lsn,
    },
    /// Every whole transaction before [`Input::Remerge`] is committed. The engine ignores events
    /// and records until [`Engine::resume`].
    Remerge,
}

impl Engine {
    /// Takes one input and appends its outputs, which the caller must execute in order.
    pub fn handle(&mut self, now_ms: u64, input: Input, outputs: &mut Vec<Output>) {
        let was_applying = self.is_applying();
        let event = match input {
            Input::Parked(_) if !was_applying => return,
            Input::Parked(record) => return self.replay(record),
            Input::Event(event) => event,
            Input::Record(InputRecord { record, lane_info }) => {
                if let Some(info) = lane_info {
                    self.announce(&record, info);
                }
                Event::Record(record)
            }
            Input::Watermarks(watermarks) => return self.learn(&watermarks),
            Input::Withheld(commit_lsn) => return self.withhold(commit_lsn),
            Input::Remerge => {
                self.end_log(LogEnd::Remerge);
                Event::Tick
            }
        };
        let mut actions = std::mem::take(&mut self.actions);
        self.step(now_ms, event, &mut actions);
        for action in actions.drain(..) {
            if let Action::Run { worker, unit, .. } = &action
                && let Some(until) = self.examines(unit)
            {
                let worker = *worker;
                outputs.push(Output::Examine { worker, until });
            }
            outputs.push(Output::Action(action));
        }
        self.actions = actions;
        if was_applying && self.phase == EnginePhase::Remerging {
            outputs.push(Output::Remerge);
        }
    }

    fn replay(&mut self, record: ParkedRecord) {
        self.intake.is_replay = true;
        self.buffer.replay(record, &mut self.intake.buffered);
        // `handle` returns these actions with the next event.
        let mut actions = std::mem::take(&mut self.actions);
        self.fill_window(&mut actions);
        self.actions = actions;
    }

    /// Reports that only `workers` initial sessions could be opened. The rest are requested later.
    pub fn begin_with(&mut self, now_ms: u64, workers: usize) {
        self.scheduler.open(workers);
        self.pool_size.pause_growth(now_ms);
    }

    /// Enables conflict detection after a unique violation, and the offer to skip a transaction
    /// that stops the lane. The caller must then pass [`Output::Examine`], or the result of
    /// [`Engine::examines`], on to its workers.
    pub fn detect_conflicts(&mut self) {
        self.retries.examine_until.get_or_insert(Lsn(0));
    }

    /// If the unit must run with conflict detection, the commit LSN up to which that holds.
    pub fn examines(&self, unit: &Unit) -> Option<Lsn> {
        self.retries.examines(unit)
    }

    /// Tells the engine the Unix time. Without it, no unit waits for more transactions.
    pub fn set_time(&mut self, now_ms: u64, unix_us: i64) {
        self.unit_sizer.epoch_us = Some(unix_us - now_ms as i64 * 1_000);
    }

    /// Tells the engine whether round trips to the subscriber are long.
    pub fn set_distant(&mut self, is_distant: bool) {
        self.unit_sizer.is_distant = is_distant;
    }

    /// Tells the engine whether each transaction needs its own unit. That is so if this stream
    /// compares commit times, and the subscriber has another stream.
    pub fn set_refuses_groups(&mut self, refuses_groups: bool) {
        self.unit_sizer.refuses_groups = refuses_groups;
    }
}
