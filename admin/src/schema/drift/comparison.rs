//! One comparison for drift, and the test of whether its differences were only in flight.
//!
//! PostgreSQL locks a table while it prints a definition that refers to it. A second session on
//! each server therefore ends the comparison as soon as anything waits for it.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_postgres::types::PgLsn;
use walbraid_consumer::ddl::DdlReport;
use walbraid_producer::read_catalog_version;
use walbraid_schemas::{Stop, StopKind};

use super::FINDINGS_MAX;
use super::judgment::{DriftRules, ObjectDrift, ReportIndex};
use crate::config::Config;
use crate::schema::ddl::catch_up::read_last_change;
use crate::schema::ddl::row_code;
use crate::schema::schema_diff::survey::SchemaSurvey;
use crate::schema::schema_diff::{SchemaComparer, UncomparedObject};
use crate::servers::session::{self, OrStop, Session};
use crate::servers::subscriber::progress::request_heartbeat;
use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::stream::stream_state::{StreamAnswer, StreamState, WalTarget, poll_within};

/// The `application_name` of the sessions.
pub(super) const APPLICATION: &str = "walbraid drift";

/// A look for waiters reads all locks of the server, so the pause is a multiple of its duration.
const WAITER_PAUSE_FACTOR: u32 = 10;
const WAITER_PAUSE_MIN: Duration = Duration::from_millis(10);
const WAITER_PAUSE_MAX: Duration = Duration::from_millis(100);

const PROGRESS_POLL: Duration = Duration::from_millis(250);

/// The server ends the comparison if this process freezes or is cut off.
const LIMITS: &str = "SET idle_in_transaction_session_timeout = '30s'; \
    SET statement_timeout = '120s'";

const GIVE_WAY: &str = "
SELECT pg_terminate_backend($1) FROM pg_locks
WHERE NOT granted AND $1 = ANY (pg_blocking_pids(pid)) LIMIT 1";

/// The findings that one comparison keeps for the next.
pub(super) type DriftSurvey = SchemaSurvey<ObjectDrift>;

/// The result of a comparison. It holds no session.
pub(super) struct DriftComparison {
    /// The differences that are drift unless they were in flight. Access rules come first.
    pub(super) suspects: Vec<DdlReport>,
    /// The objects that were not compared, and the differences that only tune a server.
    pub(super) notes: Vec<DdlReport>,
    /// Whether there was no difference at all, not even an expected one.
    pub(super) are_equal: bool,
    /// False if only access rules were judged, because the subscriber is still being built.
    pub(super) is_complete: bool,
    /// The subscriber's catalog version and last schema change before the comparison.
    before: (String, Option<PgLsn>),
    /// The end of the publisher's WAL after it.
    target: WalTarget,
}

impl DriftComparison {
    /// Compares the schemas. A difference that one of `reports` explains is no drift.
    pub(super) async fn make(
        config: &Config,
        reports: &[DdlReport],
        survey: &mut DriftSurvey,
        timeout: Duration,
    ) -> Result<Self, Stop> {
        let late = |_| Stop::new(StopKind::ServerUnreachable, "the comparison took too long");
        let comparing = Box::pin(Self::compare(config, reports, survey));
        tokio::time::timeout(timeout, comparing)
            .await
            .map_err(late)?
    }

