//! Canonical forms of dates, times and intervals in PostgreSQL's text format.
//!
//! Except for intervals, equal values have identical text. So the functions only check that the
//! text is exactly what the type's output function writes, and return it.

use walbraid_schemas::text::temporal::{DAY_US, TemporalCursor, is_infinite};

use super::digest::KeyDigest;

/// The text format of a time or timestamp column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockFormat {
    /// The column's precision, in fractional digits of a second.
    pub(crate) digits_max: usize,
    pub(crate) zone: ZoneFormat,
}

/// How the time zone is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZoneFormat {
    /// The type has no time zone.
    None,
    /// Always `+00`.
    Utc,
    /// The offset is part of the value: the same instant in two zones is two different values.
    Any,
}

impl ClockFormat {
    /// Consumes the zone after a time, and checks that the whole text is canonical.
    fn take_zone(self, cursor: &mut TemporalCursor<'_>) -> Option<()> {
        let fits = match self.zone {
            ZoneFormat::None => true,
            ZoneFormat::Utc => cursor.take_offset() == Some(0),
            ZoneFormat::Any => cursor.take_offset().is_some(),
        };
        (fits && cursor.is_canonical(self.digits_max)).then_some(())
    }
}

/// Returns `text` if it is a canonical date.
pub(crate) fn date(text: &[u8]) -> Option<&[u8]> {
    if is_infinite(text) {
        return Some(text);
    }
    TemporalCursor::parse_all(text, |cursor| {
        cursor.take_date()?;
        cursor.is_canonical(0).then_some(text)
    })
}

/// Returns `text` if it is a canonical time of day.
pub(crate) fn time_of_day(text: &[u8], clock: ClockFormat) -> Option<&[u8]> {
    TemporalCursor::parse_all(text, |cursor| {
        cursor.take_time_of_day()?;
        clock.take_zone(cursor).map(|()| text)
    })
}

/// Returns `text` if it is a canonical timestamp.
pub(crate) fn timestamp(text: &[u8], clock: ClockFormat) -> Option<&[u8]> {
    if is_infinite(text) {
        return Some(text);
    }
    TemporalCursor::parse_all(text, |cursor| {
        cursor.take_timestamp()?;
        clock.take_zone(cursor).map(|()| text)
    })
}

/// Hashes an interval as microseconds, counting a month as 30 days and a day as 24 hours.
pub(crate) fn interval(text: &[u8], digest: &mut KeyDigest) -> Option<()> {
    if is_infinite(text) {
        digest.word(text.len() as u64);
        return Some(());
    }
    let span = TemporalCursor::parse_all(text, |cursor| {
        let span = cursor.take_interval(30 * DAY_US)?;
        cursor.is_canonical(6).then_some(span)
    })?;
    digest.word(100);
    digest.word(span as u64);
    digest.word((span >> 64) as u64);
    Some(())
}
