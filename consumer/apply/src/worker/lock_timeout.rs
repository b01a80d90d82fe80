//! Chooses how long a unit waits for a lock.
//!
//! After `lock_timeout_ms` a unit is rolled back and retried, which is cheap and releases its
//! locks. The timeout is raised in two cases:
//!
//! - Other sessions may hold the lock in turns, such as overlapping reads of a table that is to be
//!   truncated. A unit that times out loses its place in the lock queue, and may never get the
//!   lock. So each timeout, up to ten, doubles the limit for the lane's units until one commits.
//! - The retry of an open unit rereads its transaction from the start, so one timeout could cost an
//!   hour's work. Its limit therefore grows to between half and all of the time that it has run.

const POSTGRES_MAX_MS: u64 = i32::MAX as u64;

const DOUBLINGS_MAX: u32 = 10;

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

    /// Returns the limit to set after this many consecutive `timeouts`, if the session's is lower.
    pub(super) fn begin(&mut self, timeouts: u32) -> Option<u64> {
        self.current_ms = self.session_ms;
        let doubled_ms = self
            .session_ms
            .saturating_mul(1 << timeouts.min(DOUBLINGS_MAX));
        (doubled_ms > self.session_ms).then(|| self.raise(doubled_ms))
    }

    /// Returns a new limit for an open unit, if its age is at least twice the current limit.
    pub(super) fn extend(&mut self, age_ms: u64) -> Option<u64> {
        let is_outgrown = self.current_ms > 0 && age_ms >= self.current_ms.saturating_mul(2);
        is_outgrown.then(|| self.raise(age_ms))
    }

    fn raise(&mut self, limit_ms: u64) -> u64 {
        self.current_ms = limit_ms.min(POSTGRES_MAX_MS);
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
        assert_eq!(limit.extend(u64::MAX), Some(POSTGRES_MAX_MS));
        let mut unlimited = LockTimeout::new(0);
        assert_eq!((unlimited.begin(3), unlimited.extend(1_000)), (None, None));
    }
}
