//! Lets a join on a table with many partitions lock only the partitions of its rows.
//!
//! Such a table gets custom plans, in which the arrays are constants. A redundant condition on them
//! prunes the other partitions. The planner examines it for each remaining one, so joins are short.

use crate::sql::condition::{equal, equal_any};
use crate::table::column_map::ColumnMap;

/// The most rows of a join whose keys are compared with `= ANY`.
const ANY_ROWS_MAX: usize = 32;

/// The most rows of a join whose keys are listed one by one. `= ANY` for each of several columns
/// would keep the partitions of all combinations, and every hash partition.
const LISTED_ROWS_MAX: usize = 8;

/// The most rows that a join may have, if it is pruned.
pub(crate) fn limit_rows(map: &ColumnMap) -> Option<usize> {
    let limit = || match_any(map, &[1]).map_or(LISTED_ROWS_MAX, |_| ANY_ROWS_MAX);
    map.relation().hindrances.many_partitions.then(limit)
}

/// The end of a join's condition. `arrays` are the parameter numbers of the key's columns.
pub(super) fn write_condition(map: &ColumnMap, arrays: &[usize]) -> String {
    if !map.relation().hindrances.many_partitions {
        return String::new();
    }
    let condition = match_any(map, arrays).unwrap_or_else(|| match_listed(map, arrays));
    format!(" AND ({condition})")
}

fn match_any(map: &ColumnMap, arrays: &[usize]) -> Option<String> {
    match (map.lookup().columns(), arrays) {
        ([found], [array]) => equal_any(map, found, "t", &format!("${array}")),
        _ => None,
    }
}

fn match_listed(map: &ColumnMap, arrays: &[usize]) -> String {
    let rows = (1..=LISTED_ROWS_MAX).map(|row| {
        let columns = map.lookup().columns().iter().zip(arrays);
        let terms =
            columns.map(|(found, array)| equal(map, found, "t", &format!("${array}[{row}]")));
        terms.collect::<Vec<_>>().join(" AND ")
    });
    rows.collect::<Vec<_>>().join(" OR ")
}
