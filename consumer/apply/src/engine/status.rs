//! The engine's state, as the caller can read it for status reports and metrics.

use walbraid_schemas::error::Notice;
use walbraid_schemas::lsn::Lsn;

use super::{Engine, Large, Recording, Tally};
use crate::schedule::retry_rule::Cause;
use crate::transaction::state::State;

/// The current state of a lane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// End LSN of the newest committed transaction.
    pub applied_lsn: Lsn,
    /// End LSN of the newest transaction whose commit counts as durable on the subscriber.
    pub flushed_lsn: Lsn,
    /// The lane has no unread transaction up to this LSN, as a heartbeat or a transaction showed.
    pub quiet_until_lsn: Lsn,
    /// Everything that was read is committed and durable.
    pub is_drained: bool,
    /// The publisher's commit time of the newest transaction committed since the last takeover.
    pub applied_commit_time_us: Option<i64>,
    /// Transactions committed since the engine was created, except PREPARE and ROLLBACK PREPARED.
    pub transactions_applied: u64,
    /// Transactions that wait to become units.
    pub window_transactions: usize,
    /// The approximate memory of uncommitted records, and of cached prepared transactions.
    pub buffered_bytes: usize,
    /// Uncommitted units.
    pub units: usize,
    /// Uncommitted units that were sent to a worker.
    pub(crate) units_in_flight: usize,
    /// Workers that currently get units.
    pub workers: usize,
    /// A moving average of the time that one publisher transaction keeps its connection busy.
    pub transaction_us: Option<u64>,
    /// The state of the oldest uncommitted unit.
    pub head: Option<State>,
    /// Why the producer stopped, if it wrote that to the topic.
    pub notice: Option<Notice>,
    /// The oldest transaction that is applied while it arrives.
    pub large: Option<Large>,
    /// The transient error for which the head is being retried.
    pub waiting: Option<Waiting>,
    /// Retries by cause, in the order of [`Cause::ALL`].
    pub retries: [u64; Cause::ALL.len()],
}

/// The transient error for which the head is being retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// The cause of the last failure.
    pub cause: Cause,
    /// The time of the first failure, on the clock of `now_ms`.
    pub since_ms: u64,
    /// The subscriber's last error message.
    pub message: String,
}

impl Engine {
    /// The current state of the lane.
    pub fn status(&self) -> Status {
        Status {
            applied_lsn: self.frontier.applied(),
            flushed_lsn: self.frontier.durable(),
            quiet_until_lsn: self.buffer.quiet_until(),
            is_drained: self.has_committed_all() && self.frontier.is_durable(),
            applied_commit_time_us: self.frontier.applied_commit_time_us(),
            transactions_applied: self.frontier.transactions_applied(),
            window_transactions: self.window.len(),
            buffered_bytes: self.buffered_bytes(),
            units: self.coordinator.len(),
            units_in_flight: self.coordinator.count_sent(),
            workers: self.scheduler.effective(),
            transaction_us: self.pool_size.pace.transaction_us(),
            head: self.coordinator.head().map(|head| head.state),
            notice: self.buffer.notice().cloned(),
            large: Large::find(&self.coordinator),
            waiting: self.retries.waiting(),
            retries: self.retries.counts,
        }
    }

    /// Whether everything that was read is committed, durable or not.
    pub fn has_committed_all(&self) -> bool {
        self.is_applying()
            && self.window.is_empty()
            && self.coordinator.is_empty()
            && self.buffer.first_offset().is_none()
    }

    /// The counts of the dependency analysis.
    pub fn tally(&self) -> &Tally {
        &self.analyzer.tally
    }

    /// How many uses of conflict keys are recorded for uncommitted units. The limit is
    /// `conflict_keys_max`, plus one for each unit that runs alone.
    pub fn conflict_touches(&self) -> usize {
        self.analyzer.count_touches()
    }

    /// The publisher's commit time of the oldest uncommitted transaction, unless it is or was open.
    pub fn oldest_commit_time_us(&self) -> Option<i64> {
        let oldest = match self.coordinator.head() {
            Some(head) => head.unit.transactions.first(),
            None => self.window.get(0),
        };
        // The time is 0 for a non-transactional message, if no record with a time came before it.
        Some(oldest?.ending.as_ref()?.commit_time_us).filter(|time| *time != 0)
    }

    /// Whether the takeover must reread every table's definition, not only those known as changed.
    pub fn distrusts_mappings(&self) -> bool {
        self.mapping_trust.distrusts_all()
    }

    /// Starts to record how the next `transactions` are applied, up to [`super::TRANSACTIONS_MAX`].
    /// An earlier recording is discarded. A takeover discards this one.
    pub fn begin_recording(&mut self, now_ms: u64, transactions: usize) {
        self.recorder.begin(now_ms, transactions);
    }

    /// Whether all transactions that were to be recorded are committed.
    pub fn recording_is_complete(&self) -> bool {
        self.recorder.is_complete()
    }

    /// Ends the recording and returns it, if there is one.
    pub fn end_recording(&mut self) -> Option<Recording> {
        self.recorder.end()
    }
}
