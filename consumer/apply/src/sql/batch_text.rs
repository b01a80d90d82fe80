//! The SQL of batches.
//!
//! Names are qualified and quoted as in [`crate::sql::statement`]. Of a join each parameter is an
//! array of the column's type, named by its oid, so that an element is read as a parameter of that
//! type would be. Their order is that of the parameters of one row.
//!
//! The arrays are read through a LIMIT that leaves out nothing. The server cannot know what it
//! comes to, and expects one row: so it looks each up by the index, however few rows the table had
//! when the statement was planned. Without it a table of five rows is read whole, and is so until
//! the next ANALYZE, whatever it has grown to.

pub(crate) mod access;
pub(crate) mod keyless;
pub(crate) mod pruning;

use crate::sql::condition::{equal_any, join_condition};
use crate::sql::conversion::from_text;
use crate::sql::statement::{Expect, Mask, Statement, StatementText, touch};
use crate::table::column::Operation;
use crate::table::column_map::ColumnMap;
use crate::table::lookup::Lookup;
use crate::table::relation::{Column, RelationKind};
use crate::text::quote;

const TEXT_ARRAY_OID: u32 = 1009;

/// Arrays and composite values cannot be unnested from an array, so they travel as text and are
/// parsed as this type. It has no length limit, which the assignment checks.
pub(crate) fn parsed_type(column: &Column) -> Option<&str> {
    match column.type_sql.split_once('(') {
        _ if column.domain => None,
        _ if column.type_modifier < 0 => Some(&column.type_sql),
        Some(("character varying", _)) => Some("pg_catalog.varchar[]"),
        Some(("character", _)) => Some("pg_catalog.bpchar[]"),
        Some(("numeric", _)) => Some("pg_catalog.numeric[]"),
        _ => None,
    }
}

/// COPY of all published columns.
pub(crate) fn copy(mapped: &ColumnMap) -> Statement {
    let relation = mapped.relation();
    let names: Vec<String> = mapped
        .columns()
        .iter()
        .map(|target| quote::identifier(&relation.columns[target.column].name))
        .collect();
    let (target, names) = (relation.sql(), names.join(", "));
    let sql = format!("COPY {target} ({names}) FROM STDIN");
    Statement::new(StatementText::new(sql), Expect::Anything)
}

/// UPDATE of rows that are found by their key in the new row.
pub(crate) fn update(mapped: &ColumnMap, absent: &Mask) -> Statement {
    let relation = mapped.relation();
    let operation = Operation::UpdateByNew;
    let mut arrays = JoinArrays::default();
    let mut values = vec![String::new(); mapped.columns().len()];
    let mut key = Vec::new();
    for (place, target) in mapped.columns().iter().enumerate() {
        if !absent.contains(place) && operation.takes(target) {
            values[place] = arrays.add_column(&relation.columns[target.column]);
            key.extend(target.compared.then_some(arrays.count()));
        }
    }
    let pruned = pruning::write_condition(mapped, &key);
    arrays.statement(Expect::UpdatedRow, |from| {
        update_sql(mapped, &values, from) + &pruned
    })
}

/// An UPDATE joined with `from`. `values` are by published column, and empty for an absent one.
pub(super) fn update_sql(mapped: &ColumnMap, values: &[String], from: &str) -> String {
    let relation = mapped.relation();
    let mut assignments = Vec::new();
    for (target, value) in mapped.columns().iter().zip(values) {
        if !value.is_empty() && Operation::UpdateByNew.assigns(target) {
            let name = quote::identifier(&relation.columns[target.column].name);
            assignments.push(format!("{name} = {value}"));
        }
    }
    if assignments.is_empty() {
        assignments.extend(touch(mapped));
    }
    let condition = condition(mapped, values);
    let (target, set) = (relation.target_sql(), assignments.join(", "));
    format!("UPDATE {target} AS t SET {set} FROM {from} WHERE {condition}")
}

/// DELETE of rows that are found by their old key.
pub(crate) fn delete(mapped: &ColumnMap) -> Statement {
    if matches!(mapped.lookup(), Lookup::Row(_)) {
        return keyless::delete(mapped, false);
    }
    let target = mapped.relation().target_sql();
    match_keys(mapped, |from, condition| match from {
        Some(from) => format!("DELETE FROM {target} AS t USING {from} WHERE {condition}"),
        None => format!("DELETE FROM {target} AS t WHERE {condition}"),
    })
}

