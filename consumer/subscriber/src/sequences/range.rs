//! The values that a sequence can give to a column, and how far a row moves the sequence.
//!
//! Applications mark special rows with values such as 2147483647. Following such a *sentinel* would
//! exhaust the sequence. A value in the last hundredth of the range therefore counts only if the
//! sequence has reached the hundredth before it.

/// How far a sequence is raised beyond a row, so that most rows need no statement.
const MARGIN_STEPS: i128 = 1_000;

/// A range in the direction of its sequence: all fields but `direction` are multiplied by it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueRange {
    direction: i128,
    step: i128,
    first: i128,
    limit: i128,
    hundredth: i128,
}

impl ValueRange {
    /// The range of a sequence within `min..=max`, which both it and the column allow.
    pub(super) fn new(start: i64, increment: i64, (min, max): (i64, i64)) -> Self {
        let direction = if increment < 0 { -1 } else { 1 };
        let (first, limit) = if increment < 0 {
            (max, min)
        } else {
            (min, max)
        };
        let limit = i128::from(limit) * direction;
        Self {
            direction,
            step: i128::from(increment).abs().max(1),
            first: i128::from(first) * direction,
            limit,
            hundredth: (limit - i128::from(start) * direction).max(0) / 100,
        }
    }

    fn position(&self, value: i64) -> i128 {
        i128::from(value) * self.direction
    }

    fn value(&self, position: i128) -> i64 {
        (position.max(self.first).min(self.limit) * self.direction) as i64
    }

    /// The last value.
    pub(super) fn limit(&self) -> i64 {
        self.value(self.limit)
    }

    /// The last value that is never a sentinel.
    pub(super) fn ordinary_limit(&self) -> i64 {
        self.value(self.limit - self.hundredth - 1)
    }

    pub(super) fn contains(&self, value: i64) -> bool {
        (self.first..=self.limit).contains(&self.position(value))
    }

    pub(super) fn may_be_sentinel(&self, value: i64) -> bool {
        self.position(value) >= self.limit - self.hundredth
    }

    /// The value that the sequence must have reached for `value` to count, if there is one.
    pub(super) fn precondition(&self, value: i64) -> Option<i64> {
        let position = self.limit - self.hundredth - 1 - self.hundredth.max(self.step);
        self.may_be_sentinel(value).then(|| self.value(position))
    }

    /// `value` plus the margin, which takes at most a hundredth of the remaining values.
    pub(super) fn with_margin(&self, value: i64) -> i64 {
        let position = self.position(value);
        let steps = MARGIN_STEPS.min((self.limit - position) / self.step / 100);
        self.value(position + steps * self.step)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INT4: (i64, i64) = (1, i32::MAX as i64);

    #[test]
    fn the_margin_follows_the_increment_and_leaves_room() {
        for (start, increment, limits, value, expected) in [
            (1, 1, INT4, 7, 1_007),
            (1, 50, INT4, 51, 50_051),
            (-1, -3, (i64::MIN, -1), -4, -3_004),
            (1, 1, (1, 500), 100, 104),
            (1, 1, (1, 500), 499, 499),
            (1, 1, (1, i64::MAX), i64::MAX, i64::MAX),
            (-1, i64::MIN, (i64::MIN, -1), -1, -1),
        ] {
            let range = ValueRange::new(start, increment, limits);
            assert_eq!(range.with_margin(value), expected, "{range:?}");
        }
    }

    #[test]
    fn only_the_last_hundredth_has_a_precondition() {
        let rising = ValueRange::new(0, 1, (0, 10_000));
        assert_eq!(rising.ordinary_limit(), 9_899);
        assert_eq!(rising.precondition(9_899), None);
        assert_eq!(rising.precondition(9_900), Some(9_799));
        assert!(!rising.contains(10_001) && !rising.contains(-1));
        let falling = ValueRange::new(0, -1, (-10_000, 0));
        assert_eq!(falling.precondition(-9_899), None);
        assert_eq!(falling.precondition(-10_000), Some(-9_799));
        assert!(falling.contains(-10_000) && !falling.contains(1));
    }
}
