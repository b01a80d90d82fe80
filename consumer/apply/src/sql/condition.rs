//! The condition by which a statement finds its row.
//!
//! Values are compared as the subscriber's column would hold them, in the collation of the index
//! that finds the row, and so that an index can serve; the SQL of one row and of many says the
//! same ([`equal`]).
//!
//! With stale statistics, the planner can prefer an index that reads many rows for one key. A table
//! that has such an index gets two equivalent conditions: the plain one, and a slower one that only
//! the key's index can serve ([`key_scan`]). The server keeps one of them in each plan.

use crate::sql::conversion::to_published_text;
use crate::sql::locator;
use crate::table::column_map::ColumnMap;
use crate::table::lookup::{Lookup, LookupColumn};
use crate::table::relation::{Operator, RelationKind};
use crate::text::quote;

/// What a statement's WHERE says; parameters in the order of the lookup's columns, an empty one
/// where the row has NULL.
pub(crate) fn condition(mapped: &ColumnMap, parameters: &[String]) -> String {
    match mapped.lookup() {
        Lookup::Nothing => "false".to_owned(),
        Lookup::Unique(_) if mapped.checks_plans() => choose_by_plan(
            mapped,
            &format!("WHERE {}", key_equal(mapped, &unknown_key(mapped))),
            &key_equal(mapped, parameters),
            &unprepared_condition(mapped, parameters),
        ),
        Lookup::Unique(_) => key_equal(mapped, parameters),
        Lookup::Row(_) => locator::located(),
    }
}

/// Like [`condition`], without the check of the plan, for a statement that is planned each time.
///
/// A concurrent UPDATE gives the row another `ctid`. The statement then starts at the version that
/// it can see, and checks the condition again for the newest one, which the second scan has locked.
pub(crate) fn unprepared_condition(mapped: &ColumnMap, key: &[String]) -> String {
    if !mapped.checks_plans() {
        return condition(mapped, key);
    }
    let scan = key_scan(mapped, key);
    let recheck = recheck_key(mapped, key);
    format!("t.ctid = ANY (ARRAY[({scan}), ({scan} FOR NO KEY UPDATE OF s)]) AND {recheck}")
}

/// The condition of a join with many keys. It can miss a row that is updated concurrently, so its
/// caller must count the rows, and look for the missing ones with [`condition`].
pub(crate) fn join_condition(mapped: &ColumnMap, key: &[String]) -> String {
    let plain = key_looked_up(mapped, key);
    if !mapped.checks_plans() {
        return plain;
    }
    let names = Vec::from_iter((1..=key.len()).map(|number| format!("c{number}")));
    let values = Vec::from_iter(names.iter().map(|name| format!("v.{name}")));
    let probe = format!(
        "JOIN (SELECT {} OFFSET 0) AS v ({}) ON {}",
        unknown_key(mapped).join(", "),
        names.join(", "),
        key_looked_up(mapped, &values)
    );
    choose_by_plan(mapped, &probe, &plain, &scanned_condition(mapped, key))
}

/// The row is the one that [`key_scan`] sees.
fn scanned_condition(mapped: &ColumnMap, key: &[String]) -> String {
    let scan = key_scan(mapped, key);
    format!("t.ctid = ({scan}) AND {}", recheck_key(mapped, key))
}

/// `plain` if the planner serves `probe`, the end of a query with the same condition, by the key.
fn choose_by_plan(mapped: &ColumnMap, probe: &str, plain: &str, scanned: &str) -> String {
    let target = mapped.relation().target_sql();
    let query = quote::literal(&format!("SELECT t.ctid FROM {target} AS t {probe}"));
    let width = mapped.lookup().columns().len();
    format!("CASE WHEN walbraid.plans_by_key({query}, {width}) THEN {plain} ELSE {scanned} END")
}

