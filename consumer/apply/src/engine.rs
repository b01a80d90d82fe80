//! The apply engine of a lane: a state machine that turns each [`Input`] into [`Output`]s.
//!
//! The engine makes every decision about order: which transactions form a unit, which worker runs
//! it, when it may commit, what a failure means, and which offset may be committed. It has no
//! connection and no clock; `now_ms` can come from any monotonic clock.
//!
//! **The caller's duties.** It executes the outputs of one [`Engine::handle`] in order, before the
//! next call. After [`Action::SeekBack`] and [`Action::TakeOver`], it discards the records that it
//! has fetched. A worker executes its orders in sequence. When a unit fails, the worker drops all
//! later runs on that connection, and the engine counts them as undone. That includes runs that
//! were sent before the failure was known (see [`Action::Run`]).
//!
//! **Guarantees.** The committed units are always a prefix of the log. A committed offset never
//! passes the first record of anything that is not durable. A failure stops the lane only if it is
//! final (`schedule::retry_rule`), and everything before it is committed by then.
//!
//! **Memory.** Fetching pauses when uncommitted records exceed `buffer_bytes_max`. A transaction
//! larger than `transaction_memory_bytes` becomes an open unit, which its worker applies piece by
//! piece as it arrives. The pieces are not kept, so a retry reads them from the log again. A single
//! row cannot be bounded, because its fragments must be joined before it is applied.

mod blocked_head;
mod config;
mod counters;
mod entry;
mod entry_point;
mod examination;
mod extent;
mod failed;
mod forming;
mod held;
mod lanes;
mod large;
mod outcome;
mod pending;
mod pool_size;
mod recorder;
mod status;
mod stored;
mod unit_size;
mod wide;

use walbraid_schemas::chain::Position;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::{LaneStop, Stop, StopKind};

pub use self::config::{Config, SPARE_MS};
pub use self::counters::{KeyTally, Named, SerialTally, TableTally, Tally};
pub use self::entry_point::{Input, InputRecord, Output};
pub use self::extent::Extent;
#[doc(hidden)]
pub use self::failed::failure_verdict;
pub use self::lanes::{Activity, OTHER_SESSION};
pub use self::large::Large;
pub use self::recorder::{
    AttemptEnd, RecordedAttempt, RecordedEdge, RecordedUnit, Recording, TRANSACTIONS_MAX,
};
pub use self::status::{Status, Waiting};
pub use crate::schedule::cross_lane::{LaneWait, WaitCount, WaitReason, Watermark};
pub use crate::transaction::buffer::replay::ParkedRecord;

use self::blocked_head::BlockedHeadTimer;
use self::entry::UnitEntry;
use self::failed::UnitRetry;
use self::held::{HeldBack, HeldInput, LogEnd};
use self::outcome::{CommittedUnit, CountVerdict};
use self::pending::PendingUnits;
use self::pool_size::WorkerPoolSize;
use self::stored::MissingPrepare;
use self::unit_size::ArrivalRate;
use crate::protocol::action::{Action, TakeOver};
use crate::protocol::event::{CommitTag, Event};
use crate::schedule::pace::Pace;
use crate::schedule::retry_rule::Cause;
use crate::schedule::scheduler::WorkerId;
use crate::schedule::trial::ScalingProbe;
use crate::transaction::buffer::{Buffer, Buffered};
use crate::transaction::frontier::Frontier;
use crate::transaction::record::Record;
use crate::transaction::unit::UnitId;
use crate::transaction::window::Window;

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
    buffer: Buffer,
    window: Window,
    pending: PendingUnits,
    pace: Pace,
    trial: ScalingProbe,
    filling: ArrivalRate,
    patience: BlockedHeadTimer,
    crew: WorkerPoolSize,
    frontier: Frontier,
    log_end: Option<LogEnd>,
    located_stop: Option<LaneStop>,
    retry: Option<UnitRetry>,
    /// What waits was mapped to tables that have changed since.
    outdated: bool,
    /// What was sent by then was too: transactions up to this commit LSN.
    outdated_until: Lsn,
    /// Commit LSN of the transaction for whose sake the catalogue was read again last.
    shape_read_for: Option<Lsn>,
    /// A failure ended this epoch, and may have come from a change that no check has seen.
    distrusts_mappings: bool,
    /// For transactions up to this commit LSN all sessions were opened anew once, as the state of
    /// one was in doubt.
    distrusted_until: Lsn,
    /// The first commit LSN of the guarded group that met a lock last.
    locked_group: Option<Lsn>,
    /// For whose sake the lane was taken over last, as the store did not know it.
    doubt: Option<MissingPrepare>,
    /// What the log holds behind a COMMIT PREPARED whose transaction is awaited.
    held: HeldBack,
    retries: [u64; Cause::ALL.len()],
    transactions_before: u64,
    paused: bool,
    /// The transactions are parked changes, and do not come from the log.
    is_replay: bool,
    offset: Option<i64>,
    wake_at_ms: Option<u64>,
    buffered: Vec<Buffered>,
    /// A buffer that [`Engine::handle`] reuses.
    actions: Vec<Action>,
}

