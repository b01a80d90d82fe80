//! Prepares a table for its events: finds its facts, creates its topic and registers its schemas.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use walbraid_debezium::{TableEncoder, TransactionEncoder};
use walbraid_kafka::error::ErrorCode;
use walbraid_kafka::registry::RegistryClient;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Stop, StopKind, Table, names};

use crate::config::ExportConfig;
use crate::listing::{compare_key, mark_table};
use crate::state::{ExportState, TableListing};
use crate::table_topics::TableTopics;

/// How often the registry is checked for a loss of its data.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);

/// Builds encoders that are ready to use.
pub(crate) struct EncoderFactory<'a> {
    config: &'a ExportConfig,
    registry: RegistryClient,
    pub(crate) topics: TableTopics<'a>,
    /// The table that uses each Avro name.
    avro_names: HashMap<String, TableName>,
    /// The first id that was registered, the registry's text for it, and when that was compared.
    watched: Option<(i32, String, Instant)>,
}

impl<'a> EncoderFactory<'a> {
    pub(crate) fn new(config: &'a ExportConfig, state: &ExportState) -> Result<Self, Failure> {
        let (source, options) = (&config.source, &config.source_options.registry);
        let registry = RegistryClient::new(&source.registry, options, &source.kafka.topic);
        Ok(Self {
            config,
            registry: registry.map_err(Failure::Definite)?,
            topics: TableTopics::new(config, state)?,
            avro_names: HashMap::new(),
            watched: None,
        })
    }

    /// The facts that the producer registered with a table's schema. If the registry has lost that
    /// id, or the producer wrote none, they are the newest facts for the same definition.
    pub(crate) async fn find_facts(&self, id: i32, table: &Table) -> Result<TableFacts, Failure> {
        let schema = self.registry.schema(id).await?;
        if let Some(facts) = schema.and_then(|text| table.find_facts(&text)) {
            return Ok(facts);
        }
        let subject = names::table_subject(self.registry.topic(), &table.schema, &table.name);
        let versions = self.registry.schemas_of(&subject).await?;
        let found = versions
            .iter()
            .rev()
            .find_map(|text| table.find_facts(text));
        found.ok_or_else(|| Failure::Definite(missing_facts(table)))
    }

    /// An encoder for a table, whose topic then exists.
    pub(crate) async fn build_table_encoder(
        &mut self,
        state: &mut ExportState,
        table: &Table,
        facts: &TableFacts,
    ) -> Result<TableEncoder, Failure> {
        let (config, name) = (self.config, TableName::new(&table.schema, &table.name));
        let encoder = TableEncoder::new(table, facts, &config.events);
        let mut encoder = encoder.map_err(Failure::Definite)?;
        self.topics.prepare_topic(state, &name).await?;
        self.check_avro_name(state, &name, &encoder)
            .map_err(Failure::Definite)?;
        let schemas = [encoder.key_schema(), encoder.value_schema()];
        let [key, value] = self.register(encoder.topic(), schemas).await?;
        encoder.set_schema_ids(key, value);
        compare_key(
            state,
            &name,
            encoder.key_columns().map(str::to_owned).collect(),
        );
        Ok(encoder)
    }

    /// The encoder of BEGIN and END events, if they are configured.
    pub(crate) async fn build_transaction_encoder(
        &mut self,
    ) -> Result<Option<TransactionEncoder>, Failure> {
        if !self.config.events.has_transaction_metadata {
            return Ok(None);
        }
        let mut encoder = TransactionEncoder::new(&self.config.events);
        let schemas = [encoder.key_schema(), encoder.value_schema()];
        let [key, value] = self.register(encoder.topic(), schemas).await?;
        encoder.set_schema_ids(key, value);
        self.topics
            .admin
            .create_event_topic(self.config, encoder.topic())
            .await?;
        Ok(Some(encoder))
    }

