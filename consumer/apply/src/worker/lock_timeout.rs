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

/// The longest that PostgreSQL takes.
const MOST_MS: u64 = i32::MAX as u64;

/// How often the limit is doubled.
const DOUBLED_MAX: u32 = 10;

/// The lock timeout of the unit that is being written.
#[derive(Debug)]
pub(super) struct LockTimeout {
    /// The session's setting; 0 for no limit.
    session_ms: u64,
    current_ms: u64,
}

impl LockTimeout {
    pub(super) fn new(session_ms: u64) -> Self {
        Self {
            session_ms,
            current_ms: session_ms,
        }
    }

    /// The limit to set for a unit that begins after so many timeouts, if not the session's.
    pub(super) fn begin(&mut self, timeouts: u32) -> Option<u64> {
        self.current_ms = self.session_ms;
        let doubled_ms = self
            .session_ms
            .saturating_mul(1 << timeouts.min(DOUBLED_MAX));
        (doubled_ms > self.session_ms).then(|| self.raise(doubled_ms))
    }

    /// The limit to set for an open unit of this age, if it has outgrown the current one.
    pub(super) fn extend(&mut self, age_ms: u64) -> Option<u64> {
        let outgrown = self.current_ms > 0 && age_ms >= self.current_ms.saturating_mul(2);
        outgrown.then(|| self.raise(age_ms))
    }

    fn raise(&mut self, limit_ms: u64) -> u64 {
        self.current_ms = limit_ms.min(MOST_MS);
        self.current_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_doubles_with_timeouts_and_grows_with_age() {
        let mut limit = LockTimeout::new(100);
        assert_eq!(limit.begin(2), Some(400));
        assert_eq!(limit.begin(50), Some(102_400));
        assert_eq!(limit.begin(0), None);
        assert_eq!(limit.extend(199), None);
        assert_eq!(limit.extend(250), Some(250));
        assert_eq!(limit.extend(499), None);
        assert_eq!(limit.extend(u64::MAX), Some(MOST_MS));
        let mut unlimited = LockTimeout::new(0);
        assert_eq!((unlimited.begin(3), unlimited.extend(1_000)), (None, None));
    }
}
