//! Writes the rows of complete copies, a few chunks at a time.

use walbraid_debezium::SnapshotMark;
use walbraid_kafka::table_sync::{Chunk, ChunkReader, Fetched};
use walbraid_reader::error::Failure;
use walbraid_schemas::table_sync::Id;

use super::due::{BATCH_TABLES, DueCopies, DueCopy, list_rows, open_chunks, prepare_outputs};
use super::sweep::KeySweep;
use super::{find_copy, find_request};
use crate::listing::finish_copy;
use crate::turns::TurnDeadline;
use crate::writer::ExportWriter;

/// The rows of copies that became due together.
pub(super) struct RowExporter {
    due: DueCopies,
    /// The ends of the snapshot topic's partitions at that time.
    ends: Vec<i64>,
    sweep: Option<Box<KeySweep>>,
    /// Opened after the last sweep.
    reader: Option<ChunkReader>,
    finished_tables: usize,
    is_first_chunk: bool,
}

impl RowExporter {
    pub(super) fn new(due: DueCopies, ends: Vec<i64>) -> Self {
        Self {
            due,
            ends,
            sweep: None,
            reader: None,
            finished_tables: 0,
            is_first_chunk: true,
        }
    }

    pub(super) fn has_copy(&self, id: Id) -> bool {
        self.due.contains_key(&id)
    }

    /// Writes chunks until the deadline, and commits them. Returns whether all are written.
    pub(super) async fn write_until(
        &mut self,
        writer: &mut ExportWriter<'_>,
        deadline: TurnDeadline<'_>,
    ) -> Result<bool, Failure> {
        // Since the last call, a table may have gone, or need a later snapshot.
        self.due
            .retain(|_, one| find_request(&writer.state, &one.table) == Some(one.request));
        while !self.due.is_empty() && !deadline.is_reached() {
            if self.reader.is_some() {
                self.write_next_chunk(writer).await?;
            } else {
                Box::pin(self.sweep_until(writer, deadline)).await?;
            }
        }
        writer.clear_stop();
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

    /// Deletes stale keys, and opens the reader of the rows once there are no more.
    async fn sweep_until(
        &mut self,
        writer: &mut ExportWriter<'_>,
        deadline: TurnDeadline<'_>,
    ) -> Result<(), Failure> {
        if self.sweep.is_none() {
            self.sweep = KeySweep::open(writer, &mut self.due, &self.ends).await?;
        }
        let Some(sweep) = &mut self.sweep else {
            let manifests = Vec::from_iter(self.due.values().map(|one| &one.manifest));
            self.reader = Some(open_chunks(writer.config, &manifests, &self.ends).await?);
            return Ok(());
        };
        if sweep.advance(writer, &mut self.due, deadline).await? {
            self.sweep = None;
        }
        Ok(())
    }

    async fn write_next_chunk(&mut self, writer: &mut ExportWriter<'_>) -> Result<(), Failure> {
        let Some(reader) = &mut self.reader else {
            return Ok(());
        };
        let (due, state) = (&self.due, &writer.state);
        let is_wanted = |id: Id, number: u64| {
            let copy = due.get(&id).and_then(|one| find_copy(state, &one.table));
            copy.is_some_and(|copy| !copy.has_chunk(number))
        };
        let fetched = reader.next(|one| is_wanted(one.copy, one.number)).await?;
        let Fetched::Chunk(chunk) = fetched else {
            for (_, lost) in self
                .due
                .extract_if(|_, one| reader.has_passed(&one.manifest))
            {
                lost.replace_expired(&mut writer.state);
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
        prepare_outputs(writer, batch).await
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
    let mut source = due.describe_source(writer);
    let output = due.output.as_mut().expect("the copy was in a batch");
    let mut rows = find_copy(&writer.state, &due.table).map_or(0, |copy| copy.rows);
    let number = chunk.header.number;
    let split = find_copy(&writer.state, &due.table).and_then(|one| one.split_chunks.get(&number));
    let committed = split.copied().unwrap_or_default();
    let rows_before = rows;
    for (index, line) in list_rows(chunk).enumerate().skip(committed) {
        if writer.is_chunk_split_due() {
            if let Some(copy) = &mut writer.state.change_table(&due.table).copy {
                copy.split_chunks.insert(number, index);
                copy.rows = rows;
            }
            writer.clear_stop();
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
    let is_complete = state
        .as_ref()
        .is_none_or(|copy| copy.count_chunks() >= due.manifest.chunks);
    if is_complete {
        finish_copy(&mut writer.state, &due.table);
    }
    Ok(is_complete)
}
