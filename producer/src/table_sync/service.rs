//! Follows the control topic: starts rounds, publishes their outcomes and deletes used chunks.
//!
//! A manifest is held back until the main topic has reached the snapshot's LSN. Otherwise a
//! failover could discard transactions that are in the copy, and the chain would not show it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use walbraid_kafka::Error;
use walbraid_kafka::table_sync::Control;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::process::backoff::BackOff;
use walbraid_schemas::table_sync::{FailureKind, Id, Message};
use walbraid_schemas::{Lsn, Stop, StopKind};

use super::CopierContext;
use super::copy_error::{CopyError, CopyErrorClass};
use super::round::{CopyJob, CopyRound, RoundEvent};

/// More than one, so that a new request does not wait for a long copy.
const ROUNDS_MAX: usize = 3;
const TOPIC_POLL: Duration = Duration::from_secs(1);
/// Brokers log each denied request.
const DENIED_POLL: Duration = Duration::from_secs(30);
/// Lets requests that were sent together share a snapshot, and outcomes share a batch.
const GATHER: Duration = Duration::from_millis(25);
/// Each pass of the service looks at all open requests, so many of them gather for longer.
const GATHER_PER_REQUEST: Duration = Duration::from_micros(100);
const TRIM_DELAY: Duration = Duration::from_secs(1);
const TRIM_RETRY: Duration = Duration::from_secs(60);
const RETRY: BackOff = BackOff {
    first_ms: 250,
    max_ms: 15_000,
};
/// A temporary failure is reported to the subscriber from this attempt on.
const REPORT_FROM_ATTEMPT: u32 = 5;

/// Serves requests whenever the side topics exist.
pub(super) async fn run(context: Arc<CopierContext>) {
    let mut last_error = None;
    loop {
        let Err(error) = serve(&context).await;
        let Stop {
            kind,
            message,
            hint,
            ..
        } = &error.stop;
        if last_error.replace(message.clone()).as_ref() != Some(message) {
            let hint = hint.as_deref().unwrap_or_default();
            match error.is_temporary || *kind == StopKind::TopicMissing {
                true => tracing::info!(
                    event = "table_copies_paused",
                    "table copies are paused: {message}"
                ),
                false => tracing::warn!(
                    event = "table_copies_paused",
                    "table copies are paused: {message}. {hint}"
                ),
            }
        }
        sleep(pause_after(&error)).await;
    }
}

fn pause_after(error: &Error) -> Duration {
    match error.stop.kind {
        StopKind::KafkaAuthorization | StopKind::Usage => DENIED_POLL,
        _ => TOPIC_POLL,
    }
}

async fn serve(context: &Arc<CopierContext>) -> Result<!, Error> {
    let watch = context.topics.watch()?;
    while let Err(error) = watch.check().await {
        sleep(pause_after(&error)).await;
    }
    drop(watch);
    let (events, mut inbox) = mpsc::unbounded_channel();
    let mut service = CopyService {
        context: Arc::clone(context),
        control: Control::open(&context.topics, context.history.incarnation).await?,
        requests: HashMap::new(),
        rounds: JoinSet::new(),
        events,
        trim_at: Some(Instant::now() + TRIM_DELAY),
        has_trim_failed: false,
    };
    let mut inventory_requests = 0;
    loop {
        if service
            .trim_at
            .take_if(|at| *at <= Instant::now())
            .is_some()
        {
            service.trim().await;
        }
        service.publish().await?;
        // Trimming and publishing also read the control topic, which then wakes nothing below.
        let requests = service.control.ledger().inventory_requests();
        if std::mem::replace(&mut inventory_requests, requests) < requests {
            context.inventory_request.notify_one();
        }
        service.schedule();
        let wake_at = service.wake_at();
        let timer = sleep_until(wake_at.unwrap_or_else(Instant::now));
        tokio::select! {
            result = service.control.changed() => result?,
            Some(event) = inbox.recv() => service.handle(event).await?,
            Some(ended) = service.rounds.join_next() => {
                ended.map_err(|error| Stop::new(StopKind::Internal, error.to_string()))?;
            }
            () = timer, if wake_at.is_some() => continue,
        }
        service.trim_at.get_or_insert(Instant::now() + TRIM_DELAY);
        let gathered = service.gather_until();
        loop {
            tokio::select! {
                result = service.control.changed() => result?,
                Some(event) = inbox.recv() => service.handle(event).await?,
                () = sleep_until(gathered) => break,
            }
        }
    }
}

