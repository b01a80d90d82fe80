//! The condition by which a statement finds its row.
//!
//! Values are compared as the subscriber's column would hold them, in the collation of the index
//! that finds the row, and so that an index can serve; the SQL of one row, of many and of the
//! resolver says the same ([`equal`]).

use crate::sql::conversion::to_published_text;
use crate::sql::locator;
use crate::table::column_map::ColumnMap;
use crate::table::lookup::{Lookup, LookupColumn};
use crate::text::quote;

/// What a statement's WHERE says; parameters in the order of the lookup's columns, an empty one
/// where the row has NULL.
pub(crate) fn condition(mapped: &ColumnMap, parameters: &[String]) -> String {
    match mapped.lookup() {
        Lookup::Nothing => "false".to_owned(),
        Lookup::Unique(columns) => conjunction(columns, parameters, |column, parameter| {
            equal(mapped, column, "t", parameter)
        }),
        Lookup::Row(_) => locator::located(),
    }
}

/// The row is as it was, or as it is to become: a foreign key of the subscriber may have changed it
/// already.
///
/// A row that has the new key is the one: no other could get it. The old key may be that of another
/// row by then, which followed a parent of its own.
pub(crate) fn followed(mapped: &ColumnMap, before: &[String], after: &[String]) -> String {
    let (is, was) = (condition(mapped, after), condition(mapped, before));
    if is == was {
        return was;
    }
    let target = mapped.relation().target_sql();
    format!("({is} OR ({was} AND NOT EXISTS (SELECT FROM {target} AS t WHERE {is})))")
}

pub(crate) fn conjunction(
    columns: &[LookupColumn],
    parameters: &[String],
    term: impl Fn(&LookupColumn, &str) -> String,
) -> String {
    let terms: Vec<String> = columns
        .iter()
        .zip(parameters)
        .map(|(column, parameter)| term(column, parameter))
        .collect();
    terms.join(" AND ")
}

/// IS NULL would also be true of a composite value all of whose fields are NULL.
pub(crate) const NULL: &str = "IS NOT DISTINCT FROM NULL";

/// The column of `row` has the value, as the column would hold it.
pub(crate) fn equal(mapped: &ColumnMap, found: &LookupColumn, row: &str, value: &str) -> String {
    let (operand, operator, value) = comparison(mapped, found, row, value);
    format!("{operand} {operator} {value}")
}

/// The same, for a join in which each row is to be looked up by an index: `=` alone would let the
/// server read all of the index for each, in its order, which costs the same where it expects one
/// row in the table (vacuumed while all rows were dead, say).
pub(crate) fn equal_looked_up(
    mapped: &ColumnMap,
    found: &LookupColumn,
    row: &str,
    value: &str,
) -> String {
    let (operand, operator, value) = comparison(mapped, found, row, value);
    format!("{operand} {operator} ANY (ARRAY[{value}])")
}

/// The column of `row` has one of the values of `array`. `None` if each value must be converted.
pub(crate) fn equal_any(
    mapped: &ColumnMap,
    found: &LookupColumn,
    row: &str,
    array: &str,
) -> Option<String> {
    let column = &mapped.relation().columns[found.column];
    let is_plain = found.equality.is_some()
        && column.operand_sql.is_none()
        && !mapped.columns()[found.source].rounds;
    let (operand, operator, array) = comparison(mapped, found, row, array);
    is_plain.then(|| format!("{operand} {operator} ANY ({array})"))
}

fn comparison(
    mapped: &ColumnMap,
    found: &LookupColumn,
    row: &str,
    value: &str,
) -> (String, String, String) {
    let column = &mapped.relation().columns[found.column];
    let operand = format!("{row}.{}", quote::identifier(&column.name));
    let mut value = match mapped.columns()[found.source].rounds {
        true => column.held(value),
        false => value.to_owned(),
    };
    let Some(operator) = &found.equality else {
        let operator = "OPERATOR(pg_catalog.=)".to_owned();
        let text = |value: &str| to_published_text(column, value);
        return (text(&operand), operator, text(&value));
    };
    if let Some(collation) = found.collation.as_ref().or(column.collation.as_ref()) {
        value = format!("{value} COLLATE {collation}");
    }
    match &column.operand_sql {
        None => (operand, operator.sql(), value),
        Some(kind) => (
            format!("{operand}::{kind}"),
            operator.sql(),
            format!("{value}::{kind}"),
        ),
    }
}
