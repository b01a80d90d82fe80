//! The definition of a sequence, and the values that follow from it.
//!
//! The consumer, `check`, `cutover` and `promote` all use this one model.

use tokio_postgres::{Error, Row};

use super::range::ValueRange;

/// A row of `pg_sequence`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SequenceDefinition {
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycles: bool,
}

impl SequenceDefinition {
    /// Reads the columns of `pg_sequence` by their names.
    pub fn from_row(row: &Row) -> Result<Self, Error> {
        Ok(Self {
            start: row.try_get("seqstart")?,
            increment: row.try_get("seqincrement")?,
            min: row.try_get("seqmin")?,
            max: row.try_get("seqmax")?,
            cycles: row.try_get("seqcycle")?,
        })
    }

    /// The definition with limits that also fit a column of numbers whose type has this `typlen`. A
    /// domain has the `typlen` of its base type.
    pub(crate) fn fit_to_column(self, typlen: i16) -> Self {
        let largest = match typlen {
            2 => i64::from(i16::MAX),
            4 => i64::from(i32::MAX),
            _ => i64::MAX,
        };
        Self {
            min: self.min.max(-largest - 1),
            max: self.max.min(largest),
            ..self
        }
    }

    pub(crate) fn range(self) -> ValueRange {
        ValueRange::new(self.start, self.increment, (self.min, self.max))
    }

    pub(crate) fn is_ascending(self) -> bool {
        self.increment > 0
    }

    /// The limit toward which the sequence moves.
    pub(crate) fn end(self) -> i64 {
        if self.is_ascending() {
            self.max
        } else {
            self.min
        }
    }

    /// Whether the sequence gives `value` later than `other`.
    pub(super) fn is_later(self, value: i64, other: i64) -> bool {
        if self.is_ascending() {
            value > other
        } else {
            value < other
        }
    }

    /// Whether `value` is within the limits.
    pub fn contains(self, value: i128) -> bool {
        (i128::from(self.min)..=i128::from(self.max)).contains(&value)
    }

    /// The value that follows `last_value` and `is_called`, if the limits allow it.
    pub fn find_next(self, (last_value, is_called): (i128, bool)) -> Option<i64> {
        let next = last_value + i128::from(self.increment) * i128::from(is_called);
        i64::try_from(next).ok().filter(|_| self.contains(next))
    }

    /// Whether the sequence was left at `own` by an earlier pass through its range, if the
    /// publisher's is at `published`.
    pub fn is_from_earlier_pass(self, own: i64, published: i64) -> bool {
        let from = self.range().earlier_pass(published);
        from.is_some_and(|from| !self.is_later(from, own))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn define(increment: i64, min: i64, max: i64) -> SequenceDefinition {
        SequenceDefinition {
            start: 0,
            increment,
            min,
            max,
            cycles: false,
        }
    }

    #[test]
    fn a_sequence_ends_where_it_or_its_column_does() {
        for (definition, typlen, expected) in [
            (define(1, 0, i64::MAX), 2, 32_767),
            (define(1, 0, i64::MAX), 4, 2_147_483_647),
            (define(1, 0, i64::MAX), 8, i64::MAX),
            (define(1, 0, i64::MAX), -1, i64::MAX),
            (define(1, 0, 500), 2, 500),
            (define(-1, i64::MIN, 0), 2, -32_768),
            (define(-1, i64::MIN, 0), 8, i64::MIN),
            (define(-1, -500, 0), 4, -500),
        ] {
            let end = definition.fit_to_column(typlen).end();
            assert_eq!(end, expected, "{definition:?}, {typlen}");
        }
    }

    #[test]
    fn the_next_value_is_within_the_limits() {
        for (definition, position, expected) in [
            (define(50, 0, 100), (50, true), Some(100)),
            (define(50, 0, 100), (100, false), Some(100)),
            (define(50, 0, 100), (51, true), None),
            (define(-3, -9, 0), (-6, true), Some(-9)),
            (define(-3, -9, 0), (-7, true), None),
            (define(1, 0, i64::MAX), (i128::from(i64::MAX), true), None),
        ] {
            let next = definition.find_next(position);
            assert_eq!(next, expected, "{definition:?}, {position:?}");
        }
    }

    #[test]
    fn only_an_exhausted_sequence_is_from_an_earlier_pass() {
        for (definition, own, published, expected) in [
            (define(1, 0, 10_000), 9_900, 5, true),
            (define(1, 0, 10_000), 9_899, 5, false),
            (define(1, 0, 10_000), 10_000, 5_000, false),
            (define(-1, -10_000, 0), -9_900, -5, true),
            (define(-1, -10_000, 0), -9_899, -5, false),
        ] {
            let found = definition.is_from_earlier_pass(own, published);
            assert_eq!(found, expected, "{definition:?}, {own}, {published}");
        }
    }
}
