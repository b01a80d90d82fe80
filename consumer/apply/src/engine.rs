//! The apply engine of a lane: a state machine that turns each [`Event`] into [`Action`]s.
//!
//! The engine makes every decision about order: which transactions form a unit, which worker runs
//! it, when it may commit, what a failure means, and which offset may be committed. It has no
//! connection and no clock; `now_ms` can come from any monotonic clock. Start reading at
//! `Engine::run_stages`, which `docs/development/apply.md` illustrates.
//!
//! **The caller's duties.** It executes the actions of one [`Engine::handle`] in order, before the
//! next call. After [`Action::SeekBack`] and [`Action::TakeOver`], it discards the records that it
//! has fetched. A worker executes its orders in sequence. When a unit fails, the worker drops all
//! later orders that were sent before the engine knew of the failure (see [`Action::Run`]), and the
//! engine counts their units as undone.
//!
//! **Guarantees.** Units commit in the lane's order, without a gap. A committed offset never passes
//! the first record of anything that is not durable. A unit's error stops the lane only if it is
//! final (`schedule::retry_rule`), and all earlier units are committed by then.
//!
//! **Memory.** Fetching pauses above `buffer_bytes_max`, if waiting can free memory. A transaction
//! larger than `transaction_memory_bytes` becomes an open unit, which its worker applies piece by
//! piece as it arrives. The pieces are not kept, so a retry reads them from the topic again. A
//! single row cannot be bounded, because its fragments must be joined before it is applied.

mod analysis;
mod config;
mod coordinator;
mod counters;
mod dispatch;
mod entry;
mod extent;
mod failure;
mod grouping;
mod intake;
mod lanes;
mod large;
mod mapping_trust;
mod pool_size;
mod prepared;
mod recorder;
mod retries;
mod settings;
mod splitting;
mod status;
mod touches;

use walbraid_schemas::chain::Position;
use walbraid_schemas::error::{Stop, StopKind};

pub use self::config::{Config, SPARE_MS};
pub use self::counters::{Named, Tally};
pub use self::extent::Extent;
pub use self::failure::failure_verdict;
pub use self::lanes::{Activity, OTHER_SESSION};
pub use self::large::Large;
pub use self::recorder::{AttemptEnd, RecordedAttempt, RecordedUnit, Recording, TRANSACTIONS_MAX};
pub use self::status::{Status, Waiting};
pub use crate::schedule::cross_lane::{WaitCount, WaitReason, Watermark};
pub use crate::transaction::buffer::replay::ParkedRecord;

use self::analysis::DependencyAnalyzer;
use self::coordinator::CommitCoordinator;
use self::dispatch::DispatchRules;
use self::entry::{AttemptId, UnitEntry};
use self::grouping::UnitSizer;
use self::intake::{HeldInput, LogEnd, RecordIntake};
use self::mapping_trust::MappingTrust;
use self::pool_size::WorkerPoolSize;
use self::recorder::UnitRecorder;
use self::retries::RetryTracker;
use crate::dependency::dag::Dag;
use crate::protocol::action::{Action, TakeOver};
use crate::protocol::event::{CommitTag, Event, UnitTime};
use crate::schedule::cross_lane::CrossLane;
use crate::schedule::retry_rule::Cause;
use crate::schedule::scheduler::Scheduler;
use crate::schedule::unit_work::UnitWork;
use crate::transaction::buffer::Buffer;
use crate::transaction::frontier::Frontier;
use crate::transaction::record::Record;
use crate::transaction::window::Window;

/// In any phase but `Applying`, the engine ignores events until [`Engine::resume`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EnginePhase {
    Applying,
    TakingOver,
    Remerging,
    Stopped,
}

/// The engine of a lane.
#[derive(Debug)]
pub struct Engine {
    config: Config,
    phase: EnginePhase,

    // The stages, in the order in which a transaction passes them.
    buffer: Buffer,
    window: Window,
    analyzer: DependencyAnalyzer,
    dag: Dag,
    scheduler: Scheduler,
    coordinator: CommitCoordinator,
    frontier: Frontier,

    // The policies that control the stages.
    retries: RetryTracker,
    mapping_trust: MappingTrust,
    pool_size: WorkerPoolSize,
    unit_sizer: UnitSizer,
    intake: RecordIntake,
    lanes: CrossLane,

    // The state from which reports and alarms are produced.
    recorder: UnitRecorder,
    wake_at_ms: Option<u64>,
}

