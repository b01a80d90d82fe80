//! Ends the copies of a promoted subscriber, which no publisher will complete.
//!
//! | The table has | Its parked changes | Result |
//! |---|---|---|
//! | The whole copy | Are applied from the snapshot on | Ready |
//! | A copy from beyond the stream's end | Are in the copy | Ready and marked |
//! | Its rows from before the request | Are all applied | Ready and marked |
//! | No rows, or some of a first copy | Stay parked | Not ready |
//!
//! No lane is running. The mark is written first, and each step can be repeated.

use std::sync::atomic::AtomicU64;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::deferred;
use walbraid_subscriber::store::marks::copies;
use walbraid_subscriber::store::table_sync::cause::CopyCause;
use walbraid_subscriber::store::table_sync::steps;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::ddl_order;
use super::parked::ReplayContext;
use super::replay::TableReplay;
use super::sessions::{self, LoaderSession, LoaderSessions};
use super::store::{self, SyncRow};
use crate::table_sync::{Reason, State};

/// A table whose parked changes were to be applied.
#[derive(Debug)]
pub struct EndedCopy {
    /// The table.
    pub table: TableName,
    /// Why some of the changes are still parked.
    pub error: Option<Stop>,
}

/// Ends the copies that can be ended, and runs the deferred statements that are then due.
pub(crate) async fn finish_copies(
    context: &LoaderContext,
    reached: Lsn,
) -> Result<Vec<EndedCopy>, Failure> {
    let (control, stream) = (sessions::open_control(context).await?, &context.stream.name);
    deferred::clear_errors(&control, stream).await?;
    let (mut sessions, mut ended) = (LoaderSessions::new(context), Vec::new());
    for row in store::unfinished(&control, stream).await? {
        let has_copy = row.state == State::CatchingUp && row.snapshot_lsn.is_some();
        let has_old_rows = !row.is_partial && row.reason != Reason::Initial;
        if !has_copy && !has_old_rows || context.config.excludes(&row.name) {
            continue;
        }
        let mut session = sessions.take(context).await?.ok_or(Failure::Shutdown)?;
        let snapshot_lsn = row.snapshot_lsn.filter(|_| has_copy);
        let finished = finish_table(&mut session, &control, context, &row, snapshot_lsn, reached);
        let error = match finished.await {
            Ok(()) => None,
            Err(Failure::Definite(stop)) => Some(stop),
            Err(other) => return Err(other),
        };
        match error {
            None => sessions.release(session),
            Some(_) => sessions.discard(session, &control).await?,
        }
        let table = row.name.clone();
        ended.push(EndedCopy { table, error });
    }
    if let Some(session) = sessions.take(context).await? {
        ddl_order::run_all(&session.sql, &mut sessions, context).await?;
        sessions.release(session);
    }
    sessions.close().await;
    control.close().await?;
    Ok(ended)
}

async fn finish_table(
    LoaderSession { sql, worker }: &mut LoaderSession,
    control: &Sql,
    context: &LoaderContext,
    row: &SyncRow,
    snapshot_lsn: Option<Lsn>,
    reached: Lsn,
) -> Result<(), Failure> {
    let reason = match snapshot_lsn {
        None => Some("it needed a new copy, which did not end before the promotion"),
        Some(lsn) if lsn > reached => Some("its copy is from a later moment than the other tables"),
        Some(_) => None,
    };
    if let Some(reason) = reason {
        let mark = Mark::with_cause(row.name.clone(), MarkCause::UnfinishedCopy, reason);
        marks::insert(control, &context.stream.name, &mark).await?;
        copies::cancel_repair(control, row.id).await?;
    }
    ddl_order::run_table(sql, context, &row.name).await?;
    let reading = ReplayContext {
        loader: context,
        session: sql,
        marks: control,
    };
    let cause = CopyCause::read(control, row.id).await?;
    let mut replay = TableReplay::new(row, snapshot_lsn.unwrap_or(cause.outdated_lsn));
    replay.drain(reading, worker, &AtomicU64::new(0)).await?;
    steps::make_one_ready(control, row).await
}
