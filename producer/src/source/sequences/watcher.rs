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
use walbraid_schemas::sequences::{SequenceBatch, SequenceName};
use walbraid_schemas::{Lsn, quote};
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

/// The time limit of a poll.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long polls may fail before a warning is logged.
const FAILURE_GRACE: Duration = Duration::from_secs(15);

/// The handle of the task. Dropping it cancels the task.
pub(crate) struct SequenceWatcher {
    batches: mpsc::Receiver<SequenceBatch>,
    received: Arc<AtomicU64>,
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
        let received = Arc::default();
        let poller = SequencePoller {
            settings: settings.clone(),
            server,
            metrics,
            received: Arc::clone(&received),
            reader: None,
            schedule: SendSchedule::default(),
            reported: BTreeSet::new(),
        };
        let mut task = JoinSet::new();
        task.spawn(poller.run(output));
        Self {
            batches,
            received,
            task,
        }
    }

    /// Notes how far the walsender has read.
    pub(crate) fn received(&self, lsn: Lsn) {
        self.received.store(lsn.0, Ordering::Relaxed);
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
    received: Arc<AtomicU64>,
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
            match monitor.run(self.poll()).await {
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
            let count = self.reader.as_ref().map_or(0, SequenceReader::count);
            tokio::time::sleep(PAUSE_MIN.max(PAUSE_PER_SEQUENCE * count as u32)).await;
        }
    }

    /// A session whose poll fails or is cancelled is dropped.
    async fn poll(&mut self) -> Result<Option<SequenceBatch>, Error> {
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => SequenceReader::open(&self.settings).await?,
        };
        let (now, received) = (Instant::now(), self.received.load(Ordering::Relaxed));
        // A round also notices changed publications and role memberships.
        let is_round = self.schedule.is_round_due(now, received);
        let source = (&self.settings, self.server);
        reader.update_list(source, is_round).await?;
        self.report_unreadable(&reader.unreadable);
        let values = reader.read().await?;
        self.reader = Some(reader);
        Ok(self.schedule.select(values, now, received))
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
