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

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;
use walbraid_apply::mapping::Mapped;
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_schemas::Table;
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::database::catalog::Session;
pub(crate) use walbraid_subscriber::database::locks::lock_requests;
pub(crate) use walbraid_subscriber::store::lanes::copies::require_owner;
use walbraid_subscriber::store::{lanes, parked, table_sync};
use walbraid_wire::Sql;

use super::request::due;
use super::writers;

/// The first half of the gate's lock ("walg").
const GATE_CLASS: i32 = 0x7761_6c67;

/// How long the session that pauses the lanes may be silent before the loader counts as frozen.
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// How often an epoch checks the gate while no table is being copied, and while one is.
pub(crate) const IDLE_POLL: Duration = Duration::from_secs(1);
const BUSY_POLL: Duration = Duration::from_millis(100);
/// A check reads every table that is not ready, so many of them lengthen [`BUSY_POLL`].
const POLL_PER_TABLE: Duration = Duration::from_micros(100);

/// The second half of a stream's advisory locks.
pub(crate) fn lock_key(stream: &str) -> i32 {
    fingerprint::of(stream) as i32 & i32::MAX
}

/// The tables whose changes an epoch parks.
#[derive(Debug, Default)]
pub(crate) struct ParkedTables {
    ids: HashMap<TableName, i32>,
    /// With automatic copies: the stream that records which tables were empty.
    filling_stream: Option<String>,
}

impl ParkedTables {
    pub(crate) fn id(&self, table: &Table) -> Option<i32> {
        self.ids
            .get(&TableName::new(&*table.schema, &*table.name))
            .copied()
    }

    /// Whether a table is parked that `earlier` does not have.
    pub(crate) fn exceeds(&self, earlier: &Self) -> bool {
        self.ids.keys().any(|name| !earlier.ids.contains_key(name))
    }

    /// The mapping of a parked table. Stores the definition that its changes will be read with.
    /// For a table that is new to the stream, records whether it is empty.
    pub(crate) async fn map(
        &self,
        sql: &Session,
        table: &Table,
    ) -> Result<Option<Mapped>, Failure> {
        let Some(id) = self.id(table) else {
            let name = TableName::new(&*table.schema, &*table.name);
            if let Some(stream) = &self.filling_stream
                && !table_sync::filled::is_filled(sql, stream, &name).await?
            {
                writers::note_if_empty(sql, stream, &name).await?;
            }
            return Ok(None);
        };
        map_parked(sql, id, table).await.map(Some)
    }
}

/// The mapping that parks changes for the copy with this row id.
pub(crate) async fn map_parked(sql: &Sql, id: i32, table: &Table) -> Result<Mapped, Failure> {
    let avro = table.to_avro();
    let definition = fingerprint::of(&avro);
    let relation = parked::add_definition(sql, id, definition, &avro).await?;
    Ok(Mapped::parked(id, definition, relation))
}

/// Waits for the end of a pause, and holds the gate until the session ends.
pub(crate) async fn enter(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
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
    in_time(limit, read_parked(sql, stream, replication)).await
}

/// The tables that are not ready.
pub(crate) async fn read_parked(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<ParkedTables, Failure> {
    Ok(ParkedTables {
        ids: table_sync::read_unready_ids(sql, stream).await?,
        filling_stream: replication.snapshot.initial.then(|| stream.to_owned()),
    })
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
    lanes::copies::end_epochs(sql, stream).await?;
    table_sync::park_unready(sql, stream).await
}

/// An epoch's periodic check for work for the loader and the index builder, and for a loader that
/// waits at the gate.
pub(crate) struct GateWatch {
    replication: Arc<ReplicationSettings>,
    loader: Arc<Notify>,
    index_builder: Arc<Notify>,
    /// Cancelled when the epoch must end.
    pub(crate) pause: CancellationToken,
    /// When to call [`Self::poll`].
    pub(crate) due_at: Instant,
    is_first_check: bool,
}

impl GateWatch {
    pub(crate) fn new(
        replication: &Arc<ReplicationSettings>,
        loader: &Arc<Notify>,
        index_builder: &Arc<Notify>,
    ) -> Self {
        Self {
            replication: Arc::clone(replication),
            loader: Arc::clone(loader),
            index_builder: Arc::clone(index_builder),
            pause: CancellationToken::new(),
            due_at: Instant::now(),
            is_first_check: true,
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
        let is_first = std::mem::take(&mut self.is_first_check);
        let work = table_sync::read_work(sql, stream, is_first).await?;
        if work.has_index_builds {
            self.index_builder.notify_one();
        }
        let may_repair = work.has_marks && self.replication.snapshot.initial;
        if work.copies > 0
            || work.has_ddl
            || may_repair && !due(sql, stream, &self.replication).await?.is_empty()
        {
            self.loader.notify_one();
            let interval = (POLL_PER_TABLE * work.copies).clamp(BUSY_POLL, IDLE_POLL);
            self.due_at = Instant::now() + interval;
            let requests = lock_requests(GATE_CLASS, lock_key(stream));
            let waiting = format!("SELECT FROM {requests} AND mode = 'ExclusiveLock'");
            if !sql.query_typed(&waiting, &[]).await?.is_empty() {
                self.pause.cancel();
            }
        }
        Ok(work.is_catching_up)
    }
}