impl Engine {
    /// Creates an engine that continues after `position`: the last transaction that is durable on
    /// the subscriber, or the start of the stream.
    pub fn new(config: Config, position: Position) -> Self {
        Self {
            phase: EnginePhase::Applying,
            buffer: Buffer::new(position, config.transaction_memory_bytes),
            window: Window::default(),
            analyzer: DependencyAnalyzer::new(&config),
            dag: Dag::default(),
            scheduler: Scheduler::new(config.workers, config.in_flight),
            coordinator: CommitCoordinator::default(),
            frontier: Frontier::new(&position),
            retries: RetryTracker::new(config.back_off),
            mapping_trust: MappingTrust::default(),
            pool_size: WorkerPoolSize::new(&config),
            unit_sizer: UnitSizer::default(),
            intake: RecordIntake::default(),
            lanes: CrossLane::default(),
            recorder: UnitRecorder::default(),
            wake_at_ms: None,
            config,
        }
    }

    /// The life of a transaction. Each call moves every transaction as far as it can go.
    fn run_stages(&mut self, now_ms: u64, event: Event, actions: &mut Vec<Action>) {
        // 1. The buffer collects records, and passes a transaction on once it is whole, or large.
        if let Some(record) = self.take_event(now_ms, event, actions) {
            self.buffer_record(now_ms, *record, actions);
        }
        self.update_policies(now_ms, actions);

        while self.is_applying() {
            // 2. The window yields its oldest transactions as one unit.
            let waiting = self.measure_waiting_work();
            let pool = (self.pool_size).describe(now_ms, self.scheduler.effective(), waiting);
            let unit = self.take_unit(now_ms, pool);
            let has_advanced = unit.is_some();
            if let Some(unit) = unit {
                // 3. The analyzer finds the unit's predecessors, and its changes that are late.
                let mut analyzed = self.analyzer.analyze(unit, &self.coordinator, pool);
                self.pace_unit(&mut analyzed);
                // 4. The DAG keeps an edge to each predecessor until that one commits.
                self.dag.add(analyzed.entry.unit.id, &analyzed.predecessors);
                self.recorder
                    .add_unit(&analyzed, &self.lanes, !self.window.is_empty());
                self.coordinator.push(analyzed.entry);
            }
            // 5. The scheduler sends units to workers. A split unit's late changes wait for its
            //    predecessors, and any other unit waits as a whole.
            self.coordinator
                .resume_units(&self.dag, &mut self.scheduler, actions);
            let has_sent = self.schedule_units(now_ms, actions);
            // 6. The commit coordinator lets executed units commit, in the publisher's order.
            let has_released = self.is_applying()
                && self
                    .coordinator
                    .release_commits(&mut self.scheduler, actions);
            if !has_advanced && !has_sent && !has_released {
                break;
            }
        }
        if !self.is_applying() {
            return;
        }
        if self.coordinator.watch_head(now_ms, actions) {
            self.roll_back_later_units(actions);
        }
        self.request_prepared(actions);
        self.stop_at_log_end(actions);

        // 7. The frontier follows the commits and their flush. The Kafka offset follows it.
        let uncommitted = [
            self.coordinator.first_offset(),
            self.window.first_offset(),
            self.buffer.first_offset(),
        ];
        let uncommitted = uncommitted.into_iter().flatten().min();
        if let Some(offset) = self.frontier.advance_offset(uncommitted) {
            actions.push(Action::CommitOffset { offset });
        }
        self.throttle_fetch(actions);
        self.set_alarm(now_ms, actions);
    }

    /// Takes one event and appends its actions, which the caller must execute in order.
    pub fn handle(&mut self, now_ms: u64, mut event: Event, actions: &mut Vec<Action>) {
        match event {
            Event::Parked(_) if !self.is_applying() => return,
            Event::Parked(record) => return self.buffer_parked(record, actions),
            Event::Watermarks(watermarks) => return self.lanes.merge_watermarks(&watermarks),
            Event::Withheld(commit_lsn) => {
                self.lanes.withheld_lsn = commit_lsn;
                return;
            }
            Event::Record(ref mut record) => self.announce_record(record),
            _ => {}
        }
        if !self.is_applying() {
            return;
        }
        let before = actions.len();
        self.recorder.add_event(now_ms, &event);
        self.run_stages(now_ms, event, actions);
        if self.is_applying()
            && let Some(misstep) = self
                .coordinator
                .iter()
                .find_map(UnitEntry::describe_misstep)
        {
            self.stop_for_bug(&misstep, actions);
        }
        if self.is_applying() && self.coordinator.iter().any(UnitEntry::lacks_pieces) {
            self.take_over(TakeOver::ReadAgain, actions);
        }
        self.recorder
            .add_actions(actions.get(before..).unwrap_or_default());
        if self.phase == EnginePhase::Remerging {
            actions.push(Action::Remerge);
        }
    }

