//! Converts dates, times and intervals to Debezium's numbers and strings.

use walbraid_schemas::text::temporal::{CivilDate, DAY_US, SECOND_US, TemporalCursor, is_infinite};

use super::{ValueProblem, parse_number};
use crate::writer::push_digits;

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
    let days = count_days(parse_all(text, TemporalCursor::take_date)?);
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
    let midnight_us = count_days(date).checked_mul(DAY_US);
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
    let length_us = parse_all(text, |cursor| cursor.take_interval(MONTH_US))?;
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
    push_date(date, b'T', out);
    push_utc_time(time_us, precision, out);
    Ok(())
}

/// A `date` in ISO 8601, with `Z`. Like the next two functions, it needs an empty buffer.
pub(crate) fn format_date<'o>(text: &[u8], out: &'o mut Vec<u8>) -> Result<&'o [u8], ValueProblem> {
    if is_infinite(text) {
        return Err(ValueProblem::OutOfRange);
    }
    push_date(parse_all(text, TemporalCursor::take_date)?, b'Z', out);
    Ok(out)
}

pub(crate) fn format_time<'o>(text: &[u8], out: &'o mut Vec<u8>) -> Result<&'o [u8], ValueProblem> {
    push_utc_time(parse_time(text)?, 0, out);
    Ok(out)
}

pub(crate) fn format_timestamp<'o>(
    text: &[u8],
    out: &'o mut Vec<u8>,
) -> Result<&'o [u8], ValueProblem> {
    if is_infinite(text) {
        return Err(ValueProblem::OutOfRange);
    }
    let (date, time_us) = parse_all(text, TemporalCursor::take_timestamp)?;
    push_date(date, b'T', out);
    push_utc_time(time_us, 0, out);
    Ok(out)
}

/// An `interval` in ISO 8601, with all six parts, each with its own sign.
pub(crate) fn format_interval(text: &[u8]) -> Result<String, ValueProblem> {
    if is_infinite(text) {
        return Err(ValueProblem::OutOfRange);
    }
    let measure = |text: &str| parse_all(text.as_bytes(), |cursor| cursor.take_interval(MONTH_US));
    let text = str::from_utf8(text).map_err(|_| ValueProblem::Malformed)?;
    measure(text)?;
    let (mut words, mut counts, mut time_us) = (text.split(' '), [0_i64; 3], 0);
    while let Some(number) = words.next() {
        match words.next().and_then(|unit| unit.bytes().next()) {
            Some(b'y') => counts[0] = parse_number(number.as_bytes())?,
            Some(b'm') => counts[1] = parse_number(number.as_bytes())?,
            Some(_) => counts[2] = parse_number(number.as_bytes())?,
            None => time_us = measure(number)?,
        }
    }
    let ([years, months, days], minute_us) = (counts, i128::from(60 * SECOND_US));
    let (hours, minutes) = (time_us / minute_us / 60, time_us / minute_us % 60);
    let seconds = (time_us % minute_us) as f64 / 1e6;
    Ok(format!(
        "P{years}Y{months}M{days}DT{hours}H{minutes}M{seconds}S"
    ))
}

fn push_date((year, month, day): CivilDate, end: u8, out: &mut Vec<u8>) {
    match year {
        ..0 => out.push(b'-'),
        10_000.. => out.push(b'+'),
        _ => {}
    }
    for (number, width, after) in [(year, 4, b'-'), (month, 2, b'-'), (day, 2, end)] {
        push_digits(out, number.unsigned_abs(), width);
        out.push(after);
    }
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

fn parse_all<'a, T>(
    text: &'a [u8],
    take: impl FnOnce(&mut TemporalCursor<'a>) -> Option<T>,
) -> Result<T, ValueProblem> {
    TemporalCursor::parse_all(text, take).ok_or(ValueProblem::Malformed)
}

/// The days since 1970.
fn count_days((year, month, day): CivilDate) -> i64 {
    // In a year that starts in March, the leap day is the last one.
    let year = year - i64::from(month <= 2);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    year * 365 + leap_days + day_of_year - 719_468
}
