//! Reads the lane's partition for one epoch, and owns the task that maps its records.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};
use walbraid_reader::error::{Failure, Retry, Trouble};
use walbraid_reader::log::fetch::{CommitDecision, Fetch, Reader};
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_reader::log::release::ReleaseRule;
use walbraid_reader::log::seek::{SeekFallback, Start};
use walbraid_reader::log::topic;
use walbraid_schemas::chain::{self, Position};
use walbraid_schemas::error::{Stop, StopKind};

use super::log_end::LogEnd;
use crate::intake::mapper::{BATCHES_MAX, MapperOutput, RecordMapper};
use crate::intake::prepared_reader::PreparedRequest;

/// The running mapper task.
struct MapperTask {
    questions: mpsc::UnboundedSender<PreparedRequest>,
    resolved: mpsc::Receiver<MapperOutput>,
    /// Signals changed tables ahead of the records queued in `resolved`.
    changed: Arc<Notify>,
    task: JoinHandle<RecordMapper>,
    /// Stops the task when dropped, however the epoch ends.
    stop: DropGuard,
}

/// The reader of an epoch.
pub(super) struct LogReader {
    reader: Arc<Reader>,
    position: Position,
    /// Set in a merged bundle.
    pub(super) ledger: Option<LaneProgressMap>,
    fallback: SeekFallback,
    /// The mapper, while its task is not running.
    mapper: Option<RecordMapper>,
    reading: Option<MapperTask>,
    /// A read of the prepared store that waits for the task to start.
    question: Option<PreparedRequest>,
    paused: bool,
    log_end: LogEnd,
    kafka: Retry,
    /// What the mapper is waiting for.
    mapping: Trouble,
}

impl LogReader {
    pub(super) fn new(
        reader: Reader,
        position: Position,
        ledger: Option<LaneProgressMap>,
        mapper: Option<RecordMapper>,
    ) -> Self {
        Self {
            reader: Arc::new(reader),
            position,
            ledger,
            fallback: SeekFallback::default(),
            mapping: mapper
                .as_ref()
                .map(RecordMapper::trouble)
                .unwrap_or_default(),
            mapper,
            reading: None,
            question: None,
            paused: false,
            log_end: LogEnd::new(),
            kafka: Retry::new("reading from Kafka"),
        }
    }

    /// The group's offset for the first lane, if it has one and Kafka answers within `limit`.
    pub(super) async fn find_committed(&mut self, limit: Duration) -> Option<i64> {
        let found = tokio::time::timeout(limit, self.reader.find_committed()).await;
        found.ok()?.ok()?
    }

    /// Finds an offset at or before the applied position.
    pub(super) async fn seek(&mut self, hint: Option<i64>) -> Result<Start, Failure> {
        self.reader.seek(self.position, hint).await
    }

    /// Stops reading and finds an earlier start; `None` if all have been tried.
    pub(super) async fn seek_back(&mut self) -> Result<Option<Start>, Failure> {
        self.stop().await;
        let (beginning, end) = self.reader.ends().await?;
        Ok(self.fallback.next_in(&self.position, beginning, end))
    }

    /// The error for a partition that no longer contains the applied position.
    pub(super) fn truncated(&self) -> Stop {
        topic::truncated(self.position.end_lsn)
    }

    /// Starts the mapper task.
    pub(super) fn start(&mut self, start: Start) -> Result<(), Failure> {
        let fetch = self
            .reader
            .fetch(Some(self.position.incarnation), start.offset)?;
        self.map(fetch, start.in_chain())
    }

    /// Seeks in each lane, and starts merging and mapping. Returns the first lane's offset.
    pub(super) async fn start_merged(
        &mut self,
        ledger: LaneProgressMap,
        hints: &[(i32, i64)],
        lane_count: u32,
        rule: ReleaseRule,
    ) -> Result<Option<i64>, Failure> {
        let starts = self.reader.seek_merged(&ledger, hints).await?;
        let offset = starts.first().map(|lane| lane.start.offset);
        let fetch = self.reader.fetch_merged(starts, ledger, lane_count, rule);
        self.map(fetch, chain::Start::Offset).map(|()| offset)
    }

