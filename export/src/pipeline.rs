//! Runs the exporter: joins its group, and runs sessions while it owns the state topic's partition.
//!
//! The group only chooses who works. Safety comes from the transactional id: a session fences all
//! earlier ones before it reads the state, so a frozen exporter can commit nothing when it wakes.

mod activity;
mod sessions;
mod stops;
mod throttling;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use prometheus_client::registry::Registry;
use rdkafka::error::RDKafkaErrorCode as Code;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use walbraid_reader::error::{Failure, Retry};
use walbraid_reader::log::client::Clients;
use walbraid_reader::log::group::{Group, Membership};
use walbraid_schemas::error::SET_UP_OR_RESYNC;
use walbraid_schemas::process::sample::PipelineSample;
use walbraid_schemas::{Stop, StopKind};

use self::sessions::run_sessions;
use self::stops::{StopTracker, record_stop};
use crate::config::ExportConfig;
use crate::context::SessionContext;
use crate::handover::read_state;
use crate::metrics::ExportMetrics;
use crate::state::ExportStop;
use crate::topics::{PRIVILEGES_HINT, TopicAdmin};

/// How long an exporter has no partition before it says that it stands by.
const STANDBY_NOTICE: Duration = Duration::from_secs(5);

/// Registers the exporter's metrics. Returns the exporter, which runs until the shutdown or until a
/// person must act, and a function that samples its state.
pub fn run(
    mut config: ExportConfig,
    registry: &mut Registry,
    shutdown: CancellationToken,
) -> (
    impl Future<Output = Result<(), Stop>> + use<>,
    impl Fn() -> PipelineSample + use<>,
) {
    // The readers join no group, but librdkafka looks theirs up, and the ACLs cover only this one.
    config.kafka.group_id = config.group();
    config.kafka.registry.requires_error_codes = true;
    let context = Arc::new(SessionContext {
        metrics: ExportMetrics::register(registry, &config.stream),
        config,
        shutdown,
        last_link_lsn: AtomicU64::default(),
        successes: AtomicU64::default(),
        has_ended: AtomicBool::default(),
    });
    let metrics = context.metrics.clone();
    let sample = move || PipelineSample {
        is_ready: metrics.active.get() == 1 || metrics.standby.get() == 1,
        transactions: metrics.transactions.get(),
        lag_ms: metrics.lag_seconds.get() * 1e3,
        ..PipelineSample::default()
    };
    // Boxing compiles the exporter in this crate, with its optimization, not in the caller's.
    let exporter: BoxFuture<'static, _> = Box::pin(supervise_exporter(context));
    (exporter, sample)
}

/// Runs the exporter, and reports every end other than the shutdown, also a panic.
async fn supervise_exporter(context: Arc<SessionContext>) -> Result<(), Stop> {
    // A task of its own does not share a thread with the other parts of `walbraid run`.
    let (mut task, shared) = (JoinSet::new(), Arc::clone(&context));
    task.spawn(Box::pin(async move { run_exporter(&shared).await }));
    let stop = match task.join_next().await {
        Some(Ok(Ok(()) | Err(Failure::Shutdown))) | None => {
            if context.shutdown.is_cancelled() || context.has_ended.load(Ordering::Relaxed) {
                return Ok(());
            }
            Stop::new(StopKind::Internal, "a thread of the export has ended")
        }
        Some(Ok(Err(failure))) => failure.into_stop(),
        Some(Err(error)) => Stop::new(StopKind::Internal, format!("export: {error}")),
    };
    context.metrics.active.set(0);
    context.metrics.stopped.set(1);
    // The member that has taken this one's instance id continues the export.
    if stop.kind != StopKind::LaneOwnedElsewhere {
        record_stop(&context.config, &ExportStop::new(&stop, false)).await;
    }
    Err(stop)
}

