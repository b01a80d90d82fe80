//! Groups the window's transactions into units, and decides how large a unit may be.
//!
//! A consumer that keeps pace with a producer that is catching up would form many small units, too
//! small to merge the changes of each row. So while old transactions arrive quickly, a unit waits
//! for more. Both conditions are needed: a skewed clock alone must not add latency.
//!
//! With several workers, a unit is formed only when one of them can start it. Each further
//! uncommitted unit would make more of its changes late.

use super::Engine;
use super::analysis::AnalyzedUnit;
use super::entry::UnitEntry;
use super::pool_size::WaitingWork;
use crate::schedule::pace::PoolState;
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
    /// transactions that still wait for another lane.
    pub(super) fn take_unit(&mut self, now_ms: u64, pool: PoolState) -> Option<Unit> {
        self.unit_sizer.fill_until_ms = None;
        let units = &self.coordinator;
        if self.window.is_empty() || units.newest().is_some_and(UnitEntry::is_open) {
            return None;
        }
        let paced_max = self.pool_size.pace.limit_unit(pool);
        let mut limits = self.choose_limits(now_ms, pool.workers, paced_max);
        let room = match pool.workers {
            1 => self.count_serial_room(paced_max),
            _ => self.count_parallel_room(limits),
        };
        let held_from = self.lanes.held_from();
        let released = held_from.map_or(usize::MAX, |held| self.window.count_before(held));
        if room == 0 || released == 0 {
            return None;
        }
        if self.is_catching_up(now_ms) {
            self.unit_sizer.fill_until_ms = self.find_fill_deadline(now_ms, limits);
            if self.unit_sizer.fill_until_ms.is_some() {
                return None;
            }
        } else if !self.intake.is_paused {
            let pace = &self.pool_size.pace;
            let share = pace.share_backlog(self.window.len(), pool.workers);
            limits.transactions_max = limits.transactions_max.min(share);
        }
        self.unit_sizer.formed_ms = now_ms;
        let transactions = self.window.take(limits, room, released);
        Some(self.coordinator.number_unit(transactions))
    }

    /// Sizes the next units by how well this one overlaps, and keeps it whole if it is short.
    pub(super) fn pace_unit(&mut self, analyzed: &mut AnalyzedUnit) {
        let (pace, entry) = (&mut self.pool_size.pace, &mut analyzed.entry);
        let transactions = entry.unit.transactions.len();
        if entry.workers > 1 {
            pace.record_formed_unit(transactions, analyzed.is_crowded);
        }
        entry
            .late
            .take_if(|_| !pace.is_worth_splitting(transactions));
    }

    pub(super) fn measure_waiting_work(&self) -> WaitingWork {
        WaitingWork {
            transactions: self.window.len() + self.coordinator.count_transactions(),
            fills_buffer: self.intake.is_paused,
            saturates_workers: !self.window.is_empty() && self.lanes.held_from().is_none(),
        }
    }

    fn choose_limits(&self, now_ms: u64, workers: usize, paced_max: usize) -> GroupLimits {
        let (sizer, pace) = (&self.unit_sizer, &self.pool_size.pace);
        let mut limits = self.config.group;
        if sizer.refuses_groups || now_ms < sizer.ungrouped_until_ms {
            limits.transactions_max = 1;
        }
        limits.transactions_max = limits.transactions_max.min(paced_max);
        if !self.pool_size.is_distant {
            // Many tables need larger units. Each worker must still have room for two of them.
            let worker_bytes = self.config.buffer_bytes_max / workers;
            let room_bytes = worker_bytes.min(self.config.in_flight.bytes_max) / 2;
            let enlarged = pace.last_work().measure_sharing_bytes().min(room_bytes);
            limits.bytes_max = limits.bytes_max.max(enlarged);
        }
        limits
    }

    /// How many more units a single worker can take. It cannot run one past an unsent one.
    fn count_serial_room(&self, paced_max: usize) -> usize {
        let units = &self.coordinator;
        let factor = if self.pool_size.is_distant {
            DISTANT_FACTOR
        } else {
            1
        };
        let queued_max = factor * QUEUED_MAX.min(paced_max.saturating_mul(2));
        let has_enough = units.len() > factor && units.count_transactions() >= queued_max;
        if has_enough || units.count_sent() < units.len() {
            return 0;
        }
        self.scheduler.room(units.len())
    }

    /// How many more units several workers can take. Units that can have only one transaction
    /// cannot grow by waiting, and need queues to hide their round trips.
    fn count_parallel_room(&self, limits: GroupLimits) -> usize {
        let (units, scheduler) = (&self.coordinator, &self.scheduler);
        // A unit whose keys do not fit would run alone.
        if self.analyzer.count_touches() > self.config.conflict_keys_max / 4 * 3 {
            return 0;
        }
        let room = scheduler.room(units.len());
        if limits.transactions_max == 1 {
            return room;
        }
        let unsent = units.len() - units.count_sent();
        let free = scheduler.count_free().saturating_sub(unsent);
        room.min(free)
            .min((scheduler.effective() + 1).saturating_sub(units.len()))
    }

    /// Whether old transactions are arriving quickly.
    fn is_catching_up(&self, now_ms: u64) -> bool {
        let sizer = &self.unit_sizer;
        let lag_us = || {
            let committed_us = self.window.get(0)?.ending.as_ref()?.commit_time_us;
            Some((sizer.epoch_us? + now_ms as i64 * 1_000).saturating_sub(committed_us))
        };
        now_ms < sizer.burst_until_ms && lag_us() >= Some(LAG_US)
    }

    /// Until when the next unit waits for more transactions, if it should wait at all.
    fn find_fill_deadline(&self, now_ms: u64, limits: GroupLimits) -> Option<u64> {
        let sizer = &self.unit_sizer;
        let until_ms = sizer.burst_until_ms.min(sizer.formed_ms + FILL_MS);
        let can_grow = self.window.len() < limits.transactions_max
            && self.window.size_bytes() < limits.bytes_max
            && !self.intake.is_paused
            && self.lanes.held_from().is_none();
        (now_ms < until_ms && can_grow).then_some(until_ms)
    }
}
