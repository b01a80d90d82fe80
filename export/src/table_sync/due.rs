//! The complete copies whose rows come next, and the reading of their chunks.

use std::collections::HashMap;
use std::sync::Arc;

use walbraid_debezium::EventSource;
use walbraid_kafka::table_sync::{Chunk, ChunkReader};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table_sync::{Id, Manifest, TableCopy};

use super::request_again;
use crate::clock::read_clock_us;
use crate::config::ExportConfig;
use crate::event_output::TableOutput;
use crate::state::{CopyState, ExportState};
use crate::writer::ExportWriter;

/// The number of tables whose topics and schemas are prepared together.
pub(super) const BATCH_TABLES: usize = 100;

/// The unfinished copies, by id.
pub(super) type DueCopies = HashMap<Id, DueCopy>;

/// A complete copy that is being exported.
pub(super) struct DueCopy {
    pub(super) table: TableName,
    pub(super) request: Id,
    pub(super) copy: TableCopy,
    pub(super) manifest: Manifest,
    /// Built shortly before the first row.
    pub(super) output: Option<TableOutput>,
}

impl DueCopy {
    /// Whether stale keys must be deleted before the first row. An empty table gets no topic only
    /// for that.
    pub(super) fn needs_sweep(&self, writer: &ExportWriter<'_>) -> bool {
        let entry = &writer.state.tables()[&self.table];
        let has_past = entry.has_events || entry.topic_id.is_some() || entry.mark.is_some();
        entry.copy.as_ref().is_some_and(CopyState::awaits_sweep)
            && (has_past || self.manifest.chunks > 0)
            && !writer.config.is_outbox(&self.table)
    }

    /// The `source` of the copy's events.
    pub(super) fn describe_source(&self, writer: &ExportWriter<'_>) -> EventSource {
        let mut source = EventSource::default();
        source.commit_lsn = self.copy.lsn;
        source.now_us = read_clock_us();
        source.commit_time_us = source.now_us;
        if writer.config.events.has_change_positions {
            source.previous_end_lsn = self.copy.lsn;
        }
        source
    }

    /// Requests another copy, because Kafka has deleted chunks of this one.
    pub(super) fn replace_expired(&self, state: &mut ExportState) {
        tracing::warn!(
            event = "export_copy_expired",
            "the copy of table {} has expired before it was exported",
            self.table
        );
        request_again(state, &self.table).expired_copies += 1;
    }
}

/// Builds the encoders of these copies.
pub(super) async fn prepare_outputs(
    writer: &mut ExportWriter<'_>,
    batch: Vec<&mut DueCopy>,
) -> Result<(), Failure> {
    // The requests can outlast a Kafka transaction.
    if writer.is_open() {
        writer.commit().await?;
    }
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

/// A reader at the first chunk of these copies. Other partitions are read from their `ends`.
pub(super) async fn open_chunks(
    config: &ExportConfig,
    manifests: &[&Manifest],
    ends: &[i64],
) -> Result<ChunkReader, Failure> {
    let mut offsets = ends.to_vec();
    for span in manifests.iter().flat_map(|one| &one.spans) {
        if let Some(offset) = offsets.get_mut(span.partition as usize) {
            *offset = span.first.min(*offset);
        }
    }
    let properties = &config.kafka.properties;
    Ok(ChunkReader::open_with(&config.side_topics(), &offsets, properties).await?)
}

/// The rows of a chunk, in COPY's text format.
pub(super) fn list_rows(chunk: &Chunk) -> impl Iterator<Item = &[u8]> {
    let lines = chunk.data.strip_suffix(b"\n").unwrap_or(&chunk.data);
    lines.split(|byte| *byte == b'\n')
}
