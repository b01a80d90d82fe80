//! The DELETE of a fold whose table has no key.
//!
//! For each given row, it deletes one row with identical text. It counts fewer if there is none, if
//! a row is given twice, or if another session changes the row meanwhile. The unit is then rerun.

use super::JoinArrays;
use crate::sql::condition::{NULL, equal};
use crate::sql::conversion::to_text;
use crate::sql::statement::{Expect, Statement};
use crate::table::column_map::ColumnMap;
use crate::table::lookup::Nulls;
use crate::text::quote;

/// No value of a column with [`Nulls::Apart`] may be NULL.
pub(super) fn delete(map: &ColumnMap) -> Statement {
    let relation = map.relation();
    let mut arrays = JoinArrays::default();
    let mut terms = Vec::new();
    let mut texts = Vec::new();
    for found in map.lookup().columns() {
        let column = &relation.columns[found.column];
        let value = arrays.add(column.array_oid);
        let stored = format!("s.{}", quote::identifier(&column.name));
        let same = equal(map, found, "s", &value);
        terms.push(match found.nulls {
            Nulls::Never | Nulls::Apart => same,
            Nulls::Either => format!("({same} OR ({stored} {NULL} AND {value} {NULL}))"),
        });
        let sides = [to_text(column, &stored), to_text(column, &value)];
        texts.push(sides.join(" IS NOT DISTINCT FROM "));
    }
    let condition = [terms, texts].concat().join(" AND ");
    let target = relation.target_sql();
    // The table may have become partitioned since it was mapped, and then a ctid is not unique.
    let oid = relation.oid;
    arrays.statement(Expect::DeletedRow, |from| {
        format!(
            "DELETE FROM {target} AS t WHERE t.tableoid = '{oid}' AND t.ctid = ANY (ARRAY(\
             SELECT (SELECT s.ctid FROM {target} AS s WHERE {condition} AND s.tableoid = '{oid}' \
             LIMIT 1 FOR UPDATE) FROM {from}))"
        )
    })
}
