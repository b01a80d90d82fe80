//! The values that a sequence can give to a column, and how far a row moves the sequence.
//!
//! Applications mark special rows with values such as 2147483647. Following such a *sentinel* would
//! exhaust the sequence. A value in the last hundredth of the range therefore counts only if the
//! sequence has reached the hundredth before it.
//!
//! A sequence that runs out is often restarted at its negative minimum. Its range then has a *lower
//! part*, below zero and below START. The rows above that part are from the earlier pass, and count
//! only if the sequence has come near the end of the part.

/// How far a sequence is raised beyond a row, so that most rows need no statement.
const MARGIN_STEPS: i128 = 1_000;

/// No delay of a poll explains that a sequence is this far beyond the lower part.
const PASS_STEPS: i128 = 1_000_000;

/// A range in the direction of its sequence: all fields but `direction` are multiplied by it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueRange {
    direction: i128,
    step: i128,
    first: i128,
    /// The first value after the lower part; `first` if there is none.
    boundary: i128,
    limit: i128,
    hundredth: i128,
}

impl ValueRange {
    /// The range of a sequence within `min..=max`, which both it and the column allow.
    pub(crate) fn new(start: i64, increment: i64, (min, max): (i64, i64)) -> Self {
        let direction = if increment < 0 { -1 } else { 1 };
        let (first, limit) = if increment < 0 {
            (max, min)
        } else {
            (min, max)
        };
        let [first, start, limit] = [first, start, limit].map(|one| i128::from(one) * direction);
        let step = i128::from(increment).abs().max(1);
        let has_lower_part = direction > 0 && first < -MARGIN_STEPS * step && limit > 0;
        Self {
            direction,
            step,
            first,
            boundary: if has_lower_part { start.max(0) } else { first },
            limit,
            hundredth: (limit - start).max(0) / 100,
        }
    }

    fn position(&self, value: i64) -> i128 {
        i128::from(value) * self.direction
    }

    fn value(&self, position: i128) -> i64 {
        (position.max(self.first).min(self.limit) * self.direction) as i64
    }

    /// The last values of the ordinary ones and of all, preceded by that of the lower part.
    pub(super) fn part_limits(&self) -> impl DoubleEndedIterator<Item = i64> + use<> {
        let lower = self.has_lower_part().then(|| self.value(self.boundary - 1));
        let ordinary = self.value(self.limit - self.hundredth - 1);
        lower.into_iter().chain([ordinary, self.value(self.limit)])
    }

    pub(super) fn has_lower_part(&self) -> bool {
        self.boundary > self.first
    }

    /// If a sequence at `value` is well within the lower part, the last value of that part.
    pub(crate) fn lower_limit(&self, value: i64) -> Option<i64> {
        let is_within = self.position(value) < self.boundary - MARGIN_STEPS * self.step;
        (self.has_lower_part() && is_within).then(|| self.value(self.boundary - 1))
    }

    /// If the publisher's sequence is at `value`: the value from which on the subscriber's is not
    /// merely ahead, but belongs to an earlier pass.
    pub(super) fn earlier_pass(&self, value: i64) -> Option<i64> {
        let half = (self.limit - self.boundary) / 2;
        if self.lower_limit(value).is_some() {
            return Some(self.value(self.boundary + half.min(PASS_STEPS * self.step)));
        }
        let is_early = self.position(value) < self.boundary + half;
        let end = self.limit - self.hundredth.max(self.step - 1);
        (is_early && end > self.boundary + half).then(|| self.value(end))
    }

    pub(super) fn contains(&self, value: i64) -> bool {
        (self.first..=self.limit).contains(&self.position(value))
    }

    /// The value that the sequence must have reached for `value` to count, if there is one.
    pub(super) fn precondition(&self, value: i64) -> Option<i64> {
        let position = self.position(value);
        if position >= self.limit - self.hundredth {
            let before = self.limit - self.hundredth - 1 - self.hundredth.max(self.step);
            return Some(self.value(before));
        }
        let is_above = self.has_lower_part() && position >= self.boundary;
        is_above.then(|| self.value(self.boundary - MARGIN_STEPS * self.step))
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
        assert!(rising.part_limits().eq([9_899, 10_000]));
        assert_eq!(rising.precondition(9_899), None);
        assert_eq!(rising.precondition(9_900), Some(9_799));
        assert!(!rising.contains(10_001) && !rising.contains(-1));
        let falling = ValueRange::new(0, -1, (-10_000, 0));
        assert_eq!(falling.precondition(-9_899), None);
        assert_eq!(falling.precondition(-10_000), Some(-9_799));
        assert!(falling.contains(-10_000) && !falling.contains(1));
    }

    #[test]
    fn rows_of_an_earlier_pass_do_not_move_a_sequence_in_the_lower_part() {
        const MIN: i64 = i32::MIN as i64;
        for (start, boundary) in [(1, 1), (MIN, 0)] {
            let range = ValueRange::new(start, 1, (MIN, INT4.1));
            assert_eq!(range.precondition(MIN), None);
            assert_eq!(range.precondition(7), Some(boundary - 1_000));
            assert_eq!(range.part_limits().next(), Some(boundary - 1));
            assert_eq!(range.earlier_pass(MIN), Some(boundary + 1_000_000));
        }
        assert_eq!(ValueRange::new(1, 1, (0, INT4.1)).precondition(7), None);
    }

    #[test]
    fn only_an_exhausted_sequence_follows_an_ordinary_restart() {
        let rising = ValueRange::new(0, 1, (0, 10_000));
        assert_eq!(rising.earlier_pass(5), Some(9_900));
        assert_eq!(rising.earlier_pass(5_000), None);
        let falling = ValueRange::new(0, -1, (-10_000, 0));
        assert_eq!(falling.earlier_pass(-5), Some(-9_900));
    }
}
