//! Records on request how the next transactions are applied, which `walbraid dag` shows.
//!
//! The recorder only observes the engine's events and actions. It is off by default, and then keeps
//! nothing. It takes no further unit once it has the requested number of transactions, and it is
//! complete when those are committed. That number and the limits below bound its memory.
//!
//! During a backlog, one unit may have all of those transactions. A graph needs several units, so
//! the recording of several workers then continues.
//!
//! A recording has no row values: it identifies transactions by xid and commit LSN, and keys by
//! table and index. Its times are those of the engine's clock.

use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;

use super::analysis::AnalyzedUnit;
use super::entry::AttemptId;
use crate::change::failure::Failure;
use crate::dependency::analyzer::Dependence;
use crate::dependency::footprint;
use crate::protocol::action::Action;
use crate::protocol::event::{CommitTag, Event};
use crate::schedule::cross_lane::CrossLane;
use crate::schedule::retry_rule::Cause;
use crate::schedule::scheduler::WorkerId;
use crate::transaction::unit::{Transaction, Unit, UnitId};

/// The most transactions that one recording can be asked for.
pub const TRANSACTIONS_MAX: usize = 1_000;

/// The most edges, and the most table names, that are kept for a unit.
const NAMES_MAX: usize = 32;

/// The units that are recorded during a backlog, however many transactions they have.
const BACKLOG_UNITS: usize = 16;

const ATTEMPTS_MAX: usize = 32;

/// A record of how some consecutive units were applied, for `walbraid dag`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording {
    /// When the recording began.
    pub began_ms: u64,
    /// The units, in the order in which they were formed.
    pub units: Vec<RecordedUnit>,
    transactions_max: usize,
    transactions: usize,
    /// No further unit is recorded.
    is_full: bool,
    /// The number of attempts so far. They are numbered in the order in which they were sent.
    attempts: u64,
}

/// A recorded unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedUnit {
    /// The unit's id.
    pub id: UnitId,
    /// The xid and the commit LSN of each of its transactions.
    pub transactions: Vec<(u32, Lsn)>,
    /// The names of the first 32 distinct tables in the records that the unit had when formed.
    pub tables: Vec<Arc<str>>,
    /// The number of its changes that have arrived.
    pub changes: usize,
    /// The number of its changes that depended on an uncommitted unit.
    pub late_changes: usize,
    /// The first 32 tables and indexes because of which changes were late.
    pub late_keys: Vec<RecordedLateKey>,
    /// The result of its dependency analysis, or `None` if that was skipped for a single worker.
    pub dependence: Option<Dependence>,
    /// Up to 32 edges: to its then uncommitted predecessors, and for its waits for other lanes.
    pub edges: Vec<RecordedEdge>,
    /// The number of edges that did not fit into `edges`.
    pub edges_left_out: usize,
    /// When the unit was formed.
    pub formed_ms: u64,
    /// Its first 32 attempts, oldest first.
    pub attempts: Vec<RecordedAttempt>,
    /// The unit failed, and each of its transactions became a unit of its own.
    pub is_divided: bool,
}

/// A unit's dependency on an earlier unit, or on another lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedEdge {
    /// The earlier unit, which may predate the recording. The id is 0 for a wait for another lane.
    pub unit: UnitId,
    /// The table or index on which the units conflict, or a description of the wait for another
    /// lane. `None` if one of the units must run alone or in order.
    pub key: Option<Arc<str>>,
}

/// The changes of a unit that were late because of one table or index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedLateKey {
    /// The name of the table or index.
    pub key: Arc<str>,
    /// The number of changes.
    pub changes: usize,
}

