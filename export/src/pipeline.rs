//! Runs the exporter: joins its group, and runs sessions while it owns the state topic's partition.
//!
//! The group only chooses who works. Safety comes from the transactional id: a session fences all
//! earlier ones before it reads the state, so a frozen exporter can commit nothing when it wakes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use prometheus_client::registry::Registry;
use rdkafka::error::RDKafkaErrorCode as Code;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::topic::find_twice;
use walbraid_reader::error::{Failure, Retry};
use walbraid_reader::log::client::Clients;
use walbraid_reader::log::group::{Group, Membership};
use walbraid_schemas::notice::SET_UP_OR_RESYNC;
use walbraid_schemas::{Stop, StopKind};

use crate::config::ExportConfig;
use crate::metrics::ExportMetrics;
use crate::producer::TransactionalProducer;
use crate::session::{SessionContext, SessionEnd};
use crate::state::{ExportStop, STOP_KEY, encode};
use crate::state_topic::write_records;
use crate::takeover::open_session;
use crate::topics::{PRIVILEGES_HINT, TopicAdmin};

/// After being fenced, an exporter waits this long for the group to say who owns the export.
const FENCED_PAUSE: Duration = Duration::from_secs(3);
/// How long an exporter has no partition before it says that it stands by.
const STANDBY_NOTICE: Duration = Duration::from_secs(5);
const SUCCESS_POLL: Duration = Duration::from_millis(250);

const RESET_HINT: &str = "Run \"walbraid export --reset\" and start the export again. It marks \
    the tables, because their topics lack the changes in between.";

/// Registers the export's metrics, and returns the future that exports until `shutdown`, or until
/// a person must act.
pub fn run(
    config: ExportConfig,
    registry: &mut Registry,
    shutdown: CancellationToken,
) -> impl Future<Output = Result<(), Stop>> + use<> {
    let context = SessionContext {
        metrics: ExportMetrics::register(registry, &config.source.stream),
        config,
        shutdown,
        last_link_lsn: AtomicU64::default(),
        successes: AtomicU64::default(),
    };
    // Boxing compiles the exporter in this crate, with its optimization, not in the caller's.
    let member: BoxFuture<'static, _> = Box::pin(async move { run_member(&context).await });
    async move {
        // A task of its own does not share a thread with the other parts of `walbraid run`.
        let mut task = JoinSet::new();
        task.spawn(member);
        match task.join_next().await {
            Some(Ok(Ok(()) | Err(Failure::Shutdown))) | None => Ok(()),
            Some(Ok(Err(failure))) => Err(failure.into_stop()),
            Some(Err(error)) => Err(Stop::new(StopKind::Internal, format!("export: {error}"))),
        }
    }
}

async fn run_member(context: &SessionContext) -> Result<(), Failure> {
    let (config, shutdown) = (&context.config, &context.shutdown);
    let created = shutdown
        .run_until_cancelled(create_state_topic(config))
        .await;
    created.ok_or(Failure::Shutdown)??;
    let clients = Clients {
        properties: config.source.kafka.properties.clone(),
        group_id: config.group(),
        queue_bytes: 0,
    };
    let (sender, mut events) = mpsc::unbounded_channel();
    let group = Group::join(&clients, &config.state_topic(), sender)?;
    let grace = Duration::from_millis(config.source.shutdown_timeout_ms);
    let ended = async {
        loop {
            let assigned = shutdown.run_until_cancelled(await_assignment(config, &mut events));
            assigned.await.ok_or(Failure::Shutdown)??;
            let overdue = async {
                shutdown.cancelled().await;
                sleep(grace).await;
            };
            let ended = tokio::select! {
                ended = Box::pin(run_sessions(context)) => Some(ended),
                () = overdue => Some(Ok(())),
                lost = await_change(config, &mut events, false) => lost.err().map(Err),
            };
            context.metrics.active.set(0);
            match ended {
                Some(ended) => return ended,
                None => tracing::info!(
                    event = "exporter_replaced",
                    "the export has passed to another exporter"
                ),
            }
        }
    };
    let ended = ended.await;
    drop(events);
    group.leave(grace).await;
    ended
}

/// Waits for Kafka if necessary. The stream's topic must exist.
async fn create_state_topic(config: &ExportConfig) -> Result<(), Failure> {
    let (admin, mut retry) = (TopicAdmin::new(config)?, Retry::new("connecting to Kafka"));
    loop {
        let create = async {
            require_topic(&admin, &config.source.kafka.topic, SET_UP_OR_RESYNC).await?;
            Ok(admin.create_state_topic(config).await?)
        };
        match create.await {
            Err(Failure::Transient(transient)) => sleep(retry.failed(&transient)).await,
            created => return created.map(|_| retry.worked()),
        }
    }
}

async fn require_topic(admin: &TopicAdmin, name: &str, hint: &str) -> Result<(), Failure> {
    let found = find_twice(|| async { admin.exists(name).await.map(|is| is.then_some(())) });
    found.await?.ok_or_else(|| {
        let message = format!("topic \"{name}\" does not exist");
        Failure::Definite(Stop::new(StopKind::TopicMissing, message).hint(hint))
    })
}

