//! Encodes one change, and sends its records in the open Kafka transaction.

use std::sync::Arc;

use walbraid_debezium::{
    EncodeError, EventBuffer, EventSource, RowChange, TableEncoder, TransactionEncoder,
};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, StopKind, Table};

use crate::config::ExportConfig;
use crate::encoders::EncoderFactory;
use crate::producer::TransactionalProducer;
use crate::read_back::read_back_events;
use crate::state::ExportState;

/// A table definition with its encoder.
pub(crate) struct TableOutput {
    table: Arc<Table>,
    facts: TableFacts,
    encoder: TableEncoder,
    /// Whether an event of this encoder has been read back.
    is_checked: bool,
    /// How many of the factory's changed keys are known not to void the encoder.
    seen_key_changes: usize,
}

impl TableOutput {
    pub(crate) fn list_key_columns(&self) -> Vec<String> {
        self.encoder.key_columns().map(str::to_owned).collect()
    }
}

/// Turns changes into records, and sends them.
pub(crate) struct EventOutput<'a> {
    pub(crate) producer: &'a TransactionalProducer,
    pub(crate) factory: EncoderFactory<'a>,
    config: &'a ExportConfig,
    buffer: EventBuffer,
    metadata: Option<TransactionEncoder>,
    pub(crate) uncommitted_events: u64,
}

impl<'a> EventOutput<'a> {
    pub(crate) async fn new(
        config: &'a ExportConfig,
        producer: &'a TransactionalProducer,
        state: &ExportState,
    ) -> Result<Self, Failure> {
        let mut factory = EncoderFactory::new(config, state)?;
        Ok(Self {
            metadata: factory.build_transaction_encoder().await?,
            config,
            producer,
            factory,
            buffer: EventBuffer::default(),
            uncommitted_events: 0,
        })
    }

    pub(crate) async fn build(
        &mut self,
        state: &mut ExportState,
        table: Arc<Table>,
        facts: TableFacts,
    ) -> Result<TableOutput, Failure> {
        let encoder = self.factory.build_table_encoder(state, &table, &facts);
        let encoder = encoder.await?;
        Ok(self.wrap_encoder((table, facts), encoder))
    }

    /// Like [`Self::build`] for each of several different tables, but much faster.
    pub(crate) async fn build_all(
        &mut self,
        state: &mut ExportState,
        tables: Vec<(Arc<Table>, TableFacts)>,
    ) -> Result<Vec<TableOutput>, Failure> {
        let definitions = Vec::from_iter(tables.iter().map(|(table, facts)| (&**table, facts)));
        let encoders = self.factory.build_table_encoders(state, &definitions);
        let encoders = encoders.await?;
        let outputs = tables.into_iter().zip(encoders);
        Ok(Vec::from_iter(
            outputs.map(|(table, encoder)| self.wrap_encoder(table, encoder)),
        ))
    }

    /// An encoder only for [`Self::count_row`]. It creates no topic and registers no schema.
    pub(crate) fn build_counter(
        &self,
        table: Arc<Table>,
        facts: TableFacts,
    ) -> Option<TableOutput> {
        let encoder = TableEncoder::new(&table, &facts, &self.config.events).ok()?;
        Some(self.wrap_encoder((table, facts), encoder))
    }

    fn wrap_encoder(
        &self,
        (table, facts): (Arc<Table>, TableFacts),
        encoder: TableEncoder,
    ) -> TableOutput {
        TableOutput {
            table,
            facts,
            encoder,
            is_checked: false,
            seen_key_changes: self.factory.changed_keys.len(),
        }
    }

    async fn rebuild_encoder(
        &mut self,
        state: &mut ExportState,
        output: &mut TableOutput,
    ) -> Result<(), Failure> {
        let (table, facts) = (Arc::clone(&output.table), output.facts.clone());
        *output = self.build(state, table, facts).await?;
        Ok(())
    }

    /// A table can return to an earlier definition, whose encoder has the key of that time.
    async fn follow_key_changes(
        &mut self,
        state: &mut ExportState,
        output: &mut TableOutput,
    ) -> Result<(), Failure> {
        let name = TableName::new(&output.table.schema, &output.table.name);
        let changed = &self.factory.changed_keys;
        let seen = std::mem::replace(&mut output.seen_key_changes, changed.len());
        if changed.get(seen..).is_some_and(|new| new.contains(&name)) {
            self.rebuild_encoder(state, output).await?;
        }
        Ok(())
    }

    /// Counts a change's events in the transaction's metadata without sending them. The reader that
    /// writes the change reports a refusal.
    pub(crate) fn count_row(
        &mut self,
        output: &mut TableOutput,
        change: RowChange<'_>,
        source: &EventSource,
    ) {
        loop {
            self.buffer.clear();
            let (encoder, metadata) = (&mut output.encoder, self.metadata.as_mut());
            let encoded = encoder.encode(change, source, metadata, &mut self.buffer);
            let Err(EncodeError::NullInRequired { column }) = encoded else {
                return;
            };
            let mut facts = output.facts.clone();
            facts.allow_null(&column);
            let is_changed = facts != output.facts;
            match self.build_counter(Arc::clone(&output.table), facts) {
                Some(relaxed) if is_changed => *output = relaxed,
                _ => return,
            }
        }
    }

    pub(crate) async fn write_row(
        &mut self,
        state: &mut ExportState,
        output: &mut TableOutput,
        change: RowChange<'_>,
        source: &EventSource,
        is_new: bool,
    ) -> Result<(), Failure> {
        if output.seen_key_changes != self.factory.changed_keys.len() {
            Box::pin(self.follow_key_changes(state, output)).await?;
        }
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
            Box::pin(self.rebuild_encoder(state, output)).await?;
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

    pub(crate) async fn write_metadata(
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

fn null_in_key(table: &Table, column: &str) -> Stop {
    let name = TableName::new(&table.schema, &table.name);
    let message = format!("cannot export table {name}: required column \"{column}\" is NULL");
    Stop::new(StopKind::Undecodable, message)
        .hint("Choose another key with \"export.key_columns\".")
}
