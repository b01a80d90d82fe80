//! Groups the window's transactions into units, and decides how large a unit may be.
//!
//! A consumer that keeps pace with a producer that is catching up would form many small units, too
//! small to merge the changes of each row. So while old transactions arrive quickly, a unit waits
//! for more. Both conditions are needed: a skewed clock alone must not add latency.

use super::Engine;
use super::entry::UnitEntry;
use crate::protocol::action::Action;
use crate::transaction::unit::Unit;
use crate::transaction::window::GroupLimits;

/// A unit may wait for more transactions only if its first one committed at least this long ago.
const LAG_US: i64 = 1_000_000;
/// The longest time that a unit waits for more transactions.
const FILL_MS: u64 = 100;
/// A unit waits for more transactions only if this many records arrive within [`FILL_MS`].
const BURST_RECORDS: u32 = 100;
/// A single worker is kept busy by this many queued transactions, or by two full units if those
/// have fewer. More would only delay a change in the pool's size.
const QUEUED_MAX: usize = 2_048;
/// With long round trips, a single worker's queue is this many times longer: most is in transit.
const DISTANT_FACTOR: usize = 4;
/// How long each transaction gets its own unit after the subscriber has refused a unit of several.
/// By then, the caller has reported the cause, another stream, through `set_refuses_groups`.
const UNGROUPED_MS: u64 = 5_000;

#[derive(Debug)]
pub(super) enum WindowOutput {
    Unit(Unit),
    /// The analyzer has stopped waiting for old values, so the next call can form a unit.
    Unblocked,
    Nothing,
}

/// Tracks the arrival rate of records, and whether a unit may have several transactions.
#[derive(Debug, Default)]
pub(super) struct UnitSizer {
    counted_since_ms: u64,
    records: u32,
    burst_until_ms: u64,
    /// When the last unit was formed.
    formed_ms: u64,
    /// Set while the next unit waits for more transactions.
    pub(super) fill_until_ms: Option<u64>,
    /// The Unix time at which the engine's clock was 0.
    pub(super) epoch_us: Option<i64>,
    /// Round trips to the subscriber are long.
    pub(super) is_distant: bool,
    /// Until this time, each transaction is a unit of its own.
    ungrouped_until_ms: u64,
    /// Each transaction needs its own unit; see `Engine::set_refuses_groups`.
    pub(super) refuses_groups: bool,
}

impl UnitSizer {
    pub(super) fn suspend_groups(&mut self, now_ms: u64) {
        self.ungrouped_until_ms = now_ms + UNGROUPED_MS;
    }

    /// Counts a record toward the arrival rate. `ends_burst` resets that rate to zero.
    pub(super) fn count_arrival(&mut self, now_ms: u64, ends_burst: bool) {
        self.records += 1;
        if ends_burst {
            self.records = 0;
            self.burst_until_ms = 0;
        } else if self.records >= BURST_RECORDS {
            if now_ms <= self.counted_since_ms + FILL_MS {
                self.burst_until_ms = now_ms + FILL_MS;
            }
            self.records = 0;
            self.counted_since_ms = now_ms;
        }
    }
}

impl Engine {
    /// Takes the next unit from the window, if the scheduler has room for one. It leaves out the
    /// transactions that still wait for another lane, or for old values from the subscriber.
    pub(super) fn take_unit(&mut self, now_ms: u64, actions: &mut Vec<Action>) -> WindowOutput {
        let Some(limits) = self.choose_limits(now_ms) else {
            return WindowOutput::Nothing;
        };
        let units = &self.coordinator;
        if self.window.is_empty() || units.newest().is_some_and(UnitEntry::is_open) {
            return WindowOutput::Nothing;
        }
        let held_from = self.lanes.held_from();
        let released = held_from.map_or(usize::MAX, |held| self.window.count_before(held));
        self.analyzer.resolver.look_ahead(released);
        let workers = self.scheduler.effective();
        let ready = self
            .analyzer
            .count_ready(now_ms, &self.window, units, workers, actions);
        let room = self.scheduler.room(units.len());
        // Several workers can run a later unit past an unsent one. A single worker cannot.
        let is_queue_full = workers == 1 && units.count_sent() < units.len();
        if room == 0 || released == 0 || is_queue_full {
            WindowOutput::Nothing
        } else if ready > 0 {
            let transactions = self.window.take(limits, room, ready.min(released));
            WindowOutput::Unit(self.coordinator.number_unit(transactions))
        } else if self.analyzer.resolver.hold(now_ms) {
            WindowOutput::Unblocked
        } else {
            WindowOutput::Nothing
        }
    }

    /// Restarts the next unit's time to wait for transactions, and shows the pool the newest unit.
    pub(super) fn note_newest_unit(&mut self, now_ms: u64) {
        self.unit_sizer.formed_ms = now_ms;
        if let Some(entry) = self.coordinator.newest() {
            self.pool_size.count_unit(entry, self.scheduler.effective());
        }
    }

    /// The limits of the next unit, or `None` if it is too early to form one.
    fn choose_limits(&mut self, now_ms: u64) -> Option<GroupLimits> {
        let sizer = &mut self.unit_sizer;
        sizer.fill_until_ms = None;
        let mut limits = self.config.group;
        if sizer.refuses_groups || now_ms < sizer.ungrouped_until_ms {
            limits.transactions_max = 1;
        }
        let workers = self.scheduler.effective();
        limits.transactions_max = self.pool_size.pace.group(workers, limits.transactions_max);
        if workers > 1 {
            // A short backlog is shared among the workers.
            let share = self.window.len().div_ceil(workers);
            limits.transactions_max = limits.transactions_max.min(share).max(1);
            return Some(limits);
        }
        let group = self.pool_size.serial_unit_limit(now_ms);
        let units = &self.coordinator;
        let queued = units.count_transactions();
        let factor = if sizer.is_distant { DISTANT_FACTOR } else { 1 };
        if units.len() > factor && queued >= factor * QUEUED_MAX.min(group.saturating_mul(2)) {
            return None;
        }
        limits.transactions_max = limits.transactions_max.min(group);
        if !sizer.is_distant {
            // Many tables need larger units. The worker's queue must still hold two of them.
            let sharing_bytes = self.pool_size.last_work().measure_sharing_bytes();
            let enlarged = sharing_bytes.min(self.config.in_flight.bytes_max / 2);
            limits.bytes_max = limits.bytes_max.max(enlarged);
        }
        self.unit_sizer.fill_until_ms = self.find_fill_deadline(now_ms, limits);
        self.unit_sizer.fill_until_ms.is_none().then_some(limits)
    }

    /// Until when the next unit waits for more transactions, if it should wait at all.
    fn find_fill_deadline(&self, now_ms: u64, limits: GroupLimits) -> Option<u64> {
        let sizer = &self.unit_sizer;
        let until_ms = sizer.burst_until_ms.min(sizer.formed_ms + FILL_MS);
        let committed_us = self.window.get(0)?.ending.as_ref()?.commit_time_us;
        let now_us = sizer.epoch_us? + now_ms as i64 * 1_000;
        let can_grow = self.window.len() < limits.transactions_max
            && self.window.size_bytes() < limits.bytes_max
            && !self.intake.is_paused
            && self.lanes.held_from().is_none();
        let lags = now_us.saturating_sub(committed_us) >= LAG_US;
        (now_ms < until_ms && lags && can_grow).then_some(until_ms)
    }
}