async fn await_assignment(
    config: &ExportConfig,
    events: &mut mpsc::UnboundedReceiver<Membership>,
) -> Result<(), Failure> {
    if let Ok(assigned) = timeout(STANDBY_NOTICE, await_change(config, events, true)).await {
        return assigned;
    }
    tracing::info!(
        event = "exporter_standby",
        "standing by in consumer group \"{}\"",
        config.group()
    );
    await_change(config, events, true).await
}

/// Waits until the member gets the partition, or loses it. Cancel-safe.
async fn await_change(
    config: &ExportConfig,
    events: &mut mpsc::UnboundedReceiver<Membership>,
    wants_partition: bool,
) -> Result<(), Failure> {
    loop {
        let (kind, problem, hint) = match events.recv().await.ok_or(Failure::Shutdown)? {
            Membership::Assigned(partitions) if wants_partition && partitions.contains(&0) => {
                return Ok(());
            }
            Membership::Revoked { partitions, .. }
                if !wants_partition && partitions.contains(&0) =>
            {
                return Ok(());
            }
            Membership::Trouble(error) => match error.rdkafka_error_code() {
                Some(Code::GroupAuthorizationFailed) => (
                    StopKind::KafkaAuthorization,
                    "is refused by Kafka",
                    PRIVILEGES_HINT,
                ),
                Some(Code::FencedInstanceId | Code::Fatal) => (
                    StopKind::LaneOwnedElsewhere,
                    "has another member with this group.instance.id",
                    "Give each exporter its own \"kafka.group.instance.id\".",
                ),
                _ => continue,
            },
            _ => continue,
        };
        let message = format!("consumer group \"{}\" {problem}", config.group());
        return Err(Failure::Definite(Stop::new(kind, message).hint(hint)));
    }
}

/// Runs one session after another, until the shutdown or a lasting error.
async fn run_sessions(context: &SessionContext) -> Result<(), Failure> {
    let (config, mut retry) = (&context.config, Retry::new("the export"));
    let mut has_failed = false;
    loop {
        let mut session = Box::pin(run_session(context));
        let ended = loop {
            let ended = timeout(SUCCESS_POLL, &mut session).await;
            if context.successes.swap(0, Ordering::Relaxed) > 0 {
                retry.worked();
                has_failed = false;
            }
            if let Ok(ended) = ended {
                break ended;
            }
        };
        context.metrics.active.set(0);
        let pause = match ended {
            Ok(SessionEnd::Shutdown) | Err(Failure::Shutdown) => return Ok(()),
            Ok(SessionEnd::Restart) => Duration::ZERO,
            Err(Failure::Fenced) => {
                tracing::info!(
                    event = "exporter_fenced",
                    "Kafka has ended this exporter's transaction"
                );
                FENCED_PAUSE
            }
            Err(Failure::Transient(transient)) => {
                context.metrics.retries.inc();
                record_stop(config, &transient.stop, true).await;
                retry.failed(&transient)
            }
            // One more session exports the transactions that precede the error.
            Err(Failure::Definite(_)) if !std::mem::replace(&mut has_failed, true) => {
                Duration::ZERO
            }
            Err(Failure::Definite(mut stop)) => {
                if matches!(stop.kind, StopKind::LogTruncated | StopKind::Incarnation) {
                    stop = stop.hint(RESET_HINT);
                }
                record_stop(config, &stop, false).await;
                return Err(Failure::Definite(stop));
            }
        };
        if context
            .shutdown
            .run_until_cancelled(sleep(pause))
            .await
            .is_none()
        {
            return Ok(());
        }
    }
}

async fn run_session(context: &SessionContext) -> Result<SessionEnd, Failure> {
    let config = &context.config;
    let hint = "It held the export's position. Starting the exporter again begins a new export.";
    require_topic(&TopicAdmin::new(config)?, &config.state_topic(), hint).await?;
    let producer = TransactionalProducer::open(config).await?;
    let ended = async {
        let session = Box::pin(open_session(context, &producer)).await?;
        context.metrics.active.set(1);
        Box::pin(session.run()).await
    };
    let ended = ended.await;
    // If this fails, the next exporter aborts the transaction, or Kafka does at its timeout.
    if let Err(failure) = producer.abort().await {
        tracing::debug!("could not abort the transaction: {}", failure.into_stop());
    }
    ended
}

/// Tells `status` and `wait` why nothing is exported, unless Kafka is the reason.
async fn record_stop(config: &ExportConfig, stop: &Stop, is_retrying: bool) {
    let record = (
        STOP_KEY.to_owned(),
        Some(encode(&ExportStop::new(stop, is_retrying))),
    );
    if let Err(error) = write_records(config, &[record]).await {
        tracing::debug!("could not record why the export stopped: {}", error.stop);
    }
}
