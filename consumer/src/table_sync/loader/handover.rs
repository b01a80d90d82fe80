//! The transaction that pauses all lanes, to start parking or to return tables to the lanes.
//!
//! Nothing depends on an attempt succeeding. With several lanes, the last parked changes can even
//! fail because an earlier one has not arrived yet. The loader then catches up and tries again.
//! The changes that an attempt has applied stay applied, because another session commits them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;
use walbraid_reader::error::{Cause, Failure, in_time};
use walbraid_schemas::StopKind;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::parked;
use walbraid_subscriber::store::table_sync::steps;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::parked::ReplayContext;
use super::sessions::{LoaderSession, ReplayWorker, redact};
use super::store::SyncRow;
use super::table::SyncTable;
use crate::table_sync::{self, Reason, gate};

/// How often the pausing session shows the lanes that the loader is not frozen.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// While a whole backlog is applied, the worker may take so many budgets for one commit.
const STALL_BUDGETS: u32 = 8;

/// Makes `tables` ready, if their parked changes can be applied within `budget`. For a table that
/// is outpaced, the lanes stay paused as long as its replay advances. After an error the session
/// may still be running a statement, and must be terminated.
pub(super) async fn run(
    session: &mut LoaderSession,
    control: &Sql,
    context: &LoaderContext,
    tables: &mut [&mut SyncTable],
    budget: Duration,
) -> Result<(), Failure> {
    let (LoaderSession { sql, worker }, limit) = (session, context.answer_limit());
    let pause = async {
        sql.batch_execute("BEGIN").await?;
        gate::pause(sql, &context.stream.name, context.owner, 3 * budget).await
    };
    in_time(limit.map(|limit| limit + 3 * budget), pause).await?;
    let mut is_outpaced = false;
    for table in tables.iter().filter(|table| table.is_outpaced) {
        is_outpaced = true;
        tracing::info!(
            event = "lanes_paused",
            "table {} changes about as fast as its parked changes are applied; pausing all lanes \
             until it is ready",
            table.row.name
        );
    }
    let reading = ReplayContext {
        loader: context,
        session: sql,
        marks: control,
    };
    let activity = AtomicU64::new(0);
    let patience = if is_outpaced {
        STALL_BUDGETS * budget
    } else {
        budget
    };
    tokio::select! {
        drained = drain(reading, worker, tables, &activity) => drained?,
        failure = watch(sql, patience, is_outpaced.then_some(&activity)) => return Err(failure),
    }
    in_time(limit, finish(sql, context, tables)).await
}

/// Returns when `patience` has passed: since the call, or since `activity` last changed.
async fn watch(session: &Session, patience: Duration, activity: Option<&AtomicU64>) -> Failure {
    let (mut seen, mut deadline) = (0, Instant::now() + patience);
    loop {
        let heartbeat = async {
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
            session.batch_execute("SELECT").await
        };
        match tokio::time::timeout_at(deadline, heartbeat).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return error.into(),
            Err(_) => break,
        }
        let count = activity.map_or(0, |activity| activity.load(Ordering::Relaxed));
        if std::mem::replace(&mut seen, count) != count {
            deadline = Instant::now() + patience;
        }
    }
    let message = format!("the last parked changes took over {} s", patience.as_secs());
    Failure::transient(Cause::Cancel, StopKind::SubscriberError, message)
}

/// Stores the tables' new state, and commits, which also makes the worker's commits durable.
async fn finish(
    session: &Session,
    context: &LoaderContext,
    tables: &mut [&mut SyncTable],
) -> Result<(), Failure> {
    let requests: Vec<_> = tables.iter().map(|table| table.row.request).collect();
    let mut ready = steps::make_ready(session, &requests).await?;
    for table in tables.iter() {
        if table.row.snapshot_lsn.is_none() {
            forget(session, context, &table.row).await?;
            ready.remove(&table.row.id);
        }
    }
    session
        .batch_execute("SET LOCAL synchronous_commit = local; COMMIT")
        .await
        .map_err(redact)?;
    for table in tables {
        table.is_obsolete = true;
        if ready.contains(&table.row.id) {
            tracing::info!(
                event = "table_ready",
                "table {} is copied and ready",
                table.row.name
            );
        }
    }
    Ok(())
}

async fn drain(
    context: ReplayContext<'_>,
    worker: &mut ReplayWorker,
    tables: &mut [&mut SyncTable],
    activity: &AtomicU64,
) -> Result<(), Failure> {
    let changed = parked::list_changed_tables(context.session).await?;
    for table in tables {
        if changed.contains(&table.row.id)
            && let Some(replay) = table.replay()
        {
            replay.drain(context, worker, activity).await?;
        }
    }
    Ok(())
}

/// Ends a copy that was abandoned. The local table lacks rows, whatever its name is now.
async fn forget(session: &Session, context: &LoaderContext, row: &SyncRow) -> Result<(), Failure> {
    let Some(name) = steps::forget(session, row).await? else {
        return Ok(());
    };
    if context.config.excludes(&name) {
        return Ok(());
    }
    let stream = &context.stream.name;
    if name != row.name {
        return table_sync::request(session, stream, &[name], Reason::OutOfSync).await;
    }
    let reason = "on the publisher, it was no longer published when it was to be copied";
    let mark = Mark::with_cause(name, MarkCause::Removed, reason);
    marks::insert(session, stream, &mark).await
}
