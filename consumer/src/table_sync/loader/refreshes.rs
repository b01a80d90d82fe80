//! Refreshes the materialized views that await it, once every table is ready.
//!
//! Races:
//! 1. *The publisher refreshes the view again meanwhile.* That renews the request, so it stays.
//! 2. *The stream needs a lock that the refresh holds, as for a TRUNCATE or a migration.* The
//!    refresh is cancelled, and starts again.

use std::time::Duration;

use tokio::time::sleep;
use walbraid_reader::error::Failure;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::materialized_views::RefreshManner;
use walbraid_subscriber::materialized_views::requests::{find_view, forget_failures, refresh};
use walbraid_subscriber::row_code::list_trusted;
use walbraid_subscriber::store::reports::{DdlReport, clear_reports, read_reports};
use walbraid_subscriber::store::table_sync::read_work;
use walbraid_wire::Sql;

use super::context::LoaderContext;

/// About the longest that a refresh blocks the stream.
const POLL: Duration = Duration::from_millis(200);

/// Readers queue behind a refresh that waits for its lock, so the wait is short.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = 1200";

/// Cancels the process `$2` if a session whose name begins with `$1` waits for it.
const GIVE_WAY: &str = "
SELECT pg_cancel_backend($2) FROM pg_stat_activity
WHERE datname = current_database() AND starts_with(application_name, $1)
  AND CASE wait_event_type WHEN 'Lock' THEN $2 = ANY (pg_blocking_pids(pid)) END LIMIT 1";

/// Runs the pending refreshes in their order on `session`, which `control` watches.
pub(super) async fn run_all(
    session: &Session,
    control: &Sql,
    context: &LoaderContext,
) -> Result<(), Failure> {
    let stream = &context.stream.name;
    let mut requests = read_reports(session, stream).await?;
    requests.retain(DdlReport::is_refresh);
    for request in requests {
        if read_work(control, stream, false).await?.copies > 0 {
            break;
        }
        let outcome = tokio::select! {
            outcome = run_one(session, context, &request) => outcome,
            failure = give_way(control, stream, session.backend_pid()) => return Err(failure),
        };
        if let Err(Failure::Transient(_)) = outcome {
            // The request stays, so the loader is woken again. If the session is lost, this fails.
            session.batch_execute("ROLLBACK").await?;
            break;
        }
        outcome?;
    }
    Ok(())
}

async fn run_one(
    session: &Session,
    context: &LoaderContext,
    request: &DdlReport,
) -> Result<(), Failure> {
    let stream = &context.stream.name;
    let trusted = list_trusted(session, &context.config.replication.trusted_roles).await?;
    let manner = RefreshManner {
        zone: None,
        is_concurrent: true,
    };
    session.batch_execute(BEGIN).await?;
    let Some(view) = find_view(session, request).await? else {
        // The request follows a rename that has been applied since it was read.
        if read_reports(session, stream).await?.contains(request) {
            clear_reports(session, stream, std::slice::from_ref(request)).await?;
        }
        return Ok(session.batch_execute("COMMIT").await?);
    };
    let failure = refresh(session, &view, request, manner, &trusted).await?;
    forget_failures(session, stream, request).await?;
    clear_reports(session, stream, std::slice::from_ref(request)).await?;
    if let Some(failure) = &failure {
        failure.store(session, stream).await?;
    }
    session.batch_execute("COMMIT").await?;
    match failure {
        Some(failure) => tracing::info!(event = "ddl_reported", "{failure}"),
        None => tracing::info!(event = "view_refreshed", "refreshed {}", request.object),
    }
    Ok(())
}

async fn give_way(control: &Sql, stream: &str, pid: i32) -> Failure {
    let prefix = format!("walbraid {stream} ");
    loop {
        sleep(POLL).await;
        if let Err(error) = control.query(GIVE_WAY, &[&prefix, &pid]).await {
            return error.into();
        }
    }
}
