//! Writes events and the export's state in Kafka transactions.
//!
//! Invariant: a commit holds whole publisher transactions, and the progress after the last of them.
//! The exception is a transaction that would outlast Kafka's timeout. It is split, and the progress
//! says how many of its changes to drop when it is read again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use walbraid_debezium::{
    EncodeError, EventBuffer, EventSource, RowChange, TableEncoder, TransactionEncoder,
};
use walbraid_reader::error::Failure;
use walbraid_reader::log::transactions::Piece;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Change, Lsn, Part, Stop, StopKind, Table, TableRef};

use crate::config::ExportConfig;
use crate::encoders::EncoderFactory;
use crate::listing::note_alias;
use crate::metrics::ExportMetrics;
use crate::producer::TransactionalProducer;
use crate::read_back::read_back_events;
use crate::state::{ExportState, SplitTransaction};

/// The cache of tables is emptied between transactions when it has this many definitions.
const TABLES_MAX: usize = 10_000;

/// A table definition with its encoder.
pub(crate) struct TableOutput {
    table: Arc<Table>,
    facts: TableFacts,
    encoder: TableEncoder,
    /// Whether an event of this encoder has been read back.
    is_checked: bool,
}

/// A table definition that changes refer to.
struct StreamTable {
    name: TableName,
    is_included: bool,
    /// Changes that commit below this LSN are dropped.
    copied_lsn: Lsn,
    /// Whether the inventory may know the table under another name.
    may_be_alias: bool,
    /// Built at the first change that is exported.
    output: Option<Box<TableOutput>>,
}

/// The publisher transaction that is being written.
#[derive(Default)]
struct OpenTransaction {
    source: EventSource,
    /// The changes that have been taken, whether or not they gave events.
    changes: u64,
    /// The events of this many changes were committed earlier. They are encoded only to be counted.
    committed_changes: u64,
    has_begun: bool,
    /// It precedes the start of the export, which the topic had not reached at the time.
    is_early: bool,
}

/// The part of the writer that turns one change into records.
struct EventOutput<'a> {
    producer: &'a TransactionalProducer,
    factory: EncoderFactory<'a>,
    buffer: EventBuffer,
    metadata: Option<TransactionEncoder>,
    uncommitted_events: u64,
}

/// The output of one exporter.
pub(crate) struct ExportWriter<'a> {
    pub(crate) state: ExportState,
    config: &'a ExportConfig,
    metrics: &'a ExportMetrics,
    output: EventOutput<'a>,
    tables: HashMap<TableRef, StreamTable>,
    open: OpenTransaction,
    uncommitted_transactions: u64,
    committed_at: Instant,
}

impl<'a> ExportWriter<'a> {
    pub(crate) async fn new(
        config: &'a ExportConfig,
        metrics: &'a ExportMetrics,
        producer: &'a TransactionalProducer,
        state: ExportState,
    ) -> Result<Self, Failure> {
        count_tables(metrics, &state);
        let mut factory = EncoderFactory::new(config, &state)?;
        let output = EventOutput {
            metadata: factory.build_transaction_encoder().await?,
            producer,
            factory,
            buffer: EventBuffer::default(),
            uncommitted_events: 0,
        };
        Ok(Self {
            state,
            config,
            metrics,
            output,
            tables: HashMap::new(),
            open: OpenTransaction::default(),
            uncommitted_transactions: 0,
            committed_at: Instant::now(),
        })
    }

    /// Whether a Kafka transaction is open.
    pub(crate) fn is_open(&self) -> bool {
        self.output.producer.open_time().is_some()
    }

    /// The time since the last commit.
    pub(crate) fn uncommitted_time(&self) -> Duration {
        self.committed_at.elapsed()
    }

