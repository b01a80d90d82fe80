//! A row that no key of the subscriber finds: a statement of its own locks it, before the one that
//! changes it.
//!
//! Owns that statement, and the condition by which the next one knows the row. In a single
//! statement the row could be lost: whoever has changed it meanwhile, be it a column that is not
//! published, is waited for, and then the row has another `ctid` than the one looked for.
//!
//! The place of the row goes from one to the other in a setting that ends with the transaction, so
//! that nobody waits for an answer in between. It is emptied where no row was found.
//!
//! Under REPLICA IDENTITY FULL one of the rows that are equal in all columns is taken, the one
//! whose text is the same first. Any other identity is a key of the publisher's: of two rows that
//! have it, and the same text, one is not the publisher's, and nothing tells which. Then the
//! statement fails with [`ALIKE_SQLSTATE`].

use std::sync::Arc;

use walbraid_schemas::table::Identity;

use crate::sql::condition::{NULL, conjunction, equal};
use crate::sql::conversion::to_text;
use crate::sql::parameters::Parameters;
use crate::sql::statement::{Expect, Mask, Shape, Statement, StatementText};
use crate::table::column::Operation;
use crate::table::column_map::ColumnMap;
use crate::table::lookup::{LookupColumn, Nulls};
use crate::text::quote;

/// `cardinality_violation`: the subquery that finds the row has two.
pub(crate) const ALIKE_SQLSTATE: &str = "21000";

/// The setting that holds `ctid tableoid` of the row.
const SETTING: &str = "'walbraid.found'";

/// bool, bytea, int8, int2, int4, date, timestamp, timestamptz and uuid, whose equal values have
/// the same text.
const EXACT_TYPES: [u32; 9] = [16, 17, 20, 21, 23, 1082, 1114, 1184, 2950];

/// The statement that has to run before another one, which changes the row that it finds.
#[derive(Debug)]
pub struct Locator {
    statement: Arc<Statement>,
    /// Places of its parameters among those of the change.
    takes: Mask,
}

impl Locator {
    /// What finds the row of that change, whose own parameters from the new row are `new`, by
    /// column; they come before those of the old row.
    pub(crate) fn new(mapped: &ColumnMap, shape: &Shape, new: &[String]) -> Self {
        let columns = mapped.lookup().columns();
        let (mut text, mut takes) = (StatementText::default(), Mask::default());
        let mut parameter = |source: usize, place: usize| {
            takes.insert(place);
            text.parameter(mapped.relation(), &mapped.columns()[source])
        };
        let is_sent = |new: &&String| !new.is_empty();
        let by_new = shape.operation.finds_by_new();
        let follows = shape.operation != Operation::Delete && mapped.relation().triggers.follows;
        let mut after = vec![String::new(); columns.len()];
        if by_new || follows {
            for (value, column) in after.iter_mut().zip(columns) {
                if !new[column.source].is_empty() {
                    let place = new[..column.source].iter().filter(is_sent).count();
                    *value = parameter(column.source, place);
                }
            }
        }
        let row = if by_new {
            one_row(mapped, columns, &after)
        } else {
            let mut places = new.iter().filter(is_sent).count()..;
            let value = |column: &LookupColumn| match shape.nulls.contains(column.source) {
                true => String::new(),
                false => parameter(column.source, places.next().unwrap_or_default()),
            };
            let before: Vec<String> = columns.iter().map(value).collect();
            let row = one_row(mapped, columns, &before);
            match follows {
                true => followed(mapped, row, &before, after),
                false => row,
            }
        };
        text.sql = format!("SELECT pg_catalog.set_config({SETTING}, {row}, true)");
        Self {
            statement: Arc::new(Statement::new(text, Expect::Anything)),
            takes,
        }
    }

    /// The statement.
    pub fn statement(&self) -> &Arc<Statement> {
        &self.statement
    }

    /// Its parameters, of all that were built for the change.
    pub fn parameters<'a>(
        &'a self,
        all: &'a Parameters,
    ) -> impl Iterator<Item = Option<&'a [u8]>> + 'a {
        let places = all.values().enumerate();
        places
            .filter(|(place, _)| self.takes.contains(*place))
            .map(|(_, value)| value)
    }
}

