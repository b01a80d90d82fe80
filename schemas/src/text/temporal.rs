//! Reads dates, times and intervals under `DateStyle = ISO` and `IntervalStyle = postgres`.
//!
//! Dates are in the proleptic Gregorian calendar, as in PostgreSQL, and 1 BC is the year 0.

/// The microseconds of a second.
pub const SECOND_US: i64 = 1_000_000;
/// The microseconds of a day.
pub const DAY_US: i64 = 86_400 * SECOND_US;

/// Whether the text is `infinity` or `-infinity`, which the cursor does not read.
#[inline]
pub fn is_infinite(text: &[u8]) -> bool {
    matches!(text, b"infinity" | b"-infinity")
}

/// A year, a month from 1 to 12, and a day from 1 to 31.
pub type CivilDate = (i64, i64, i64);

/// Takes fields from the front of a text. It also accepts other spellings than PostgreSQL's, such
/// as `1:02:03.50`, and notes that it did.
#[derive(Debug)]
pub struct TemporalCursor<'a> {
    rest: &'a [u8],
    is_canonical: bool,
    fraction_digits: usize,
}

impl<'a> TemporalCursor<'a> {
    /// Returns the result of `take`, if that reads the whole text.
    #[inline]
    pub fn parse_all<T>(text: &'a [u8], take: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let mut cursor = Self {
            rest: text,
            is_canonical: true,
            fraction_digits: 0,
        };
        take(&mut cursor).filter(|_| cursor.rest.is_empty())
    }

    /// Whether the fields so far are spelled as PostgreSQL writes them for a type that keeps
    /// `digits_max` digits of a second.
    #[inline]
    pub fn is_canonical(&self, digits_max: usize) -> bool {
        self.is_canonical && self.fraction_digits <= digits_max
    }

    /// Takes a date, and the ` BC` at the end of the text.
    #[inline]
    pub fn take_date(&mut self) -> Option<CivilDate> {
        let before_era = self.rest.strip_suffix(b" BC");
        self.rest = before_era.unwrap_or(self.rest);
        let (year, digits) = self.take_number(7)?;
        self.is_canonical &= digits == 4 || digits > 4 && year >= 10_i64.pow(digits as u32 - 1);
        let mut take_up_to = |max| {
            self.skip(b"-")?;
            self.take_field(max).filter(|n| (1..=max).contains(n))
        };
        let year = if before_era.is_some() { 1 - year } else { year };
        Some((year, take_up_to(12)?, take_up_to(31)?))
    }

    /// Takes a time up to `24:00:00`, as microseconds.
    #[inline]
    pub fn take_time_of_day(&mut self) -> Option<i64> {
        let time_us = self.take_field(24)? * 3600 * SECOND_US + self.take_minutes()?;
        (time_us <= DAY_US).then_some(time_us)
    }

    /// Takes a date and the microseconds since its midnight.
    #[inline]
    pub fn take_timestamp(&mut self) -> Option<(CivilDate, i64)> {
        let date = self.take_date()?;
        self.skip(b" ")?;
        let time_us = self.take_time_of_day()?;
        self.is_canonical &= time_us < DAY_US;
        Some((date, time_us))
    }

    /// Takes an offset from UTC, as microseconds.
    #[inline]
    pub fn take_offset(&mut self) -> Option<i64> {
        let sign = self.take_sign()?;
        let mut seconds = self.take_field(15)? * 3600;
        let mut is_shortest = seconds > 0 || sign > 0;
        for unit_seconds in [60, 1] {
            if self.skip(b":").is_some() {
                let count = self.take_field(59)?;
                seconds += count * unit_seconds;
                is_shortest = count > 0;
            }
        }
        self.is_canonical &= is_shortest;
        Some(sign * seconds * SECOND_US)
    }

    /// Takes an interval, as microseconds. A day counts as 24 hours, and a month as `month_us`.
    pub fn take_interval(&mut self, month_us: i64) -> Option<i128> {
        let units = [
            (" year", 12 * month_us),
            (" mon", month_us),
            (" day", DAY_US),
        ];
        let mut total_us = 0;
        for _ in 0..4 {
            let sign = i128::from(self.take_sign().unwrap_or(1));
            let count = i128::from(self.take_number(12)?.0);
            if self.rest.starts_with(b":") {
                let hours_us = count * i128::from(3600 * SECOND_US);
                return Some(total_us + sign * (hours_us + i128::from(self.take_minutes()?)));
            }
            self.is_canonical &= i32::try_from(sign * count).is_ok();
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

    /// Takes `:mm:ss` with an optional fraction, as microseconds.
    #[inline]
    fn take_minutes(&mut self) -> Option<i64> {
        self.skip(b":")?;
        let minutes = self.take_field(59)?;
        self.skip(b":")?;
        let whole_us = (minutes * 60 + self.take_field(59)?) * SECOND_US;
        if self.skip(b".").is_none() {
            return Some(whole_us);
        }
        let (fraction, digits) = self.take_number(6)?;
        self.is_canonical &= fraction % 10 != 0;
        self.fraction_digits = digits;
        Some(whole_us + fraction * 10_i64.pow(6 - digits as u32))
    }

    /// Takes one or two digits. PostgreSQL writes two, and no number above `max`.
    #[inline]
    fn take_field(&mut self, max: i64) -> Option<i64> {
        let (number, digits) = self.take_number(2)?;
        self.is_canonical &= digits == 2 && number <= max;
        Some(number)
    }

    /// Takes from one to `digits_max` digits, and returns their value and their count.
    #[inline]
    fn take_number(&mut self, digits_max: usize) -> Option<(i64, usize)> {
        let (mut number, mut digits) = (0, 0);
        while digits < digits_max
            && let [digit @ b'0'..=b'9', rest @ ..] = self.rest
        {
            (number, digits) = (number * 10 + i64::from(digit - b'0'), digits + 1);
            self.rest = rest;
        }
        (digits > 0).then_some((number, digits))
    }

    #[inline]
    fn take_sign(&mut self) -> Option<i64> {
        let negative = self.skip(b"-").map(|()| -1);
        negative.or_else(|| self.skip(b"+").map(|()| 1))
    }

    #[inline]
    fn skip(&mut self, expected: &[u8]) -> Option<()> {
        self.rest = self.rest.strip_prefix(expected)?;
        Some(())
    }
}
