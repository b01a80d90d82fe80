//! Runs one session after another while the exporter owns the state topic's partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::time::sleep;
use walbraid_reader::error::{Failure, Retry};
use walbraid_schemas::StopKind;

use super::activity::report_activity;
use super::stops::{StopTracker, record_stop};
use super::throttling::report_throttling;
use crate::context::SessionContext;
use crate::producer::TransactionalProducer;
use crate::session::SessionEnd;
use crate::state::{ExportStop, ThrottleWatch};
use crate::takeover::open_session;
use crate::topics::TopicAdmin;

/// After being fenced, an exporter waits this long for the group to say who owns the export.
const FENCED_PAUSE: Duration = Duration::from_secs(3);
const SESSION_POLL: Duration = Duration::from_millis(250);

const RESET_HINT: &str = "Run \"walbraid export --reset\" and start the export again. It marks \
    the tables, because their topics lack the changes in between.";

/// Runs sessions until the shutdown, or an error that the exporter does not wait at.
pub(super) async fn run_sessions(
    context: &SessionContext,
    stops: &mut StopTracker<'_>,
) -> Result<(), Failure> {
    let writes = AtomicU64::default();
    let throttle = Arc::new(ThrottleWatch::default());
    let runner = SessionRunner {
        context,
        stops,
        writes: &writes,
        throttle: Arc::clone(&throttle),
        retry: Retry::new("the export"),
        has_failed: false,
        has_reconnected: false,
    };
    tokio::select! {
        ended = Box::pin(runner.run()) => ended,
        never = report_activity(context, &writes) => match never {},
        never = Box::pin(report_throttling(&context.config, &throttle)) => match never {},
    }
}

/// The failures that one session passes on to the next.
struct SessionRunner<'a, 'c> {
    context: &'a SessionContext,
    stops: &'a mut StopTracker<'c>,
    /// Changes while a long Kafka transaction grows.
    writes: &'a AtomicU64,
    throttle: Arc<ThrottleWatch>,
    retry: Retry,
    /// Whether a session has met a definite error since the last success.
    has_failed: bool,
    /// Whether a client was replaced since then. The next one that must be is a temporary failure.
    has_reconnected: bool,
}

impl SessionRunner<'_, '_> {
    async fn run(mut self) -> Result<(), Failure> {
        let context = self.context;
        // Opening a session can take long, and `wait` would report a predecessor's error meanwhile.
        self.stops.remove_passed_stop().await;
        loop {
            let began = Instant::now();
            let ended = Box::pin(self.run_session()).await;
            self.note_successes();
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
                    record_stop(&context.config, &ExportStop::new(&transient.stop, true)).await;
                    self.retry.failed(&transient)
                }
                // One more session exports the transactions that precede the error.
                Err(Failure::Definite(_))
                    if !std::mem::replace(&mut self.has_failed, true)
                        && !self.stops.is_stopped() =>
                {
                    Duration::ZERO
                }
                Err(Failure::Definite(mut stop)) => {
                    if matches!(stop.kind, StopKind::LogTruncated | StopKind::Incarnation) {
                        stop = stop.hint(RESET_HINT);
                    }
                    self.stops.plan_retry(stop, began.elapsed(), true).await?
                }
            };
            let paused = context.shutdown.run_until_cancelled(sleep(pause)).await;
            paused.ok_or(Failure::Shutdown)?;
        }
    }

    async fn run_session(&mut self) -> Result<SessionEnd, Failure> {
        let (context, config) = (self.context, &self.context.config);
        let hint =
            "It held the export's position. Starting the exporter again begins a new export.";
        let admin = TopicAdmin::new(config)?;
        admin.require_topic(&config.state_topic(), hint).await?;
        admin.enable_compaction(config).await?;
        admin.require_compaction(config).await?;
        drop(admin);
        let producer =
            TransactionalProducer::open_watched(config, Arc::clone(&self.throttle)).await?;
        let ended = async {
            let session = Box::pin(open_session(context, &producer)).await?;
            let is_active = !self.stops.is_stopped();
            context.metrics.active.set(i64::from(is_active));
            tokio::select! {
                ended = Box::pin(session.run()) => ended,
                never = Box::pin(self.follow_session(&producer)) => match never {},
            }
        };
        let ended = ended.await;
        if producer.may_have_stray_request()
            && matches!(ended, Err(Failure::Transient(_)))
            && !std::mem::replace(&mut self.has_reconnected, true)
        {
            context.metrics.retries.inc();
            tracing::info!(
                event = "export_reconnected",
                "a connection to Kafka was lost at the end of a transaction, so the export \
                 continues with a new client"
            );
            return Ok(SessionEnd::Restart);
        }
        // If this fails, the next exporter aborts the transaction, or Kafka does at its timeout.
        if let Err(failure) = producer.abort().await {
            tracing::debug!("could not abort the transaction: {}", failure.into_stop());
        }
        ended
    }

    /// Looks for the signs that a running session works.
    async fn follow_session(&mut self, producer: &TransactionalProducer) -> ! {
        let (began, mut records) = (Instant::now(), 0);
        loop {
            sleep(SESSION_POLL).await;
            self.note_successes();
            let before = std::mem::replace(&mut records, producer.count_records());
            // Attempts that fail again and again write events too.
            let is_trusted = !self.stops.is_stopped() && self.retry.reason().is_none();
            let is_long = producer.open_time() >= Some(SESSION_POLL);
            if is_trusted && is_long && records > before {
                self.writes.fetch_add(1, Ordering::Relaxed);
            }
            self.stops.check_resumed(began.elapsed()).await;
        }
    }

    fn note_successes(&mut self) {
        if self.context.successes.swap(0, Ordering::Relaxed) > 0 {
            self.retry.worked();
            self.has_failed = false;
            self.has_reconnected = false;
        }
    }
}
