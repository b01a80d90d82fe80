//! The retention that `init` writes. A reverse stream and a moved export inherit it.

use std::time::Duration;

use walbraid_producer::log::topic::RECOMMENDED_RETENTION_MS;

pub(super) const RETENTION_KEY: &str = "kafka.retention_ms";

/// The delay then uses a third of the retention, well below the share at which `status` warns.
const DELAY_FACTOR: i64 = 3;

/// The retention for a subscriber with this `consumer.delay`.
pub(super) fn choose_retention_ms(delay: Duration) -> i64 {
    let delay_ms = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
    RECOMMENDED_RETENTION_MS.max(delay_ms.saturating_mul(DELAY_FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retention_is_seven_days_unless_the_delay_needs_more() {
        for (delay_days, days) in [(0, 7), (2, 7), (3, 9), (30, 90)] {
            let delay = Duration::from_secs(delay_days * 86_400);
            assert_eq!(choose_retention_ms(delay), days * 86_400_000_i64);
        }
        assert_eq!(choose_retention_ms(Duration::MAX), i64::MAX);
    }
}
