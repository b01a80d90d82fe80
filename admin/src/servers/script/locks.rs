//! Takes locks beside a running application, in PL/pgSQL or with a [`LockRetry`].
//!
//! A lock request that waits blocks the requests behind it, and a session that holds one table
//! while it waits for another can deadlock. These blocks therefore wait for much less than the
//! default `deadlock_timeout`, release everything, pause, and try again. They change each table in
//! a transaction of its own.

use std::time::{Duration, Instant};

use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::literal;
use walbraid_wire::LISTING_MAX_ATTEMPTS;

use super::{PIN_SEARCH_PATH, do_block, dollar_quote, read_refusal};
use crate::servers::session::Session;

const FIRST_WAIT_MS: u32 = 100;
const WAIT_STEP_MS: u32 = 25;
/// The longest wait of statements that take several locks.
const STATEMENT_WAIT_MAX_MS: u32 = 200;
/// The longest wait for one table. It must outlast the transactions on a table that is never idle.
const TABLE_WAIT_MAX_MS: u32 = 500;
const PATIENCE_S: u32 = 60;
const RETRY_PAUSE_MS: u64 = 300;

/// Holds if the client has sent the script as one transaction, which a block cannot commit.
const IS_IN_TRANSACTION: &str =
    "pg_catalog.current_setting('walbraid.is_in_transaction', true) IS NOT DISTINCT FROM 'on'";

/// Autovacuum yields only to a request that has waited for `deadlock_timeout`. This one blocks no
/// session that the present holder of the lock does not block.
const INTERRUPT_AUTOVACUUM: &str = "IF is_lockable AND EXISTS (
    SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
    WHERE (datname, relation) = (current_database(), next_table.id)
        AND mode = 'ShareUpdateExclusiveLock')
THEN
    BEGIN
        PERFORM set_config('lock_timeout', '3s', true);
        EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', next_table.name);
        RAISE lock_not_available; -- Releases the lock.
    EXCEPTION WHEN lock_not_available OR deadlock_detected OR undefined_table THEN
        NULL;
    END;
END IF;
";

/// The lock under which a table is changed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum TableLock {
    /// For GRANT and REVOKE, which take none. Without it, a concurrent TRUNCATE or ALTER TABLE
    /// fails with "tuple concurrently updated".
    AgainstDdl,
    Exclusive,
}

/// The repetition of a step that is not a single block, in a session with a short `lock_timeout`.
pub(crate) struct LockRetry {
    deadline: Instant,
}

impl LockRetry {
    pub(crate) fn start() -> Self {
        let deadline = Instant::now() + Duration::from_secs(PATIENCE_S.into());
        Self { deadline }
    }

    /// Whether the step only waited for a lock, and there is time left to repeat it.
    pub(crate) fn permits(&self, failure: &Failure) -> bool {
        matches!(failure, Failure::Transient(busy) if busy.cause == Cause::Lock)
            && Instant::now() < self.deadline
    }

    /// Lets the sessions run that queued behind the lock request.
    pub(crate) async fn pause(&self) {
        tokio::time::sleep(Duration::from_millis(RETRY_PAUSE_MS)).await;
    }
}

/// A block that repeats `statements` until they get their locks. `subject` is an SQL expression
/// that names what they wait for.
fn retry(statements: &str, subject: &str, wait_max_ms: u32, before_pause: &str) -> String {
    format!(
        "DECLARE
    deadline timestamptz := clock_timestamp() + interval '{PATIENCE_S} s';
    failures integer := 0;
    internal_errors integer := 0;
BEGIN
LOOP
BEGIN
PERFORM set_config('lock_timeout',
    least({FIRST_WAIT_MS} + {WAIT_STEP_MS} * failures, {wait_max_ms})::text, true);
{statements}
EXIT;
EXCEPTION WHEN internal_error THEN
    -- pg_publication_tables fails if a table is dropped while it is read.
    internal_errors := internal_errors + 1;
    IF internal_errors >= {LISTING_MAX_ATTEMPTS} THEN
        RAISE;
    END IF;
WHEN lock_not_available OR deadlock_detected THEN
    failures := failures + 1;
    IF clock_timestamp() > deadline THEN
        RAISE lock_not_available USING
            MESSAGE = 'gave up after waiting {PATIENCE_S} s for ' || {subject},
            HINT = 'Look for a long transaction in pg_stat_activity. Run this again when it has '
                'ended; the steps so far are kept.';
    ELSIF failures % 10 = 2 THEN
        RAISE INFO 'waiting for %', {subject};
    END IF;
END;
{before_pause}PERFORM pg_sleep(least(0.1 * failures, 1));
END LOOP;
END;"
    )
}

