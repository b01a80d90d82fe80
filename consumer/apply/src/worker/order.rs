//! The engine's orders to one worker, and the queue in which they wait.

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::Lsn;

use crate::protocol::action::AttemptOverlap;
use crate::schedule::commit_order::Commit;
use crate::transaction::unit::{Extension, Unit, UnitId};

/// An engine action that is addressed to one worker.
#[derive(Debug)]
pub enum Order {
    /// Apply a unit.
    Run {
        /// The run number: a per-worker generation, which a failure or a takeover raises.
        run: u64,
        /// The unit that this order is for.
        unit: Arc<Unit>,
        /// When the unit's COMMIT is sent.
        commit: Commit,
        /// Whether earlier units may still be running.
        overlap: AttemptOverlap,
        /// Whether to use one statement for each change, instead of batches.
        singly: bool,
        /// If set, unique violations are conflicts in the units up to this commit LSN.
        examine_until: Option<Lsn>,
    },
    /// Apply the next piece of the open unit, whose transaction is still arriving.
    Extend {
        /// The run number: a per-worker generation, which a failure or a takeover raises.
        run: u64,
        /// The unit that this order is for.
        unit: UnitId,
        /// The next piece of the unit's transaction.
        extension: Extension,
    },
    /// Apply the late changes of the split unit.
    Resume {
        /// The run number: a per-worker generation, which a failure or a takeover raises.
        run: u64,
    },
    /// Commit the unit whose row counts the worker has reported.
    Commit {
        /// The run number: a per-worker generation, which a failure or a takeover raises.
        run: u64,
    },
    /// Roll a unit back, even if it is waiting for a lock.
    Abandon {
        /// The run number: a per-worker generation, which a failure or a takeover raises.
        run: u64,
        /// The unit that this order is for.
        unit: UnitId,
    },
}

impl Order {
    /// The variant's name. Error messages use it because `Debug` would print row values.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Run { .. } => "Run",
            Self::Extend { .. } => "Extend",
            Self::Resume { .. } => "Resume",
            Self::Commit { .. } => "Commit",
            Self::Abandon { .. } => "Abandon",
        }
    }

    fn run(&self) -> u64 {
        match self {
            Self::Run { run, .. }
            | Self::Extend { run, .. }
            | Self::Resume { run }
            | Self::Commit { run }
            | Self::Abandon { run, .. } => *run,
        }
    }

    fn abandons(&self, attempt: OrderedAttempt) -> bool {
        matches!(*self, Self::Abandon { run, unit } if attempt == OrderedAttempt { run, unit })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OrderedAttempt {
    pub(super) run: u64,
    pub(super) unit: UnitId,
}

/// Orders that have not been started. The engine's in-flight limits bound the queue.
#[derive(Debug, Default)]
pub(super) struct OrderQueue {
    queue: VecDeque<Order>,
    /// The generation (`run`) of the last failed unit. Orders up to that generation are dropped.
    failed_run: Option<u64>,
}

impl OrderQueue {
    pub(super) fn push(&mut self, order: Order) {
        if self.failed_run.is_none_or(|failed| order.run() > failed) {
            self.queue.push_back(order);
        }
    }

    pub(super) fn pop(&mut self) -> Option<Order> {
        self.queue.pop_front()
    }

    /// Takes the `Resume`, `Commit` or `Abandon` for which `held` waits, wherever it is queued.
    pub(super) fn pop_decision(&mut self, held: OrderedAttempt) -> Option<Order> {
        let decides = |order: &Order| {
            matches!(order, Order::Resume { .. } | Order::Commit { .. }) || order.abandons(held)
        };
        let index = self.queue.iter().position(decides)?;
        self.queue.remove(index)
    }

    pub(super) fn has_abandon(&self) -> bool {
        let mut orders = self.queue.iter();
        orders.any(|order| matches!(order, Order::Abandon { .. }))
    }

    /// Returns whether an order abandons `attempt`. If so, removes all queued orders for that
    /// unit. The engine sends nothing more for the unit until its rollback has been reported.
    pub(super) fn take_abandon(&mut self, attempt: OrderedAttempt) -> bool {
        let found = self.queue.iter().any(|order| order.abandons(attempt));
        if found {
            self.queue.retain(|order| match order {
                Order::Extend { unit, .. } | Order::Abandon { unit, .. } => *unit != attempt.unit,
                Order::Resume { .. } => false,
                _ => true,
            });
        }
        found
    }

    /// Drops the orders of the worker's generations up to `run`, including those that arrive later.
    pub(super) fn fail(&mut self, run: u64) {
        self.failed_run = Some(run);
        self.queue.retain(|order| order.run() > run);
    }

    pub(super) fn unit_count(&self) -> usize {
        let is_unit = |order: &&Order| matches!(order, Order::Run { .. });
        self.queue.iter().filter(is_unit).count()
    }
}
