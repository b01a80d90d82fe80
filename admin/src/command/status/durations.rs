//! Writes durations for the text and the JSON of `status`.

use std::time::Duration;

use indicatif::HumanBytes;

pub(super) fn count_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn describe_time(time: Duration) -> String {
    match time.as_secs() {
        0 => format!("{} ms", time.as_millis()),
        1..60 => format!("{:.1} s", time.as_secs_f64()),
        seconds @ 60..3_600 => format!("{} min {} s", seconds / 60, seconds % 60),
        seconds => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}

/// Such as "1.5 s (20.00 KiB)".
pub(super) fn describe_lag(time: Option<Duration>, bytes: Option<u64>) -> String {
    match (time.map(describe_time), bytes.map(HumanBytes)) {
        (Some(time), Some(bytes)) => format!("{time} ({bytes})"),
        (None, Some(bytes)) => bytes.to_string(),
        (_, None) => "unknown".to_owned(),
    }
}
