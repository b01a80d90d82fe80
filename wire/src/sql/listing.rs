//! Runs the queries that read `pg_publication_tables`.
//!
//! From PostgreSQL 16, the view lists the tables and then opens each. It fails with an internal
//! error if one is dropped in between. It ignores the snapshot, so the next listing omits that one.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Row};

/// The number of times that a listing is tried.
pub const LISTING_MAX_ATTEMPTS: u32 = 10;

/// All rows of a query on the published tables, which is repeated if one is dropped meanwhile.
/// Inside a transaction that is impossible, and the result is the query's own error.
pub async fn fetch_listing(
    client: &Client,
    select: &str,
    values: &[&(dyn ToSql + Sync)],
) -> Result<Vec<Row>, Error> {
    let mut result = client.query(select, values).await;
    for _ in 1..LISTING_MAX_ATTEMPTS {
        if !has_failed_with(&result, &SqlState::INTERNAL_ERROR) {
            break;
        }
        let repeated = client.query(select, values).await;
        if has_failed_with(&repeated, &SqlState::IN_FAILED_SQL_TRANSACTION) {
            break;
        }
        result = repeated;
    }
    result
}

fn has_failed_with(result: &Result<Vec<Row>, Error>, code: &SqlState) -> bool {
    matches!(result, Err(error) if error.code() == Some(code))
}