    /// Starts the transaction that `commit` completes.
    pub(crate) fn begin_transaction(&mut self, commit: &Part) {
        if self.tables.len() >= TABLES_MAX {
            self.tables.clear();
        }
        let progress = self.state.progress.as_ref();
        let split = progress.and_then(|progress| progress.split);
        let split = split.filter(|split| split.commit_lsn == commit.commit_lsn);
        let is_early = progress.is_some_and(|progress| commit.commit_lsn < progress.start_lsn);
        let previous_end_lsn = self
            .open
            .source
            .end_lsn
            .max(self.open.source.previous_end_lsn);
        self.open = OpenTransaction::default();
        self.open.is_early = is_early;
        self.open.committed_changes = split.map_or(0, |split| split.changes);
        let source = &mut self.open.source;
        (source.xid, source.commit_lsn) = (commit.xid, commit.commit_lsn);
        (source.previous_end_lsn, source.commit_time_us) =
            (previous_end_lsn, commit.commit_time_us);
        source.origin.clone_from(&commit.origin);
    }

    /// Writes the changes of the transaction's next piece.
    pub(crate) async fn write_piece(&mut self, piece: &Piece) -> Result<(), Failure> {
        self.open.source.now_us = read_clock_us();
        for change in &piece.part.changes {
            let (tables, change) = match change {
                Change::Insert { table, new } => (one(table), RowChange::Insert { new }),
                Change::Update { table, old, new } => {
                    let old = old.as_ref();
                    (one(table), RowChange::Update { old, new })
                }
                Change::Delete { table, old } => (one(table), RowChange::Delete { old }),
                Change::Truncate { tables, .. } if self.config.events.has_truncates => {
                    (&tables[..], RowChange::Truncate)
                }
                Change::Truncate { .. } => (&[][..], RowChange::Truncate),
                // Producers with different settings write different messages.
                Change::Message { .. } => continue,
            };
            for index in tables {
                self.write_change(piece, *index as usize, change).await?;
            }
            self.open.changes += 1;
        }
        Ok(())
    }

    async fn write_change(
        &mut self,
        piece: &Piece,
        index: usize,
        change: RowChange<'_>,
    ) -> Result<(), Failure> {
        let (reference, table) = (piece.part.tables.get(index).zip(piece.tables.get(index)))
            .ok_or_else(|| {
                let message = format!("a change at {} has no table", piece.part.commit_lsn);
                Failure::definite(StopKind::Undecodable, message)
            })?;
        let (state, open) = (&mut self.state, &mut self.open);
        let known = self.tables.entry(*reference).or_insert_with(|| {
            let name = TableName::new(&table.schema, &table.name);
            StreamTable {
                is_included: self.config.includes(&name),
                copied_lsn: state
                    .tables()
                    .get(&name)
                    .map_or(Lsn::INVALID, |one| one.copied_lsn),
                may_be_alias: true,
                output: None,
                name,
            }
        });
        if !known.is_included || open.is_early || open.source.commit_lsn < known.copied_lsn {
            return Ok(());
        }
        let output = match &mut known.output {
            Some(output) => output,
            None => {
                let facts = Box::pin(self.output.factory.find_facts(reference.schema_id, table));
                let facts = facts.await?;
                let built = Box::pin(self.output.build(state, Arc::clone(table), facts)).await?;
                known.output.insert(Box::new(built))
            }
        };
        if known.may_be_alias {
            let (oid, lsn) = (output.facts.oid, open.source.commit_lsn);
            known.may_be_alias = note_alias(state, (oid, &known.name), lsn);
        }
        let is_new = open.changes >= open.committed_changes;
        if !std::mem::replace(&mut open.has_begun, true) {
            let begin = TransactionEncoder::begin;
            self.output
                .write_metadata(&open.source, begin, is_new)
                .await?;
        }
        self.output
            .write_row(state, output, change, &open.source, is_new)
            .await
    }

