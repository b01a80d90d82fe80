//! Published columns that the subscriber generates itself: they are not written, and what comes out
//! must be what was published.
//!
//! Owns the expression that compares, which a statement returns.

use crate::sql::conversion::to_text;
use crate::table::relation::Column;
use crate::text::quote;

/// Published columns that the subscriber generates itself: what comes out must be what was
/// published. Where it is not, the statement fails with [`GUARD_SQLSTATE`], which nothing else in
/// it can but a function that it calls, and then the error has a context.
#[derive(Debug, Default)]
pub(crate) struct GeneratedChecks(Vec<String>);

/// `cardinality_violation`: a subquery that is evaluated only where a value differs has two rows.
pub const GUARD_SQLSTATE: &str = "21000";

impl GeneratedChecks {
    /// What the column holds must be the parameter's value.
    pub(crate) fn must_equal(&mut self, column: &Column, parameter: &str) {
        let stored = to_text(column, &quote::identifier(&column.name));
        let sent = to_text(column, &column.held(parameter));
        self.0.push(format!("{stored} IS DISTINCT FROM {sent}"));
    }

    /// The expression that fails where one differs; none where nothing is generated.
    pub(crate) fn guard(&self) -> Option<String> {
        let differs = self.0.join(" OR ");
        (!self.0.is_empty()).then(|| {
            format!("CASE WHEN {differs} THEN (SELECT 1 FROM pg_catalog.generate_series(1, 2)) END")
        })
    }
}
