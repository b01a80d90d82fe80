//! Keeps a stream's changes out of the subscriber's schemas that are not its own.
//!
//! The targets of the stream's schema map are its own. Any other schema is examined before its
//! first table or sequence is used. It stays admitted, because `setup` refuses a target in which
//! another stream has tables.

use std::collections::HashSet;

use walbraid_reader::error::Failure;
use walbraid_schemas::envelope::sequences::SequenceBatch;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::marks;
use walbraid_subscriber::store::schema_maps;
use walbraid_subscriber::store::table_sync::filled;
use walbraid_wire::Sql;

/// The schemas that one stream may write to.
pub(crate) struct SchemaGuard {
    pub(super) stream: String,
    admitted: HashSet<String>,
    /// The schemas of the last inventory that was read.
    published: HashSet<String>,
}

impl SchemaGuard {
    pub(crate) fn new(stream: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            admitted: HashSet::new(),
            published: HashSet::new(),
        }
    }

    /// Whether [`Self::refuse_table`] is known to accept every table of the schema.
    pub(super) fn admits(&self, schema: &str, replication: &ReplicationSettings) -> bool {
        self.admitted.contains(schema) || replication.schema_map.find_source(schema).is_some()
    }

    /// The reason why the stream must not write to the table, if there is one.
    pub(super) async fn refuse_table(
        &mut self,
        sql: &Sql,
        table: &TableName,
        replication: &ReplicationSettings,
    ) -> Result<Option<Stop>, Failure> {
        let (schema, map) = (&table.schema, &replication.schema_map);
        if self.admits(schema, replication) || replication.excludes(schema, &table.name) {
            return Ok(None);
        }
        if let Some(stop) = map.refuse_displaced(schema, &table.name) {
            return Ok(Some(stop));
        }
        let foreign = schema_maps::read_foreign_targets(sql, &self.stream).await?;
        if let Some(owner) = foreign.get(schema) {
            return Ok(Some(schema_maps::describe_foreign_target(schema, owner)));
        }
        // A replicated rename of a mapped schema is refused as a schema change.
        if !map.is_empty() && !replication.replicates_ddl && !self.published.contains(schema) {
            let tables = marks::published_tables(sql, &self.stream).await?;
            let tables = tables.unwrap_or_default();
            self.published = tables.iter().map(|one| one.schema.clone()).collect();
            if !self.published.contains(schema) {
                let is_namesake = |one: &&TableName| {
                    one.name == table.name && map.find_source(&one.schema).is_some()
                };
                return match tables.iter().find(is_namesake) {
                    Some(namesake) => self.refuse_moved(sql, table, namesake).await,
                    None => Ok(None),
                };
            }
        }
        self.admitted.insert(schema.clone());
        Ok(None)
    }

    /// The schemas whose sequences in `batch` the stream must not set.
    pub(super) async fn refuse_sequences(
        &mut self,
        sql: &Sql,
        batch: &SequenceBatch,
        replication: &ReplicationSettings,
    ) -> Result<HashSet<String>, Failure> {
        let foreign = schema_maps::read_foreign_targets(sql, &self.stream).await?;
        let mut refused: HashSet<String> = foreign.into_keys().collect();
        for value in &batch.values {
            let schema = &value.sequence.schema;
            if refused.contains(schema) || self.admits(schema, replication) {
                continue;
            }
            let is_refused = match &value.sequence.owner {
                Some((owner, _)) => {
                    let table = TableName::new(schema, owner);
                    self.refuse_table(sql, &table, replication).await?.is_some()
                }
                None if replication.schema_map.is_empty() => {
                    self.admitted.insert(schema.clone());
                    false
                }
                None => replication.schema_map.find_displaced(schema).is_some(),
            };
            if is_refused {
                refused.insert(schema.clone());
            }
        }
        Ok(refused)
    }

    /// Rows can precede the inventory that tells whether `table` is new or was `namesake` before.
    /// They are accepted if the subscriber has moved one of the stream's tables there too.
    async fn refuse_moved(
        &self,
        sql: &Sql,
        table: &TableName,
        namesake: &TableName,
    ) -> Result<Option<Stop>, Failure> {
        let written = marks::written_tables(sql, &self.stream).await?;
        let (_, relations) = written.unwrap_or_default();
        if filled::locate(sql, &[], &relations).await?.contains(table) {
            return Ok(None);
        }
        let message = format!(
            "table {} is in a schema that is new to the stream, and may be {} under another name",
            quote::readable(&table.schema, &table.name),
            quote::readable(&namesake.schema, &namesake.name)
        );
        let hint = format!(
            "{} If only this table was moved, move it on the subscriber too. If it is a new table, \
             exclude it until the consumer has caught up, and then resync it.",
            marks::explain_renamed_schema(&table.schema)
        );
        Ok(Some(
            Stop::new(StopKind::SubscriberShape, message).hint(hint),
        ))
    }
}
