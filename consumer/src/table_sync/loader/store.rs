//! The coordinator's reads and writes of `walbraid.table_sync`.

use tokio_postgres::types::PgLsn;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_reader::metrics::copies::CopySample;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::database::encoding::legible;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::horizon::CopyHorizon;
use crate::table_sync::deferred::REACHED_LSN;
use crate::table_sync::{self, OtherWriter, Reason, State, table_name};

/// The stored state of a table that is not ready.
#[derive(Clone, Debug)]
pub(super) struct SyncRow {
    pub(super) id: i32,
    pub(super) name: TableName,
    pub(super) request: Uuid,
    pub(super) reason: Reason,
    pub(super) state: State,
    pub(super) is_parked: bool,
    pub(super) is_partial: bool,
    pub(super) copy: Option<Uuid>,
    /// `None` in state `catching_up` if the copy was abandoned.
    pub(super) snapshot_lsn: Option<Lsn>,
    pub(super) failures: u32,
    pub(super) has_backlog: bool,
    pub(super) has_ddl: bool,
    /// Why the table may have other writers.
    pub(super) other_writers: Option<OtherWriter>,
    /// The condition that all the stream's rows of the table meet.
    pub(super) row_filter: Option<String>,
    /// Set for a table in two-way replication whose deletes are tracked.
    pub(super) horizon: Option<CopyHorizon>,
}

impl SyncRow {
    /// A statement that updates the row, unless a newer request has superseded it.
    pub(super) fn update(&self, assignments: &str) -> String {
        format!(
            "UPDATE walbraid.table_sync_writer SET {assignments} WHERE id = {} AND request = '{}'",
            self.id, self.request
        )
    }

    /// Whether a new copy is loaded directly. A restart then has to delete the rows loaded so far,
    /// and could not tell them from those of other writers.
    pub(super) fn loads_directly(&self) -> bool {
        self.reason == Reason::Initial && self.other_writers.is_none()
    }

    /// Whether the copy that has begun is staged.
    pub(super) fn is_staged(&self) -> bool {
        !self.is_partial
    }
}

const UNFINISHED: &str = "
SELECT table_schema, table_name, id, request, reason, state, parked, partial, copy, snapshot_lsn,
       failures,
       (SELECT commit_lsn FROM walbraid.parked_writer WHERE table_id = t.id
        ORDER BY commit_lsn DESC LIMIT 1) IS NOT NULL,
       ((table_schema, table_name) IN (
           SELECT table_schema, table_name FROM walbraid.deferred_ddl_writer
           WHERE stream = $1 AND error IS NULL AND table_name IS NOT NULL)) IS TRUE
FROM walbraid.table_sync_writer t WHERE stream = $1 AND state <> 'ready'";

pub(super) async fn unfinished(sql: &Sql, stream: &str) -> Result<Vec<SyncRow>, Failure> {
    let mut tables = Vec::new();
    for row in sql.query(UNFINISHED, &[&stream]).await? {
        let snapshot_lsn: Option<PgLsn> = row.try_get(9)?;
        tables.push(SyncRow {
            name: table_name(sql, &row)?,
            id: row.try_get(2)?,
            request: row.try_get(3)?,
            reason: Reason::named(row.try_get(4)?),
            state: State::named(row.try_get(5)?),
            is_parked: row.try_get(6)?,
            is_partial: row.try_get(7)?,
            copy: row.try_get(8)?,
            snapshot_lsn: snapshot_lsn.map(|lsn| Lsn(lsn.into())),
            failures: row.try_get::<_, i32>(10)?.unsigned_abs(),
            has_backlog: row.try_get(11)?,
            has_ddl: row.try_get(12)?,
            other_writers: None,
            row_filter: None,
            horizon: None,
        });
    }
    Ok(tables)
}

/// The progress of the stream's lanes.
#[derive(Clone, Copy, Debug)]
pub(super) struct LanePositions {
    /// Every transaction that commits below this LSN is applied or parked.
    pub(super) reached: Lsn,
    /// Whether this process's lane 0 does not apply all lanes.
    pub(super) has_peers: bool,
}

/// Fails with [`Failure::Fenced`] if lane 0 has another owner or the stream another incarnation.
pub(super) async fn lanes(sql: &Sql, context: &LoaderContext) -> Result<LanePositions, Failure> {
    let select = format!(
        "
        SELECT {REACHED_LSN}, bool_or(l.owner IS DISTINCT FROM $3)
        FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
        WHERE stream = $1 AND s.incarnation = $2 HAVING bool_or(l.lane = 0 AND l.owner = $3)"
    );
    let incarnation = Uuid::from_bytes(context.stream.incarnation.0);
    let found = sql
        .query_opt(
            &select,
            &[&context.stream.name, &incarnation, &context.owner],
        )
        .await?;
    let row = found.ok_or(Failure::Fenced)?;
    Ok(LanePositions {
        reached: Lsn(row.try_get::<_, PgLsn>(0)?.into()),
        has_peers: row.try_get(1)?,
    })
}

/// An error as it is stored.
pub(super) fn error_text(sql: &Sql, message: &str, hint: Option<&str>) -> String {
    let text = hint.map_or_else(|| message.to_owned(), |hint| format!("{message}. {hint}"));
    legible(sql.server_encoding(), text)
}

/// Discards the table's copy and stores `request` for the next attempt. A user's resync permits one
/// replacement of the rows, so a copy after that one counts as automatic. Without `stop`, the
/// attempt does not count as a failure.
pub(super) async fn restart(
    sql: &Sql,
    row: &SyncRow,
    request: Uuid,
    stop: Option<&Stop>,
) -> Result<(), Failure> {
    let update = row.update(
        "request = $1, state = 'pending', copy = NULL, snapshot_lsn = NULL, rows = 0, bytes = 0, \
         error = $2::text, failures = failures + ($2 IS NOT NULL)::int, \
         reason = CASE WHEN state = 'catching_up' AND reason = 'resync' \
                       THEN 'out_of_sync' ELSE reason END",
    );
    let error = stop.map(|stop| error_text(sql, &stop.message, stop.hint.as_deref()));
    if sql.execute(&update, &[&request, &error]).await? == 0 {
        return Ok(());
    }
    // The next snapshot will hold these changes. They would pile up while the copy keeps failing.
    let delete = "DELETE FROM walbraid.parked_writer WHERE table_id = $1";
    sql.execute(delete, &[&row.id]).await?;
    Ok(())
}

/// Stores an error that blocks every copy.
pub(super) async fn fail_all(context: &LoaderContext, stop: &Stop) -> Result<(), Failure> {
    let sql = context.connect("copy control").await?;
    let update = "UPDATE walbraid.table_sync_writer SET error = $2, failures = failures + 1
                  WHERE stream = $1 AND state <> 'ready'";
    let error = error_text(&sql, &stop.message, stop.hint.as_deref());
    sql.execute(update, &[&context.stream.name, &error]).await?;
    update_metrics(&sql, context).await?;
    Ok(sql.close().await?)
}

pub(super) async fn update_metrics(sql: &Sql, context: &LoaderContext) -> Result<(), Failure> {
    let tables = table_sync::read(sql, &context.stream.name).await?;
    let samples = tables.into_iter().map(|progress| CopySample {
        table: progress.table.to_string(),
        state: progress.state.name(),
        rows: progress.rows,
        bytes: progress.bytes,
        time_left: progress.time_left,
        failures: progress.failures,
    });
    context
        .metrics
        .copies
        .replace(&context.stream.name, samples);
    Ok(())
}
