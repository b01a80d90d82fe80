//! Reads the system's clock.

use std::time::SystemTime;

/// The current time, in microseconds since 1970.
pub(crate) fn read_clock_us() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |time| time.as_micros() as i64)
}