impl Engine {
    /// An engine at the subscriber's progress: the end LSN it has flushed, and the claim of that
    /// link.
    pub fn new(config: Config, position: Position) -> Self {
        let pending = PendingUnits::new(&config, position.end_lsn);
        Self {
            phase: EnginePhase::Applying,
            buffer: Buffer::new(position, config.transaction_memory_bytes),
            window: Window::default(),
            pending,
            pace: Pace::new(config.workers),
            trial: ScalingProbe::default(),
            filling: ArrivalRate::default(),
            patience: BlockedHeadTimer::default(),
            crew: WorkerPoolSize::default(),
            frontier: Frontier::new(&position),
            log_end: None,
            located_stop: None,
            retry: None,
            outdated: false,
            outdated_until: Lsn(0),
            shape_read_for: None,
            distrusts_mappings: false,
            distrusted_until: Lsn(0),
            locked_group: None,
            doubt: None,
            held: HeldBack::default(),
            retries: [0; Cause::ALL.len()],
            transactions_before: 0,
            paused: false,
            is_replay: false,
            offset: None,
            wake_at_ms: None,
            buffered: Vec::new(),
            actions: Vec::new(),
            config,
        }
    }

    /// Goes on after a take-over, at the progress that was found then. What was read and not seen
    /// to commit is forgotten, whoever wanted the take-over: it is read again, or was committed.
    pub fn resume(&mut self, position: Position) {
        self.clear();
        self.pending.resolver.restart(position.end_lsn);
        self.pending.recorder.end();
        self.pending.lanes.restart();
        self.transactions_before += self.frontier.transactions_applied();
        self.frontier = Frontier::new(&position);
        self.buffer = Buffer::new(position, self.config.transaction_memory_bytes);
        self.log_end = None;
        self.held.clear();
        (self.outdated, self.distrusts_mappings) = (false, false);
        self.outdated_until = Lsn(0);
        self.paused = false;
        self.offset = None;
        self.phase = EnginePhase::Applying;
    }

    /// Only `workers` of the initial sessions could be opened; the rest are requested later.
    pub fn begin_with(&mut self, now_ms: u64, workers: usize) {
        self.pending.scheduler.open(workers);
        self.crew.refused(now_ms);
    }

    /// Takes one event and appends its actions. [`Engine::handle`] also takes the newer inputs.
    pub fn step(&mut self, now_ms: u64, event: Event, actions: &mut Vec<Action>) {
        if self.phase != EnginePhase::Applying {
            return;
        }
        let before = actions.len();
        self.pending.recorder.comes(now_ms, &event);
        self.take(now_ms, event, actions);
        self.advance(now_ms, actions);
        if self.phase == EnginePhase::Applying
            && let Some(misstep) = self.pending.misstep()
        {
            self.invariant(misstep, actions);
        }
        if self.phase == EnginePhase::Applying
            && self.pending.units.iter().any(UnitEntry::lacks_pieces)
        {
            self.take_over(TakeOver::ReadAgain, actions);
        }
        if self.pending.recorder.is_on() {
            let new = actions.get(before..).unwrap_or_default();
            self.pending.recorder.goes(new);
        }
    }

