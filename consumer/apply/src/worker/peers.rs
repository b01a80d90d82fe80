//! State shared by a lane's workers. It affects only speed, lock timeouts and diagnostics.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::slow_tables::{TableSlowness, TableTimes};

/// State shared by the workers of one lane.
#[derive(Debug, Default)]
pub struct Peers {
    busy_count: AtomicUsize,
    /// Consecutive lock timeouts since the lane's last commit.
    lock_timeouts: AtomicU32,
    is_distant: AtomicBool,
    times: Mutex<TableTimes>,
}

impl Peers {
    /// Up to 20 tables that are slow to apply, the slowest first.
    pub fn list_slow_tables(&self) -> Vec<TableSlowness> {
        self.lock_times().list_slow()
    }

    pub(super) fn lock_times(&self) -> MutexGuard<'_, TableTimes> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a round trip to the subscriber takes 10 ms or more, as a worker last reported.
    pub fn is_distant(&self) -> bool {
        self.is_distant.load(Relaxed)
    }

    pub(super) fn set_distant(&self, is_distant: bool) {
        self.is_distant.store(is_distant, Relaxed);
    }

    pub(super) fn became_busy(&self) {
        self.busy_count.fetch_add(1, Relaxed);
    }

    pub(super) fn became_idle(&self) {
        self.busy_count.fetch_sub(1, Relaxed);
    }

    pub(super) fn several_are_busy(&self) -> bool {
        self.busy_count.load(Relaxed) > 1
    }

    pub(super) fn lock_timeouts(&self) -> u32 {
        self.lock_timeouts.load(Relaxed)
    }

    /// Counts a lock timeout, unless the count has changed from `before`, its value at the unit's
    /// start. Concurrent waits therefore count once.
    pub(super) fn lock_timed_out(&self, before: u32) {
        let count = &self.lock_timeouts;
        let _ = count.compare_exchange(before, before.saturating_add(1), Relaxed, Relaxed);
    }

    pub(super) fn committed(&self) {
        self.lock_timeouts.store(0, Relaxed);
    }
}
