//! Runs an apply worker on the session of a transaction with schema changes.
//!
//! The worker sees the transaction as one open unit. It writes BEGIN, the rows, the progress row
//! and COMMIT. Each call returns once everything is answered, so the session's client can run the
//! schema changes in between.
//!
//! No engine takes part. Where one would rerun a unit row by row or with conflict detection, the
//! transaction is read again with both, so that its schema changes are repeated only once.

use std::sync::Arc;

use tokio::sync::mpsc;
use walbraid_apply::change::binding::BuildError;
use walbraid_apply::change::failure::{Failure as UnitFailure, Place};
use walbraid_apply::mapping::MappingError;
use walbraid_apply::protocol::action::AttemptOverlap;
use walbraid_apply::protocol::event::{CommitTag, Event};
use walbraid_apply::schedule::commit_order::Commit;
use walbraid_apply::schedule::retry_rule::{Cause as RetryCause, Verdict};
use walbraid_apply::transaction::unit::{Ending, Extension, Piece, Transaction, Unit, UnitId};
use walbraid_apply::worker::Order;
use walbraid_reader::error::{Cause, Failure, cause_of};
use walbraid_schemas::StopKind;
use walbraid_subscriber::conflicts::ConflictInbox;
use walbraid_subscriber::database::session::{PROGRESS, WriterSession};
use walbraid_wire::{Sql, SqlState};

use super::context::DdlContext;
use crate::worker::driver::{WorkerConfig, WorkerDriver, WorkerRole};

/// A session is closed after a failure, so its worker needs no second run or unit number.
const RUN: u64 = 0;
const UNIT: UnitId = UnitId(0);

/// Why a transaction with schema changes was rolled back.
pub(crate) enum DdlFailure {
    /// It must be read again, and applied row by row with conflict detection.
    NeedsRerun,
    /// It must be read again once the index builds with these ids have ended.
    AwaitsIndexes(Vec<i32>),
    Other(Failure),
}

impl<E: Into<Failure>> From<E> for DdlFailure {
    fn from(error: E) -> Self {
        Self::Other(error.into())
    }
}

/// The publisher's transaction that a worker applies.
pub(super) struct DdlAttempt {
    /// It has no pieces and no ending.
    pub(super) transaction: Transaction,
    /// An earlier attempt ended with [`DdlFailure::NeedsRerun`].
    pub(super) is_rerun: bool,
}

/// The worker of a DDL session. Every method needs that session's client.
pub(super) struct RowWorker {
    stream: String,
    driver: WorkerDriver,
    /// Emptied after each order.
    events: mpsc::UnboundedReceiver<Event>,
}

impl RowWorker {
    pub(super) fn new(
        sql: &Sql,
        context: &DdlContext,
        role: &str,
        conflicts: &ConflictInbox,
    ) -> Result<Self, Failure> {
        let (config, metrics) = (&context.config, &context.lane_metrics);
        let config = WorkerConfig::alone(WorkerRole::SchemaChanges, config, metrics, conflicts);
        let mut session = WriterSession::share(sql, role, context.origin.as_deref())?;
        session.prepare_control();
        let (_, closed_inbox) = mpsc::unbounded_channel();
        let (reports, events) = mpsc::unbounded_channel();
        Ok(Self {
            stream: config.stream.clone(),
            driver: WorkerDriver::new(config, session, closed_inbox, reports),
            events,
        })
    }

    pub(super) async fn begin(
        &mut self,
        sql: &Sql,
        attempt: &DdlAttempt,
    ) -> Result<(), DdlFailure> {
        let unit = Unit {
            id: UNIT,
            transactions: vec![attempt.transaction.clone()],
        };
        let order = Order::Run {
            run: RUN,
            unit: Arc::new(unit),
            commit: Commit::WhenCounted,
            overlap: AttemptOverlap::None,
            singly: attempt.is_rerun,
            examine_until: attempt.is_rerun.then_some(attempt.transaction.commit_lsn),
        };
        self.run_orders(sql, attempt, [order]).await
    }