    fn take(&mut self, now_ms: u64, event: Event, actions: &mut Vec<Action>) {
        // An alarm that has gone off is none any more.
        self.wake_at_ms.take_if(|at_ms| *at_ms <= now_ms);
        match event {
            Event::Record(record) if self.buffer.awaits() => {
                self.held.push(HeldInput::Record(record));
            }
            Event::Record(record) => self.record(now_ms, *record, actions),
            Event::ReadFrom(start) => {
                self.held.clear();
                self.pending.lanes.seek();
                if self.buffer.restart(start) {
                    self.drop_open(actions);
                }
            }
            Event::Stored { read, stored } => self.stored(now_ms, read, stored, actions),
            Event::LogStop(stop) => self.end_log(LogEnd::Stop(stop)),
            Event::TablesChanged => self.tables_changed(),
            Event::Committed {
                worker,
                run,
                unit,
                tag,
                busy_us,
            } => {
                self.committed(now_ms, (worker, run, unit), (tag, busy_us), actions);
            }
            Event::Counted {
                worker,
                run,
                unit,
                missing,
            } => self.counted((worker, run, unit), missing, actions),
            Event::Failed {
                worker,
                run,
                unit,
                failure,
            } => {
                self.failed(now_ms, (worker, run, unit), &failure, actions);
            }
            Event::Abandoned { worker, run, unit } => self.pending.abandoned(worker, run, unit),
            Event::Consumed { unit, .. } => self.pending.consumed(unit),
            Event::SessionLost { .. } => {
                self.count_retry(Cause::Connection);
                self.take_over(TakeOver::SessionLost, actions);
            }
            Event::Blocked { waits } => {
                self.patience.answered();
                let rolled_back = self.pending.blocked(&waits, actions);
                self.count_retries(Cause::Blocked, rolled_back);
                self.blocked_outside(&waits, actions);
            }
            Event::OldValues {
                read,
                rows,
                took_us,
            } => {
                let resolver = &mut self.pending.resolver;
                resolver.answered(now_ms, read, rows.as_deref(), took_us);
            }
            Event::Joined { worker } => {
                self.crew.joined();
                if let Some(worker) = self.pending.scheduler.worker(worker) {
                    worker.joined = true;
                }
            }
            Event::Refused => self.crew.refused(now_ms),
            Event::Flushed { lsn } => self.frontier.flushed(lsn),
            Event::Tick => {}
        }
    }

    /// Notes that no record follows the ones that were received.
    fn end_log(&mut self, end: LogEnd) {
        if self.buffer.awaits() {
            self.held.push(HeldInput::End(end));
        } else {
            self.log_end.get_or_insert(end);
        }
    }

    fn record(&mut self, now_ms: u64, record: Record, actions: &mut Vec<Action>) {
        if self.log_end.is_some() {
            return;
        }
        let mut buffered = std::mem::take(&mut self.buffered);
        let offered = self.pending.lanes.before_record(&record, &self.buffer);
        self.buffer.record(now_ms, record, &mut buffered);
        self.pending.lanes.after_record(offered, &self.buffer);
        for step in buffered.drain(..) {
            self.take_in(step, actions);
        }
        self.buffered = buffered;
        self.count_arrival(now_ms);
    }

    fn take_in(&mut self, step: Buffered, actions: &mut Vec<Action>) {
        self.check_lanes(&step, actions);
        if self.phase != EnginePhase::Applying {
            return;
        }
        match step {
            Buffered::Transaction(transaction) => self.window.push(*transaction),
            Buffered::Extension(extension) => {
                if self.window.ends_open() {
                    self.window.extend(extension);
                } else if self.pending.extend(extension, actions).is_none() {
                    self.invariant(
                        "a piece of a transaction that is not open".to_owned(),
                        actions,
                    );
                }
            }
            Buffered::Void => self.drop_open(actions),
            Buffered::SeekBack => actions.push(Action::SeekBack),
            Buffered::ReadAgain => self.take_over(TakeOver::ReadAgain, actions),
            Buffered::Stop(stop) => {
                self.log_end.get_or_insert(LogEnd::Stop(*stop));
            }
        }
    }

