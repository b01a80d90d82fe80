//! Carries out a requested refresh, and keeps the reports of its failures.

use walbraid_reader::error::Failure;

use super::{MaterializedView, RefreshManner};
use crate::database::catalog::Session;
use crate::database::savepoint::{attempt, describe_confined};
use crate::store::reports::{DdlReport, clear_reports, read_reports};

/// The view that a request is about, if the subscriber has it.
pub async fn find_view(
    session: &Session,
    request: &DdlReport,
) -> Result<Option<MaterializedView>, Failure> {
    let Some(subject) = request.subject() else {
        return Ok(None);
    };
    let (schema, name) = subject.split_name();
    MaterializedView::find_reported(session, schema, name).await
}

/// Refreshes the view in the open transaction, or closes it. Returns the report of a failure, which
/// the caller must store.
pub async fn refresh(
    session: &Session,
    view: &MaterializedView,
    request: &DdlReport,
    manner: RefreshManner<'_>,
    trusted: &[String],
) -> Result<Option<DdlReport>, Failure> {
    let mut cause = view.find_obstacle(session, trusted).await?;
    if cause.is_none() {
        let refusal = attempt(session, &view.refresh_sql(manner)).await?;
        cause = refusal.as_ref().map(describe_confined);
    }
    if cause.is_some() {
        attempt(session, &view.close_sql()).await?;
    }
    Ok(cause.map(|cause| request.to_failed_refresh(&cause)))
}

/// Deletes the stored failures of earlier refreshes of the view.
pub async fn forget_failures(
    session: &Session,
    stream: &str,
    request: &DdlReport,
) -> Result<(), Failure> {
    let mut failures = read_reports(session, stream).await?;
    failures.retain(|one| one.is_failure_of(request));
    clear_reports(session, stream, &failures).await
}
