//! Handles the privileges on extensions' objects, scheduled jobs, and unsupported extensions.

pub(crate) mod access;
pub(crate) mod grants;
pub(crate) mod jobs;
pub(crate) mod unsupported;

use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use self::jobs::JobTable;
use crate::servers::session::Session;
use crate::text::warnings::{unchecked, warn_of};

const SUBJECT: &str = "subscriber: extensions";

const PARTMAN_WORKER: &str = "SELECT FROM pg_stat_activity, pg_extension
    WHERE extname = 'pg_partman' AND starts_with(backend_type, extname::text) LIMIT 1";

/// The warnings of `check` and `setup`.
pub(crate) async fn check(publisher: &Session, subscriber: &Session) -> Vec<Finding> {
    let warnings = Box::pin(list_warnings(publisher, subscriber)).await;
    warnings.unwrap_or_else(|cause| vec![unchecked(SUBJECT, &cause)])
}

async fn list_warnings(publisher: &Session, subscriber: &Session) -> Result<Vec<Finding>, Stop> {
    let mut found = Vec::new();
    let statements = grants::list_missing(publisher, subscriber).await?;
    if !statements.is_empty() {
        let hint = "Repeat them as an administrator, if the application will use the subscriber.";
        let warning = Finding::warning(SUBJECT, grants::DIFFERENCE, hint);
        found.push(statements.into_iter().fold(warning, Finding::sql));
    }
    if let Some(target) = JobTable::read(subscriber).await?
        && let Some(source) = JobTable::read(publisher).await?
    {
        for job in target.list_doubled(&source) {
            found.push(warn_of(SUBJECT, job.describe_doubled()));
        }
    }
    if subscriber
        .fetch_optional(PARTMAN_WORKER, &[])
        .await?
        .is_some()
    {
        let message = "pg_partman's background worker runs on the subscriber";
        let hint = "Keep this database out of pg_partman_bgw.dbname until the cutover. Otherwise \
                    both servers create and drop partitions.";
        found.push(Finding::warning(SUBJECT, message, hint));
    }
    Ok(found)
}
