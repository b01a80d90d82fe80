//! How long a unit waits for a lock.
//!
//! Longer than `lock_timeout_ms` it does not: it is rolled back and tried again, which costs next
//! to nothing and lets others have what it held. There are two exceptions.
//!
//! - Where others have the lock by turns, as overlapping reads of a table that is to be truncated,
//!   whoever gives up leaves the queue, and may come too early each time. So each time-out doubles
//!   the limit of the lane's units, until one of them commits.
//! - A unit that is applied while it arrives is read again from its first part: where that took an
//!   hour, a lock of eleven seconds would cost an hour. So its limit grows with it: it waits as
//!   long as it has worked, give or take a half, and no wait costs much more than itself.

use std::sync::atomic::Ordering;

use crate::worker::driver::Worker;

/// The longest that PostgreSQL takes.
const MOST_MS: u64 = i32::MAX as u64;

/// How often the limit is doubled.
const DOUBLED_MAX: u32 = 10;

impl Worker {
    /// Behind BEGIN: the limit after time-outs.
    pub(crate) fn begin_to_wait(&mut self) {
        let limit_ms = self.session.lock_timeout_ms;
        self.lock_timeout_ms = limit_ms;
        let timeouts = self.flights.back().map_or(0, |flight| flight.lock_timeouts);
        if timeouts > 0 && limit_ms > 0 {
            self.wait_up_to(limit_ms << timeouts.min(DOUBLED_MAX));
        }
    }

    /// Before another piece of the open unit: raises its limit where it is much younger than that.
    pub(crate) fn wait_longer(&mut self) {
        let Some(flight) = self.flights.back() else {
            return;
        };
        let age_ms = u64::try_from(flight.begun_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        // Zero is no limit.
        if self.lock_timeout_ms > 0 && age_ms >= self.lock_timeout_ms.saturating_mul(2) {
            self.wait_up_to(age_ms);
        }
    }

    fn wait_up_to(&mut self, limit_ms: u64) {
        self.lock_timeout_ms = limit_ms.min(MOST_MS);
        self.set_local("lock_timeout", self.lock_timeout_ms);
    }

    /// A unit did not get a lock in time. Others may have waited for the same one, beside it: what
    /// counts is one time-out after the other.
    pub(crate) fn timed_out(&self, before: u32) {
        let timeouts = &self.config.lock_timeouts;
        let _ = timeouts.compare_exchange(before, before + 1, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// A unit was committed.
    pub(crate) fn waited_enough(&self) {
        self.config.lock_timeouts.store(0, Ordering::Relaxed);
    }
}
