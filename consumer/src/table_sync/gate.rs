//! Keeps the set of parked tables constant during each epoch of a lane.
//!
//! An epoch holds the stream's gate, an advisory lock, in shared mode and reads the set after it
//! has the lock. To change the set, the loader asks for the lock exclusively. Every epoch notices
//! the waiting request and ends, and its successor waits at the gate until the loader commits.
//!
//! Races:
//! 1. *An epoch has lost the session that holds the gate, but not its workers.* The loader also
//!    terminates the holders of the lanes' locks and increments the epochs.
//! 2. *A consumer freezes while it holds the gate.* The loader gives up and tries again later. By
//!    then the lane's next owner has terminated the session.
//! 3. *The loader freezes during a pause.* Its session falls silent, and a waiting lane terminates
//!    it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_postgres::types::Type;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use walbraid_apply::mapping::Mapped;
use walbraid_reader::config::Options;
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Table, fingerprint};
use walbraid_subscriber::database::fence::LOCK_CLASS;
use walbraid_subscriber::store::schema::{self, SchemaFeature};
use walbraid_wire::Sql;

use super::deferred::is_reached_sql;
use super::index_builds::is_build_sql;
use super::progress::table_name;
use super::request::due;
use super::writers;

/// The first half of the gate's lock ("walg").
const GATE_CLASS: i32 = 0x7761_6c67;

/// How long the session that pauses the lanes may be silent before the loader counts as frozen.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// How often an epoch checks the gate while no table is being copied, and while one is.
pub(crate) const IDLE_POLL: Duration = Duration::from_secs(1);
const BUSY_POLL: Duration = Duration::from_millis(100);

/// The second half of a stream's advisory locks.
pub(crate) fn lock_key(stream: &str) -> i32 {
    fingerprint::of(stream) as i32 & i32::MAX
}

/// A FROM clause for other sessions' requests for an advisory lock. `key` is an SQL expression.
pub(crate) fn lock_requests(class: i32, key: impl std::fmt::Display) -> String {
    format!(
        "pg_locks WHERE locktype = 'advisory' AND classid = {class} AND objid::int8 = {key} \
         AND objsubid = 2 AND pid <> pg_backend_pid() \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
    )
}

/// The tables whose changes an epoch parks.
#[derive(Debug, Default)]
pub(crate) struct ParkedTables {
    ids: HashMap<TableName, i32>,
    /// With automatic copies: the stream, and the tables that it is known to have filled.
    filled: Option<(String, HashSet<TableName>)>,
}

impl ParkedTables {
    pub(crate) fn id(&self, table: &Table) -> Option<i32> {
        self.ids
            .get(&TableName::new(&*table.schema, &*table.name))
            .copied()
    }

    /// The mapping of a parked table. Stores the definition that its changes will be read with.
    /// For a table that is new to the stream, records whether it is empty.
    pub(crate) async fn map(&self, sql: &Sql, table: &Table) -> Result<Option<Mapped>, Failure> {
        let Some(id) = self.id(table) else {
            let name = TableName::new(&*table.schema, &*table.name);
            if let Some((stream, filled)) = &self.filled
                && !filled.contains(&name)
            {
                writers::note_if_empty(sql, stream, &name).await?;
            }
            return Ok(None);
        };
        let avro = table.to_avro();
        let definition = fingerprint::of(&avro);
        let store = "WITH stored AS (INSERT INTO walbraid.parked_definitions_writer
                                     VALUES ($1, $2, $3) ON CONFLICT DO NOTHING)
                     SELECT 'walbraid.parked_writer'::regclass::oid";
        let row = sql
            .query_one(store, &[&id, &definition, &avro.as_bytes()])
            .await?;
        Ok(Some(Mapped::parked(id, definition, row.try_get(0)?)))
    }
}

/// Waits for the end of a pause, and holds the gate until the session ends.
pub(crate) async fn enter(
    sql: &Sql,
    stream: &str,
    options: &Options,
    limit: Option<Duration>,
) -> Result<ParkedTables, Failure> {
    let key = lock_key(stream);
    let lock = format!("SELECT pg_advisory_lock_shared({GATE_CLASS}, {key})");
    let requests = lock_requests(GATE_CLASS, key);
    let silence_s = PAUSE_MAX.as_secs();
    let holder = format!(
        "SELECT CASE WHEN $1 AND NOT EXISTS (
                    SELECT FROM pg_stat_get_activity(pg_locks.pid)
                    WHERE state_change > clock_timestamp() - interval '{silence_s} s')
                THEN pg_terminate_backend(pid) END
         FROM {requests} AND granted AND mode = 'ExclusiveLock'"
    );
    let mut since = Instant::now();
    loop {
        match in_time(limit, async { Ok(sql.batch_execute(&lock).await?) }).await {
            Err(Failure::Transient(wait)) if wait.cause == Cause::Lock => {}
            locked => break locked?,
        }
        let is_frozen = since.elapsed() >= PAUSE_MAX;
        let holders = async { Ok(sql.execute(&holder, &[&is_frozen]).await?) };
        if in_time(limit, holders).await? == 0 {
            since = Instant::now();
        }
    }
    in_time(limit, read_parked(sql, stream, options)).await
}