/// Fails like a wrong row count if a row has one of the keys. It takes the parameters of
/// [`delete`], whose key scan would skip a row that another session updates.
pub(crate) fn check_absence(mapped: &ColumnMap) -> Statement {
    let target = mapped.relation().target_sql();
    match_keys(mapped, |from, condition| {
        let joined = from.map(|from| format!(", {from}")).unwrap_or_default();
        format!(
            "SELECT FROM {target} AS t{joined} WHERE {condition} \
             HAVING CASE WHEN pg_catalog.count(t.ctid) <> 0 \
             THEN (SELECT true FROM pg_catalog.generate_series(1, 2) AS rerun_row_by_row) END"
        )
    })
}

/// A statement on the rows with given keys. `write` gets the rows to join with, and the condition.
fn match_keys(mapped: &ColumnMap, write: impl Fn(Option<&str>, &str) -> String) -> Statement {
    let relation = mapped.relation();
    let mut arrays = JoinArrays::default();
    let mut values = vec![String::new(); mapped.columns().len()];
    for found in mapped.lookup().columns() {
        values[found.source] = arrays.add(relation.columns[found.column].array_oid);
    }
    // One index scan for all keys costs less than half of the join.
    if let [found] = mapped.lookup().columns()
        && relation.kind != RelationKind::Partitioned
        && let Some(condition) = equal_any(mapped, found, "t", "$1")
    {
        let sql = write(None, &condition);
        return Statement::new(
            StatementText::of_types(sql, arrays.types),
            Expect::DeletedRow,
        );
    }
    let pruned = pruning::write_condition(mapped, &Vec::from_iter(1..=arrays.count()));
    arrays.statement(Expect::DeletedRow, |from| {
        write(Some(from), &(condition(mapped, &values) + &pruned))
    })
}

/// A DELETE joined with `from`. `values` are by published column.
pub(super) fn delete_sql(mapped: &ColumnMap, values: &[String], from: &str) -> String {
    let (target, condition) = (mapped.relation().target_sql(), condition(mapped, values));
    format!("DELETE FROM {target} AS t USING {from} WHERE {condition}")
}

fn condition(mapped: &ColumnMap, values: &[String]) -> String {
    let columns = mapped.lookup().columns().iter();
    let key = Vec::from_iter(columns.map(|found| values[found.source].clone()));
    join_condition(mapped, &key)
}

/// The arrays that a join reads its rows from.
#[derive(Default)]
pub(super) struct JoinArrays {
    types: Vec<u32>,
}

impl JoinArrays {
    /// One more; how its values are named. A column that has no array type has no join.
    pub(super) fn add(&mut self, array_oid: Option<u32>) -> String {
        self.types.push(array_oid.unwrap_or_default());
        format!("v.c{}", self.types.len())
    }

    /// Adds the array of a column's values. They are parsed from text if it has no array type.
    pub(super) fn add_column(&mut self, column: &Column) -> String {
        match (column.array_oid, parsed_type(column)) {
            (None, Some(parsed)) => from_text(column, parsed, &self.add(Some(TEXT_ARRAY_OID))),
            (array_oid, _) => self.add(array_oid),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.types.len()
    }

    pub(super) fn statement(self, expect: Expect, sql: impl FnOnce(&str) -> String) -> Statement {
        let numbers = 1..=self.types.len();
        let arrays = numbers
            .clone()
            .map(|number| format!("pg_catalog.unnest(${number})"));
        let names = numbers.map(|number| format!("c{number}"));
        let (arrays, names): (Vec<_>, Vec<_>) = (arrays.collect(), names.collect());
        let (arrays, names) = (arrays.join(", "), names.join(", "));
        let limit = "LIMIT pg_catalog.cardinality($1)";
        // In FROM, each array would first be copied into a tuple store.
        let rows = format!("SELECT {arrays} {limit}");
        let sql = sql(&format!("({rows}) AS v ({names})"));
        Statement::new(StatementText::of_types(sql, self.types), expect)
    }
}
