//! The fields that a date, time or interval type stores, and those that a value uses.
//!
//! Values have the producer's formats: `DateStyle` ISO, `IntervalStyle` postgres, time zone UTC.

// Resolutions, from coarse to fine. 1 to 6 are the digits of a fractional second.
const YEAR: i32 = -5;
const MONTH: i32 = -4;
const DAY: i32 = -3;
const HOUR: i32 = -2;
const MINUTE: i32 = -1;
const SECOND: i32 = 0;
const MICROSECOND: i32 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IntervalFields {
    date: bool,
    /// An offset from UTC.
    zone: bool,
    resolution: i32,
}

impl IntervalFields {
    /// `None` if the type is not temporal.
    pub(super) fn of_type(name: &str, modifier: i32) -> Option<Self> {
        let precision = (modifier & 0xffff).min(MICROSECOND);
        let (date, zone, resolution) = match name {
            "date" => (true, false, DAY),
            "time" => (false, false, precision),
            "timetz" => (false, true, precision),
            "timestamp" => (true, false, precision),
            "timestamptz" => (true, true, precision),
            "interval" => {
                // The upper half of the modifier has a bit for each field.
                let fields = [
                    (12, precision),
                    (11, MINUTE),
                    (10, HOUR),
                    (3, DAY),
                    (1, MONTH),
                ];
                let finest = fields
                    .iter()
                    .find(|(bit, _)| (modifier >> (16 + bit)) & 1 == 1);
                (
                    true,
                    true,
                    finest.map_or(YEAR, |(_, resolution)| *resolution),
                )
            }
            _ => return None,
        };
        Some(Self {
            date,
            zone,
            resolution,
        })
    }

    pub(super) fn of_value(text: &str) -> Self {
        let is_set = |field: &str| field.contains(|c| matches!(c, '1'..='9'));
        let mut used = Self {
            date: false,
            zone: false,
            resolution: YEAR,
        };
        for word in text.split([' ', 'T']) {
            let word = word.trim_start_matches(['+', '-']);
            let resolution = if word.contains(':') {
                let (time, zone) = word.split_once(['+', '-', 'Z']).unwrap_or((word, ""));
                used.zone |= is_set(zone);
                let (clock, fraction) = time.split_once('.').unwrap_or((time, ""));
                match fraction.trim_end_matches('0').len() {
                    0 => {
                        let fields = clock.split(':').zip([HOUR, MINUTE, SECOND]);
                        let set = fields.filter(|(field, _)| is_set(field));
                        set.map(|(_, resolution)| resolution).max().unwrap_or(YEAR)
                    }
                    digits => i32::try_from(digits).unwrap_or(i32::MAX),
                }
            } else if word.starts_with("day") || word.contains('-') {
                used.date = true;
                DAY
            } else if word.starts_with("mon") {
                MONTH
            } else {
                YEAR
            };
            used.resolution = used.resolution.max(resolution);
        }
        used
    }

    pub(super) fn holds(self, other: Self) -> bool {
        self.date >= other.date && self.zone >= other.zone && self.resolution >= other.resolution
    }
}