    /// The transaction that was being applied while it arrived will not arrive any further.
    fn drop_open(&mut self, actions: &mut Vec<Action>) {
        if self.window.ends_open() {
            self.window.drop_open();
        } else {
            self.pending.drop_open(actions);
        }
    }

    fn committed(
        &mut self,
        now_ms: u64,
        (worker, run, unit): (WorkerId, u64, UnitId),
        (tag, busy_us): (CommitTag, u64),
        actions: &mut Vec<Action>,
    ) {
        if self.pending.is_stale(worker, run) {
            return;
        }
        if tag == CommitTag::RollBack {
            self.take_over(TakeOver::OutcomeUnknown, actions);
            return;
        }
        let Some(CommittedUnit {
            unit,
            ending,
            changes,
        }) = self.pending.committed(worker, unit)
        else {
            self.invariant(format!("unit {} committed out of turn", unit.0), actions);
            return;
        };
        self.frontier.committed(&unit, &ending);
        self.prepared(&unit);
        self.pending.lanes.committed(ending.end_lsn);
        self.pending.resolver.applied(ending.end_lsn);
        self.pending.tally.busy_us += busy_us;
        self.measure(now_ms, &unit, changes, busy_us);
        self.recovered(now_ms, &ending, actions);
    }

    fn counted(
        &mut self,
        attempt: (WorkerId, u64, UnitId),
        missing: bool,
        actions: &mut Vec<Action>,
    ) {
        match self.pending.counted(attempt, missing, actions) {
            CountVerdict::Taken => {}
            CountVerdict::NotAFact => self.count_retry(Cause::NotFound),
            CountVerdict::Unsettled => {
                self.count_retry(Cause::NotFound);
                self.defer_head(actions);
            }
            CountVerdict::OutOfTurn => {
                let UnitId(unit) = attempt.2;
                self.invariant(format!("counts of unit {unit} out of turn"), actions);
            }
        }
    }

    /// Does whatever can be done now.
    fn advance(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        self.pending.lanes.release(now_ms);
        if self.paused {
            self.buffer.not_idle(now_ms);
        }
        if self.phase == EnginePhase::Applying
            && self.buffer.park(now_ms, self.config.run_idle_timeout_ms)
        {
            self.drop_open(actions);
        }
        if self.phase == EnginePhase::Applying {
            self.set_workers(now_ms, actions);
        }
        if self.phase == EnginePhase::Applying {
            self.read_outdated(actions);
        }
        while self.phase == EnginePhase::Applying {
            let limits = self.next_unit(now_ms);
            let formed = limits
                .is_some_and(|limits| self.pending.form(now_ms, &mut self.window, limits, actions));
            if formed {
                self.unit_formed(now_ms);
            }
            let sent = self.dispatch(now_ms, actions);
            let turned = self.phase == EnginePhase::Applying && self.pending.commit_turns(actions);
            if !formed && !sent && !turned {
                break;
            }
        }
        if self.phase != EnginePhase::Applying {
            return;
        }
        self.ask_blocked(now_ms, actions);
        self.ask_store(actions);
        self.stop_at_the_end(actions);
        self.commit_offset(actions);
        self.hold_back(actions);
        self.wake(now_ms, actions);
    }

    /// Sends the units that may be sent.
    fn dispatch(&mut self, now_ms: u64, actions: &mut Vec<Action>) -> bool {
        let Some(next) = self.pending.unsent().filter(|_| !self.outdated) else {
            return false;
        };
        let mut head_may = true;
        if next.is_head {
            head_may = self.retry_pause(next.commit_lsn, now_ms).is_none();
            if let Some(error) = next.mapping_error.filter(|_| head_may) {
                self.unmapped(next.commit_lsn, &error, actions);
                return false;
            }
        }
        let sent = self
            .pending
            .dispatch(head_may, self.config.on_missing, actions);
        if head_may && self.pending.make_way(actions) {
            self.count_retry(Cause::MadeWay);
        }
        sent
    }

