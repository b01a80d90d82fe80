//! Dates, times and intervals, under `DateStyle = ISO` and `IntervalStyle = postgres`.
//!
//! Dates are in the proleptic Gregorian calendar, as in PostgreSQL, and 1 BC is the year 0.

use super::ValueProblem;
use crate::writer::push_digits;

const SECOND_US: i64 = 1_000_000;
const DAY_US: i64 = 86_400 * SECOND_US;
/// Debezium counts a month as a twelfth of 365.25 days.
const MONTH_US: i64 = DAY_US * 1461 / 48;
/// The values that stand for `infinity` and `-infinity` in Debezium's timestamps.
const INFINITY_US: i64 = 9_223_372_036_825_200_000;
const NEGATIVE_INFINITY_US: i64 = -9_223_372_036_832_400_000;

/// The days since 1970.
pub(crate) fn parse_date(text: &[u8]) -> Result<i64, ValueProblem> {
    if is_infinite(text) {
        return Err(ValueProblem::OutOfRange);
    }
    let days = parse_all(text, TemporalCursor::take_date)?.count_days();
    i32::try_from(days)
        .map(i64::from)
        .map_err(|_| ValueProblem::OutOfRange)
}

/// The microseconds since midnight.
pub(crate) fn parse_time(text: &[u8]) -> Result<i64, ValueProblem> {
    parse_all(text, TemporalCursor::take_time_of_day)
}

/// The microseconds since 1970.
pub(crate) fn parse_timestamp(text: &[u8]) -> Result<i64, ValueProblem> {
    match text {
        b"infinity" => return Ok(INFINITY_US),
        b"-infinity" => return Ok(NEGATIVE_INFINITY_US),
        _ => {}
    }
    let (date, time_us) = parse_all(text, TemporalCursor::take_timestamp)?;
    let midnight_us = date.count_days().checked_mul(DAY_US);
    midnight_us
        .and_then(|midnight_us| midnight_us.checked_add(time_us))
        .filter(|&us| NEGATIVE_INFINITY_US < us && us < INFINITY_US)
        .ok_or(ValueProblem::OutOfRange)
}

/// The length in microseconds.
pub(crate) fn parse_interval(text: &[u8]) -> Result<i64, ValueProblem> {
    if is_infinite(text) {
        return Err(ValueProblem::OutOfRange);
    }
    let length_us = parse_all(text, TemporalCursor::take_interval)?;
    i64::try_from(length_us).map_err(|_| ValueProblem::OutOfRange)
}

/// Appends a `timetz` as an ISO 8601 time in UTC.
pub(crate) fn push_zoned_time(text: &[u8], out: &mut Vec<u8>) -> Result<(), ValueProblem> {
    let (local_us, offset_us) = parse_all(text, |cursor| {
        Some((cursor.take_time_of_day()?, cursor.take_offset()?))
    })?;
    // 24:00:00 is a value of its own, which only UTC can keep.
    let utc_us = if offset_us == 0 {
        local_us
    } else {
        (local_us - offset_us).rem_euclid(DAY_US)
    };
    push_utc_time(utc_us, 0, out);
    Ok(())
}

/// Appends a `timestamptz` in ISO 8601, with `precision` digits after the point. The text must be
/// in UTC.
pub(crate) fn push_zoned_timestamp(
    text: &[u8],
    precision: u8,
    out: &mut Vec<u8>,
) -> Result<(), ValueProblem> {
    if is_infinite(text) {
        out.extend_from_slice(text);
        return Ok(());
    }
    let (date, time_us) = parse_all(text, |cursor| {
        let timestamp = cursor.take_timestamp()?;
        (cursor.take_offset()? == 0).then_some(timestamp)
    })?;
    match date.year {
        ..0 => out.push(b'-'),
        10_000.. => out.push(b'+'),
        _ => {}
    }
    for (number, width, after) in [
        (date.year, 4, b'-'),
        (date.month, 2, b'-'),
        (date.day, 2, b'T'),
    ] {
        push_digits(out, number.unsigned_abs(), width);
        out.push(after);
    }
    push_utc_time(time_us, precision, out);
    Ok(())
}

/// Appends a time of day with at least `precision` digits after the point.
fn push_utc_time(time_us: i64, precision: u8, out: &mut Vec<u8>) {
    let seconds = (time_us / SECOND_US).unsigned_abs();
    for (number, after) in [
        (seconds / 3600, b':'),
        (seconds / 60 % 60, b':'),
        (seconds % 60, b'.'),
    ] {
        push_digits(out, number, 2);
        out.push(after);
    }
    let shortest = out.len() + usize::from(precision);
    push_digits(out, (time_us % SECOND_US).unsigned_abs(), 6);
    while out.len() > shortest && out.pop_if(|digit| *digit == b'0').is_some() {}
    out.pop_if(|point| *point == b'.');
    out.push(b'Z');
}