/// The row as it was, or else as it is to become: a foreign key of the subscriber may have changed
/// it already. What is not sent, or may not be assigned, is as it was.
fn followed(mapped: &ColumnMap, row: String, before: &[String], mut after: Vec<String>) -> String {
    for (after, before) in after.iter_mut().zip(before) {
        if after.is_empty() {
            after.clone_from(before);
        }
    }
    if after == before {
        return row;
    }
    let mut columns = mapped.lookup().columns().to_vec();
    for column in &mut columns {
        column.nulls = Nulls::Either;
    }
    format!("COALESCE({row}, {})", one_row(mapped, &columns, &after))
}

/// The locating statement for these lookup values, any of which may be NULL.
pub(crate) fn locate_sql(mapped: &ColumnMap, values: &[String]) -> String {
    let mut columns = mapped.lookup().columns().to_vec();
    for column in columns.iter_mut().filter(|one| one.nulls == Nulls::Apart) {
        column.nulls = Nulls::Either;
    }
    let row = one_row(mapped, &columns, values);
    format!("SELECT pg_catalog.set_config({SETTING}, {row}, true)")
}

/// The row is the one that was found.
pub(crate) fn located() -> String {
    let part = |number: u32, kind: &str| {
        let setting = format!("pg_catalog.current_setting({SETTING})");
        format!("NULLIF(pg_catalog.split_part({setting}, ' ', {number}), '')::pg_catalog.{kind}")
    };
    // A table may have become a partitioned one since it was looked at: each partition has such a
    // ctid.
    let (place, partition) = (part(1, "tid"), part(2, "oid"));
    format!("t.ctid = {place} AND t.tableoid = {partition}")
}

/// Locks one of the rows that are equal in all compared columns, NULLs alike, and says where it is.
/// Who waits for its lock goes on with the row as it is then, or with the next one. The lock keeps
/// others from changing the row, and not from referring to it.
fn one_row(mapped: &ColumnMap, columns: &[LookupColumn], parameters: &[String]) -> String {
    let relation = mapped.relation();
    let operand = |column: &LookupColumn| {
        format!(
            "s.{}",
            quote::identifier(&relation.columns[column.column].name)
        )
    };
    let same = match columns {
        [] => "true".to_owned(),
        _ => conjunction(columns, parameters, |column, parameter| {
            let is_null = format!("{} {NULL}", operand(column));
            if parameter.is_empty() {
                return is_null;
            }
            let equal = equal(mapped, column, "s", parameter);
            match column.nulls {
                Nulls::Never | Nulls::Apart => equal,
                Nulls::Either => format!("({equal} OR ({is_null} AND {parameter} {NULL}))"),
            }
        }),
    };
    let texts = columns.iter().zip(parameters);
    let is_full = mapped.table().identity == Identity::Full;
    let texts = texts.filter(|(column, parameter)| {
        let is_exact = is_full && EXACT_TYPES.contains(&relation.columns[column.column].type_oid);
        !parameter.is_empty() && !is_exact
    });
    let texts = texts.map(|(column, parameter)| {
        let (operand, target) = (operand(column), &relation.columns[column.column]);
        let stored = to_text(target, &operand);
        let sent = to_text(target, &format!("{parameter}::{}", target.type_sql));
        let same = format!("{stored} OPERATOR(pg_catalog.=) {sent}");
        match column.nulls {
            Nulls::Never | Nulls::Apart => same,
            Nulls::Either => format!("({same} OR {operand} {NULL})"),
        }
    });
    let identical = Vec::from_iter(texts).join(" AND ");
    let target = relation.target_sql();
    let lock = |choice: &str| {
        format!(
            "(SELECT pg_catalog.concat(s.ctid, ' ', s.tableoid) FROM {target} AS s WHERE {same} \
             {choice} FOR NO KEY UPDATE)"
        )
    };
    if !is_full {
        return lock(&format!(
            "ORDER BY ({identical}) DESC FETCH FIRST ROW WITH TIES"
        ));
    }
    // Without ORDER BY, a scan ends at its first match.
    let any = lock("LIMIT 1");
    if identical.is_empty() {
        return any;
    }
    let first = lock(&format!("AND {identical} LIMIT 1"));
    format!("COALESCE({first}, {any})")
}
