//! Statements that fail unless they change the expected number of rows.
//!
//! COMMIT can then be sent with them, instead of a round trip later. The check adds about 15 % to
//! an UPDATE, so it is used only for a distant subscriber.

use crate::sql::statement::{Expect, Statement, StatementText};

/// `cardinality_violation`, which a scalar subquery with two rows raises.
pub(crate) const MISCOUNT_SQLSTATE: &str = "21000";

/// The number of rows that a statement must change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ExpectedCount {
    Zero,
    One,
    /// As many as its first array has elements.
    Array,
}

/// The checked form of an UPDATE or DELETE that has no RETURNING. It returns no row.
pub(crate) fn checking_sql(statement: &str, expected: ExpectedCount) -> String {
    let expected = match expected {
        ExpectedCount::Zero => "0",
        ExpectedCount::One => "1",
        ExpectedCount::Array => "pg_catalog.cardinality($1)",
    };
    format!(
        "WITH changed AS ({statement} RETURNING 1) SELECT FROM changed \
         HAVING CASE WHEN pg_catalog.count(*) <> {expected} \
         THEN (SELECT true FROM pg_catalog.generate_series(1, 2) AS rerun_row_by_row) END"
    )
}

/// Fails like a wrong count if `condition` finds a reader. The transaction first gets its ID, so a
/// slot that is created later starts after its commit.
pub(crate) fn check_no_reader(condition: &str) -> Statement {
    let sql = format!(
        "SELECT WHERE CASE WHEN pg_catalog.pg_current_xact_id() IS NULL THEN false \
         WHEN {condition} \
         THEN (SELECT true FROM pg_catalog.generate_series(1, 2) AS rerun_row_by_row) END"
    );
    Statement::new(StatementText::new(sql), Expect::Anything)
}
