//! Statements that note a table to be marked, such as one whose UPDATE found no row.
//!
//! The note is a setting that ends with the transaction. A trigger on `walbraid.progress` turns it
//! into an out-of-sync mark, which therefore commits together with the skipped change.

use crate::sql::statement::{Expect, Statement, StatementText};

/// An expression that adds the text expression `entry` to the notes, once. It is never NULL.
fn add_entry(entry: &str) -> String {
    const SETTING: &str = "'walbraid.missed_updates'";
    format!(
        "pg_catalog.set_config({SETTING}, pg_catalog.concat(pg_catalog.replace(\
         pg_catalog.current_setting({SETTING}, true), {entry}, ''), {entry}), true)"
    )
}

/// An expression that notes the table with this OID.
fn note(oid: u32) -> String {
    add_entry(&format!("' {oid},'"))
}

/// The statement that notes a table for the cause `joined`. Its parameter is the table's OID.
pub(crate) fn note_joined() -> Statement {
    let entry = add_entry("pg_catalog.concat(' ', $1::pg_catalog.text, ' joined,')");
    let text = StatementText::of_types(format!("SELECT {entry}"), vec![0]);
    Statement::new(text, Expect::Anything)
}

/// The statement that notes a table, for a worker that has seen the row counts.
pub(crate) fn note_table(oid: u32) -> Statement {
    let text = StatementText::new(format!("SELECT {}", note(oid)));
    Statement::new(text, Expect::Anything)
}

/// A form of `update` that notes its table if it finds no row, for a unit whose COMMIT is sent
/// before the counts arrive. It costs the server more than the plain form. `None` unless `update`
/// is a single UPDATE without RETURNING.
pub(crate) fn noting_sql(update: &str, returns_rows: bool, oid: u32) -> Option<String> {
    (update.starts_with("UPDATE ") && !returns_rows).then(|| {
        format!(
            "WITH plain AS ({update} RETURNING 1) SELECT WHERE CASE \
             WHEN EXISTS (SELECT FROM plain) THEN true ELSE {} IS NULL END",
            note(oid)
        )
    })
}
