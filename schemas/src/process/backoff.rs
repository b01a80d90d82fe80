//! Exponential back-off between retries. The caller supplies the attempt count and any randomness.

use std::time::Duration;

/// Pauses that double with each failed attempt, up to a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackOff {
    /// The first pause.
    pub first_ms: u64,
    /// The longest pause.
    pub max_ms: u64,
}

impl BackOff {
    /// The pause after that many failed attempts (at least 1).
    pub fn pause_ms(self, attempts: u32) -> u64 {
        let doublings = attempts.saturating_sub(1).min(20);
        self.first_ms
            .saturating_mul(1 << doublings)
            .min(self.max_ms)
    }

    /// [`Self::pause_ms`] as a duration.
    pub fn pause(self, attempts: u32) -> Duration {
        Duration::from_millis(self.pause_ms(attempts))
    }
}

/// Counts the attempts to reach a server, and applies a [`BackOff`] that starts at 100 ms.
#[derive(Clone, Debug)]
pub struct Attempts {
    back_off: BackOff,
    failed: u32,
}

impl Attempts {
    /// No attempt has failed yet.
    pub fn new(max_ms: u64) -> Self {
        Self {
            back_off: BackOff {
                first_ms: 100,
                max_ms: max_ms.max(1),
            },
            failed: 0,
        }
    }

    /// Counts a failure and returns the pause. `jitter`, from 0 to 1, shortens it by up to half, so
    /// that clients that failed together do not retry together.
    pub fn pause(&mut self, jitter: f64) -> Duration {
        self.failed = self.failed.saturating_add(1);
        self.back_off
            .pause(self.failed)
            .mul_f64(1.0 - jitter.clamp(0.0, 1.0) / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_limit() {
        let mut attempts = Attempts::new(500);
        let pauses: Vec<u128> = (0..5).map(|_| attempts.pause(0.0).as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 500, 500]);
        assert_eq!(attempts.pause(1.0).as_millis(), 250);
    }
}