fn is_infinite(text: &[u8]) -> bool {
    matches!(text, b"infinity" | b"-infinity")
}

fn parse_all<'a, T>(
    text: &'a [u8],
    take: impl FnOnce(&mut TemporalCursor<'a>) -> Option<T>,
) -> Result<T, ValueProblem> {
    let rest = text.strip_suffix(b" BC").unwrap_or(text);
    let mut cursor = TemporalCursor {
        rest,
        is_bc: rest.len() < text.len(),
    };
    take(&mut cursor)
        .filter(|_| cursor.rest.is_empty())
        .ok_or(ValueProblem::Malformed)
}

struct CivilDate {
    year: i64,
    month: i64,
    day: i64,
}

impl CivilDate {
    /// The days since 1970.
    fn count_days(&self) -> i64 {
        // In a year that starts in March, the leap day is the last one.
        let year = self.year - i64::from(self.month <= 2);
        let day_of_year = (153 * ((self.month + 9) % 12) + 2) / 5 + self.day - 1;
        let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
        year * 365 + leap_days + day_of_year - 719_468
    }
}

struct TemporalCursor<'a> {
    rest: &'a [u8],
    is_bc: bool,
}

impl TemporalCursor<'_> {
    fn skip(&mut self, expected: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(expected)?;
        Some(())
    }

    /// Takes from one to `digits_max` digits.
    fn take_number(&mut self, digits_max: usize) -> Option<i64> {
        let length = self
            .rest
            .iter()
            .take(digits_max)
            .take_while(|byte| byte.is_ascii_digit());
        let (digits, rest) = self.rest.split_at(length.count());
        self.rest = rest;
        digits
            .iter()
            .map(|digit| i64::from(digit - b'0'))
            .reduce(|sum, digit| sum * 10 + digit)
    }

    fn take_sign(&mut self) -> Option<i64> {
        self.skip(b"-")
            .map(|()| -1)
            .or_else(|| self.skip(b"+").map(|()| 1))
    }

    fn take_after(&mut self, separator: &[u8]) -> Option<i64> {
        self.skip(separator)?;
        self.take_number(2)
    }

    fn take_date(&mut self) -> Option<CivilDate> {
        let year = self.take_number(7)?;
        Some(CivilDate {
            year: if self.is_bc { 1 - year } else { year },
            month: self
                .take_after(b"-")
                .filter(|month| (1..=12).contains(month))?,
            day: self.take_after(b"-").filter(|day| (1..=31).contains(day))?,
        })
    }

    /// Takes `:mm:ss` with an optional fraction, as microseconds.
    fn take_minutes(&mut self) -> Option<i64> {
        let whole_us = (self.take_after(b":")? * 60 + self.take_after(b":")?) * SECOND_US;
        if self.skip(b".").is_none() {
            return Some(whole_us);
        }
        let before = self.rest.len();
        let fraction = self.take_number(6)?;
        Some(whole_us + fraction * 10_i64.pow((6 - (before - self.rest.len())) as u32))
    }

    fn take_time_of_day(&mut self) -> Option<i64> {
        Some(self.take_number(2)? * 3600 * SECOND_US + self.take_minutes()?)
            .filter(|us| *us <= DAY_US)
    }

    fn take_timestamp(&mut self) -> Option<(CivilDate, i64)> {
        let date = self.take_date()?;
        self.skip(b" ")?;
        Some((date, self.take_time_of_day()?))
    }

    fn take_offset(&mut self) -> Option<i64> {
        let sign = self.take_sign()?;
        let mut seconds = self.take_number(2)? * 3600;
        for unit_seconds in [60, 1] {
            if self.rest.starts_with(b":") {
                seconds += self.take_after(b":")? * unit_seconds;
            }
        }
        Some(sign * seconds * SECOND_US)
    }

    fn take_interval(&mut self) -> Option<i128> {
        let mut total_us = 0;
        for _ in 0..4 {
            let sign = i128::from(self.take_sign().unwrap_or(1));
            let count = i128::from(self.take_number(12)?);
            if self.rest.starts_with(b":") {
                let hours_us = count * i128::from(3600 * SECOND_US);
                return Some(total_us + sign * (hours_us + i128::from(self.take_minutes()?)));
            }
            let units = [
                (" year", 12 * MONTH_US),
                (" mon", MONTH_US),
                (" day", DAY_US),
            ];
            let (_, unit_us) = units
                .iter()
                .find(|(name, _)| self.skip(name.as_bytes()).is_some())?;
            total_us += sign * count * i128::from(*unit_us);
            self.skip(b"s");
            if self.skip(b" ").is_none() {
                return Some(total_us);
            }
        }
        None
    }
}