/// An attempt to apply a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedAttempt {
    /// The worker that the unit was sent to.
    pub worker: WorkerId,
    /// When the unit was sent.
    pub sent_ms: u64,
    /// When the engine ordered the late changes, if the attempt was split.
    pub resumed_ms: Option<u64>,
    /// How long the early changes of a split attempt took, if it committed.
    pub early_ms: Option<u64>,
    /// When the worker reported the row counts to the engine, if it did.
    pub counted_ms: Option<u64>,
    /// When the engine ordered the COMMIT. `None` also if the worker needed no such order.
    pub turn_ms: Option<u64>,
    /// When the attempt ended.
    pub ended_ms: Option<u64>,
    /// How the attempt ended.
    pub end: AttemptEnd,
    run: u64,
    number: u64,
}

/// How an attempt ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttemptEnd {
    /// The attempt is still running.
    Open,
    /// The unit committed.
    Committed,
    /// The unit failed. The text is a SQLSTATE, `not_found` (a row was missing), or `unmapped` (no
    /// statement could be built).
    Failed(Arc<str>),
    /// The unit was undone, because an earlier one on its worker failed.
    Swept,
    /// The engine rolled the unit back for this reason, to run it again.
    CalledBack(Cause),
    /// The unit was rolled back, because the rest of its transaction did not arrive.
    Withdrawn,
}

impl RecordedUnit {
    fn of(unit: &Unit, dependence: Option<Dependence>, formed_ms: u64) -> Self {
        let known = |transaction: &Transaction| (transaction.xid, transaction.commit_lsn);
        let mut tables: Vec<Arc<str>> = Vec::new();
        for plan in unit.transactions.iter().flat_map(footprint::plans) {
            if let Some(name) = plan.name(plan.table())
                && tables.len() < NAMES_MAX
                && !tables.contains(name)
            {
                tables.push(Arc::clone(name));
            }
        }
        Self {
            id: unit.id,
            transactions: unit.transactions.iter().map(known).collect(),
            tables,
            changes: unit.change_count(),
            late_changes: 0,
            late_keys: Vec::new(),
            dependence,
            edges: Vec::new(),
            edges_left_out: 0,
            formed_ms,
            attempts: Vec::new(),
            is_divided: false,
        }
    }

    /// Whether the unit has committed, or was divided into one unit for each transaction.
    fn is_finished(&self) -> bool {
        let committed = |attempt: &RecordedAttempt| attempt.end == AttemptEnd::Committed;
        self.is_divided || self.attempts.iter().any(committed)
    }
}

impl Recording {
    fn find_unit(&mut self, id: UnitId) -> Option<&mut RecordedUnit> {
        self.units.iter_mut().rfind(|unit| unit.id == id)
    }

    fn find_open_attempt(&mut self, id: AttemptId) -> Option<&mut RecordedAttempt> {
        let mut attempts = self.find_unit(id.unit)?.attempts.iter_mut();
        attempts.rfind(|attempt| {
            attempt.end == AttemptEnd::Open && attempt.worker == id.worker && attempt.run == id.run
        })
    }

    /// Ends a running attempt, and returns its sequence number in the recording.
    fn end_attempt(&mut self, now_ms: u64, id: AttemptId, end: AttemptEnd) -> Option<u64> {
        let attempt = self.find_open_attempt(id)?;
        attempt.ended_ms = Some(now_ms);
        attempt.end = end;
        Some(attempt.number)
    }

