//! Writes the rows of complete copies, a few chunks at a time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use walbraid_debezium::{EventSource, SnapshotMark};
use walbraid_kafka::snapshot::{Chunk, ChunkReader, Fetched};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::snapshot::{Id, Manifest, TableCopy};

use super::{find_copy, find_request, request_again};
use crate::clock::read_clock_us;
use crate::event_output::TableOutput;
use crate::writer::ExportWriter;

/// The number of tables whose topics and schemas are prepared together.
const BATCH_TABLES: usize = 100;

/// A complete copy that is being exported.
pub(super) struct DueCopy {
    pub(super) table: TableName,
    pub(super) request: Id,
    pub(super) copy: TableCopy,
    pub(super) manifest: Manifest,
    /// Built shortly before the first row.
    pub(super) output: Option<TableOutput>,
}

/// The rows that are due at one place of the stream.
pub(crate) struct RowExporter {
    reader: ChunkReader,
    /// The unfinished copies, by id.
    due: HashMap<Id, DueCopy>,
    finished_tables: usize,
    is_first_chunk: bool,
}

impl RowExporter {
    pub(super) fn new(reader: ChunkReader, due: HashMap<Id, DueCopy>) -> Self {
        Self {
            reader,
            due,
            finished_tables: 0,
            is_first_chunk: true,
        }
    }

    /// Writes chunks until the deadline, and commits them. Returns whether all are written.
    pub(crate) async fn write_until(
        &mut self,
        writer: &mut ExportWriter<'_>,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        // Since the last call, a table may have gone, or need a later snapshot.
        self.due
            .retain(|_, one| find_request(&writer.state, &one.table) == Some(one.request));
        while !self.due.is_empty() && Instant::now() < deadline {
            self.write_next_chunk(writer).await?;
        }
        writer.state.clear_stop();
        writer.commit().await?;
        if self.due.is_empty() && self.finished_tables > 0 {
            tracing::info!(
                event = "export_copies_done",
                "exported the existing rows of {} table(s)",
                self.finished_tables
            );
        }
        Ok(self.due.is_empty())
    }

    async fn write_next_chunk(&mut self, writer: &mut ExportWriter<'_>) -> Result<(), Failure> {
        let (due, state) = (&self.due, &writer.state);
        let is_wanted = |id: Id, number: u64| {
            let copy = due.get(&id).and_then(|one| find_copy(state, &one.table));
            copy.is_some_and(|copy| !copy.has_chunk(number))
        };
        let fetched = self
            .reader
            .next(|one| is_wanted(one.copy, one.number))
            .await?;
        let Fetched::Chunk(chunk) = fetched else {
            for (_, lost) in self
                .due
                .extract_if(|_, one| self.reader.has_passed(&one.manifest))
            {
                tracing::warn!(
                    event = "export_copy_expired",
                    "the copy of table {} has expired before it was exported",
                    lost.table
                );
                request_again(&mut writer.state, &lost.table).expired_copies += 1;
            }
            return Ok(());
        };
        let id = chunk.header.copy;
        if self.due.get(&id).is_some_and(|one| one.output.is_none()) {
            self.prepare_batch(writer, id).await?;
        }
        let place = (
            std::mem::take(&mut self.is_first_chunk),
            self.due.len() == 1,
        );
        if let Some(copy) = self.due.get_mut(&id)
            && write_chunk(writer, copy, &chunk, place).await?
        {
            self.due.remove(&id);
            self.finished_tables += 1;
        }
        Ok(())
    }

    /// Builds the encoders of this copy and of those that follow it in its partition.
    async fn prepare_batch(
        &mut self,
        writer: &mut ExportWriter<'_>,
        id: Id,
    ) -> Result<(), Failure> {
        // The requests can outlast a Kafka transaction.
        if writer.is_open() {
            writer.commit().await?;
        }
        let start = |one: &DueCopy| {
            one.manifest
                .spans
                .first()
                .map(|span| (span.partition, span.first))
        };
        let own = self.due.get(&id).and_then(start);
        let mut batch = Vec::from_iter(self.due.values_mut().filter(|one| one.output.is_none()));
        batch.sort_by_key(|one| (one.copy.id != id, start(one) < own, start(one)));
        batch.truncate(BATCH_TABLES);
        let definitions = Vec::from_iter(batch.iter().map(|one| {
            let facts = one.copy.facts.as_deref().cloned().unwrap_or_default();
            (Arc::new(one.copy.definition.clone()), facts)
        }));
        let outputs = writer.prepare_copies(definitions).await?;
        for (copy, output) in batch.into_iter().zip(outputs) {
            copy.output = Some(output);
        }
        Ok(())
    }
}

/// Returns whether the chunk completes its copy. A chunk that could outlast a Kafka transaction is
/// committed in parts.
async fn write_chunk(
    writer: &mut ExportWriter<'_>,
    due: &mut DueCopy,
    chunk: &Chunk,
    (is_first_chunk, is_last_table): (bool, bool),
) -> Result<bool, Failure> {
    let output = due.output.as_mut().expect("the copy was in a batch");
    let mut rows = find_copy(&writer.state, &due.table).map_or(0, |copy| copy.rows);
    let (mut source, now_us) = (EventSource::default(), read_clock_us());
    (source.commit_lsn, source.commit_time_us, source.now_us) = (due.copy.lsn, now_us, now_us);
    let lines = chunk.data.strip_suffix(b"\n").unwrap_or(&chunk.data);
    let number = chunk.header.number;
    let split = find_copy(&writer.state, &due.table).and_then(|one| one.split_chunks.get(&number));
    let committed = split.copied().unwrap_or_default();
    let rows_before = rows;
    for (index, line) in lines
        .split(|byte| *byte == b'\n')
        .enumerate()
        .skip(committed)
    {
        if writer.is_chunk_split_due() {
            if let Some(copy) = &mut writer.state.change_table(&due.table).copy {
                copy.split_chunks.insert(number, index);
                copy.rows = rows;
            }
            if let Some(progress) = &mut writer.state.progress {
                progress.note_split_chunk();
            }
            writer.state.clear_stop();
            Box::pin(writer.commit()).await?;
        }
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
    writer.metrics.existing_rows.inc_by(rows - rows_before);
    let state = &mut writer.state.change_table(&due.table).copy;
    if let Some(copy) = state {
        copy.add_chunk(number);
        copy.rows = rows;
    }
    state.take_if(|copy| copy.count_chunks() >= due.manifest.chunks);
    Ok(state.is_none())
}
