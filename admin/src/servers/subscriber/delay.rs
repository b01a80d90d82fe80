//! The messages of the commands about a subscriber with `consumer.delay`.

use std::time::Duration;

use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;

pub(crate) const LIFT_DELAY_HINT: &str = "To lift the delay, remove \"consumer.delay\" and restart \
    the consumer. To stop before a mistake instead, see `walbraid help delay`.";

/// The delay as the configuration would spell it, such as "90min".
pub(crate) fn describe_delay(delay: Duration) -> String {
    let units = [
        ("d", 86_400_000),
        ("h", 3_600_000),
        ("min", 60_000),
        ("s", 1_000),
    ];
    let ms = delay.as_millis();
    let whole = units.into_iter().find(|(_, size)| ms.is_multiple_of(*size));
    let (unit, size) = whole.unwrap_or(("ms", 1));
    format!("{}{unit}", ms / size)
}

/// Fails for a delayed subscriber. `action` completes "cannot … a subscriber".
pub(crate) fn refuse_delayed(config: &Config, action: &str, reason: &str) -> Result<(), Stop> {
    if !config.consumer.replication.is_delayed() {
        return Ok(());
    }
    let delay = describe_delay(config.consumer.replication.delay);
    let message = format!("cannot {action} a subscriber that is delayed by {delay}");
    Err(Stop::new(StopKind::Usage, message)
        .detail(reason)
        .hint(LIFT_DELAY_HINT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_has_the_largest_whole_unit() {
        for (ms, expected) in [(3_600_000, "1h"), (5_400_000, "90min"), (1_500, "1500ms")] {
            assert_eq!(describe_delay(Duration::from_millis(ms)), expected);
        }
    }
}
