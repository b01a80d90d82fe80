//! Bounds the number of a table's rows from a random sample of its pages.

/// Of a larger table, only a random sample of about this size is read.
const SAMPLE_BYTES: f64 = 16e6;
/// The tolerance for the square root of a sample's row count. With at most 291 rows in a page, that
/// root has a standard deviation of up to 8.5, however the rows are spread.
const SAMPLE_TOLERANCE: f64 = 60.0;

/// The fraction of the pages to read of a table of this size.
pub(crate) fn choose_fraction(bytes: f64) -> f64 {
    SAMPLE_BYTES / bytes.max(SAMPLE_BYTES)
}

/// The range in which a table's number of rows lies.
pub(crate) struct RowBounds {
    least: f64,
    most: f64,
}

impl RowBounds {
    /// `seen` rows were in a random `fraction` of the pages.
    pub(crate) fn of_sample(seen: f64, fraction: f64) -> Self {
        if fraction >= 1.0 {
            return Self {
                least: seen,
                most: seen,
            };
        }
        let extrapolate = |error: f64| (seen.sqrt() + error).max(0.0).powi(2) / fraction;
        Self {
            least: extrapolate(-SAMPLE_TOLERANCE).max(seen),
            most: extrapolate(SAMPLE_TOLERANCE),
        }
    }

    pub(crate) fn is_below(&self, other: &Self) -> bool {
        self.most < other.least
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_missing_only_beyond_the_error_of_the_samples() {
        let bound = |(seen, fraction): (u32, f64)| RowBounds::of_sample(f64::from(seen), fraction);
        for (present, published, expected) in [
            ((1, 1.0), (101, 1.0), true),
            ((0, 1.0), (5, 1.0), true),
            ((5, 1.0), (5, 1.0), false),
            ((9, 1.0), (5, 1.0), false),
            ((0, 1.0), (3, 0.001), true),
            ((100_000, 0.01), (100_000, 0.001), true),
            ((80_000, 0.001), (100_000, 0.001), false),
            // A bloated queue has all its rows in a few pages, which a sample hits or misses.
            ((500, 1.0), (200, 0.001), false),
            ((0, 0.001), (500, 1.0), false),
            ((0, 0.001), (200, 0.001), false),
        ] {
            let is_short = bound(present).is_below(&bound(published));
            assert_eq!(is_short, expected, "{present:?} {published:?}");
        }
    }
}
