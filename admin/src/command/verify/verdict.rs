//! The first line of the report. It starts with "equal" only if the exit code is 0 and a table was
//! compared.

use walbraid_schemas::Lsn;

use super::outcome::{VerifyOutcome, VerifyStatus};
use crate::servers::table_sync::copy_targets::count;

/// The number of tables with each result.
#[derive(Default)]
pub struct VerifyTotals {
    equal: usize,
    /// The rows of the equal tables.
    equal_rows: i64,
    different: usize,
    failed: usize,
    skipped: usize,
}

impl VerifyTotals {
    pub fn of<'a>(tables: impl IntoIterator<Item = &'a VerifyOutcome>) -> Self {
        let mut totals = Self::default();
        for table in tables {
            match table.status {
                VerifyStatus::Different => totals.different += 1,
                VerifyStatus::Skipped => totals.skipped += 1,
                VerifyStatus::Equal if table.error.is_none() => {
                    totals.equal += 1;
                    totals.equal_rows += table.comparison.rows[0];
                }
                _ => totals.failed += 1,
            }
        }
        totals
    }

    /// Such as "135 tables, 81234 rows".
    pub fn describe_equal(&self) -> String {
        format!("{}, {} rows", count(self.equal), self.equal_rows)
    }

    pub fn describe(&self, lsn: Lsn) -> String {
        let all = count(self.equal + self.different + self.failed + self.skipped);
        let mut text = match (self.different, self.failed, self.equal) {
            (0, 0, 0) => return format!("nothing compared: {all} skipped"),
            (0, 0, _) => format!("equal: {}", self.describe_equal()),
            (0, failed, _) => format!("incomplete: {failed} of {all} could not be compared"),
            (different, 0, _) => format!("different: {different} of {all}"),
            (different, failed, _) => {
                format!("different: {different} of {all}, and {failed} could not be compared")
            }
        };
        if self.skipped > 0 {
            text += &format!("; {} skipped", count(self.skipped));
        }
        if lsn != Lsn::INVALID {
            text += &format!(" (at LSN {lsn})");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_is_the_worst_result() {
        let check = |[equal, different, failed, skipped]: [usize; 4], expected: &str| {
            let totals = VerifyTotals {
                equal,
                equal_rows: 9,
                different,
                failed,
                skipped,
            };
            assert_eq!(totals.describe(Lsn::INVALID), expected);
        };
        check([3, 0, 0, 0], "equal: 3 tables, 9 rows");
        check([3, 0, 0, 1], "equal: 3 tables, 9 rows; 1 table skipped");
        check([0, 0, 0, 2], "nothing compared: 2 tables skipped");
        check(
            [3, 0, 1, 0],
            "incomplete: 1 of 4 tables could not be compared",
        );
        check([3, 2, 0, 0], "different: 2 of 5 tables");
        check(
            [0, 1, 1, 0],
            "different: 1 of 2 tables, and 1 could not be compared",
        );
    }
}
