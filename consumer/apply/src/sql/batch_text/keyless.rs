//! The DELETE of a fold whose table has no key.
//!
//! For each given row, it deletes one row with identical text. It counts fewer if there is none, if
//! a row is given twice, or if another session changes the row meanwhile. The unit is then rerun.
//!
//! Without an index, each search is a scan, which also passes all rows that the unit has deleted.
//! Many rows therefore share one scan. A row that it misses still gets a search of its own.

use super::JoinArrays;
use crate::sql::condition::{NULL, equal};
use crate::sql::conversion::to_text;
use crate::sql::statement::{Expect, Statement};
use crate::table::column_map::ColumnMap;
use crate::table::lookup::Nulls;
use crate::text::quote;

/// bool, bytea, the integers, text, the floats, bpchar, varchar, date, the timestamps, numeric and
/// uuid.
const HASHABLE_TYPES: [u32; 15] = [
    16, 17, 20, 21, 23, 25, 700, 701, 1042, 1043, 1082, 1114, 1184, 1700, 2950,
];

/// No value of a column with [`Nulls::Apart`] may be NULL.
pub(crate) fn delete(map: &ColumnMap, shares_scan: bool) -> Statement {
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
    let lock = |place: &str| {
        format!(
            "(SELECT s.ctid FROM {target} AS s WHERE {condition} AND s.tableoid = '{oid}'{place} \
             LIMIT 1 FOR UPDATE)"
        )
    };
    arrays.statement(Expect::DeletedRow, |from| {
        let mut row = lock("");
        if shares_scan {
            let guessed = lock(&format!(" AND s.ctid = {}", guess_place(map, from)));
            row = format!("COALESCE({guessed}, {row})");
        }
        format!(
            "DELETE FROM {target} AS t WHERE t.tableoid = '{oid}' AND t.ctid = ANY (ARRAY(\
             SELECT {row} FROM {from}))"
        )
    })
}

/// The likely `ctid` of the row `v`, or NULL. One scan serves all rows of `from`, and ends after as
/// many matches. Its result is a jsonb object because the planner could make a join quadratic.
fn guess_place(map: &ColumnMap, from: &str) -> String {
    let relation = map.relation();
    // These reject most rows before their text is computed.
    let mut filters = vec!["true".to_owned()];
    let mut stored_texts = Vec::new();
    let mut given_texts = Vec::new();
    for (found, number) in map.lookup().columns().iter().zip(1_usize..) {
        let column = &relation.columns[found.column];
        let stored = format!("s.{}", quote::identifier(&column.name));
        if HASHABLE_TYPES.contains(&column.type_oid) {
            filters.push(format!(
                "({stored} IS NULL OR {stored} OPERATOR(pg_catalog.=) \
                 ANY (SELECT pg_catalog.unnest(${number})))"
            ));
        }
        stored_texts.push(to_text(column, &stored));
        given_texts.push(to_text(column, &format!("v.c{number}")));
    }
    let hash = |texts: String| format!("pg_catalog.hash_array_extended(ARRAY[{texts}], 0)");
    let stored = hash(stored_texts.join(", "));
    let given = hash(given_texts.join(", "));
    let filter = filters.join(" AND ");
    let target = relation.target_sql();
    format!(
        "((SELECT pg_catalog.jsonb_object_agg(m.hash, m.place) \
         FROM (SELECT {stored}, s.ctid FROM {target} AS s \
         WHERE CASE WHEN {filter} THEN {stored} IN (SELECT {given} FROM {from}) END \
         LIMIT pg_catalog.cardinality($1)) AS m (hash, place)) \
         ->> pg_catalog.concat({given}))::pg_catalog.tid"
    )
}