    /// Ends the transaction. The caller records the position after it before the next commit.
    pub(crate) async fn end_transaction(&mut self, end_lsn: Lsn) -> Result<(), Failure> {
        self.open.source.end_lsn = end_lsn;
        if self.open.has_begun {
            let end = TransactionEncoder::end;
            self.output
                .write_metadata(&self.open.source, end, true)
                .await?;
            self.uncommitted_transactions += 1;
        }
        if let Some(progress) = &mut self.state.progress {
            progress.commit_time_us = self.open.source.commit_time_us;
            progress.split.take_if(|split| split.commit_lsn < end_lsn);
        }
        Ok(())
    }

    /// Whether the open transaction must be committed to stay within Kafka's timeout.
    pub(crate) fn is_split_due(&self) -> bool {
        self.output
            .producer
            .open_time()
            .is_some_and(|time| time >= self.config.transaction_timeout * 3 / 4)
    }

    /// Commits the written part of the open transaction.
    pub(crate) async fn split_transaction(&mut self) -> Result<(), Failure> {
        let (commit_lsn, changes) = (self.open.source.commit_lsn, self.open.changes);
        if self.open.committed_changes == 0 {
            tracing::warn!(
                event = "export_transaction_split",
                hint = "Raise \"export.transaction_timeout_ms\" and the brokers' \
                        transaction.max.timeout.ms to keep such a transaction whole.",
                "the transaction at {commit_lsn} outlasts a Kafka transaction, so readers get it \
                 in parts"
            );
        }
        self.open.committed_changes = self.open.committed_changes.max(changes);
        if let Some(progress) = &mut self.state.progress {
            let changes = self.open.committed_changes;
            progress.split = Some(SplitTransaction {
                commit_lsn,
                changes,
            });
        }
        self.metrics.splits.inc();
        self.commit().await
    }

    /// An encoder for the rows of a copy.
    pub(crate) async fn prepare_copy(
        &mut self,
        table: &Table,
        facts: &TableFacts,
    ) -> Result<TableOutput, Failure> {
        let table = Arc::new(table.clone());
        self.output
            .build(&mut self.state, table, facts.clone())
            .await
    }

    /// Writes one row of a copy.
    pub(crate) async fn write_existing_row(
        &mut self,
        output: &mut TableOutput,
        line: &[u8],
        source: &EventSource,
    ) -> Result<(), Failure> {
        let row = RowChange::Read { line };
        self.output
            .write_row(&mut self.state, output, row, source, true)
            .await
    }

    /// Drops a table's changes that commit below `lsn`, because its existing rows include them.
    pub(crate) fn set_copied_lsn(&mut self, name: &TableName, lsn: Lsn) {
        self.state.change_table(name).copied_lsn = lsn;
        for table in self.tables.values_mut().filter(|one| one.name == *name) {
            table.copied_lsn = lsn;
        }
    }

    /// Fails, after committing the marks, if the registry has lost the export's schemas. Call it
    /// only directly after a commit.
    pub(crate) async fn watch_registry(&mut self) -> Result<(), Failure> {
        let watched = self.output.factory.watch_registry(&mut self.state).await;
        if watched.is_err() {
            self.commit().await?;
        }
        watched
    }

    /// Compares the table topics with the state. If one has gone, the session must end.
    pub(crate) async fn compare_topics(&mut self) -> Result<bool, Failure> {
        self.output
            .factory
            .topics
            .compare_all(&mut self.state)
            .await
    }

    /// Commits the written events together with the state.
    pub(crate) async fn commit(&mut self) -> Result<(), Failure> {
        let has_table_changes = self.state.has_changes();
        self.output
            .producer
            .commit(&self.state.take_changes())
            .await?;
        self.committed_at = Instant::now();
        let (metrics, transactions) = (self.metrics, self.uncommitted_transactions);
        metrics.commits.inc();
        metrics
            .events
            .inc_by(std::mem::take(&mut self.output.uncommitted_events));
        metrics
            .transactions
            .inc_by(std::mem::take(&mut self.uncommitted_transactions));
        if let Some(progress) = &self.state.progress {
            let lag_us = (read_clock_us() - progress.commit_time_us).max(0);
            metrics
                .exported_lsn
                .set(progress.exported_lsn.0.cast_signed());
            metrics.lag_seconds.set(if transactions > 0 {
                lag_us as f64 / 1e6
            } else {
                0.0
            });
        }
        if has_table_changes {
            count_tables(metrics, &self.state);
        }
        Ok(())
    }

