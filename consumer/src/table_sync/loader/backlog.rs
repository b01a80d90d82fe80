//! Decides when a replay will not catch up while the lanes keep parking.
//!
//! Such a table is handed over with its backlog: the lanes stay paused until it is applied.

use std::time::Duration;

/// The shortest period over which arrivals and applied changes are compared.
pub(super) const PERIOD: Duration = Duration::from_secs(2);

/// A replay must be this much faster than the arrivals, or catching up would take too long.
const MARGIN_PERCENT: u64 = 10;

/// Consecutive periods in which the backlog may fail to shrink. One alone can be a burst of writes
/// or a lock.
const LOSING_PERIODS_MAX: u32 = 3;

/// Periods in which the backlog may stay above its lowest point. This ends one that oscillates.
const STAGNANT_PERIODS_MAX: u32 = 60;

/// The development of one table's backlog.
#[derive(Debug, Default)]
pub(super) struct BacklogTrend {
    /// How far the backlog is above its lowest point.
    excess_bytes: u64,
    losing_periods: u32,
    stagnant_periods: u32,
}

impl BacklogTrend {
    /// Adds a period in which these amounts were parked and applied.
    pub(super) fn record(&mut self, parked_bytes: u64, applied_bytes: u64) {
        let needed_bytes = parked_bytes + parked_bytes * MARGIN_PERCENT / 100;
        self.excess_bytes = (self.excess_bytes + needed_bytes).saturating_sub(applied_bytes);
        let count = |periods: u32, continues: bool| if continues { periods + 1 } else { 0 };
        self.losing_periods = count(self.losing_periods, applied_bytes < needed_bytes);
        self.stagnant_periods = count(self.stagnant_periods, self.excess_bytes > 0);
    }

    /// Whether the backlog has stopped shrinking.
    pub(super) fn is_outpaced(&self) -> bool {
        self.losing_periods >= LOSING_PERIODS_MAX || self.stagnant_periods >= STAGNANT_PERIODS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_that_keeps_shrinking_is_waited_for() {
        let check = |pattern: &[(u64, u64)], expected: Option<usize>| {
            let mut trend = BacklogTrend::default();
            let found = pattern.iter().cycle().take(500).position(|period| {
                trend.record(period.0, period.1);
                trend.is_outpaced()
            });
            assert_eq!(found.map(|index| index + 1), expected, "{pattern:?}");
        };
        check(&[(0, 0)], None);
        check(&[(100, 120)], None);
        check(&[(300, 100), (10, 200), (10, 200)], None);
        check(&[(200, 100)], Some(3));
        check(&[(100, 105)], Some(3));
        check(&[(200, 100), (200, 100), (50, 100)], Some(60));
    }
}
