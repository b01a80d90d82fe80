//! Deletes the keys that a table's topic has and its copy lacks, before the copy's rows.
//!
//! The table is parked at its snapshot, so its topic gets no other events meanwhile. The deletes
//! come first, because a stale row can block a new one in a reader's unique index. A sweep stores
//! nothing until it ends. After a restart it begins again, and finds its own deletes in the topic.

mod keys;
mod table;
mod topics;

use std::collections::{BTreeSet, HashMap};

use walbraid_debezium::EventBuffer;
use walbraid_kafka::table_sync::{ChunkReader, Fetched};
use walbraid_reader::error::Failure;
use walbraid_schemas::table_sync::Id;

use self::keys::CopiedKeys;
use self::table::{SweptTable, TopicScan};
use self::topics::SweepClients;
use super::due::{BATCH_TABLES, DueCopies, list_rows, open_chunks, prepare_outputs};
use crate::event_output::TableOutput;
use crate::listing::finish_copy;
use crate::turns::TurnDeadline;
use crate::writer::ExportWriter;

/// The sweep of a batch of tables.
pub(super) struct KeySweep {
    clients: SweepClients,
    tables: Vec<SweptTable>,
    /// The ends of the snapshot topic's partitions.
    chunk_ends: Vec<i64>,
    keys: CopiedKeys,
    step: SweepStep,
}

/// The steps of one pass, which covers as many keys as fit into memory.
enum SweepStep {
    Start,
    /// Collects the keys of the copies' rows.
    Rows {
        reader: Box<ChunkReader>,
        /// The chunks that have been read of each unfinished copy.
        chunks: HashMap<Id, BTreeSet<u64>>,
    },
    /// Compares the topic of the table with this index.
    Topic {
        index: usize,
        scan: Option<Box<TopicScan>>,
    },
}

impl KeySweep {
    /// A sweep for some of the copies that need one, if there are any.
    pub(super) async fn open(
        writer: &mut ExportWriter<'_>,
        due: &mut DueCopies,
        chunk_ends: &[i64],
    ) -> Result<Option<Box<Self>>, Failure> {
        let mut batch = Vec::from_iter(due.values_mut().filter(|one| one.needs_sweep(writer)));
        if batch.is_empty() {
            return Ok(None);
        }
        batch.sort_by_key(|one| one.manifest.spans.first().map(|span| span.first));
        batch.truncate(BATCH_TABLES);
        prepare_outputs(writer, batch).await?;
        let clients = SweepClients::open(writer.config)?;
        let mut tables = Vec::new();
        let mut rows = 0;
        for copy in due.values_mut() {
            if let Some(encoder) = copy.output.take().and_then(TableOutput::into_encoder) {
                let offsets = clients.read_offsets(encoder.topic()).await?;
                let table = SweptTable::new(writer, copy, encoder, offsets);
                rows += if table.has_keys() {
                    copy.manifest.rows
                } else {
                    0
                };
                tables.push(table);
            }
        }
        Ok(Some(Box::new(Self {
            clients,
            tables,
            chunk_ends: chunk_ends.to_vec(),
            keys: CopiedKeys::new(rows),
            step: SweepStep::Start,
        })))
    }

    /// Does some work, at most until the deadline. Returns whether this sweep has ended. It ends
    /// without a result if one of its copies is given up.
    pub(super) async fn advance(
        &mut self,
        writer: &mut ExportWriter<'_>,
        due: &mut DueCopies,
        deadline: TurnDeadline<'_>,
    ) -> Result<bool, Failure> {
        if self.tables.iter().any(|one| !due.contains_key(&one.id)) {
            return Ok(true);
        }
        match &mut self.step {
            SweepStep::Start => {
                let keyed = self.tables.iter().filter(|one| one.has_keys());
                let mut ids = Vec::from_iter(keyed.map(|one| one.id));
                ids.retain(|id| due[id].manifest.chunks > 0);
                let manifests = Vec::from_iter(ids.iter().map(|id| &due[id].manifest));
                let reader = open_chunks(writer.config, &manifests, &self.chunk_ends).await?;
                let chunks = ids.into_iter().map(|id| (id, BTreeSet::new())).collect();
                self.step = SweepStep::Rows {
                    reader: Box::new(reader),
                    chunks,
                };
            }
            SweepStep::Rows { chunks, .. } if chunks.is_empty() => {
                self.keys.sort();
                self.step = SweepStep::Topic {
                    index: 0,
                    scan: None,
                };
            }
            SweepStep::Rows { .. } => self.read_chunk(writer, due).await?,
            SweepStep::Topic { index, scan } if *index < self.tables.len() => {
                let table = &mut self.tables[*index];
                let running = scan.get_or_insert_with(|| Box::new(table.open_scan(&self.clients)));
                if !table.has_keys() || running.advance(writer, table, &self.keys, deadline).await?
                {
                    *scan = None;
                    *index += 1;
                }
            }
            SweepStep::Topic { .. } => {
                self.step = SweepStep::Start;
                if !self.keys.begin_next_pass() {
                    self.store_outcomes(writer, due).await?;
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn read_chunk(
        &mut self,
        writer: &mut ExportWriter<'_>,
        due: &mut DueCopies,
    ) -> Result<(), Failure> {
        let SweepStep::Rows { reader, chunks } = &mut self.step else {
            return Ok(());
        };
        let fetched = reader.next(|one| {
            chunks
                .get(&one.copy)
                .is_some_and(|read| !read.contains(&one.number))
        });
        let Fetched::Chunk(chunk) = fetched.await? else {
            for (_, lost) in due
                .extract_if(|id, one| chunks.contains_key(id) && reader.has_passed(&one.manifest))
            {
                lost.replace_expired(&mut writer.state);
            }
            return Ok(());
        };
        let id = chunk.header.copy;
        let mut buffer = EventBuffer::default();
        for table in self.tables.iter().filter(|one| one.id == id) {
            for line in list_rows(&chunk) {
                writer.metrics.compared_keys.inc();
                self.keys.add(id, table.encode_key(line, &mut buffer)?);
            }
        }
        let read = chunks.entry(id).or_default();
        read.insert(chunk.header.number);
        if read.len() as u64 >= due[&id].manifest.chunks {
            chunks.remove(&id);
        }
        Ok(())
    }

    async fn store_outcomes(
        &mut self,
        writer: &mut ExportWriter<'_>,
        due: &mut DueCopies,
    ) -> Result<(), Failure> {
        for table in std::mem::take(&mut self.tables) {
            if writer.is_open() {
                writer.commit().await?;
            }
            let id = table.id;
            let name = &due[&id].table;
            let outcome = table.finish(writer, name, &self.clients).await?;
            if let Some(copy) = &mut writer.state.change_table(name).copy {
                copy.sweep = Some(outcome);
            }
            if due[&id].manifest.chunks == 0 {
                finish_copy(&mut writer.state, name);
                due.remove(&id);
            }
        }
        Ok(())
    }
}
