//! Runs the DDL that was deferred until after the first copy.

use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::sessions::{SEARCH_PATH_HINT, redact};
use super::store::error_text;
use crate::error::{Cause, Failure};
use crate::subscriber::encoding::escaped;
use crate::table_sync::deferred::is_reached_sql;

/// Lanes queue behind DDL that waits for a lock, so the wait is short. It exceeds the default
/// `deadlock_timeout`, after which PostgreSQL cancels a blocking autovacuum.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = 1200";

/// Attaching the last partition makes an index valid. Concurrent attachments do not see each other,
/// and would all leave it invalid, so they take this lock ("wali") first.
const ATTACH_LOCK: &str = "SELECT pg_advisory_xact_lock(2002873449, 0);";

/// The pause after a lock timeout, in which the lanes can catch up.
const LOCK_PAUSE: std::time::Duration = std::time::Duration::from_secs(2);

/// Lets the statements that failed run again.
pub(super) async fn retry_failed(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.deferred_ddl_writer SET error = NULL
                  WHERE stream = $1 AND error IS NOT NULL";
    sql.execute(update, &[&stream]).await?;
    Ok(())
}

/// Runs the statements of `table`, or all. A statement that fails is kept with its error. All
/// statements are run only as long as every table is ready.
pub(super) async fn run(sql: &Sql, stream: &str, table: Option<&TableName>) -> Result<(), Failure> {
    let is_reached = is_reached_sql();
    let next = format!(
        "
        SELECT id, statement FROM walbraid.deferred_ddl_writer d
        WHERE stream = $1 AND error IS NULL AND {is_reached}
          AND ((table_schema, table_name) = ($2::text, $3::text) OR $2 IS NULL AND NOT EXISTS (
               SELECT FROM walbraid.table_sync_writer WHERE stream = $1 AND state <> 'ready'))
        ORDER BY id LIMIT 1"
    );
    let schema = table.map(|table| escaped(sql.server_encoding(), &table.schema));
    let name = table.map(|table| escaped(sql.server_encoding(), &table.name));
    while let Some(row) = sql.query_opt(&next, &[&stream, &schema, &name]).await? {
        let (id, statement): (i32, &str) = (row.try_get(0)?, row.try_get(1)?);
        let is_attachment = statement.starts_with("ALTER INDEX ");
        let lock = if is_attachment { ATTACH_LOCK } else { "" };
        let batch = format!(
            "{BEGIN}; {lock} {statement}\n; \
             DELETE FROM walbraid.deferred_ddl_writer WHERE id = {id}; COMMIT"
        );
        let Err(failure) = sql.batch_execute(&batch).await.map_err(redact) else {
            continue;
        };
        sql.batch_execute("ROLLBACK").await?;
        match failure {
            Failure::Transient(busy) if busy.cause == Cause::Lock => {
                tracing::info!(statement, "deferred DDL is waiting for a lock");
                tokio::time::sleep(LOCK_PAUSE).await;
            }
            Failure::Definite(stop) => {
                let hint = "Fix the cause and restart the consumer, or delete the statement from \
                            walbraid.deferred_ddl.";
                // The remedies for refused rows do not apply to a constraint that is being added.
                let hint = match stop.hint.filter(|remedy| remedy == SEARCH_PATH_HINT) {
                    Some(remedy) => format!("{remedy} {hint}"),
                    None => hint.to_owned(),
                };
                tracing::error!(statement, hint, "deferred DDL failed: {}", stop.message);
                let update = "UPDATE walbraid.deferred_ddl_writer SET error = $2 WHERE id = $1";
                sql.execute(update, &[&id, &error_text(sql, &stop.message, Some(&hint))])
                    .await?;
            }
            other => return Err(other),
        }
    }
    Ok(())
}