    fn add_unit(
        &mut self,
        now_ms: u64,
        analyzed: &AnalyzedUnit,
        lanes: &CrossLane,
        has_backlog: bool,
    ) {
        if self.is_full {
            return;
        }
        let unit = &analyzed.entry.unit;
        self.transactions += unit.transactions.len();
        let is_group = analyzed.entry.workers > 1 && unit.transactions.len() > 1;
        let needs_units = has_backlog && is_group && self.units.len() + 1 < BACKLOG_UNITS;
        self.is_full = self.transactions >= self.transactions_max && !needs_units;
        let dependence = analyzed.has_keys.then_some(analyzed.entry.dependence);
        let mut recorded = RecordedUnit::of(unit, dependence, now_ms);
        let find_name = |space| {
            let mut transactions = unit.transactions.iter();
            transactions.find_map(|one| footprint::space_name(space, one))
        };
        recorded.late_changes = analyzed.late.count();
        for late in analyzed.late.keys.iter().take(NAMES_MAX) {
            let changes = late.changes;
            let named = find_name(late.space).map(|key| RecordedLateKey { key, changes });
            recorded.late_keys.extend(named);
        }
        for edge in analyzed.predecessors.iter().take(NAMES_MAX) {
            recorded.edges.push(RecordedEdge {
                unit: edge.unit,
                key: find_name(edge.space),
            });
        }
        recorded.edges_left_out = analyzed.predecessors.len() - recorded.edges.len();
        let transactions = unit.transactions.iter();
        for edge in transactions.flat_map(|one| lanes.describe_dependencies(one.commit_lsn)) {
            if recorded.edges.len() < NAMES_MAX {
                // An edge to another lane points to an id that no unit has.
                recorded.edges.push(RecordedEdge {
                    unit: UnitId(0),
                    key: Some(edge.into()),
                });
            } else {
                recorded.edges_left_out += 1;
            }
        }
        self.units.push(recorded);
    }

    /// Records `unit` if it resulted from dividing a recorded unit.
    fn add_divided_part(&mut self, now_ms: u64, unit: &Unit) {
        let commit_lsn = unit.transactions.first().map(|first| first.commit_lsn);
        let holds = |whole: &&mut RecordedUnit| {
            let mut lsns = whole.transactions.iter().map(|(_, lsn)| Some(*lsn));
            lsns.any(|lsn| lsn == commit_lsn)
        };
        if let Some(whole) = self.units.iter_mut().find(holds) {
            whole.is_divided = true;
            let part = RecordedUnit::of(unit, whole.dependence, now_ms);
            self.units.push(part);
        }
    }

    fn add_attempt(&mut self, now_ms: u64, worker: WorkerId, run: u64, unit: &Unit) {
        if self.find_unit(unit.id).is_none() {
            self.add_divided_part(now_ms, unit);
        }
        self.attempts += 1;
        let number = self.attempts;
        if let Some(recorded) = self.find_unit(unit.id)
            && recorded.attempts.len() < ATTEMPTS_MAX
        {
            recorded.attempts.push(RecordedAttempt {
                worker,
                sent_ms: now_ms,
                resumed_ms: None,
                early_ms: None,
                counted_ms: None,
                turn_ms: None,
                ended_ms: None,
                end: AttemptEnd::Open,
                run,
                number,
            });
        }
    }

    /// Ends a failed attempt, and all later attempts on its worker.
    fn add_failure(&mut self, now_ms: u64, id: AttemptId, failure: &Failure) {
        let code = match failure {
            Failure::Server { error, .. } => error.sqlstate.as_str().into(),
            Failure::Missing { .. } => "not_found".into(),
            Failure::Batch { error, .. } => match error {
                Some(error) => error.sqlstate.as_str().into(),
                None => "not_found".into(),
            },
            Failure::Build { .. } => "unmapped".into(),
        };
        let Some(number) = self.end_attempt(now_ms, id, AttemptEnd::Failed(code)) else {
            return;
        };
        let attempts = self.units.iter_mut().flat_map(|unit| &mut unit.attempts);
        for later in attempts {
            let is_open = later.end == AttemptEnd::Open;
            if is_open && later.worker == id.worker && later.number > number {
                later.ended_ms = Some(now_ms);
                later.end = AttemptEnd::Swept;
            }
        }
    }