    fn check_avro_name(
        &mut self,
        state: &ExportState,
        name: &TableName,
        encoder: &TableEncoder,
    ) -> Result<(), Stop> {
        let avro_name = encoder.avro_name();
        let is_listed = |other| {
            let entry = state.tables().get(other);
            entry.is_some_and(|one| one.listing == TableListing::Listed)
        };
        match self.avro_names.insert(avro_name.to_owned(), name.clone()) {
            Some(other)
                if other != *name && encoder.value_schema().is_some() && is_listed(&other) =>
            {
                let message = format!(
                    "cannot export table {name}: its Avro name \"{avro_name}\" is that of table \
                     {other}"
                );
                let hint = "List it in \"export.exclude_tables\". To export it, rename it too.";
                Err(Stop::new(StopKind::TopicMismatch, message).hint(hint))
            }
            _ => Ok(()),
        }
    }

    /// The ids of the key's and the value's schema, or 0 where there is none.
    async fn register(
        &mut self,
        topic: &str,
        schemas: [Option<&str>; 2],
    ) -> Result<[u32; 2], Failure> {
        let mut ids = [0; 2];
        for ((id, schema), role) in ids.iter_mut().zip(schemas).zip(["key", "value"]) {
            let Some(schema) = schema else { continue };
            let subject = format!("{topic}-{role}");
            let registered = self.registry.register_checked(&subject, schema).await;
            *id = registered.map_err(|error| explain_refusal(error, &subject))?;
            if self.watched.is_none() {
                let text = self.registry.schema(id.cast_signed()).await?;
                self.watched = text.map(|text| (id.cast_signed(), text, Instant::now()));
            }
        }
        Ok(ids)
    }

    /// Fails if the registry has lost its data, which makes the encoders' ids wrong. An unreachable
    /// registry is ignored, because the export needs it only for new schemas.
    pub(crate) async fn watch_registry(&mut self, state: &mut ExportState) -> Result<(), Failure> {
        const TIMEOUT: Duration = Duration::from_millis(250);
        let due = self
            .watched
            .as_mut()
            .filter(|one| one.2.elapsed() >= WATCH_INTERVAL);
        let Some((id, text, compared_at)) = due else {
            return Ok(());
        };
        *compared_at = Instant::now();
        match tokio::time::timeout(TIMEOUT, self.registry.schema(*id)).await {
            Ok(Ok(now)) if now.as_ref() != Some(text) => {}
            _ => return Ok(()),
        }
        let written = state.tables().iter().filter(|(_, one)| one.has_events);
        let listed = written.filter(|(_, one)| one.listing != TableListing::Gone);
        for table in Vec::from_iter(listed.map(|(table, _)| table.clone())) {
            mark_table(
                state,
                &table,
                "the schema registry lost the schemas of its events",
            );
        }
        let message = "schema registry has lost the export's schemas".to_owned();
        Err(Failure::transient(
            Cause::Registry,
            StopKind::RegistryIncompatible,
            message,
        ))
    }
}

/// Words the registry's "409 Conflict" for the owner of a table topic.
fn explain_refusal(mut error: walbraid_kafka::Error, subject: &str) -> Failure {
    if error.code == Some(ErrorCode::SchemaConflict) {
        error.stop.message = format!("the new schema of subject \"{subject}\" is not compatible");
        error.stop.hint = Some(format!(
            "Make sure that the topic's readers accept the table's new columns. Then set the \
             subject's compatibility to NONE (PUT /config/{subject} with \
             {{\"compatibility\":\"NONE\"}}), and start the export again. Nothing is lost \
             meanwhile."
        ));
    }
    error.retrying_login().into()
}

/// The error for records of a producer that does not serve an export.
pub(crate) fn missing_facts(table: &Table) -> Stop {
    let name = TableName::new(&table.schema, &table.name);
    let message = format!("the producer did not describe table {name} for an export");
    Stop::new(StopKind::NotSetUp, message)
        .detail("Keys, defaults and nullability are written only by a producer with [export].")
        .hint(
            "Restart the producer with the [export] section, then start the export again. If this \
             error remains, run \"walbraid export --reset\"; with export.snapshot = \"never\", \
             first set \"export.start_lsn\" to an LSN after that restart.",
        )
}
