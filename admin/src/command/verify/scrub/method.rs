//! Chooses how the scrub reads a table, so that a pass reads each page about once.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_schemas::Stop;

use super::guard::STATEMENT_TIME_MAX;
use super::range::OrderedKey;
use crate::command::verify::align::ServerPair;
use crate::command::verify::plan::ComparisonPlan;

/// Up to this size on both servers together, a table is read in one query.
const SMALL_PAGES_MAX: u64 = 1024;
/// No session hashes a larger table within the longest snapshot. This is 512 GiB on each side.
const WHOLE_PAGES_MAX: u64 = 1 << 27;
const RANGE_TIME: Duration = Duration::from_millis(150);
const FIRST_RANGE_ROWS: i64 = 10_000;
/// Both servers' rows of a range must fit into one search for differences.
const RANGE_ROWS_MAX: i64 = 50_000;

/// How a table is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReadMethod {
    /// In one query.
    AtOnce,
    /// In ranges of keys, each of which can have its own snapshots.
    Ranges,
    /// In the order of its pages, which differs between the servers. That needs one snapshot.
    Whole,
}

/// The facts that decide how a table is read. They are kept only in memory.
#[derive(Default)]
pub(super) struct TableEffort {
    range_rows: Option<i64>,
    /// Whether rows with neighboring keys share their pages on both servers.
    is_clustered: Option<bool>,
    /// The servers order its keys differently.
    pub(super) is_unordered: bool,
    /// One of its queries has run out of time.
    is_slow: bool,
    /// It could not be read whole within the longest snapshot.
    pub(super) is_too_large: bool,
    pub(super) is_relayed: bool,
    /// Its failures since it last advanced.
    pub(super) failures: u32,
}

impl TableEffort {
    /// Forgets what the next pass should find out again, unless the last attempt has failed.
    pub(super) fn begin_pass(&mut self) {
        if self.failures == 0 {
            (self.is_clustered, self.is_slow) = (None, false);
        }
    }

    /// `key` is the table's, if an index orders it. `is_begun` says that it has a position.
    pub(super) async fn choose_method(
        &mut self,
        pair: &ServerPair<'_>,
        plan: &ComparisonPlan,
        key: Option<&OrderedKey<'_>>,
        is_begun: bool,
    ) -> Result<ReadMethod, Stop> {
        let is_small = plan.pages <= SMALL_PAGES_MAX && !is_begun;
        self.is_too_large |= plan.pages > WHOLE_PAGES_MAX;
        if self.is_clustered.is_none()
            && self.decide_method(is_small, key.is_some()) == ReadMethod::Whole
            && let Some(key) = key
        {
            let began = Instant::now();
            self.is_clustered = Some(match key.is_clustered(pair).await {
                Err(_) if began.elapsed() >= STATEMENT_TIME_MAX => false,
                sampled => sampled?,
            });
        }
        Ok(self.decide_method(is_small, key.is_some()))
    }

    fn decide_method(&self, is_small: bool, has_ordered_key: bool) -> ReadMethod {
        let needs_ranges = self.is_clustered == Some(true) || self.is_too_large;
        if is_small && !self.is_slow {
            ReadMethod::AtOnce
        } else if has_ordered_key && !self.is_unordered && needs_ranges {
            ReadMethod::Ranges
        } else {
            ReadMethod::Whole
        }
    }

    pub(super) fn count_range_rows(&self) -> i64 {
        self.range_rows.unwrap_or(FIRST_RANGE_ROWS)
    }

    /// Sizes the next range after one that took `duration`.
    pub(super) fn scale_range(&mut self, duration: Duration) {
        let rows = self.count_range_rows();
        // Round trips take their time whatever the size, so only a very slow range shrinks.
        let scaled = if duration > 5 * RANGE_TIME {
            rows / 2
        } else if duration < 2 * RANGE_TIME {
            rows * 2
        } else {
            rows
        };
        self.range_rows = Some(scaled.clamp(1, RANGE_ROWS_MAX));
    }

    /// A query has run out of time.
    pub(super) fn note_timeout(&mut self) {
        self.range_rows = Some((self.count_range_rows() / 20).max(1));
        self.is_slow = true;
    }
}

#[cfg(test)]
mod tests {
    use super::ReadMethod::{AtOnce, Ranges, Whole};
    use super::*;

    #[test]
    fn ranges_need_an_order_that_follows_the_pages_unless_no_snapshot_is_long_enough() {
        for (facts, expected) in [
            ("small", AtOnce),
            ("small keyed clustered", AtOnce),
            ("small slow", Whole),
            ("small slow keyed clustered", Ranges),
            ("", Whole),
            ("too_large", Whole),
            ("keyed", Whole),
            ("keyed clustered", Ranges),
            ("keyed too_large", Ranges),
            ("keyed clustered unordered", Whole),
            ("keyed too_large unordered", Whole),
        ] {
            let has = |fact| facts.split(' ').any(|one| one == fact);
            let effort = TableEffort {
                is_clustered: Some(has("clustered")),
                is_unordered: has("unordered"),
                is_slow: has("slow"),
                is_too_large: has("too_large"),
                ..TableEffort::default()
            };
            let method = effort.decide_method(has("small"), has("keyed"));
            assert_eq!(method, expected, "{facts}");
        }
    }
}
