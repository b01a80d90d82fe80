//! Finds the tables that need a copy after a planned statement, and requests those copies.

use std::collections::BTreeSet;

use tokio_postgres::error::SqlState;
use walbraid_catalog::{CopyNeed, MigrationStep, ObjectId, ObjectKind, StepAction};
use walbraid_consumer::table_sync::{self, Reason, is_plain_expression};
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::store::table_sync::cause::{ChangedColumns, CopyCause, find_automatic};
use walbraid_subscriber::store::table_sync::{list_requested, steps};

use super::executor::{CopyPolicy, PARTITION_FACTS, StepExecutor, alters};
use super::translation::locate_object;
use super::value_types::{has_reused_label, list_holders};
use crate::servers::session::OrStop;

impl StepExecutor<'_> {
    /// The replicated tables that hold the rows of `table`.
    pub(crate) fn replicated(&self, table: &ObjectId) -> Vec<TableName> {
        let is_replicated =
            |name: &TableName| self.servers.published.tables.binary_search(name).is_ok();
        let mut above = self
            .source
            .ancestors(table)
            .filter_map(|one| one.table_name());
        if let Some(name) = above.find(is_replicated) {
            return vec![name];
        } else if (self.source.get(table)).is_none_or(|one| one.fact("partition key").is_none()) {
            return Vec::new();
        }
        let tables = self.source.of_kind(ObjectKind::Table);
        let below = tables.filter(|one| self.source.ancestors(&one.id).any(|up| up.id == *table));
        below
            .filter_map(|one| one.table_name())
            .filter(is_replicated)
            .collect()
    }

    /// The replicated tables that hold values of the type.
    pub(crate) fn list_replicated_holders(&self, of: &ObjectId) -> Vec<TableName> {
        let holders = list_holders(self.source, of);
        holders
            .iter()
            .flat_map(|table| self.replicated(table))
            .collect()
    }

    /// The tables that must be copied because of the step.
    pub async fn tables_to_copy(&self, step: &MigrationStep) -> Result<Vec<TableName>, Stop> {
        let (table, condition) = match (&step.copy, self.policy) {
            (Some(CopyNeed::NewTable(table)), CopyPolicy::First | CopyPolicy::Always) => {
                // The rows of a new partition arrive through its replicated parent.
                let name = self.source.get(table).and_then(|one| one.table_name());
                let replicated = &self.servers.published.tables;
                let name = name.filter(|name| replicated.binary_search(name).is_ok());
                return Ok(Vec::from_iter(name));
            }
            (_, CopyPolicy::Never | CopyPolicy::First) => return Ok(Vec::new()),
            (None, _) if step.object.kind == ObjectKind::Enum && alters(step, &["labels"]) => {
                let sessions = (&self.servers.publisher, &self.servers.subscriber);
                let map = &self.servers.schema_map;
                let is_reused = has_reused_label(sessions, map, &step.object).await;
                if !is_reused.or_stop("publisher")? {
                    return Ok(Vec::new());
                }
                return Ok(self.list_replicated_holders(&step.object));
            }
            (None, _) => return Ok(Vec::from_iter(self.find_reduced_table(step).await?)),
            (Some(CopyNeed::NewTable(table)), _) => (table, "true".to_owned()),
            (Some(CopyNeed::UnlessNull(table, column)), _) => {
                (table, format!("{column} IS DISTINCT FROM NULL"))
            }
            (Some(CopyNeed::UnknownValues(table)), _) => return Ok(self.replicated(table)),
        };
        let tables = self.replicated(table);
        if tables.is_empty() {
            return Ok(tables);
        }
        let located = locate_object(&self.servers.schema_map, &table.name).into_publisher_names();
        let select = format!("SELECT FROM {located} WHERE {condition} LIMIT 1");
        match self.servers.publisher.query(&select, &[]).await {
            // The check of the copy's privileges names the remedy.
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Ok(tables),
            rows => Ok(if rows.or_stop("publisher")?.is_empty() {
                Vec::new()
            } else {
                tables
            }),
        }
    }

    /// The replicated table from which the step drops or detaches a partition, unless the
    /// publisher's table has no row that would belong there.
    async fn find_reduced_table(&self, step: &MigrationStep) -> Result<Option<TableName>, Stop> {
        if step.action != StepAction::Drop && !alters(step, PARTITION_FACTS) {
            return Ok(None);
        }
        let replicated = &self.servers.scope.tables;
        let mut above = self.target.ancestors(&step.object).skip(1);
        let root = above.find(|one| {
            one.table_name()
                .is_some_and(|n| replicated.contains_key(&n))
        });
        let Some(root) = root else {
            return Ok(None);
        };
        if self
            .source
            .ancestors(&step.object)
            .any(|one| one.id == root.id)
        {
            return Ok(None);
        }
        let select = "SELECT pg_get_partition_constraintdef(to_regclass($1)) AS bounds";
        let row = self
            .servers
            .subscriber
            .fetch_one(select, &[&step.object.name])
            .await?;
        let bounds: Option<&str> = row.get("bounds");
        let bounds = bounds
            .filter(|one| is_plain_expression(one))
            .unwrap_or("true");
        let located = locate_object(&self.servers.schema_map, &root.id.name).into_publisher_names();
        let probe = format!("SELECT FROM {located} WHERE {bounds} LIMIT 1");
        // If the publisher cannot answer, it may have such a row.
        let found = self.servers.publisher.query(&probe, &[]).await;
        Ok(root
            .table_name()
            .filter(|_| !found.is_ok_and(|rows| rows.is_empty())))
    }

    /// Requests copies that no statement calls for.
    pub(crate) async fn copy_tables(&self, tables: &BTreeSet<TableName>) -> Result<(), Stop> {
        self.servers.subscriber.run("BEGIN").await?;
        self.request_copies(tables, &[]).await?;
        self.servers.subscriber.run("COMMIT").await
    }

    /// A table that was dropped and is created again has had its first copy.
    pub(super) async fn request_copies(
        &self,
        tables: &BTreeSet<TableName>,
        batch: &[&MigrationStep],
    ) -> Result<(), Failure> {
        if tables.is_empty() {
            return Ok(());
        }
        let (subscriber, stream) = (&self.servers.subscriber, &self.config.stream);
        let tables = Vec::from_iter(tables.iter().cloned());
        let known = list_requested(subscriber, stream, &tables).await?;
        let is_first =
            |table: &TableName| self.policy == CopyPolicy::First && !known.contains(table);
        let (first, mut again): (Vec<_>, Vec<_>) = tables.into_iter().partition(is_first);
        for table in Vec::from_iter(again.extract_if(.., |one| self.servers.is_archive(one))) {
            self.request_archive_copy(&table, batch).await?;
        }
        table_sync::request(subscriber, stream, &again, Reason::Resync).await?;
        table_sync::request(subscriber, stream, &first, Reason::Initial).await
    }

    /// Requests a copy that keeps the rows which the publisher has purged.
    async fn request_archive_copy(
        &self,
        table: &TableName,
        batch: &[&MigrationStep],
    ) -> Result<(), Failure> {
        let subscriber = &self.servers.subscriber;
        let stream = &self.config.stream;
        let is_new = find_automatic(subscriber, stream, table).await?.is_none();
        steps::start_again(subscriber, stream, table).await?;
        let tables = std::slice::from_ref(table);
        table_sync::request(subscriber, stream, tables, Reason::OutOfSync).await?;
        let Some(id) = find_automatic(subscriber, stream, table).await? else {
            return Ok(());
        };
        let mut columns = ChangedColumns::default();
        for step in batch
            .iter()
            .filter(|one| one.object.kind == ObjectKind::Column)
        {
            if let Some(column) = self.source.get(&step.object)
                && column
                    .parent
                    .iter()
                    .any(|id| self.replicated(id).contains(table))
            {
                let name = column.note("unquoted").to_owned();
                if step.action == StepAction::Create {
                    columns.unknown.push(name);
                } else if step.copy.is_some() {
                    columns.cast.push(name);
                }
            }
        }
        let mut cause = CopyCause::read(subscriber, id).await?;
        cause.is_only_values |= is_new;
        cause.add_columns(subscriber, table, &columns).await?;
        cause.write(subscriber, id).await
    }
}