/// A block that repeats PL/pgSQL statements until they get all their locks. It commits nothing.
pub(crate) fn give_way(statements: &str, subject: &str) -> String {
    let block = retry(statements, &literal(subject), STATEMENT_WAIT_MAX_MS, "");
    format!("{PIN_SEARCH_PATH}\n{block}")
}

/// A PL/pgSQL statement that runs SQL statements.
pub(crate) fn execute(sql: &str) -> String {
    format!(
        "EXECUTE {};",
        dollar_quote(&format!("\n{}\n", sql.trim_end()))
    )
}

/// A DO statement that runs SQL statements with [`give_way`].
pub(crate) fn run_giving_way(sql: &str, subject: &str) -> String {
    do_block(&give_way(&execute(sql), subject))
}

/// A block that runs PL/pgSQL statements and rolls them back. Variables keep their new values.
pub(crate) fn rehearse(statements: &str) -> String {
    format!(
        "BEGIN\n{statements}\nRAISE SQLSTATE 'WB001';\n\
         EXCEPTION WHEN SQLSTATE 'WB001' THEN\n    NULL;\nEND;"
    )
}

/// Statements that end the transaction of a [`procedure`], if it has its own.
pub(crate) fn commit() -> String {
    format!("IF NOT ({IS_IN_TRANSACTION}) THEN\n    COMMIT;\nEND IF;\n{PIN_SEARCH_PATH}")
}

/// A block that changes one table after the other, and commits each. `tables` selects their OIDs,
/// names and changes. A table that has lost its name meanwhile is skipped. `change` is the PL/pgSQL
/// that executes `next_table.change`.
pub(crate) fn change_tables(tables: &str, lock: TableLock, change: &str) -> String {
    let (mode, refusal) = match lock {
        TableLock::AgainstDdl => ("ROW EXCLUSIVE", String::new()),
        TableLock::Exclusive => (
            "ACCESS EXCLUSIVE",
            format!(
                "IF {IS_IN_TRANSACTION} THEN
    RAISE active_sql_transaction USING
        MESSAGE = format('cannot change table %s inside a transaction block', next_table.name),
        DETAIL = 'The table would stay locked until the end of the script.',
        HINT = 'Run the script with psql -f, which sends one statement at a time.';
END IF;\n"
            ),
        ),
    };
    let change = format!(
        "BEGIN
    IF is_lockable THEN
        EXECUTE format('LOCK TABLE ONLY %s IN {mode} MODE', next_table.name);
    END IF;
    IF to_regclass(next_table.name) = next_table.id THEN
        {change}
    END IF;
EXCEPTION WHEN undefined_table OR invalid_schema_name THEN
    NULL;
END;"
    );
    let subject = "'a lock on table ' || next_table.name";
    let (before_pause, settings) = match lock {
        TableLock::AgainstDdl => ("", ""),
        TableLock::Exclusive => (
            INTERRUPT_AUTOVACUUM,
            "PERFORM set_config('walbraid.installs', 'on', true),
    set_config('walbraid.sets_identities', 'on', true);\n",
        ),
    };
    format!(
        "DECLARE next_table record; is_lockable boolean;
BEGIN
FOR next_table IN SELECT * FROM ({tables}) listed (id, name, change) LOOP
{refusal}{commit}
{settings}-- The lock must not be held while the commit waits for a standby.
PERFORM set_config('synchronous_commit', 'local', true);
is_lockable := EXISTS (
    SELECT FROM pg_class WHERE oid = next_table.id AND relkind IN ('r', 'p')
        AND has_table_privilege(oid, 'UPDATE, DELETE, TRUNCATE'));
{}
END LOOP;
END;
{commit}",
        retry(&change, subject, TABLE_WAIT_MAX_MS, before_pause),
        commit = commit(),
    )
}

/// The statements of a script for a block that commits. The first one lets the block find out
/// whether it may.
pub(crate) fn procedure(body: &str) -> String {
    let mark = "PERFORM pg_catalog.set_config('walbraid.is_in_transaction', 'on', true);";
    do_block(mark) + &do_block(body)
}

/// Runs a block that commits. If the role lacks a privilege, the result is the server's message.
pub(crate) async fn run_procedure(publisher: &Session, body: &str) -> Result<Option<String>, Stop> {
    read_refusal(publisher.batch_execute(&do_block(body)).await)
}
