//! Exports existing rows from table copies.
//!
//! The stream waits from a table's request until its copy is complete, so that it cannot pass the
//! snapshot's LSN. A table's first rows are written at once, and replace its earlier changes. Rows
//! that are exported again are written when the stream reaches that LSN.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use walbraid_debezium::{EventSource, SnapshotMark};
use walbraid_kafka::snapshot::{Chunk, ChunkReader, Control, Fetched};
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::snapshot::{Entry, FailureKind, Id, Manifest, Message, TableCopy};
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};

use crate::config::ExportConfig;
use crate::encoders::missing_facts;
use crate::metrics::ExportMetrics;
use crate::state::{CopyState, ExportState};
use crate::writer::{ExportWriter, TableOutput, read_clock_us};

const CONTROL_POLL: Duration = Duration::from_millis(200);
/// How long a copy may take to start before the log says why the export waits.
const NOTICE_DELAY: Duration = Duration::from_secs(10);
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// A complete copy that is being exported.
struct DueCopy {
    table: TableName,
    copy: TableCopy,
    manifest: Manifest,
    /// Exists from the first row to the last.
    output: Option<TableOutput>,
}

/// The export's side of the control topic and the snapshot topic.
pub(crate) struct CopyExporter<'a> {
    config: &'a ExportConfig,
    metrics: &'a ExportMetrics,
    control: Control,
    /// When the current wait began, unless it has been logged.
    waiting_since: Option<Instant>,
}

impl<'a> CopyExporter<'a> {
    pub(crate) async fn open(
        config: &'a ExportConfig,
        metrics: &'a ExportMetrics,
        incarnation: Incarnation,
    ) -> Result<Self, Failure> {
        let topics = config.side_topics();
        topics.create(&config.source_options.snapshot).await?;
        Ok(Self {
            config,
            metrics,
            control: Control::open(&topics, incarnation).await?,
            waiting_since: None,
        })
    }

    /// Asks the producer to write an inventory to the main topic.
    pub(crate) async fn request_inventory(&mut self) -> Result<(), Failure> {
        let subscriber = self.config.group();
        Ok(self.control.send(&[Message::List { subscriber }]).await?)
    }

    /// Sends the committed state's requests, and releases all others of this export.
    pub(crate) async fn send_requests(&mut self, state: &ExportState) -> Result<(), Failure> {
        let (group, ledger) = (self.config.group(), self.control.ledger());
        let own = ledger.entries().filter(|entry| entry.subscriber == group);
        let unwanted = own.filter(|one| find_request(state, &one.table) != Some(one.request));
        let mut messages = Vec::from_iter(unwanted.map(release));
        for (table, request) in list_requests(state) {
            if ledger.get(request, table).is_none() {
                self.waiting_since = Some(Instant::now());
                messages.push(Message::Request {
                    request,
                    subscriber: group.clone(),
                    table: table.clone(),
                });
            }
        }
        Ok(self.control.send(&messages).await?)
    }

    /// Waits a moment for the requested copies. Once all are complete, returns the LSN at which
    /// the next rows are due, which is 0 for a table's first rows.
    pub(crate) async fn await_copies(
        &mut self,
        writer: &mut ExportWriter<'_>,
    ) -> Result<Option<Lsn>, Failure> {
        self.send_requests(&writer.state).await?;
        let (mut due, mut is_complete) = (Lsn(u64::MAX), true);
        for (table, request) in Vec::from_iter(list_requests(&writer.state).map(to_owned)) {
            let entry = self.control.ledger().get(request, &table);
            let failure = entry.and_then(|entry| entry.failure.as_ref());
            if let Some(failure) = failure.filter(|one| one.kind != FailureKind::NotPublished) {
                let message = format!("cannot copy table {table}: {}", failure.message);
                let mut stop = Stop::new(StopKind::MissingRight, message);
                stop.hint.clone_from(&failure.hint);
                // The producer keeps trying, so the export continues once the cause is fixed.
                return Err(retry_with(stop));
            } else if failure.is_some() {
                writer.state.change_table(&table).copy = None;
            } else if let Some((copy, _)) = entry.and_then(find_complete_copy) {
                due = due.min(find_due_lsn(&writer.state, &table, copy));
            } else {
                is_complete = false;
            }
        }
        if is_complete {
            return Ok(Some(due));
        }
        if self
            .waiting_since
            .take_if(|since| since.elapsed() > NOTICE_DELAY)
            .is_some()
        {
            tracing::info!(
                event = "export_awaits_copies",
                "the export is waiting for table copies, which need a running producer and the \
                 end of the publisher's open transactions"
            );
        }
        if let Ok(read) = tokio::time::timeout(CONTROL_POLL, self.control.changed()).await {
            read?;
        }
        Ok(None)
    }

