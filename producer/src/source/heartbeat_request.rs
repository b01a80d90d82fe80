//! Asks the producers of a database for a heartbeat, with a logical message that none replicates.
//!
//! An idle producer follows the WAL only at long intervals (see `writer::heartbeat`).
//! Whoever waits for it to pass a position must ask.

use tokio_postgres::Client;

pub(crate) const PREFIX: &str = "walbraid.heartbeat";

/// Only flushed WAL is decoded, so the statement commits with an xid.
pub(crate) fn statement() -> String {
    format!(
        "SET LOCAL synchronous_commit = local; SELECT pg_catalog.pg_current_xact_id(), \
         pg_catalog.pg_logical_emit_message(false, '{PREFIX}', ''::pg_catalog.text)"
    )
}

/// Requests a heartbeat that covers the present end of the WAL. The session must not be in a
/// transaction. After a failure, the next idle heartbeat covers it.
pub async fn request_heartbeat(publisher: &Client) {
    if let Err(error) = publisher.batch_execute(&statement()).await {
        tracing::debug!("could not request a heartbeat: {error}");
    }
}
