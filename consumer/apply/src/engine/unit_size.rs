//! Sizes units by lag and time.
//!
//! A consumer that keeps pace with a producer that is catching up would form many small units,
//! which do not fold. So while old transactions arrive quickly, a unit gets time to fill. Both
//! conditions are needed: a skewed clock alone must not add latency.

use super::Engine;
use crate::dependency::analyzer::Dependence;
use crate::schedule::pace::Workers;
use crate::transaction::unit::UnitId;
use crate::transaction::window::GroupLimits;

/// The lag from which a unit may wait to fill.
const LAG_US: i64 = 1_000_000;
/// The longest wait.
const FILL_MS: u64 = 100;
/// Records per [`FILL_MS`] that make waiting worthwhile.
const BURST_RECORDS: u32 = 100;
/// Transactions that keep a single worker busy, unless two of its units have fewer. More would only
/// delay a change in the pool's size.
const QUEUED_MAX: usize = 2_048;
/// A distant subscriber gets this many times as much, because most of it is only on its way.
const DISTANT_FACTOR: usize = 4;
/// After the subscriber has refused a group, none is formed for this long. The engine is told of
/// another stream by then.
const UNGROUPED_MS: u64 = 5_000;

/// Tracks how fast records arrive.
#[derive(Debug, Default)]
pub(super) struct ArrivalRate {
    counted_since_ms: u64,
    records: u32,
    burst_until_ms: u64,
    /// When the last unit was formed.
    formed_ms: u64,
    /// The last unit that was formed for a single worker.
    pub(super) last_serial: Option<UnitId>,
    /// Set while the next unit waits for more transactions.
    pub(super) until_ms: Option<u64>,
    /// The Unix time at which the engine's clock was 0.
    epoch_us: Option<i64>,
    is_distant: bool,
    /// Until then, each transaction is a unit of its own.
    ungrouped_until_ms: u64,
    /// The subscriber would refuse every group.
    refuses_groups: bool,
}

impl Engine {
    /// Tells the engine the Unix time, so that it knows its lag. Without it no unit waits to fill.
    pub fn set_time(&mut self, now_ms: u64, unix_us: i64) {
        self.filling.epoch_us = Some(unix_us - now_ms as i64 * 1_000);
    }

    /// Tells the engine whether round trips to the subscriber are long.
    #[doc(hidden)]
    pub fn set_distant(&mut self, is_distant: bool) {
        self.filling.is_distant = is_distant;
    }

    /// Tells the engine whether the subscriber would refuse groups, because of another stream.
    #[doc(hidden)]
    pub fn set_refuses_groups(&mut self, refuses_groups: bool) {
        self.filling.refuses_groups = refuses_groups;
    }

    /// Forms no groups for a while.
    pub(super) fn suspend_groups(&mut self, now_ms: u64) {
        self.filling.ungrouped_until_ms = now_ms + UNGROUPED_MS;
    }

    /// Counts a record that was buffered. A transaction that cannot be grouped ends a burst.
    pub(super) fn count_arrival(&mut self, now_ms: u64) {
        let filling = &mut self.filling;
        filling.records += 1;
        if self.window.ends_alone() || self.buffer.awaits() {
            (filling.records, filling.burst_until_ms) = (0, 0);
        } else if filling.records >= BURST_RECORDS {
            if now_ms <= filling.counted_since_ms + FILL_MS {
                filling.burst_until_ms = now_ms + FILL_MS;
            }
            (filling.records, filling.counted_since_ms) = (0, now_ms);
        }
    }

    /// The limits of the next unit, or `None` if it is too early to form one.
    pub(super) fn next_unit(&mut self, now_ms: u64) -> Option<GroupLimits> {
        self.filling.until_ms = None;
        let mut limits = self.config.group;
        if self.filling.refuses_groups || now_ms < self.filling.ungrouped_until_ms {
            limits.transactions_max = 1;
        }
        let workers = self.pending.scheduler.effective();
        limits.transactions_max = self.pace.group(workers, limits.transactions_max);
        if workers > 1 {
            // A short backlog is shared among the workers.
            let share = self.window.len().div_ceil(workers);
            limits.transactions_max = limits.transactions_max.min(share).max(1);
            return Some(limits);
        }
        let may_grow = matches!(self.config.workers, Workers::Auto { most: 2.. })
            && self.crew.may_connect(now_ms)
            && !self.trial.is_paused(now_ms);
        let group = self.pace.serial_group(may_grow);
        let units = &self.pending.units;
        let queued: usize = units
            .iter()
            .map(|entry| entry.unit.transactions.len())
            .sum();
        let factor = if self.filling.is_distant {
            DISTANT_FACTOR
        } else {
            1
        };
        if units.len() > factor && queued >= factor * QUEUED_MAX.min(group.saturating_mul(2)) {
            return None;
        }
        limits.transactions_max = limits.transactions_max.min(group);
        self.filling.until_ms = self.fill_deadline(now_ms, limits);
        self.filling.until_ms.is_none().then_some(limits)
    }

    /// Notes the unit that was just formed.
    pub(super) fn unit_formed(&mut self, now_ms: u64) {
        self.filling.formed_ms = now_ms;
        let Some(entry) = self.pending.units.back() else {
            return;
        };
        match self.pending.scheduler.effective() {
            1 => self.filling.last_serial = Some(entry.unit.id),
            _ => self.pace.formed(entry.dependence == Dependence::NoConflict),
        }
    }

    fn fill_deadline(&self, now_ms: u64, limits: GroupLimits) -> Option<u64> {
        let Self {
            filling, window, ..
        } = self;
        let until_ms = filling.burst_until_ms.min(filling.formed_ms + FILL_MS);
        let committed_us = window.get(0)?.ending.as_ref()?.commit_time_us;
        let now_us = filling.epoch_us? + now_ms as i64 * 1_000;
        let can_grow = window.len() < limits.transactions_max
            && window.size_bytes() < limits.bytes_max
            && !self.paused
            && self.pending.lanes.held_from().is_none();
        let lags = now_us.saturating_sub(committed_us) >= LAG_US;
        (now_ms < until_ms && lags && can_grow).then_some(until_ms)
    }
}
