//! Finds the changes that the subscriber has yet to apply, which may predate a migration.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use walbraid_catalog::{CatalogSchema, ObjectKind};
use walbraid_consumer::table_sync;
use walbraid_producer::inspect;
use walbraid_reader::error::Failure;
use walbraid_schemas::avro::names::OWN_SCHEMA;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::work_table::is_work_table;
use walbraid_schemas::{Lsn, Stop, Table};
use walbraid_subscriber::store::streams::{self, Stream};

use crate::command::wait;
use crate::config::Config;
use crate::operator::Operator;
use crate::schema::ddl::pending::{BacklogSearch, open_tail, read_applied, search_backlog};
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::session::OrStop;
use crate::stream::stream_state::{BacklogFinding, SlotState, StreamState};

/// How long a running stream gets to show that it has no backlog.
const CATCH_UP: Duration = Duration::from_secs(3);

/// What lies between the subscriber's progress and the publisher's present position.
pub(super) struct StreamBacklog {
    operator: &'static dyn Operator,
    /// The publisher's position.
    pub(super) end: Lsn,
    /// No rows are on their way. Schema changes may be.
    pub(super) is_empty: bool,
    /// The table definitions of the changes that are in the topic.
    shapes: Vec<Arc<Table>>,
}

impl StreamBacklog {
    /// The publisher's schema must have been read before, so that `end` follows its last change.
    pub(super) async fn read(
        config: &Config,
        servers: &SchemaComparer,
        stream: &Stream,
        operator: &'static dyn Operator,
    ) -> Result<Self, Stop> {
        let end = inspect::committed_lsn(&servers.publisher)
            .await
            .or_stop("publisher")?;
        let mut backlog = Self {
            operator,
            end,
            is_empty: true,
            shapes: Vec::new(),
        };
        if backlog.await_end(config, servers, CATCH_UP).await? {
            return Ok(backlog);
        }
        let applied = read_applied(&servers.subscriber, stream).await?;
        // The slot comes first: what has left it since is found in the topic.
        let slot = SlotState::read(config, &servers.publisher, &stream.slot).await?;
        let in_slot = (slot.peek(config, &servers.publisher, applied, Duration::ZERO)).await?;
        backlog.shapes = read_shapes(config, applied, end).await?;
        let copies = table_sync::read(&servers.subscriber, &stream.name).await?;
        backlog.is_empty = matches!(in_slot, None | Some(BacklogFinding::SchemaChangesInSlot))
            && backlog.shapes.is_empty()
            && copies
                .iter()
                .all(|copy| copy.state == table_sync::State::Ready);
        Ok(backlog)
    }

    /// Whether a running consumer reaches the end, and finishes its copies, within `timeout`.
    pub(super) async fn await_end(
        &self,
        config: &Config,
        servers: &SchemaComparer,
        timeout: Duration,
    ) -> Result<bool, Stop> {
        let state = StreamState::read_consumers(&servers.subscriber, &config.stream).await?;
        Ok(state.may_advance()
            && wait::wait(config, Some(self.end), Some(timeout), self.operator)
                .await
                .is_ok())
    }

    /// The tables that have changes in a shape that none of `schemas` has, because the publisher
    /// changed them in several steps. A copy replaces those changes.
    pub(super) fn misfits(&self, schemas: [&CatalogSchema; 2]) -> Vec<TableName> {
        let (mut tables, mut columns) = (HashSet::new(), HashSet::new());
        for schema in schemas.iter().filter(|_| !self.shapes.is_empty()) {
            tables.extend(
                schema
                    .of_kind(ObjectKind::Table)
                    .filter_map(|one| one.table_name()),
            );
            for column in schema.of_kind(ObjectKind::Column) {
                let table = column
                    .parent
                    .as_ref()
                    .and_then(|id| schema.get(id)?.table_name());
                columns.extend(table.map(|table| (table, column.note("unquoted"))));
            }
        }
        let misfit = |shape: &Arc<Table>| {
            let name = TableName::new(shape.schema.as_str(), shape.name.as_str());
            let has = |column: &str| columns.contains(&(name.clone(), column));
            let fits = tables.contains(&name) && shape.columns.iter().all(|one| has(&one.name));
            (!fits).then_some(name)
        };
        let mut misfits = Vec::from_iter(self.shapes.iter().filter_map(misfit));
        misfits.sort();
        misfits.dedup();
        misfits
    }
}

/// Whether the slot or the topic may hold a schema change that the subscriber has yet to apply.
pub(super) async fn may_hold_schema_changes(
    config: &Config,
    servers: &SchemaComparer,
) -> Result<bool, Stop> {
    let stream = streams::require(&servers.subscriber, &config.stream).await?;
    let sessions = (&servers.publisher, &servers.subscriber);
    search_backlog(config, sessions, &stream, BacklogSearch::Thorough).await
}

async fn read_shapes(config: &Config, from: Lsn, end: Lsn) -> Result<Vec<Arc<Table>>, Failure> {
    let options = &config.consumer.replication;
    let mut tail = open_tail(config, from).await?;
    let (mut seen, mut shapes) = (HashSet::new(), Vec::new());
    while let Some(tail) = &mut tail
        && let Some(piece) = tail.next_piece().await?
        && piece.part.commit_lsn <= end
    {
        for (reference, table) in piece.part.tables.iter().zip(piece.tables) {
            if !seen.insert(*reference) {
                continue;
            }
            let table = OnPublisher::new(table).rename(config.schema_map());
            let (schema, name) = (&table.schema, &table.name);
            let is_skipped = schema == OWN_SCHEMA
                || options.excludes(schema, name)
                || is_work_table(schema, name);
            if !is_skipped {
                shapes.push(table);
            }
        }
    }
    Ok(shapes)
}