    async fn compare(
        config: &Config,
        reports: &[DdlReport],
        survey: &mut DriftSurvey,
    ) -> Result<Self, Stop> {
        let publisher = session::primary(config, APPLICATION).await?;
        let subscriber = session::subscriber(config, APPLICATION).await?;
        // What is published must be read after `before`, like the definitions.
        let before = read_subscriber_state(config, &subscriber).await?;
        let mut servers = SchemaComparer::open(config, APPLICATION).await?;
        let mut guards = JoinSet::new();
        guards.spawn(give_way(
            publisher,
            limit_session(&servers.publisher).await?,
        ));
        guards.spawn(give_way(
            subscriber,
            limit_session(&servers.subscriber).await?,
        ));
        let rules = DriftRules {
            options: &config.consumer.replication,
            explanations: ReportIndex::new(reports),
            writers: servers.scope.writers.clone(),
        };
        let outcome = survey.compare(config, &mut servers, &rules).await?;
        guards.shutdown().await;

        let (publisher, subscriber) = (&servers.publisher, &servers.subscriber);
        let lanes = StreamState::read_lanes(subscriber, &config.stream).await?;
        let target = WalTarget::read(publisher, &lanes).await?;
        let is_being_built = is_being_built(config, subscriber).await?;
        let (mut suspects, mut notes) = rules.find_drift(&outcome, is_being_built);
        if config.consumer.replication.replicates_ddl {
            let code = row_code::find_untrusted(config, publisher, subscriber).await?;
            suspects.extend(row_code::report(&code));
        }
        notes.extend(outcome.uncompared.iter().map(note_uncompared));
        notes.truncate(FINDINGS_MAX);
        if !suspects.is_empty() {
            request_heartbeat(config, publisher).await;
        }
        Ok(Self {
            suspects,
            notes,
            are_equal: outcome.are_equal,
            is_complete: !is_being_built,
            before,
            target,
        })
    }

    /// Whether no schema change was in flight. `None` if the stream does not pass the comparison
    /// within `patience`. In two-way replication, one may be on its way to the publisher.
    pub(super) async fn is_exact(
        &self,
        config: &Config,
        patience: Duration,
    ) -> Result<Option<bool>, Stop> {
        let subscriber = session::subscriber(config, APPLICATION).await?;
        let passed = poll_within(patience, PROGRESS_POLL, async || {
            let state = StreamState::read_lanes(&subscriber, &config.stream).await?;
            Ok((state.has_reached(&self.target) == StreamAnswer::Yes).then_some(()))
        });
        if passed.await?.is_none() {
            return Ok(None);
        }
        let is_unchanged = read_subscriber_state(config, &subscriber).await? == self.before;
        Ok(Some(
            is_unchanged && !config.consumer.replication.may_be_two_way(),
        ))
    }
}

/// Whether table copies, or the statements that wait for them, are unfinished.
pub(super) async fn is_being_built(config: &Config, subscriber: &Session) -> Result<bool, Stop> {
    let copies = CopyProgress::read_unfinished(subscriber, &config.stream).await?;
    Ok(!copies.unfinished().is_empty() || copies.statements_left() > 0)
}

fn note_uncompared(object: &UncomparedObject) -> DdlReport {
    let reason = if object.is_missing {
        "is not compared, and the subscriber lacks it"
    } else {
        "is not compared"
    };
    DdlReport::of_note(&object.name, reason)
}

/// The version alone would miss an object that was created and dropped again.
async fn read_subscriber_state(
    config: &Config,
    subscriber: &Session,
) -> Result<(String, Option<PgLsn>), Stop> {
    let version = read_catalog_version(subscriber).await;
    let last_change = read_last_change(config, subscriber).await?;
    Ok((version.or_stop("subscriber")?, last_change))
}

/// Returns the session's process id.
async fn limit_session(session: &Session) -> Result<i32, Stop> {
    session.run(LIMITS).await?;
    let row = session.fetch_one("SELECT pg_backend_pid()", &[]).await?;
    Ok(row.get(0))
}

/// Ends the session of process `pid` once another waits for it.
async fn give_way(guard: Session, pid: i32) -> Result<(), tokio_postgres::Error> {
    let statement = guard.prepare(GIVE_WAY).await?;
    loop {
        let began = Instant::now();
        if !guard.query(&statement, &[&pid]).await?.is_empty() {
            return Ok(());
        }
        let pause = began.elapsed() * WAITER_PAUSE_FACTOR;
        tokio::time::sleep(pause.clamp(WAITER_PAUSE_MIN, WAITER_PAUSE_MAX)).await;
    }
}
