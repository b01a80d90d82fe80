//! The size of the tests that repeat their work: a smaller one by default, and the whole one under
//! `bin/test soak`. That command runs every test file that calls this module.

use std::ops::RangeInclusive;
use std::time::Duration;

fn read_seconds() -> Option<u64> {
    let seconds = std::env::var("WALBRAID_SOAK_SECONDS").ok()?;
    Some(seconds.parse().expect("WALBRAID_SOAK_SECONDS is a number"))
}

/// The number of kills or rounds.
pub fn count<T>(usual: T, in_soak: T) -> T {
    read_seconds().map_or(usual, |_| in_soak)
}

/// The duration of a test that runs for a fixed time.
pub fn duration(usual: Duration) -> Duration {
    read_seconds().map_or(usual, Duration::from_secs)
}

/// The versions of PostgreSQL, or their pairs. `bin/test --all-versions` also adds `in_soak`.
pub fn versions<T: Copy>(usual: &[T], in_soak: &[T]) -> Vec<T> {
    let has_all = read_seconds().is_some() || std::env::var_os("WALBRAID_ALL_VERSIONS").is_some();
    [usual, if has_all { in_soak } else { &[] }].concat()
}

/// The seed in `WALBRAID_SEED`. Without it, one seed, or so many in the soak.
pub fn seeds(in_soak: u64) -> RangeInclusive<u64> {
    chosen_seeds().unwrap_or(1..=count(1, in_soak))
}

/// The seed in `WALBRAID_SEED`, or its range, such as `1-20`.
pub fn chosen_seeds() -> Option<RangeInclusive<u64>> {
    let text = std::env::var("WALBRAID_SEED").ok()?;
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let parse = |number: &str| number.parse().expect("WALBRAID_SEED has numbers");
    Some(parse(first)..=parse(last))
}
