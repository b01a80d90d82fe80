//! A task that polls the sequences for as long as a claim lasts.
//!
//! Replication never waits for it. It also polls while the publisher writes no WAL, because most
//! calls of `nextval` write none. A failed poll is repeated, and the next one includes what it
//! missed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use walbraid_schemas::Lsn;
use walbraid_schemas::envelope::sequences::{SequenceBatch, SequenceName};
use walbraid_schemas::sql::quote;
use walbraid_wire::Error;

use super::reader::SequenceReader;
use super::schedule::SendSchedule;
use super::scope::PublishedSequence;
use crate::config::Publisher;
use crate::metrics::sequences::SequenceMetrics;
use crate::source::connect::ServerInstance;
use crate::source::poll_monitor::{PollFailure, PollMonitor};

/// The pause between polls. It grows with very many sequences, which limits the cost of polling.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_PER_SEQUENCE: Duration = Duration::from_micros(200);

/// The pause after a poll that found nothing new, unless the stream becomes active.
const IDLE_PAUSE_PER_SEQUENCE: Duration = Duration::from_millis(5);

/// The time limit of a poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long polls may fail before a warning is logged.
const FAILURE_GRACE: Duration = Duration::from_secs(15);

/// The positions that the replication loop shares with the task.
#[derive(Default)]
struct StreamPositions {
    received_lsn: AtomicU64,
    active_lsn: AtomicU64,
}

/// The handle of the task. Dropping it cancels the task.
pub(crate) struct SequenceWatcher {
    batches: mpsc::Receiver<SequenceBatch>,
    positions: Arc<StreamPositions>,
    task: JoinSet<()>,
}

impl SequenceWatcher {
    /// Watches `server`.
    pub(crate) fn start(
        settings: &Publisher,
        server: ServerInstance,
        metrics: SequenceMetrics,
    ) -> Self {
        let (output, batches) = mpsc::channel(1);
        let positions = Arc::default();
        let poller = SequencePoller {
            settings: settings.clone(),
            server,
            metrics,
            positions: Arc::clone(&positions),
            listed_lsn: 0,
            reader: None,
            schedule: SendSchedule::default(),
            reported: BTreeSet::new(),
        };
        let mut task = JoinSet::new();
        task.spawn(poller.run(output));
        Self {
            batches,
            positions,
            task,
        }
    }

    /// Notes how far the walsender has read, and where the stream was last active.
    pub(crate) fn note_progress(&self, received: Lsn, active: Lsn) {
        let positions = &self.positions;
        positions.received_lsn.store(received.0, Ordering::Relaxed);
        positions.active_lsn.store(active.0, Ordering::Relaxed);
    }

    /// The next values to write; `None` without a watcher. Cancel-safe.
    pub(crate) async fn next(watcher: &mut Option<Self>) -> Option<SequenceBatch> {
        watcher.as_mut()?.batches.recv().await
    }

    /// Cancels and awaits the task.
    pub(crate) async fn stop(mut self) {
        self.task.shutdown().await;
    }
}

struct SequencePoller {
    settings: Publisher,
    server: ServerInstance,
    metrics: SequenceMetrics,
    positions: Arc<StreamPositions>,
    /// How far the walsender had read when the list was last renewed by force.
    listed_lsn: u64,
    reader: Option<SequenceReader>,
    schedule: SendSchedule,
    /// The unreadable sequences that have been logged.
    reported: BTreeSet<SequenceName>,
}

impl SequencePoller {
    async fn run(mut self, output: mpsc::Sender<SequenceBatch>) {
        let mut monitor = PollMonitor::new(POLL_TIMEOUT, FAILURE_GRACE);
        // The permit comes first, so that values do not wait while Kafka is stalled.
        while let Ok(permit) = output.reserve().await {
            let active_lsn = self.positions.active_lsn.load(Ordering::Relaxed);
            let polled = monitor.run(self.poll(active_lsn)).await;
            let is_idle = matches!(polled, Ok(None));
            match polled {
                Ok(None) => {}
                Ok(Some(batch)) => {
                    self.metrics.values.inc_by(batch.values.len() as u64);
                    permit.send(batch);
                }
                Err(PollFailure {
                    error,
                    needs_warning,
                }) => {
                    self.metrics.failures.inc();
                    tracing::debug!(error, "could not read the sequences");
                    if needs_warning {
                        tracing::warn!(
                            event = "sequences_not_read",
                            error,
                            "cannot read the publisher's sequences; retrying"
                        );
                    }
                }
            }
            let count = self.reader.as_ref().map_or(0, SequenceReader::count) as u32;
            let idle_until = Instant::now() + IDLE_PAUSE_PER_SEQUENCE * count;
            tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_SEQUENCE * count)).await;
            while is_idle
                && Instant::now() < idle_until
                && self.positions.active_lsn.load(Ordering::Relaxed) == active_lsn
            {
                tokio::time::sleep(PAUSE_MIN).await;
            }
        }
    }

    /// A session whose poll fails or is cancelled is dropped.
    async fn poll(&mut self, active_lsn: u64) -> Result<Option<SequenceBatch>, Error> {
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => SequenceReader::open(&self.settings).await?,
        };
        let now = Instant::now();
        // Changed publications and role memberships show only as WAL.
        let received_lsn = self.positions.received_lsn.load(Ordering::Relaxed);
        let is_forced = self.schedule.is_round_due(now, active_lsn)
            || received_lsn != self.listed_lsn && reader.is_list_stale();
        let source = (&self.settings, self.server);
        reader.update_list(source, is_forced).await?;
        if is_forced {
            self.listed_lsn = received_lsn;
        }
        self.report_unreadable(&reader.unreadable);
        let values = reader.read().await?;
        self.reader = Some(reader);
        Ok(self.schedule.select(values, now, active_lsn))
    }

    fn report_unreadable(&mut self, unreadable: &[PublishedSequence]) {
        self.metrics.unreadable.set(unreadable.len() as i64);
        let is_new = |one: &&PublishedSequence| !self.reported.contains(&one.name);
        if let Some(PublishedSequence {
            name,
            missing_grants,
            ..
        }) = unreadable.iter().find(is_new)
        {
            tracing::warn!(
                event = "sequence_not_permitted",
                unreadable = unreadable.len(),
                "permission denied for sequence {}, so its value is not replicated; `walbraid \
                 check` lists all such sequences. On the publisher, run: {}",
                quote::readable(&name.schema, &name.name),
                missing_grants.join(" ")
            );
        }
        self.reported = unreadable.iter().map(|one| one.name.clone()).collect();
    }
}