    pub(super) async fn write(
        &mut self,
        sql: &Sql,
        attempt: &DdlAttempt,
        piece: Piece,
    ) -> Result<(), DdlFailure> {
        self.run_orders(sql, attempt, [extend(piece, None)]).await
    }

    /// Commits with a progress row for the lane that has this row id.
    pub(super) async fn commit(
        &mut self,
        sql: &Sql,
        attempt: &DdlAttempt,
        lane_id: i32,
        ending: Ending,
    ) -> Result<(), DdlFailure> {
        let session = self.driver.session();
        session.sender.close_statement(PROGRESS);
        session.prepare_progress(lane_id, false);
        let last = extend(Piece::default(), Some(ending));
        self.run_orders(sql, attempt, [last, Order::Commit { run: RUN }])
            .await
    }

    async fn run_orders<const N: usize>(
        &mut self,
        sql: &Sql,
        attempt: &DdlAttempt,
        orders: [Order; N],
    ) -> Result<(), DdlFailure> {
        let _pause = sql.pause_client().await?;
        for order in orders {
            Box::pin(self.driver.run_order(order)).await?;
            while let Ok(event) = self.events.try_recv() {
                match event {
                    Event::Failed { failure, .. } => {
                        return Err(attempt.judge_failure(&self.stream, &failure));
                    }
                    Event::Committed { tag, .. } if tag != CommitTag::Commit => {
                        let message = "the subscriber answered COMMIT with ROLLBACK".to_owned();
                        let kind = StopKind::SubscriberError;
                        return Err(Failure::transient(Cause::Connection, kind, message).into());
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

fn extend(piece: Piece, ending: Option<Ending>) -> Order {
    let piece = Arc::new(piece);
    Order::Extend {
        run: RUN,
        unit: UNIT,
        extension: Extension { piece, ending },
    }
}

impl DdlAttempt {
    /// The error for rows that do not fit the subscriber's table.
    pub(super) fn refuse_mapping(&self, stream: &str, error: &Arc<MappingError>) -> DdlFailure {
        let place = Place {
            transaction: 0,
            change: 0,
        };
        let error = BuildError::Mapping(Arc::clone(error));
        self.judge_failure(stream, &UnitFailure::Build { error, place })
    }

    /// Everything earlier has committed and the mappings are new, so an error that is neither
    /// temporary nor explained by a rerun is final.
    fn judge_failure(&self, stream: &str, failure: &UnitFailure) -> DdlFailure {
        let state = failure.sqlstate().map(SqlState::from_code);
        let is_batch = matches!(failure, UnitFailure::Batch { .. });
        let (kind, needs_rerun) = match walbraid_apply::engine::failure_verdict(failure) {
            // A statement for many rows may need too many locks.
            Verdict::Transient(RetryCause::Resources) if is_batch && !self.is_rerun => {
                (StopKind::SubscriberError, true)
            }
            Verdict::Transient(_) => {
                let known = state.and_then(cause_of);
                let (cause, kind) = known.unwrap_or((Cause::Resources, StopKind::SubscriberError));
                let message = format!("subscriber: {}", failure.message());
                return Failure::transient(cause, kind, message).into();
            }
            Verdict::Desynchronized => (StopKind::SubscriberError, true),
            Verdict::Shape => (StopKind::SubscriberShape, is_batch),
            Verdict::Definite(kind) => {
                (kind, is_batch || state == Some(SqlState::UNIQUE_VIOLATION))
            }
        };
        if self.is_rerun || !needs_rerun {
            return Failure::Definite(failure.stop(kind, stream, &self.transaction)).into();
        }
        let Transaction {
            xid, commit_lsn, ..
        } = self.transaction;
        tracing::info!(
            event = "ddl_rows_retried",
            xid, %commit_lsn,
            "retrying a transaction with a statement for each change: {}", failure.message()
        );
        DdlFailure::NeedsRerun
    }
}
