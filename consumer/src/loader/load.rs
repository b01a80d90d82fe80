//! The transactions that start a copy, load its chunks and complete it.
//!
//! Each ends by updating the table's row in `walbraid.table_sync`, and fails with
//! [`Failure::Fenced`] if a newer request has superseded the copy. The caller then rolls back.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use tokio_postgres::SimpleQueryMessage;
use uuid::Uuid;
use walbraid_schemas::snapshot::{Chunk, Id, TableCopy};
use walbraid_schemas::{Stop, StopKind};

use super::context::LoaderContext;
use super::plan::Plan;
use super::sessions::redact;
use super::store::SyncRow;
use crate::error::Failure;
use crate::subscriber::catalog::Session;

/// A foreign key whose ON DELETE action would change another table even in replica mode.
const ACTING_KEY: &str = "
SELECT k.conname, k.conrelid::regclass::text
FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
WHERE t.tgrelid IN (SELECT relid FROM pg_partition_tree($1::text::regclass)
                    UNION SELECT $1::text::regclass)
  AND t.tgenabled IN ('A', 'R') AND t.tgtype & 8 <> 0
  AND k.confdeltype IN ('c', 'n', 'd') AND k.conrelid <> $1::text::regclass
LIMIT 1";

/// A copy that accepts chunks.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) copy: Id,
    pub(super) plan: Arc<Plan>,
    /// The chunks that are stored or being stored, and the XOR of their checksums.
    pub(super) chunks: HashSet<u64>,
    pub(super) checksum: u64,
}

/// Resumes `copy`, or starts it after removing what an earlier copy left.
pub(super) async fn begin(
    session: &Session,
    context: &LoaderContext,
    row: &SyncRow,
    copy: &TableCopy,
) -> Result<Load, Failure> {
    let mut load = Load {
        copy: copy.id,
        plan: Arc::new(Plan::read(session, context, &copy.definition).await?),
        chunks: HashSet::new(),
        checksum: 0,
    };
    if row.copy == Some(Uuid::from_bytes(copy.id.0)) {
        let select = "SELECT number, checksum FROM walbraid.copy_chunks_writer WHERE table_id = $1";
        for chunk in session.query(select, &[&row.id]).await? {
            load.chunks
                .insert(chunk.try_get::<_, i64>(0)?.cast_unsigned());
            load.checksum ^= chunk.try_get::<_, i64>(1)?.cast_unsigned();
        }
        return Ok(load);
    }
    session
        .batch_execute(&format!("BEGIN; {}", delete_chunks(row)))
        .await?;
    if !row.is_staged() && has_rows(session, &load.plan).await? {
        if !row.is_partial {
            let stop = Stop::new(
                StopKind::SubscriberShape,
                "the subscriber's table already has rows",
            );
            return Err(Failure::Definite(
                stop.hint("Empty it, or run `walbraid resync` to replace its rows."),
            ));
        }
        delete_rows(session, &load.plan).await?;
    }
    let assignments = format!(
        "state = 'copying', copy = '{}', snapshot_lsn = '{}', rows = 0, bytes = 0, \
         rows_total = {}, started_at = now(), partial = reason = 'initial', error = NULL",
        copy.id, copy.lsn, copy.estimated_rows
    );
    commit(session, row, &assignments).await?;
    Ok(load)
}

/// Loads or stages a chunk, and records its number.
pub(super) async fn chunk(
    session: &Session,
    context: &LoaderContext,
    row: &SyncRow,
    plan: &Plan,
    chunk: Chunk,
) -> Result<(), Failure> {
    let (header, data) = (chunk.header, Bytes::from(chunk.data));
    let assignments = format!(
        "rows = rows + {}, bytes = bytes + {}",
        header.rows,
        data.len()
    );
    let (number, checksum) = (header.number.cast_signed(), header.checksum.cast_signed());
    let staged = row.is_staged().then_some(&data[..]);
    let insert = "INSERT INTO walbraid.copy_chunks_writer VALUES ($1, $2, $3, $4)";
    session.batch_execute("BEGIN").await?;
    session
        .query(insert, &[&row.id, &number, &checksum, &staged])
        .await?;
    if !row.is_staged() {
        let mut narrowed = BTreeSet::new();
        plan.write(session, data, &mut narrowed).await?;
        plan.mark(session, context, narrowed).await?;
    }
    commit(session, row, &assignments).await
}

/// Completes a copy that has all its chunks. Staged rows replace the table's rows.
pub(super) async fn complete(
    session: &Session,
    context: &LoaderContext,
    row: &SyncRow,
    load: &Load,
) -> Result<(), Failure> {
    session.batch_execute("BEGIN").await?;
    if row.is_staged() {
        if has_rows(session, &load.plan).await? {
            delete_rows(session, &load.plan).await?;
        }
        let select = "SELECT staged FROM walbraid.copy_chunks_writer
                      WHERE table_id = $1 AND number = $2";
        let mut narrowed = BTreeSet::new();
        for number in 0..load.chunks.len() as i64 {
            let rows: Vec<u8> = session
                .query_one(select, &[&row.id, &number])
                .await?
                .try_get(0)?;
            load.plan.write(session, rows.into(), &mut narrowed).await?;
        }
        load.plan.mark(session, context, narrowed).await?;
    }
    session.batch_execute(&delete_chunks(row)).await?;
    commit(
        session,
        row,
        "state = 'catching_up', rows_total = rows, error = NULL",
    )
    .await
}

fn delete_chunks(row: &SyncRow) -> String {
    format!(
        "DELETE FROM walbraid.copy_chunks_writer WHERE table_id = {}",
        row.id
    )
}

async fn has_rows(session: &Session, plan: &Plan) -> Result<bool, Failure> {
    let select = format!("SELECT FROM {} LIMIT 1", plan.own_rows);
    Ok(!session.query_typed(&select, &[]).await?.is_empty())
}

/// TRUNCATE would fail on a referenced table, and would show older snapshots an empty table.
async fn delete_rows(session: &Session, plan: &Plan) -> Result<(), Failure> {
    if let Some(key) = session.query(ACTING_KEY, &[&plan.name]).await?.first() {
        let (name, table): (&str, &str) = (key.try_get(0)?, key.try_get(1)?);
        let message = format!("replacing its rows would change {table} through key \"{name}\"");
        let hint = "Let the foreign key's triggers fire in origin mode only until the copy ends.";
        return Err(Failure::Definite(
            Stop::new(StopKind::SubscriberShape, message).hint(hint),
        ));
    }
    let delete = format!("DELETE FROM {}", plan.own_rows);
    session.batch_execute(&delete).await.map_err(redact)
}

async fn commit(session: &Session, row: &SyncRow, assignments: &str) -> Result<(), Failure> {
    let replies = session.simple_query(&row.update(assignments)).await?;
    if !matches!(replies.last(), Some(SimpleQueryMessage::CommandComplete(1))) {
        return Err(Failure::Fenced);
    }
    session.batch_execute("COMMIT").await.map_err(redact)
}