    /// Starts mapping the user's decisions instead of the log.
    pub(super) fn start_decisions(
        &mut self,
        ledger: &LaneProgressMap,
        decisions: &[CommitDecision],
    ) -> Result<(), Failure> {
        let fetch = Fetch::of_decisions(decisions, self.position, ledger)?;
        self.map(fetch, chain::Start::Offset)
    }

    fn map(&mut self, fetch: Fetch, start: chain::Start) -> Result<(), Failure> {
        let mut mapper = self.mapper.take().ok_or_else(lost_mapper)?;
        if let Some(ddl) = &mut mapper.ddl {
            ddl.restart(self.position, start);
        }
        let (sender, resolved) = mpsc::channel(BATCHES_MAX);
        let changed = Arc::new(Notify::new());
        let (questions, asked) = mpsc::unbounded_channel();
        if let Some(question) = self.question.take() {
            let _ = questions.send(question);
        }
        let stop = CancellationToken::new();
        let tell = (sender, Arc::clone(&changed));
        let task = tokio::spawn(mapper.run(self.position, fetch, asked, tell, stop.clone()));
        self.reading = Some(MapperTask {
            questions,
            resolved,
            changed,
            task,
            stop: stop.drop_guard(),
        });
        Ok(())
    }

    /// The mapper's next output. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<MapperOutput, Failure> {
        let Some(reading) = &mut self.reading else {
            return std::future::pending().await;
        };
        let resolved = tokio::select! {
            biased;
            () = reading.changed.notified() => MapperOutput::TablesChanged,
            next = reading.resolved.recv(), if !self.paused => next.ok_or_else(lost_mapper)?,
        };
        match &resolved {
            MapperOutput::Records(_) | MapperOutput::Answered => self.kafka.worked(),
            MapperOutput::Trouble(Failure::Transient(transient)) => {
                // librdkafka retries by itself, so the error is only logged.
                let _ = self.kafka.failed(transient);
            }
            _ => {}
        }
        Ok(resolved)
    }

    /// Requests a read of the prepared store.
    pub(super) fn ask(&mut self, question: PreparedRequest) {
        match &self.reading {
            // A task that has ended has already reported why.
            Some(reading) => drop(reading.questions.send(question)),
            None => self.question = Some(question),
        }
    }

    pub(super) fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
    }

    pub(super) fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    /// The Kafka error that is being retried.
    pub(super) fn kafka_error(&self) -> Option<&str> {
        self.kafka.reason()
    }

    /// The Kafka, registry or catalog error that is being retried.
    pub(super) fn error(&self) -> Option<String> {
        let kafka = self.kafka_error().map(str::to_owned);
        kafka.or_else(|| self.mapping.reason())
    }

    /// The last known end offset of the partition.
    pub(super) fn end_offset(&mut self) -> Option<i64> {
        // The offsets of a merged chain are not those of a partition.
        self.ledger
            .is_none()
            .then(|| self.log_end.offset(&self.reader))?
    }

    /// Stops and awaits the reader's tasks.
    pub(super) async fn stop(&mut self) {
        if let Some(reading) = self.reading.take() {
            drop((reading.stop, reading.resolved));
            self.mapper = reading.task.await.ok();
        }
        self.log_end.end().await;
    }

    /// Closes the Kafka client of a stopped reader, and returns the mapper for the next epoch.
    pub(super) async fn close(self) -> Option<RecordMapper> {
        if let Ok(reader) = Arc::try_unwrap(self.reader) {
            reader.close().await;
        }
        self.mapper
    }
}

/// Nothing would be read any more, and nobody would be told.
fn lost_mapper() -> Failure {
    let message = "the task that resolves the lane's records failed".to_owned();
    Failure::definite(StopKind::Internal, message)
}