    /// The log cannot be read on: stop once all that was read is committed.
    fn stop_at_the_end(&mut self, actions: &mut Vec<Action>) {
        let done = self.window.is_empty() && self.pending.is_empty_but_open();
        match self.log_end.take_if(|_| done) {
            Some(LogEnd::Stop(stop)) => self.stop(stop, actions),
            Some(LogEnd::Remerge) => self.phase = EnginePhase::Remerging,
            None => {}
        }
    }

    fn commit_offset(&mut self, actions: &mut Vec<Action>) {
        let open = [
            self.pending.first_offset(),
            self.window.first_offset(),
            self.buffer.first_offset(),
        ];
        let offset = self.frontier.offset(open.into_iter().flatten().min());
        if offset > self.offset
            && let Some(offset) = offset
        {
            self.offset = Some(offset);
            actions.push(Action::CommitOffset { offset });
        }
    }

    /// Pauses fetching when too much is held, as long as some of it will go without further
    /// records.
    fn hold_back(&mut self, actions: &mut Vec<Action>) {
        let limit = self.config.buffer_bytes_max;
        let stuck = self.buffer.size_bytes() + self.held.size_bytes() + self.pending.stuck_bytes();
        let loose = self.window.size_bytes() + self.pending.loose_bytes();
        // What is held goes once a unit before it has committed. Once the store is asked, what it
        // answers comes where the records come from.
        let waits = self.buffer.wants().is_some();
        if !self.paused && stuck + loose > limit && (loose > limit / 4 || waits) {
            self.paused = true;
            actions.push(Action::PauseFetch);
        } else if self.paused && (stuck + loose <= limit / 4 * 3 || (loose <= limit / 8 && !waits))
        {
            self.paused = false;
            actions.push(Action::ResumeFetch);
        }
    }

    fn wake(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        let pause = self.pending.unsent().filter(|next| next.is_head);
        let retry = pause.and_then(|next| self.retry_pause(next.commit_lsn, now_ms));
        let idle = self.buffer.idle_at_ms(self.config.run_idle_timeout_ms);
        let patience = self.patience.until_ms();
        let reads = self.pending.resolver.until_ms();
        let spare = self.crew.until_ms();
        let lanes = self.pending.lanes.retry_at_ms();
        let alarms = [
            retry,
            lanes,
            idle,
            patience,
            reads,
            spare,
            self.filling.until_ms,
        ];
        let alarms = alarms.into_iter().flatten();
        // What is due is done; if not, it is looked at again soon, not at once and for ever.
        let at_ms = alarms.min().map(|at_ms| at_ms.max(now_ms + 1));
        if at_ms != self.wake_at_ms {
            self.wake_at_ms = at_ms;
            actions.extend(at_ms.map(|at_ms| Action::WakeAt { at_ms }));
        }
    }

    fn take_over(&mut self, reason: TakeOver, actions: &mut Vec<Action>) {
        self.phase = EnginePhase::TakingOver;
        self.clear();
        actions.push(Action::TakeOver { reason });
    }

    fn clear(&mut self) {
        self.window.clear();
        self.pending.clear();
        self.crew.clear();
        self.patience = BlockedHeadTimer::default();
        self.wake_at_ms = None;
    }

    fn stop(&mut self, stop: Stop, actions: &mut Vec<Action>) {
        self.phase = EnginePhase::Stopped;
        actions.push(Action::Stop(Box::new(stop)));
    }

    /// Something that cannot be: the process ends, and starts again from what is durable.
    fn invariant(&mut self, what: String, actions: &mut Vec<Action>) {
        let message = format!("stream \"{}\": {what}", self.config.stream);
        let stop = Stop::new(StopKind::Internal, message).detail(
            "This is a bug in walbraid. After a restart, replication resumes from the \
                 last durable commit.",
        );
        self.stop(stop, actions);
    }
}