    /// Continues after a takeover, from the subscriber's progress in `position`. The engine forgets
    /// all transactions that it holds. Those after `position` must be read again.
    pub fn resume(&mut self, position: Position) {
        self.discard_uncommitted();
        self.buffer = Buffer::new(position, self.config.transaction_memory_bytes);
        self.frontier.restart(&position);
        self.mapping_trust.restart();
        self.intake.restart();
        self.lanes.restart();
        self.recorder.end();
        self.phase = EnginePhase::Applying;
    }

    /// Passes an event to the stage that it concerns. Returns a record that the buffer can take.
    fn take_event(
        &mut self,
        now_ms: u64,
        event: Event,
        actions: &mut Vec<Action>,
    ) -> Option<Box<Record>> {
        // Forget the requested wake-up if its time has come, so that `set_alarm` requests the next.
        self.wake_at_ms.take_if(|at_ms| *at_ms <= now_ms);
        match event {
            Event::Record(record) if !self.buffer.awaits() => return Some(record),
            Event::Record(record) => self.intake.hold(HeldInput::Record(record)),
            Event::ReadFrom(start) => self.restart_reading(start, actions),
            Event::Stored { read, stored } => self.take_stored(now_ms, read, stored, actions),
            Event::LogStop(stop) => self.end_log(LogEnd::Stop(stop)),
            Event::TablesChanged => self.outdate_mappings(),
            Event::Committed {
                worker,
                run,
                unit,
                tag,
                busy_us,
                late_us,
            } => self.take_commit(
                now_ms,
                AttemptId { worker, run, unit },
                tag,
                UnitTime { busy_us, late_us },
                actions,
            ),
            Event::Counted {
                worker,
                run,
                unit,
                missing,
            } => self.take_row_counts(AttemptId { worker, run, unit }, missing, actions),
            Event::Failed {
                worker,
                run,
                unit,
                failure,
            } => self.take_failure(now_ms, AttemptId { worker, run, unit }, &failure, actions),
            Event::Abandoned { worker, run, unit } => {
                self.scheduler.finish_abandon(worker, run, unit);
            }
            Event::Consumed { unit } => self.coordinator.release_piece(unit),
            Event::SessionLost => {
                self.retries.count(Cause::Connection);
                self.take_over(TakeOver::SessionLost, actions);
            }
            Event::Blocked { waits } => self.take_lock_waits(&waits, actions),
            Event::Joined { worker } => self.pool_size.add_worker(worker, &mut self.scheduler),
            Event::Refused => self.pool_size.pause_growth(now_ms),
            Event::Flushed { lsn } => self.frontier.flushed(lsn),
            Event::Remerge => self.end_log(LogEnd::Remerge),
            Event::Tick | Event::Parked(_) | Event::Watermarks(_) | Event::Withheld(_) => {}
        }
        None
    }

    /// Handles a COMMIT that has returned: the head leaves every stage, and the frontier advances.
    fn take_commit(
        &mut self,
        now_ms: u64,
        attempt: AttemptId,
        tag: CommitTag,
        time: UnitTime,
        actions: &mut Vec<Action>,
    ) {
        let reporter = self.scheduler.find_reporter(attempt.worker, attempt.run);
        if reporter.is_none() {
            return;
        }
        if tag == CommitTag::RollBack {
            return self.take_over(TakeOver::OutcomeUnknown, actions);
        }
        let Some(committed) = self.coordinator.remove_head(attempt, &mut self.scheduler) else {
            let bug = format!("unit {} committed out of turn", attempt.unit.0);
            return self.stop_for_bug(&bug, actions);
        };
        let end_lsn = committed.ending.end_lsn;
        self.analyzer.remove_unit(&committed, time);
        self.dag.committed(attempt.unit);
        self.frontier.committed(&committed.unit, &committed.ending);
        self.forget_missing_prepare(&committed.unit);
        self.lanes.forget_committed(end_lsn);
        let work = UnitWork::measure(&committed.unit, committed.changes, time.busy_us);
        let workers = Some(self.scheduler.effective()).filter(|now| *now == committed.workers);
        let waiting = self.measure_waiting_work();
        self.pool_size
            .measure_commit(now_ms, work, workers, waiting);
        actions.extend(self.retries.finish(now_ms, end_lsn).map(Action::Report));
    }