    /// Writes and commits the rows of the complete copies that are due at `reached`.
    pub(crate) async fn export_rows(
        &mut self,
        writer: &mut ExportWriter<'_>,
        reached: Lsn,
    ) -> Result<(), Failure> {
        let mut due = self.take_due_copies(writer, reached).await?;
        let (topics, tables) = (self.config.side_topics(), due.len());
        let held = self.control.snapshot_offsets(&topics).await?;
        let spans = || due.values().flat_map(|one| &one.manifest.spans);
        let first_offset = |(partition, end): (i32, i64)| {
            let own = spans().filter(|span| span.partition == partition);
            own.map(|span| span.first).min().unwrap_or(end)
        };
        let ends = (0..).zip(held.iter().map(|range| range.end));
        let mut reader =
            ChunkReader::open(&topics, &Vec::from_iter(ends.map(first_offset))).await?;
        let mut is_first_row = true;
        writer.state.clear_stop();
        while !due.is_empty() {
            let state = &writer.state;
            let is_wanted = |id: Id, number: u64| {
                let copy = due.get(&id).and_then(|one| find_copy(state, &one.table));
                copy.is_some_and(|copy| !copy.has_chunk(number))
            };
            match reader.next(|one| is_wanted(one.copy, one.number)).await? {
                Fetched::Chunk(chunk) => {
                    let place = (std::mem::take(&mut is_first_row), due.len() == 1);
                    if let Some(copy) = due.get_mut(&chunk.header.copy)
                        && self.write_chunk(writer, copy, &chunk, place).await?
                    {
                        due.remove(&chunk.header.copy);
                    }
                }
                Fetched::Idle => {
                    for (_, lost) in due.extract_if(|_, one| reader.has_passed(&one.manifest)) {
                        tracing::warn!(
                            event = "export_copy_expired",
                            "the copy of table {} has expired; requesting a new one",
                            lost.table
                        );
                        request_again(&mut writer.state, &lost.table);
                    }
                }
            }
            if writer.uncommitted_time() >= COMMIT_INTERVAL.min(self.config.transaction_timeout / 4)
            {
                writer.commit().await?;
            }
        }
        writer.commit().await?;
        if tables > 0 {
            tracing::info!(
                event = "export_copies_done",
                "exported the existing rows of {tables} table(s)"
            );
        }
        self.send_requests(&writer.state).await
    }

    /// The copies with rows, by id. Empty ones are finished here.
    async fn take_due_copies(
        &mut self,
        writer: &mut ExportWriter<'_>,
        reached: Lsn,
    ) -> Result<HashMap<Id, DueCopy>, Failure> {
        let mut due = HashMap::new();
        for (table, request) in Vec::from_iter(list_requests(&writer.state).map(to_owned)) {
            let entry = self.control.ledger().get(request, &table);
            let Some((copy, manifest)) = entry.and_then(find_complete_copy) else {
                continue;
            };
            let due_lsn = find_due_lsn(&writer.state, &table, copy);
            if due_lsn > reached {
                continue;
            }
            if copy.facts.is_none() {
                // The next start needs a copy from a producer that serves an export.
                request_again(&mut writer.state, &table);
                writer.commit().await?;
                return Err(Failure::Definite(missing_facts(&copy.definition)));
            }
            if due_lsn.is_invalid() {
                writer.set_copied_lsn(&table, copy.lsn);
            }
            let state = &mut writer.state.change_table(&table).copy;
            state.take_if(|_| manifest.chunks == 0);
            let Some(state) = state else { continue };
            if state.copy != copy.id.to_string() {
                (state.copy, state.chunks, state.rows) = (copy.id.to_string(), Vec::new(), 0);
            }
            let (copy, manifest, output) = (copy.clone(), manifest.clone(), None);
            due.insert(
                copy.id,
                DueCopy {
                    table,
                    copy,
                    manifest,
                    output,
                },
            );
        }
        Ok(due)
    }

