//! Canonical forms of dates, times and intervals in PostgreSQL's text.
//!
//! But for intervals, equal values are written alike; the functions check that the text is just
//! what the type's output function writes, and give it back.

use walbraid_schemas::text::temporal::{DAY_US, TemporalCursor, is_infinite};

use super::digest::KeyDigest;

/// How a clock's time is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockFormat {
    /// Digits of a second that the column keeps.
    pub(crate) digits_max: usize,
    /// Its zone.
    pub(crate) zone: ZoneFormat,
}

/// The zone of a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZoneFormat {
    /// None is written.
    None,
    /// Always `+00`.
    Utc,
    /// Part of the value: two times at the same moment in other zones are not equal.
    Any,
}

impl ClockFormat {
    /// Takes the zone that follows a time, and checks the spelling of the whole.
    fn take_zone(self, cursor: &mut TemporalCursor<'_>) -> Option<()> {
        let fits = match self.zone {
            ZoneFormat::None => true,
            ZoneFormat::Utc => cursor.take_offset() == Some(0),
            ZoneFormat::Any => cursor.take_offset().is_some(),
        };
        (fits && cursor.is_canonical(self.digits_max)).then_some(())
    }
}

/// A date as it is written.
pub(crate) fn date(text: &[u8]) -> Option<&[u8]> {
    if is_infinite(text) {
        return Some(text);
    }
    TemporalCursor::parse_all(text, |cursor| {
        cursor.take_date()?;
        cursor.is_canonical(0).then_some(text)
    })
}

/// A time as it is written.
pub(crate) fn time_of_day(text: &[u8], clock: ClockFormat) -> Option<&[u8]> {
    TemporalCursor::parse_all(text, |cursor| {
        cursor.take_time_of_day()?;
        clock.take_zone(cursor).map(|()| text)
    })
}

/// A timestamp as it is written.
pub(crate) fn timestamp(text: &[u8], clock: ClockFormat) -> Option<&[u8]> {
    if is_infinite(text) {
        return Some(text);
    }
    TemporalCursor::parse_all(text, |cursor| {
        cursor.take_timestamp()?;
        clock.take_zone(cursor).map(|()| text)
    })
}

/// An interval: microseconds, a month taken for 30 days and a day for 24 hours.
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
