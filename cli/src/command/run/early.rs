//! Warns at startup of published tables that cannot be applied correctly. Replication does not
//! wait for these checks.
//!
//! Each process says what it can see: the producer what the publisher refuses or logs otherwise
//! than it says, the consumer what is slow on the subscriber, where it can ask the publisher too.
//! What cannot be asked in a moment is left to `walbraid check`; nothing here keeps a process from
//! starting.

use std::future::Future;
use std::time::Duration;

use walbraid_admin::config::Config;
use walbraid_admin::schema::ddl::pending::await_schema_changes;
use walbraid_admin::servers::publisher::capture::{CaptureDefect, REPLACE_CAPTURE_HINT};
use walbraid_admin::servers::session::{self, OrStop, Session};
use walbraid_admin::servers::subscriber::tables;
use walbraid_producer::source::publication;
use walbraid_producer::{PRODUCER_APPLICATION_NAME, capture_status};
use walbraid_schemas::{Stop, StopKind};

/// Tables that are named in a line.
const NAMED_MAX: usize = 20;

/// How long a check waits for a server that may be out of this process's reach.
const CONNECT_PATIENCE_MS: u64 = 10_000;
/// How long it waits for all answers.
const PATIENCE_MS: u64 = 60_000;
/// How long the stream gets to apply a migration before a missing index is reported.
const CATCH_UP_MS: u64 = 30_000;
/// How long the checks leave the servers to the starting pipeline.
const DELAY_MS: u64 = 500;

/// Runs `checks` while `pipeline` runs, and abandons them when it ends.
pub(crate) async fn alongside<T>(
    checks: impl Future<Output = ()>,
    pipeline: impl Future<Output = T>,
) -> T {
    let mut pipeline = Box::pin(pipeline);
    let checks = Box::pin(async {
        tokio::time::sleep(Duration::from_millis(DELAY_MS)).await;
        checks.await;
    });
    tokio::select! {
        ended = &mut pipeline => ended,
        () = checks => pipeline.await,
    }
}

/// Warns of a capture that harms backups, and of tables whose changes the publisher may refuse.
pub(crate) async fn of_publisher(config: &Config) {
    in_a_moment(async {
        let publisher = reached(session::publisher(config, PRODUCER_APPLICATION_NAME)).await?;
        let status = capture_status(&publisher).await.or_stop("publisher")?;
        if status.is_some_and(|status| status.breaks_restores) {
            tracing::warn!(
                event = "capture_breaks_restores",
                hint = REPLACE_CAPTURE_HINT,
                "the DDL capture {}",
                CaptureDefect::BreaksRestores.describe()
            );
        }
        let names = &config.producer.publisher.publications;
        let tables = publication::unidentified(&publisher, names).await;
        let tables = tables.or_stop("publisher")?;
        if !tables.is_empty() {
            tracing::warn!(
                event = "no_replica_identity",
                "published tables have no replica identity, so the publisher refuses UPDATE and \
                 DELETE on them: {}",
                some(&tables)
            );
        }
        let tables = publication::identified_by_hidden(&publisher, names).await;
        let tables = tables.or_stop("publisher")?;
        if !tables.is_empty() {
            tracing::warn!(
                event = "identity_not_published",
                "published tables have columns in their replica identity that are not published, \
                 so the publisher may refuse UPDATE and DELETE on them: {}",
                some(&tables)
            );
        }
        let tables = publication::identified_otherwise(&publisher, names).await;
        let tables = tables.or_stop("publisher")?;
        if !tables.is_empty() {
            tracing::warn!(
                event = "partition_identity_differs",
                "partitions have a different replica identity from their root, so an UPDATE or \
                 DELETE may stop the stream: {}",
                some(&tables)
            );
        }
        Ok(())
    })
    .await;
}

/// Warns of tables of the subscriber that are read as a whole for each row.
pub(crate) async fn of_subscriber(config: &Config) {
    in_a_moment(async {
        let mut names = find_scanned_tables(config).await?;
        // A migration that is on its way may add the index.
        if !names.is_empty() && config.consumer.replication.replicates_ddl {
            let patience = Duration::from_millis(CATCH_UP_MS);
            Box::pin(await_schema_changes(config, "walbraid consume", patience)).await;
            names = find_scanned_tables(config).await?;
        }
        if !names.is_empty() {
            tracing::warn!(
                event = "no_usable_index",
                "published tables have no usable index on the subscriber, so each UPDATE and \
                 DELETE reads the whole table: {}",
                some(&names)
            );
        }
        Ok(())
    })
    .await;
}

async fn find_scanned_tables(config: &Config) -> Result<Vec<String>, Stop> {
    let subscriber = reached(session::subscriber(config, "walbraid consume")).await?;
    let publisher = reached(session::publisher(config, "walbraid consume")).await?;
    tables::scanned_in_full(config, &publisher, subscriber).await
}

/// The first names, and how many more there are.
fn some(names: &[String]) -> String {
    let shown = names.iter().take(NAMED_MAX).map(String::as_str);
    let shown = shown.collect::<Vec<_>>().join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more (walbraid check --verbose lists them)"),
    }
}

async fn reached(connecting: impl Future<Output = Result<Session, Stop>>) -> Result<Session, Stop> {
    let patience = Duration::from_millis(CONNECT_PATIENCE_MS);
    let late = |_| Stop::new(StopKind::ServerUnreachable, "a server does not respond");
    tokio::time::timeout(patience, connecting)
        .await
        .map_err(late)?
}

async fn in_a_moment(look: impl Future<Output = Result<(), Stop>>) {
    match tokio::time::timeout(Duration::from_millis(PATIENCE_MS), look).await {
        Ok(Ok(())) => {}
        // The pipeline itself will say so, as far as it needs it.
        Ok(Err(stop)) => tracing::debug!("published tables were not checked: {stop}"),
        Err(_) => tracing::debug!("published tables were not checked: no answer"),
    }
}
