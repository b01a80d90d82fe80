//! The loader's view of `walbraid.table_sync`: its rows, the errors that it stores, and metrics.

use std::ops::{Deref, DerefMut};

use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_subscriber::database::encoding::legible;
use walbraid_subscriber::metrics::table_sync::CopySample;
use walbraid_subscriber::store::lanes::copies::{LanePositions, read_positions};
use walbraid_subscriber::store::parked;
use walbraid_subscriber::store::table_sync::horizon::CopyHorizon;
use walbraid_subscriber::store::table_sync::{self, CopyRow, Reason, errors};
use walbraid_wire::Sql;

use super::context::LoaderContext;
use crate::table_sync::OtherWriter;

/// The row of a table that is not ready, with the facts that the loader reads once for a request.
#[derive(Clone, Debug)]
pub(super) struct SyncRow {
    stored: CopyRow,
    /// Why the table may have other writers.
    pub(super) other_writers: Option<OtherWriter>,
    /// The condition that all the stream's rows of the table meet.
    pub(super) row_filter: Option<String>,
    /// Set for a table in two-way replication whose deletes are tracked.
    pub(super) horizon: Option<CopyHorizon>,
}

impl Deref for SyncRow {
    type Target = CopyRow;

    fn deref(&self) -> &CopyRow {
        &self.stored
    }
}

impl DerefMut for SyncRow {
    fn deref_mut(&mut self) -> &mut CopyRow {
        &mut self.stored
    }
}

impl SyncRow {
    pub(super) fn new(stored: CopyRow) -> Self {
        Self {
            stored,
            other_writers: None,
            row_filter: None,
            horizon: None,
        }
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

pub(super) async fn unfinished(sql: &Sql, stream: &str) -> Result<Vec<SyncRow>, Failure> {
    let rows = table_sync::read_unfinished(sql, stream).await?;
    Ok(rows.into_iter().map(SyncRow::new).collect())
}

/// Fails with [`Failure::Fenced`] if lane 0 has another owner or the stream another incarnation.
pub(super) async fn lanes(sql: &Sql, context: &LoaderContext) -> Result<LanePositions, Failure> {
    let incarnation = Uuid::from_bytes(context.stream.incarnation.0);
    read_positions(sql, &context.stream.name, incarnation, context.owner).await
}

/// An error as it is stored.
pub(super) fn error_text(sql: &Sql, message: &str, hint: Option<&str>) -> String {
    let text = hint.map_or_else(|| message.to_owned(), |hint| format!("{message}. {hint}"));
    legible(sql.server_encoding(), text)
}

/// Discards the table's copy and stores `request` for the next attempt. Without `stop`, the attempt
/// does not count as a failure.
pub(super) async fn restart(
    sql: &Sql,
    row: &SyncRow,
    request: Uuid,
    stop: Option<&Stop>,
) -> Result<(), Failure> {
    let error = stop.map(|stop| error_text(sql, &stop.message, stop.hint.as_deref()));
    if !errors::restart(sql, row, request, error.as_deref()).await? {
        return Ok(());
    }
    parked::outdate_all(sql, row.id).await
}

/// Stores an error that blocks every copy.
pub(super) async fn fail_all(context: &LoaderContext, stop: &Stop) -> Result<(), Failure> {
    let sql = context.connect("copy control").await?;
    let error = error_text(&sql, &stop.message, stop.hint.as_deref());
    errors::fail_all(&sql, &context.stream.name, &error).await?;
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