    /// Returns whether the chunk completes its copy.
    async fn write_chunk(
        &self,
        writer: &mut ExportWriter<'_>,
        due: &mut DueCopy,
        chunk: &Chunk,
        (is_first_chunk, is_last_table): (bool, bool),
    ) -> Result<bool, Failure> {
        let output = match &mut due.output {
            Some(output) => output,
            None => {
                let facts = due.copy.facts.as_deref().cloned().unwrap_or_default();
                due.output
                    .insert(writer.prepare_copy(&due.copy.definition, &facts).await?)
            }
        };
        let mut rows = find_copy(&writer.state, &due.table).map_or(0, |copy| copy.rows);
        let (mut source, now_us) = (EventSource::default(), read_clock_us());
        (source.commit_lsn, source.commit_time_us, source.now_us) = (due.copy.lsn, now_us, now_us);
        let lines = chunk.data.strip_suffix(b"\n").unwrap_or(&chunk.data);
        for line in lines.split(|byte| *byte == b'\n') {
            rows += 1;
            source.snapshot = match (rows == 1, rows == due.manifest.rows) {
                (_, true) if is_last_table => SnapshotMark::Last,
                (_, true) => SnapshotMark::LastInTable,
                (true, _) if is_first_chunk => SnapshotMark::First,
                (true, _) => SnapshotMark::FirstInTable,
                _ => SnapshotMark::Middle,
            };
            writer.write_existing_row(output, line, &source).await?;
        }
        self.metrics.existing_rows.inc_by(chunk.header.rows);
        let state = &mut writer.state.change_table(&due.table).copy;
        if let Some(copy) = state {
            copy.add_chunk(chunk.header.number);
            copy.rows = rows;
        }
        state.take_if(|copy| copy.count_chunks() >= due.manifest.chunks);
        Ok(state.is_none())
    }
}

fn find_copy<'s>(state: &'s ExportState, table: &TableName) -> Option<&'s CopyState> {
    state.tables().get(table)?.copy.as_ref()
}

fn find_request(state: &ExportState, table: &TableName) -> Option<Id> {
    find_copy(state, table)?.request.parse().ok()
}

fn list_requests(state: &ExportState) -> impl Iterator<Item = (&TableName, Id)> {
    let tables = state.tables().iter();
    tables.filter_map(|(table, one)| Some((table, one.copy.as_ref()?.request.parse().ok()?)))
}

fn to_owned((table, request): (&TableName, Id)) -> (TableName, Id) {
    (table.clone(), request)
}

fn find_complete_copy(entry: &Entry) -> Option<(&TableCopy, &Manifest)> {
    entry.copy.as_ref().zip(entry.manifest.as_ref())
}

/// If rows of an earlier snapshot have been written, the changes since then must precede these.
fn find_due_lsn(state: &ExportState, table: &TableName, copy: &TableCopy) -> Lsn {
    let is_first = state.tables().get(table).is_some_and(|one| {
        let has_other_rows = !one.copied_lsn.is_invalid() && one.copied_lsn != copy.lsn;
        one.copy.as_ref().is_some_and(|state| state.is_first) && !has_other_rows
    });
    if is_first { Lsn::INVALID } else { copy.lsn }
}

fn request_again(state: &mut ExportState, table: &TableName) {
    let entry = state.change_table(table);
    let copy = entry.copy.take().unwrap_or_default();
    if copy.is_first && !entry.has_events {
        entry.copied_lsn = Lsn::INVALID;
    }
    entry.copy = Some(CopyState::request(copy.is_first));
}

fn release(entry: &Entry) -> Message {
    Message::Release {
        request: entry.request,
        table: entry.table.clone(),
    }
}

fn retry_with(stop: Stop) -> Failure {
    let cause = Cause::Connection;
    Failure::Transient(walbraid_reader::error::Transient { cause, stop })
}
