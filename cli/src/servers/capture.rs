//! The DDL capture on the publisher, as `setup`, `check` and `teardown` see and change it.

use tokio_postgres::error::SqlState;
use tokio_postgres::types::PgLsn;
use walbraid_producer::CaptureStatus;
use walbraid_producer::config::Publisher;
use walbraid_schemas::ddl::PREFIX;
use walbraid_schemas::{Lsn, Stop, quote};

use super::session::{OrStop, Session};

/// The reason why a producer cannot use the capture. The text completes "the capture ...".
pub(crate) fn find_defect(status: Option<&CaptureStatus>) -> Option<&'static str> {
    match status {
        None => Some("is not installed"),
        Some(status) if !status.is_current => Some("is from another release of walbraid"),
        Some(status) if !status.is_enabled => Some("has disabled event triggers"),
        Some(status) if !status.is_granted => Some("is not granted to the publisher's role"),
        Some(_) => None,
    }
}

/// Runs a script in one transaction. If the role lacks a privilege, nothing changes, and the
/// result is the server's message.
pub(crate) async fn run_script(publisher: &Session, script: &str) -> Result<Option<String>, Stop> {
    let transaction = format!("BEGIN READ WRITE;\n{script}\nCOMMIT");
    let Err(error) = publisher.batch_execute(&transaction).await else {
        return Ok(None);
    };
    let refusal = error
        .as_db_error()
        .filter(|error| *error.code() == SqlState::INSUFFICIENT_PRIVILEGE);
    let Some(refusal) = refusal else {
        return Err(error).or_stop("publisher");
    };
    let rollback = publisher.batch_execute("ROLLBACK").await;
    rollback.or_stop("publisher")?;
    Ok(Some(refusal.message().to_owned()))
}

/// Whether the first messages of an idle slot include a schema change after `applied`. It may
/// concern only tables that the stream does not publish.
pub(crate) async fn slot_has_schema_changes(
    publisher: &Session,
    settings: &Publisher,
    applied: Lsn,
) -> Result<bool, tokio_postgres::Error> {
    // A logical message is its tag, a flag, an LSN, and the prefix.
    let select = "
        SELECT EXISTS (
            SELECT FROM pg_logical_slot_peek_binary_changes($1, NULL, 10000, VARIADIC $2::text[])
            GROUP BY xid HAVING max(lsn) > $3 AND bool_or(
                chr(get_byte(data, 0)) = 'M' AND substr(data, 11, length($4::bytea)) = $4))";
    let names = settings.publications.iter();
    let names = Vec::from_iter(names.map(|name| quote::identifier(name))).join(",");
    let mut options = vec!["proto_version", "1", "messages", "true"];
    options.extend(["publication_names", &names]);
    if settings.local_origin_only {
        options.extend(["origin", "none"]);
    }
    let (applied, prefix) = (PgLsn::from(applied.0), format!("{PREFIX}\0").into_bytes());
    let row = publisher
        .query_one(select, &[&settings.slot, &options, &applied, &prefix])
        .await?;
    row.try_get(0)
}
