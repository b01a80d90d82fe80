//! Leaves other writers' tables and columns out of the comparison, so that no plan drops them.

use walbraid_catalog::{CatalogObject, CatalogSchema, ObjectKind};
use walbraid_consumer::table_sync::{OtherWriter, OtherWriters};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};

use super::SchemaComparer;
use crate::config::Config;

impl SchemaComparer {
    /// Whether the table may have rows that no copy restores, as of the last comparison.
    pub(super) fn is_shared(&self, table: &TableName) -> bool {
        let is_filtered = (self.scope.tables.get(table)).is_some_and(|one| one.is_filtered);
        is_filtered || self.is_archive(table) || self.shared.contains(table)
    }

    /// Whether the table's publications omit DELETE or TRUNCATE.
    pub(crate) fn is_archive(&self, table: &TableName) -> bool {
        self.scope
            .tables
            .get(table)
            .is_some_and(|one| one.is_archive)
    }

    pub(super) async fn read_writers(&self, config: &Config) -> Result<Option<OtherWriters>, Stop> {
        let options = &config.consumer.replication;
        match OtherWriters::read(&self.subscriber, &config.stream, options).await {
            // A role that cannot read the streams can only compare.
            Err(Failure::Definite(stop)) if stop.kind == StopKind::MissingRight => Ok(None),
            writers => Ok(Some(writers?)),
        }
    }

    /// Takes out of the scope what only the subscriber has in tables with other writers. While
    /// another stream has not reported its tables, that is any table, so the omissions are listed.
    pub(super) fn omit_foreign(
        &mut self,
        config: &Config,
        writers: &OtherWriters,
        source: &CatalogSchema,
        target: &CatalogSchema,
    ) {
        let options = &config.consumer.replication;
        let explain = |object: &CatalogObject, table: &TableName| {
            let Some(OtherWriter::UnreportedStream(stream)) = writers.find(table, options) else {
                return None;
            };
            let text = format!(
                "{}, which only the subscriber has, because stream \"{stream}\" has not reported \
                 its tables",
                object.id
            );
            Some((text, object.parent.as_ref().unwrap_or(&object.id).clone()))
        };
        self.shared.clear();
        for table in target.of_kind(ObjectKind::Table) {
            let Some(name) = table.table_name() else {
                continue;
            };
            if (writers.find(&name, options)).is_some_and(|one| one.forbids_replacement()) {
                if source.get(&table.id).is_none()
                    && self.scope.excluded.insert(name.clone())
                    && self.scope.whole_schemas.contains(&name.schema)
                {
                    self.unattributed.extend(explain(table, &name));
                }
                self.shared.insert(name);
            }
        }
        let columns = target.of_kind(ObjectKind::Column);
        for column in columns.filter(|one| source.get(&one.id).is_none()) {
            let table = column
                .parent
                .as_ref()
                .and_then(|id| target.get(id)?.table_name());
            let shared = table.filter(|name| self.shared.contains(name));
            if let Some(name) = shared
                && let Some(table) = self.scope.tables.get_mut(&name)
                && let unquoted = column.note("unquoted").to_owned()
                && !table.unpublished_columns.contains(&unquoted)
            {
                table.unpublished_columns.push(unquoted);
                self.unattributed.extend(explain(column, &name));
            }
        }
    }
}
