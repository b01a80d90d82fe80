//! Runs a statement that was deferred until after the first copy, and retries those that failed.

use std::time::Duration;

use tokio::time::Instant;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::process::backoff::BackOff;
use walbraid_subscriber::store::deferred::{self, DeferredRow};
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::sessions::{SEARCH_PATH_HINT, needs_search_path, redact};
use super::store::error_text;
use crate::table_sync::deferred::read_statement;

/// Lanes queue behind DDL that waits for a lock, so the wait is short. It exceeds the default
/// `deadlock_timeout`, after which PostgreSQL cancels a blocking autovacuum.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = 1200";

/// Attaching the last partition makes an index valid. Concurrent attachments do not see each other,
/// and would all leave it invalid, so they take this lock ("wali") first.
const ATTACH_LOCK: &str = "SELECT pg_advisory_xact_lock(2002873449, 0);";

/// The pause after a lock timeout, in which the lanes can catch up.
const LOCK_PAUSE: Duration = Duration::from_secs(2);

/// The pauses before a waiting consumer runs failed statements again.
const RETRY_BACK_OFF: BackOff = BackOff {
    first_ms: 2_000,
    max_ms: 30_000,
};

/// A statement blocks writes to its table, so a pause lasts this many times as long as the attempt.
const RETRY_PAUSE_FACTOR: u32 = 10;

/// With `consumer.on_error = "wait"`, runs failed statements again. They keep their error until
/// they succeed.
#[derive(Default)]
pub(super) struct FailedDdlRetry {
    /// `None` if no statement has failed.
    due_at: Option<Instant>,
    is_due: bool,
    attempts: u32,
}

impl FailedDdlRetry {
    /// Waits until the statements are due. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        let Some(due_at) = self.due_at else {
            return std::future::pending().await;
        };
        tokio::time::sleep_until(due_at).await;
        // This holds if the loader fails before it gets to the statements.
        self.due_at = Some(Instant::now() + RETRY_BACK_OFF.pause(u32::MAX));
        self.is_due = true;
    }

    /// Runs the failed statements if they are due, and schedules the next attempt.
    pub(super) async fn run(&mut self, sql: &Sql, context: &LoaderContext) -> Result<(), Failure> {
        if !context.config.replication.waits_on_error || !self.is_due && self.due_at.is_some() {
            return Ok(());
        }
        let (began, mut id, mut has_failed) = (Instant::now(), 0, false);
        while let Some(row) = deferred::find_failed(sql, &context.stream.name, id).await? {
            id = row.id;
            has_failed |= !self.is_due || !attempt(sql, context, &row, false).await?;
        }
        self.attempts = if has_failed {
            self.attempts.saturating_add(1)
        } else {
            0
        };
        let pause = RETRY_BACK_OFF.pause(self.attempts);
        let pause = pause.max(began.elapsed() * RETRY_PAUSE_FACTOR);
        (self.due_at, self.is_due) = (has_failed.then(|| Instant::now() + pause), false);
        Ok(())
    }
}

/// Runs a statement once, and returns whether it succeeded. A new error is logged and stored.
pub(super) async fn attempt(
    sql: &Sql,
    context: &LoaderContext,
    row: &DeferredRow,
    is_part_of_copy: bool,
) -> Result<bool, Failure> {
    let stored = read_statement(row);
    let lock = if stored.attaches_index {
        ATTACH_LOCK
    } else {
        ""
    };
    let command = format!("{lock} {}", stored.sql);
    let delete = deferred::delete_sql(row.id);
    attempt_as(sql, context, row, &command, &delete, is_part_of_copy).await
}

/// Like [`attempt`], with the SQL to run. `bookkeeping` must delete or replace the row.
///
/// While `command` waits for its lock, a replicated schema change may run the statement and delete
/// the row. The attempt is then rolled back, and its error means nothing.
pub(super) async fn attempt_as(
    sql: &Sql,
    context: &LoaderContext,
    row: &DeferredRow,
    command: &str,
    bookkeeping: &str,
    is_part_of_copy: bool,
) -> Result<bool, Failure> {
    let require = deferred::require_sql(row.id);
    let batch = format!("{BEGIN}; {command}\n; {require}; {bookkeeping}; COMMIT");
    let Err(error) = sql.batch_execute(&batch).await else {
        return Ok(true);
    };
    let stored = read_statement(row);
    let statement = stored.sql.as_str();
    let is_unqualified = error.as_db_error().is_some_and(needs_search_path);
    sql.batch_execute("ROLLBACK").await?;
    if !deferred::exists(sql, row.id).await? {
        return Ok(false);
    }
    match redact(error) {
        Failure::Transient(busy) if busy.cause == Cause::Lock => {
            tracing::info!(
                event = "deferred_ddl_blocked",
                statement,
                "deferred DDL is waiting for a lock"
            );
            tokio::time::sleep(LOCK_PAUSE).await;
        }
        // A table without its key must not become ready, so that fails the copy.
        Failure::Definite(stop) if !(stored.is_table_key && is_part_of_copy) => {
            let hint = if context.config.replication.waits_on_error {
                "Fix the cause, and a running consumer retries by itself. To give up, delete the \
                 statement from walbraid.deferred_ddl."
            } else {
                "Fix the cause and restart the consumer, or delete the statement from \
                 walbraid.deferred_ddl."
            };
            // The remedies for refused rows do not apply to a constraint that is being added.
            let hint = if is_unqualified {
                format!("{SEARCH_PATH_HINT} {hint}")
            } else {
                hint.to_owned()
            };
            let error = error_text(sql, &stop.message, Some(&hint));
            if row.error.as_ref() != Some(&error) {
                tracing::error!(
                    event = "deferred_ddl_failed",
                    statement,
                    hint,
                    "deferred DDL failed: {}",
                    stop.message
                );
                deferred::set_error(sql, row.id, &error).await?;
            }
        }
        other => return Err(other),
    }
    Ok(false)
}