    fn add_event(&mut self, now_ms: u64, event: &Event) {
        match *event {
            Event::Counted {
                worker, run, unit, ..
            } => {
                if let Some(attempt) = self.find_open_attempt(AttemptId { worker, run, unit }) {
                    attempt.counted_ms = Some(now_ms);
                }
            }
            Event::Committed {
                worker,
                run,
                unit,
                tag: CommitTag::Commit,
                busy_us,
                late_us,
            } => {
                let id = AttemptId { worker, run, unit };
                if let Some(attempt) = self.find_open_attempt(id) {
                    let early_ms = busy_us.saturating_sub(late_us) / 1_000;
                    attempt.early_ms = attempt.resumed_ms.map(|_| early_ms);
                }
                self.end_attempt(now_ms, id, AttemptEnd::Committed);
            }
            Event::Failed {
                worker,
                run,
                unit,
                ref failure,
            } => self.add_failure(now_ms, AttemptId { worker, run, unit }, failure),
            _ => {}
        }
    }

    fn add_action(&mut self, now_ms: u64, action: &Action, rollback: &AttemptEnd) {
        match action {
            Action::Run {
                worker, run, unit, ..
            } => self.add_attempt(now_ms, *worker, *run, unit),
            Action::Extend {
                unit, extension, ..
            } => {
                if let Some(unit) = self.find_unit(*unit) {
                    unit.changes += extension.piece.changes().len();
                }
            }
            &Action::Resume { worker, run, unit } => {
                if let Some(attempt) = self.find_open_attempt(AttemptId { worker, run, unit }) {
                    attempt.resumed_ms = Some(now_ms);
                }
            }
            &Action::Commit { worker, run, unit } => {
                if let Some(attempt) = self.find_open_attempt(AttemptId { worker, run, unit }) {
                    attempt.turn_ms = Some(now_ms);
                }
            }
            &Action::Abandon { worker, run, unit } => {
                self.end_attempt(now_ms, AttemptId { worker, run, unit }, rollback.clone());
            }
            _ => {}
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct UnitRecorder {
    recording: Option<Box<Recording>>,
    now_ms: u64,
    /// How an attempt ends if the current event makes the engine roll it back.
    rollback: Option<AttemptEnd>,
}

impl UnitRecorder {
    pub(super) fn begin(&mut self, now_ms: u64, transactions: usize) {
        self.recording = Some(Box::new(Recording {
            began_ms: now_ms,
            units: Vec::new(),
            transactions_max: transactions.clamp(1, TRANSACTIONS_MAX),
            transactions: 0,
            is_full: false,
            attempts: 0,
        }));
    }

    pub(super) fn end(&mut self) -> Option<Recording> {
        self.recording.take().map(|recording| *recording)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.recording.as_ref().is_some_and(|recording| {
            recording.is_full && recording.units.iter().all(RecordedUnit::is_finished)
        })
    }

    /// Records an event before the engine handles it.
    pub(super) fn add_event(&mut self, now_ms: u64, event: &Event) {
        let Some(recording) = &mut self.recording else {
            return;
        };
        self.now_ms = now_ms;
        self.rollback = Some(match event {
            Event::Counted { .. } => AttemptEnd::CalledBack(Cause::NotFound),
            Event::Blocked { .. } => AttemptEnd::CalledBack(Cause::Blocked),
            Event::ReadFrom(_) | Event::Record(_) => AttemptEnd::Withdrawn,
            _ => AttemptEnd::CalledBack(Cause::MadeWay),
        });
        recording.add_event(now_ms, event);
    }

    pub(super) fn add_unit(
        &mut self,
        analyzed: &AnalyzedUnit,
        lanes: &CrossLane,
        has_backlog: bool,
    ) {
        if let Some(recording) = &mut self.recording {
            recording.add_unit(self.now_ms, analyzed, lanes, has_backlog);
        }
    }

    /// Records the actions that the last event caused.
    pub(super) fn add_actions(&mut self, actions: &[Action]) {
        if let Some(recording) = &mut self.recording
            && let Some(rollback) = self.rollback.take()
        {
            for action in actions {
                recording.add_action(self.now_ms, action, &rollback);
            }
        }
    }
}