/// This producer's work on a request that has no manifest.
struct OpenRequest {
    phase: RequestPhase,
    failures: u32,
    /// A message to write once the main topic has reached this LSN.
    outcome: Option<(Lsn, Box<Message>)>,
}

enum RequestPhase {
    Due(Instant),
    Running(CancellationToken),
    /// Only a new request or a restart leads to another attempt.
    Stopped,
}

struct CopyService {
    context: Arc<CopierContext>,
    control: Control,
    requests: HashMap<(Id, TableName), OpenRequest>,
    rounds: JoinSet<()>,
    events: mpsc::UnboundedSender<RoundEvent>,
    trim_at: Option<Instant>,
    has_trim_failed: bool,
}

impl CopyService {
    /// Brings `requests` in line with the ledger, and starts a round for those that are due.
    fn schedule(&mut self) {
        let (mut before, now) = (std::mem::take(&mut self.requests), Instant::now());
        let mut jobs = Vec::new();
        for entry in self
            .control
            .ledger()
            .entries()
            .filter(|one| one.manifest.is_none())
        {
            let key = (entry.request, entry.table.clone());
            let new = OpenRequest {
                phase: RequestPhase::Due(now),
                failures: 0,
                outcome: None,
            };
            let mut request = before.remove(&key).unwrap_or(new);
            let is_due = matches!(request.phase, RequestPhase::Due(at) if at <= now + GATHER);
            if is_due && request.outcome.is_none() && self.rounds.len() < ROUNDS_MAX {
                let cancel = CancellationToken::new();
                request.phase = RequestPhase::Running(cancel.clone());
                jobs.push(CopyJob {
                    request: entry.request,
                    table: entry.table.clone(),
                    binary_types: entry.binary_types.clone(),
                    cancel,
                });
            }
            self.requests.insert(key, request);
        }
        for released in before.into_values() {
            if let RequestPhase::Running(cancel) = released.phase {
                cancel.cancel();
            }
        }
        self.context
            .metrics
            .snapshot
            .pending
            .set(self.requests.len() as i64);
        if !jobs.is_empty() {
            let (context, events) = (Arc::clone(&self.context), self.events.clone());
            self.rounds.spawn(
                CopyRound {
                    context,
                    jobs,
                    events,
                }
                .run(),
            );
        }
    }

    fn gather_until(&self) -> Instant {
        let count = u32::try_from(self.requests.len()).unwrap_or(u32::MAX);
        Instant::now() + GATHER.max(GATHER_PER_REQUEST * count)
    }

    fn wake_at(&self) -> Option<Instant> {
        let soon = self.gather_until();
        let due = self
            .requests
            .values()
            .filter_map(|request| match request.phase {
                _ if request.outcome.is_some() => Some(soon),
                RequestPhase::Due(at) if self.rounds.len() < ROUNDS_MAX => Some(at),
                _ => None,
            });
        due.chain(self.trim_at).min()
    }

    async fn handle(&mut self, event: RoundEvent) -> Result<(), Error> {
        match event {
            RoundEvent::Delayed(messages) => self.control.send(&messages).await?,
            RoundEvent::Started(starts, reply) => {
                self.control.send(&starts).await?;
                // The round has ended if all its requests were released.
                let _ = reply.send(());
            }
            RoundEvent::Finished(job, lsn, finish) => {
                tracing::debug!("copied table {} to Kafka", job.table);
                self.context.metrics.snapshot.tables.inc();
                if let Some(request) = self.requests.get_mut(&(job.request, job.table)) {
                    // The request stays open if another producer has replaced the copy.
                    request.phase = RequestPhase::Due(Instant::now() + RETRY.pause(1));
                    request.outcome = Some((lsn, finish));
                }
            }
            RoundEvent::Failed(job, error) => self.fail(job, error),
        }
        Ok(())
    }