/// Values for the key of which the planner knows as little as of parameters.
fn unknown_key(mapped: &ColumnMap) -> Vec<String> {
    let relation = mapped.relation();
    let value = |found: &LookupColumn| {
        let name = quote::identifier(&relation.columns[found.column].name);
        format!("(SELECT (NULL::{}).{name})", relation.sql())
    };
    mapped.lookup().columns().iter().map(value).collect()
}

/// One row, which the planner takes for a hundred million.
const MANY_ROWS: &str = "(SELECT pg_catalog.generate_series(1, 1000000000) LIMIT (SELECT 1))";

/// A query for the row's `ctid`, in the order of the key's index. With any other index, the planner
/// expects to sort [`MANY_ROWS`]. `enable_sort = off` would also affect the user's triggers.
///
/// `=` would make the order redundant. Before PostgreSQL 17, an ordered scan uses `= ANY` only for
/// its first column, so the others also get a range.
fn key_scan(mapped: &ColumnMap, key: &[String]) -> String {
    let mut terms = Vec::new();
    let mut order = Vec::new();
    for &place in mapped.key_order() {
        let found = &mapped.lookup().columns()[place];
        terms.push(equal_looked_up(mapped, found, "s", &key[place]));
        let (operand, _, value) = comparison(mapped, found, "s", &key[place]);
        if !order.is_empty()
            && let Some(equality) = &found.equality
        {
            for name in [">=", "<="] {
                let bound = Operator {
                    schema: equality.schema.clone(),
                    name: name.to_owned(),
                };
                terms.push(format!("{operand} {} {value}", bound.sql()));
            }
        }
        order.push(operand);
    }
    format!(
        "SELECT s.ctid FROM {} AS s, {MANY_ROWS} AS many WHERE {} ORDER BY {} LIMIT 1",
        mapped.relation().target_sql(),
        terms.join(" AND "),
        order.join(", ")
    )
}

/// The row at a `ctid` has the key. No index can serve IS TRUE. OR still prunes partitions, and
/// costs two index scans, which is more than the fetch by `ctid`.
fn recheck_key(mapped: &ColumnMap, key: &[String]) -> String {
    let plain = key_equal(mapped, key);
    if mapped.relation().kind == RelationKind::Partitioned {
        format!("({plain} OR {})", key_looked_up(mapped, key))
    } else {
        format!("({plain}) IS TRUE")
    }
}

fn key_equal(mapped: &ColumnMap, key: &[String]) -> String {
    conjunction(mapped.lookup().columns(), key, |column, value| {
        equal(mapped, column, "t", value)
    })
}

fn key_looked_up(mapped: &ColumnMap, key: &[String]) -> String {
    conjunction(mapped.lookup().columns(), key, |column, value| {
        equal_looked_up(mapped, column, "t", value)
    })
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
fn equal_looked_up(mapped: &ColumnMap, found: &LookupColumn, row: &str, value: &str) -> String {
    let (operand, operator, value) = comparison(mapped, found, row, value);
    format!("{operand} {operator} ANY (ARRAY[{value}])")
}

/// The column of `row` has one of the values of `array`. `None` if each value must be converted.
/// Like [`join_condition`], it can miss a row that is updated concurrently.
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
    let any = |array: &str| {
        let (operand, operator, array) = comparison(mapped, found, row, array);
        format!("{operand} {operator} ANY ({array})")
    };
    let plain = is_plain.then(|| any(array))?;
    if !mapped.checks_plans() {
        return Some(plain);
    }
    let unknown = format!("ARRAY{}", unknown_key(mapped).concat());
    let scan = key_scan(mapped, &["v.c1".to_owned()]);
    let places = format!("ARRAY(SELECT ({scan}) FROM pg_catalog.unnest({array}) AS v (c1))");
    let scanned = format!("{row}.ctid = ANY ({places}) AND ({plain}) IS TRUE");
    let probe = format!("WHERE {}", any(&unknown));
    Some(choose_by_plan(mapped, &probe, &plain, &scanned))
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