/// Also retries the errors that keep the exporter out of its group.
async fn run_exporter(context: &SessionContext) -> Result<(), Failure> {
    let mut stops = StopTracker::new(context);
    loop {
        let began = Instant::now();
        let stop = match Box::pin(run_member(context, &mut stops)).await {
            Err(Failure::Definite(stop)) => stop,
            Err(Failure::Fenced) => {
                tracing::info!(event = "group_rejoined", "rejoining the consumer group");
                continue;
            }
            ended => return ended,
        };
        let pause = stops.plan_retry(stop, began.elapsed(), false).await?;
        let paused = context.shutdown.run_until_cancelled(sleep(pause)).await;
        paused.ok_or(Failure::Shutdown)?;
    }
}

/// Fails with [`Failure::Fenced`] if the group may have replaced the member by its own request.
async fn run_member(context: &SessionContext, stops: &mut StopTracker<'_>) -> Result<(), Failure> {
    let (config, shutdown) = (&context.config, &context.shutdown);
    let created = shutdown
        .run_until_cancelled(create_state_topic(context))
        .await;
    created.ok_or(Failure::Shutdown)??;
    let clients = Clients {
        properties: config.kafka.properties.clone(),
        group_id: config.group(),
        queue_bytes: 0,
    };
    let (sender, mut events) = mpsc::unbounded_channel();
    let group = Group::join(&clients, &config.state_topic(), sender)?;
    let grace = Duration::from_millis(config.shutdown_timeout_ms);
    let ended = async {
        loop {
            let assigned = await_assignment(context, &mut events, stops);
            let assigned = shutdown.run_until_cancelled(assigned);
            assigned.await.ok_or(Failure::Shutdown)??;
            let overdue = async {
                shutdown.cancelled().await;
                sleep(grace).await;
            };
            let ended = tokio::select! {
                ended = Box::pin(run_sessions(context, stops)) => Some(ended),
                () = overdue => Some(Ok(())),
                lost = await_change(config, &mut events, false) => lost.err().map(Err),
            };
            context.metrics.active.set(0);
            context.metrics.quiet_seconds.set(0);
            match ended {
                Some(ended) => return ended,
                None => tracing::info!(
                    event = "exporter_replaced",
                    "the export has passed to another exporter"
                ),
            }
            stops.stand_by();
        }
    };
    let ended = match ended.await {
        Err(Failure::Definite(stop))
            if stop.kind == StopKind::LaneOwnedElsewhere && group.may_have_stray_request() =>
        {
            Err(Failure::Fenced)
        }
        ended => ended,
    };
    drop(events);
    group.leave(grace).await;
    ended
}

/// Waits for Kafka if necessary. The stream's topic must exist, unless the export has ended.
async fn create_state_topic(context: &SessionContext) -> Result<(), Failure> {
    let config = &context.config;
    let (admin, mut retry) = (TopicAdmin::new(config)?, Retry::new("connecting to Kafka"));
    loop {
        let create = async {
            let topic = &config.kafka.topic;
            let required = admin.require_topic(topic, SET_UP_OR_RESYNC).await;
            if let Err(Failure::Definite(stop)) = &required
                && stop.kind == StopKind::TopicMissing
                && let Some(state) = read_state(config).await?
            {
                context.end_if_sealed(&state)?;
            }
            required?;
            Ok(admin.create_state_topic(config).await?)
        };
        match create.await {
            Err(Failure::Transient(transient)) => sleep(retry.failed(&transient)).await,
            created => return created.map(|_| retry.worked()),
        }
    }
}

async fn await_assignment(
    context: &SessionContext,
    events: &mut mpsc::UnboundedReceiver<Membership>,
    stops: &mut StopTracker<'_>,
) -> Result<(), Failure> {
    let (config, standby) = (&context.config, &context.metrics.standby);
    if let Ok(assigned) = timeout(STANDBY_NOTICE, await_change(config, events, true)).await {
        return assigned;
    }
    stops.stand_by();
    tracing::info!(
        event = "exporter_standby",
        "standing by in consumer group \"{}\"",
        config.group()
    );
    standby.set(1);
    let assigned = await_change(config, events, true).await;
    standby.set(0);
    assigned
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