    fn fail(
        &mut self,
        CopyJob {
            request: id, table, ..
        }: CopyJob,
        error: CopyError,
    ) {
        let Some(request) = self.requests.get_mut(&(id, table.clone())) else {
            return;
        };
        self.context.metrics.snapshot.failures.inc();
        request.failures += 1;
        let error = match self.context.publisher.connect.standby() {
            Some(_) => error.attribute_to_standby(),
            None => error,
        };
        let class = error.class;
        let failure = error.into_failure();
        request.phase = match class {
            CopyErrorClass::Final => RequestPhase::Stopped,
            _ => RequestPhase::Due(Instant::now() + RETRY.pause(request.failures)),
        };
        let message = &failure.message;
        if class == CopyErrorClass::Temporary && request.failures < REPORT_FROM_ATTEMPT {
            tracing::info!(
                event = "table_read_restarted",
                "restarting the copy of table {table}: {message}"
            );
            return;
        }
        let entry = self.control.ledger().get(id, &table);
        if entry.is_none_or(|entry| entry.failure.iter().any(|one| failure.repeats(one))) {
            return;
        }
        let hint = failure
            .hint
            .as_deref()
            .unwrap_or("The copy will be retried.");
        match failure.kind {
            FailureKind::NotPublished => tracing::info!(
                event = "table_read_canceled",
                "{message}, so it is not copied"
            ),
            _ => tracing::warn!(
                event = "table_read_failed",
                "could not copy table {table}: {message}. {hint}"
            ),
        }
        let fail = Message::Fail {
            request: id,
            table,
            failure,
        };
        request.outcome = Some((Lsn::INVALID, Box::new(fail)));
    }

    async fn publish(&mut self) -> Result<(), Error> {
        let confirmed = *self.context.confirmed.borrow();
        let mut messages = Vec::new();
        for request in self.requests.values_mut() {
            let ready = request.outcome.take_if(|(lsn, _)| *lsn <= confirmed);
            messages.extend(ready.map(|(_, message)| *message));
        }
        if !messages.is_empty() {
            self.trim_at.get_or_insert(Instant::now() + TRIM_DELAY);
        }
        self.control.send(&messages).await
    }

    async fn trim(&mut self) {
        if !self.control.is_used() {
            return;
        }
        if let Err(error) = self.delete_released().await {
            self.trim_at = Some(Instant::now() + TRIM_RETRY);
            let is_lasting = !error.is_temporary && error.stop.kind != StopKind::TopicMissing;
            if is_lasting && !std::mem::replace(&mut self.has_trim_failed, true) {
                tracing::info!(
                    event = "chunks_not_deleted",
                    "could not delete used chunks, so they stay until they expire: {}. DELETE on \
                     the snapshot topic would free their space sooner.",
                    error.stop.message
                );
            }
        }
    }

    async fn delete_released(&mut self) -> Result<(), Error> {
        let topics = &self.context.topics;
        let held = self.control.snapshot_offsets(topics).await?;
        // A chunk is written after its `Start`, so the ledger now knows every copy in `held`.
        self.control.catch_up().await?;
        let mut keep_from = Vec::new();
        for (partition, range) in (0..).zip(&held) {
            let needed = self.control.ledger().needed_from(partition, range.start);
            keep_from.push(needed.unwrap_or(range.end).min(range.end).max(range.start));
        }
        if held
            .iter()
            .zip(&keep_from)
            .any(|(range, from)| *from > range.start)
        {
            topics.delete_chunks(&keep_from).await?;
        }
        Ok(())
    }
}

impl Drop for CopyService {
    fn drop(&mut self) {
        self.context.metrics.snapshot.pending.set(0);
    }
}