/// The tables that are not ready.
pub(crate) async fn read_parked(
    sql: &Sql,
    stream: &str,
    options: &Options,
) -> Result<ParkedTables, Failure> {
    let mut tables = ParkedTables::default();
    if schema::supports_installed(sql, SchemaFeature::TableSync).await? {
        let select = "SELECT table_schema, table_name, id FROM walbraid.table_sync_writer
                      WHERE stream = $1 AND state <> 'ready'";
        for row in sql.query_typed(select, &[(&stream, Type::TEXT)]).await? {
            tables.ids.insert(table_name(sql, &row)?, row.try_get(2)?);
        }
        if options.snapshot.initial {
            tables.filled = Some((stream.to_owned(), writers::filled_by(sql, stream).await?));
        }
    }
    Ok(tables)
}

/// Stops all lanes until the caller's transaction ends. `owner` must own lane 0. Afterwards, the
/// lanes park every table that is not ready. Fails if they do not stop within `wait`.
pub(crate) async fn pause(
    sql: &Sql,
    stream: &str,
    owner: Uuid,
    wait: Duration,
) -> Result<(), Failure> {
    let (key, wait_ms) = (lock_key(stream), wait.as_millis());
    sql.batch_execute(&format!(
        "SET LOCAL lock_timeout = {wait_ms}; SELECT pg_advisory_xact_lock({GATE_CLASS}, {key})"
    ))
    .await?;
    require_owner(sql, stream, owner).await?;
    let lanes = "ANY (SELECT id FROM walbraid.lanes WHERE stream = $1)";
    let holders = lock_requests(LOCK_CLASS, lanes);
    for statement in [
        format!("SELECT pg_terminate_backend(pid) FROM {holders}").as_str(),
        &format!(
            "SELECT pg_advisory_xact_lock({LOCK_CLASS}, id) FROM walbraid.lanes \
                  WHERE stream = $1"
        ),
        "UPDATE walbraid.lanes SET epoch = epoch + 1 WHERE stream = $1",
        "UPDATE walbraid.table_sync_writer SET parked = true
         WHERE stream = $1 AND state <> 'ready' AND NOT parked",
    ] {
        sql.execute(statement, &[&stream]).await?;
    }
    Ok(())
}

/// Fails with [`Failure::Fenced`] unless `owner` owns lane 0.
pub(crate) async fn require_owner(sql: &Sql, stream: &str, owner: Uuid) -> Result<(), Failure> {
    let select = "SELECT FROM walbraid.lanes WHERE stream = $1 AND lane = 0 AND owner = $2";
    let found = sql.query_opt(select, &[&stream, &owner]).await?;
    found.map(drop).ok_or(Failure::Fenced)
}

/// An epoch's periodic check for work for the loader and the index builder, and for a loader that
/// waits at the gate.
pub(crate) struct GateWatch {
    options: Arc<Options>,
    loader: Arc<Notify>,
    index_builder: Arc<Notify>,
    /// Cancelled when the epoch must end.
    pub(crate) pause: CancellationToken,
    /// When to call [`Self::poll`].
    pub(crate) due_at: Instant,
    has_schema: bool,
}

impl GateWatch {
    pub(crate) fn new(
        options: &Arc<Options>,
        loader: &Arc<Notify>,
        index_builder: &Arc<Notify>,
    ) -> Self {
        Self {
            options: Arc::clone(options),
            loader: Arc::clone(loader),
            index_builder: Arc::clone(index_builder),
            pause: CancellationToken::new(),
            due_at: Instant::now(),
            has_schema: false,
        }
    }

    /// Returns true if a loaded table is waiting for the lane's progress.
    pub(crate) async fn poll(&mut self, sql: &Sql, stream: &str) -> Result<bool, Failure> {
        self.due_at = Instant::now() + IDLE_POLL;
        match self.check(sql, stream).await {
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => Ok(false),
            checked => checked,
        }
    }

    async fn check(&mut self, sql: &Sql, stream: &str) -> Result<bool, Failure> {
        let is_first = !self.has_schema;
        if is_first && !schema::supports(sql, SchemaFeature::TableSync).await? {
            return Ok(false);
        }
        self.has_schema = true;
        let (is_reached, is_build) = (is_reached_sql(), is_build_sql());
        let select = format!(
            "
            SELECT bool_or(state = 'catching_up'),
                   EXISTS (SELECT FROM walbraid.deferred_ddl_writer d
                           WHERE stream = $1 AND (error IS NULL OR $2) AND {is_reached}
                             AND NOT {is_build}),
                   EXISTS (SELECT FROM walbraid.out_of_sync_writer WHERE stream = $1),
                   EXISTS (SELECT FROM walbraid.deferred_ddl_writer
                           WHERE stream = $1 AND {is_build})
            FROM walbraid.table_sync_writer WHERE stream = $1 AND state <> 'ready'"
        );
        let row = sql.query_one(&select, &[&stream, &is_first]).await?;
        let catches_up: Option<bool> = row.try_get(0)?;
        let (has_ddl, has_marks): (bool, bool) = (row.try_get(1)?, row.try_get(2)?);
        if row.try_get(3)? {
            self.index_builder.notify_one();
        }
        let may_repair = has_marks && self.options.snapshot.initial;
        if catches_up.is_some()
            || has_ddl
            || may_repair && !due(sql, stream, &self.options).await?.is_empty()
        {
            self.loader.notify_one();
            self.due_at = Instant::now() + BUSY_POLL;
            let requests = lock_requests(GATE_CLASS, lock_key(stream));
            let waiting = format!("SELECT FROM {requests} AND mode = 'ExclusiveLock'");
            if !sql.query_typed(&waiting, &[]).await?.is_empty() {
                self.pause.cancel();
            }
        }
        Ok(catches_up == Some(true))
    }
}
