//! Times as RFC 3339 text, in UTC with milliseconds: `2026-05-01T08:30:00.000Z`.

use std::time::{SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;

/// Formats a time, or returns `out of range` for one beyond the year 9999.
pub fn rfc3339(time: SystemTime) -> String {
    let format =
        format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");
    let nanoseconds = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    };
    OffsetDateTime::from_unix_timestamp_nanos(nanoseconds)
        .ok()
        .and_then(|time| time.format(format).ok())
        .unwrap_or_else(|| "out of range".to_owned())
}

/// Reads a time in RFC 3339 or as PostgreSQL prints it, and returns the microseconds since 1970.
/// The time zone is required, because the servers and this host can each have their own.
pub fn parse_time_us(text: &str) -> Result<i64, String> {
    let mut text = text.trim().replace(" UTC", "Z").replacen(' ', "T", 1);
    if matches!(text.as_bytes(), [.., b'+' | b'-', _, _]) {
        text.push_str(":00");
    }
    let time = OffsetDateTime::parse(&text, &Rfc3339).map_err(|_| {
        "not a time with a time zone, such as 2026-05-01T08:30:00Z or \"2026-05-01 10:30:00+02\""
    })?;
    Ok((time.unix_timestamp_nanos() / 1_000) as i64)
}

/// The microseconds since 1970.
pub(crate) fn count_micros(time: SystemTime) -> i64 {
    let elapsed = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_time_needs_a_zone() {
        for (text, expected) in [
            ("1970-01-01T00:00:01.000002Z", Some(1_000_002)),
            ("1970-01-01 02:00:01+02", Some(1_000_000)),
            ("1969-12-31 20:30:01-03:30", Some(1_000_000)),
            ("1970-01-01 00:00:01 UTC", Some(1_000_000)),
            ("1970-01-01 00:00:01", None),
            ("1970-01-01", None),
            ("é-é", None),
            ("", None),
        ] {
            assert_eq!(parse_time_us(text).ok(), expected, "{text}");
        }
    }

    #[test]
    fn texts() {
        let check = |ms: u64, text: &str| {
            assert_eq!(rfc3339(UNIX_EPOCH + Duration::from_millis(ms)), text);
        };
        check(u64::MAX, "out of range");
        check(0, "1970-01-01T00:00:00.000Z");
        check(951_782_400_000, "2000-02-29T00:00:00.000Z");
        check(951_868_799_999, "2000-02-29T23:59:59.999Z");
        check(1_709_251_200_000, "2024-03-01T00:00:00.000Z");
        check(4_107_542_400_123, "2100-03-01T00:00:00.123Z");
        assert_eq!(
            rfc3339(UNIX_EPOCH - Duration::from_millis(1)),
            "1969-12-31T23:59:59.999Z"
        );
    }
}