    /// Makes the decisions that depend on time and on the last event, before any unit is formed.
    fn update_policies(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        self.lanes.release(now_ms);
        if self.intake.is_paused {
            self.buffer.not_idle(now_ms);
        }
        if !self.is_applying() {
            return;
        }
        if self.buffer.park(now_ms, self.config.run_idle_timeout_ms) {
            self.drop_open_transaction(actions);
        }
        let is_large_in_way =
            self.pool_size.is_auto() && self.coordinator.runs_large_before_others(&self.window);
        let durable = self.frontier.durable();
        self.pool_size.resize(
            now_ms,
            &mut self.scheduler,
            is_large_in_way,
            durable,
            actions,
        );
        if self.mapping_trust.needs_reread(&self.coordinator) {
            self.take_over(TakeOver::ShapeChanged, actions);
        }
    }

    /// Sends the units that may run to workers, and returns whether it sent any.
    fn schedule_units(&mut self, now_ms: u64, actions: &mut Vec<Action>) -> bool {
        let unsent = self.coordinator.oldest_unsent();
        let Some(next) = unsent.filter(|_| !self.mapping_trust.is_outdated()) else {
            return false;
        };
        let is_head_paused =
            next.is_head && self.retries.paused_until(next.commit_lsn, now_ms).is_some();
        if let Some(error) = next
            .mapping_error
            .filter(|_| next.is_head && !is_head_paused)
        {
            self.refuse_unmapped_head(next.commit_lsn, &error, actions);
            return false;
        }
        let rules = DispatchRules {
            dag: &self.dag,
            lanes: &self.lanes,
            on_missing: self.config.on_missing,
            retries: &self.retries,
            is_head_paused,
        };
        let has_sent = self
            .scheduler
            .dispatch(&mut self.coordinator, &rules, actions);
        if !is_head_paused && self.coordinator.free_worker(&mut self.scheduler, actions) {
            self.retries.count(Cause::MadeWay);
        }
        has_sent
    }

    /// Asks the caller for a `Tick` at the earliest deadline of any stage or policy.
    fn set_alarm(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        let unsent_head = self.coordinator.oldest_unsent().filter(|next| next.is_head);
        let deadlines = [
            unsent_head.and_then(|head| self.retries.paused_until(head.commit_lsn, now_ms)),
            self.lanes.retry_at_ms(),
            self.buffer.idle_at_ms(self.config.run_idle_timeout_ms),
            self.coordinator.blocked_head_timer.until_ms(),
            self.pool_size.until_ms(),
            self.unit_sizer.fill_until_ms,
        ];
        // A deadline that has passed is moved into the future, to avoid a busy loop.
        let earliest = deadlines.into_iter().flatten().min();
        let at_ms = earliest.map(|at_ms| at_ms.max(now_ms + 1));
        if at_ms != self.wake_at_ms {
            self.wake_at_ms = at_ms;
            actions.extend(at_ms.map(|at_ms| Action::WakeAt { at_ms }));
        }
    }

    fn is_applying(&self) -> bool {
        self.phase == EnginePhase::Applying
    }

    /// Asks the caller to close all sessions, read the durable progress, and call `resume`.
    fn take_over(&mut self, reason: TakeOver, actions: &mut Vec<Action>) {
        self.phase = EnginePhase::TakingOver;
        self.discard_uncommitted();
        actions.push(Action::TakeOver { reason });
    }

    fn discard_uncommitted(&mut self) {
        self.window.clear();
        self.analyzer.clear();
        self.dag.clear();
        self.scheduler.clear();
        self.coordinator.clear();
        self.pool_size.clear();
        self.wake_at_ms = None;
    }

    fn stop(&mut self, stop: Stop, actions: &mut Vec<Action>) {
        self.phase = EnginePhase::Stopped;
        actions.push(Action::Stop(Box::new(stop)));
    }

    /// Stops the lane because an invariant is broken.
    fn stop_for_bug(&mut self, bug: &str, actions: &mut Vec<Action>) {
        let message = format!("stream \"{}\": {bug}", self.config.stream);
        let stop = Stop::new(StopKind::Internal, message).detail(
            "This is a bug in walbraid. After a restart, replication resumes from the \
                 last durable commit.",
        );
        self.stop(stop, actions);
    }
}
