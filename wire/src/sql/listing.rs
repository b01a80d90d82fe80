//! Runs the queries that read `pg_publication_tables`.
//!
//! From PostgreSQL 16, the view lists the tables and then opens each. It fails with an internal
//! error if one is dropped in between. It ignores the snapshot, so the next listing omits that one.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Row, SimpleQueryMessage};

/// The number of times that a listing is tried.
pub const LISTING_MAX_ATTEMPTS: u32 = 10;

/// As a simple query, this returns a row only inside a transaction block.
const IN_TRANSACTION: &str = "SELECT 1 WHERE pg_catalog.now() <> pg_catalog.statement_timestamp()";

/// All rows of a query on the published tables, which is repeated if one is dropped meanwhile.
/// Inside a transaction it uses a savepoint, so the caller must send no other statement meanwhile.
pub async fn fetch_listing(
    client: &Client,
    select: &str,
    values: &[&(dyn ToSql + Sync)],
) -> Result<Vec<Row>, Error> {
    let reply = client.simple_query(IN_TRANSACTION).await?;
    let is_in_transaction = (reply.iter()).any(|one| matches!(one, SimpleQueryMessage::Row(_)));
    if is_in_transaction {
        client.batch_execute("SAVEPOINT listing").await?;
    }
    let mut result = client.query(select, values).await;
    for _ in 1..LISTING_MAX_ATTEMPTS {
        if !has_failed_with(&result, &SqlState::INTERNAL_ERROR) {
            break;
        }
        if is_in_transaction {
            client.batch_execute("ROLLBACK TO listing").await?;
        }
        result = client.query(select, values).await;
    }
    let rows = result?;
    if is_in_transaction {
        client.batch_execute("RELEASE listing").await?;
    }
    Ok(rows)
}

fn has_failed_with(result: &Result<Vec<Row>, Error>, code: &SqlState) -> bool {
    matches!(result, Err(error) if error.code() == Some(code))
}