    /// Discards the events since the last commit, which must all be of the open transaction.
    pub(crate) async fn abort(&mut self) -> Result<(), Failure> {
        self.output.uncommitted_events = 0;
        self.output.producer.abort().await
    }
}

impl EventOutput<'_> {
    async fn build(
        &mut self,
        state: &mut ExportState,
        table: Arc<Table>,
        facts: TableFacts,
    ) -> Result<TableOutput, Failure> {
        Ok(TableOutput {
            encoder: self
                .factory
                .build_table_encoder(state, &table, &facts)
                .await?,
            table,
            facts,
            is_checked: false,
        })
    }

    async fn write_row(
        &mut self,
        state: &mut ExportState,
        output: &mut TableOutput,
        change: RowChange<'_>,
        source: &EventSource,
        is_new: bool,
    ) -> Result<(), Failure> {
        let is_change = !matches!(change, RowChange::Read { .. });
        loop {
            self.buffer.clear();
            let metadata = self.metadata.as_mut().filter(|_| is_change);
            let column = match output
                .encoder
                .encode(change, source, metadata, &mut self.buffer)
            {
                Ok(()) => break,
                Err(EncodeError::Refused(stop)) => return Err(Failure::Definite(stop)),
                Err(EncodeError::NullInRequired { column }) => column,
            };
            let before = output.facts.clone();
            output.facts.allow_null(&column);
            if output.facts == before {
                return Err(Failure::Definite(null_in_key(&output.table, &column)));
            }
            let encoder = self
                .factory
                .build_table_encoder(state, &output.table, &output.facts);
            (output.encoder, output.is_checked) = (Box::pin(encoder).await?, false);
        }
        if !std::mem::replace(&mut output.is_checked, true) {
            read_back_events(&output.encoder, &self.buffer).map_err(Failure::Definite)?;
        }
        if is_new {
            self.uncommitted_events += self.buffer.len() as u64;
            self.producer
                .send(output.encoder.topic(), &self.buffer)
                .await?;
        }
        Ok(())
    }

    async fn write_metadata(
        &mut self,
        source: &EventSource,
        encode: fn(&mut TransactionEncoder, &EventSource, &mut EventBuffer),
        is_new: bool,
    ) -> Result<(), Failure> {
        let Some(metadata) = &mut self.metadata else {
            return Ok(());
        };
        self.buffer.clear();
        encode(metadata, source, &mut self.buffer);
        if is_new {
            self.producer.send(metadata.topic(), &self.buffer).await?;
        }
        Ok(())
    }
}

fn count_tables(metrics: &ExportMetrics, state: &ExportState) {
    let tables = || state.tables().values();
    let pending = tables().filter(|one| one.copy.is_some()).count();
    let marked = tables().filter(|one| one.mark.is_some()).count();
    metrics.tables_pending.set(pending as i64);
    metrics.tables_marked.set(marked as i64);
}

fn one(index: &u32) -> &[u32] {
    std::slice::from_ref(index)
}

fn null_in_key(table: &Table, column: &str) -> Stop {
    let name = TableName::new(&table.schema, &table.name);
    let message = format!("cannot export table {name}: required column \"{column}\" is NULL");
    Stop::new(StopKind::Undecodable, message)
        .hint("Choose another key with \"export.key_columns\".")
}

/// The current time, in microseconds since 1970.
pub(crate) fn read_clock_us() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(0, |time| time.as_micros() as i64)
}
