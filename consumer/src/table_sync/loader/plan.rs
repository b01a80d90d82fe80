//! How copied rows are written to one of the subscriber's tables.
//!
//! If the published columns have the same built-in types on both sides, and the table has no
//! rules and is no extension's, one catalog query is enough. Any other table is mapped as it is for
//! streaming.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::SinkExt;
use futures_util::future::try_join_all;
use tokio_postgres::Row;
use walbraid_apply::CopyFilter;
use walbraid_apply::mapping::{Mapped, MappingError, ValueType};
use walbraid_apply::table::relation::Relation;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_schemas::table_sync::TableCopy;
use walbraid_schemas::table_sync::binary::{self, ColumnTypes};
use walbraid_schemas::{StopKind, Table};
use walbraid_subscriber::database::catalog::{self, Session};
use walbraid_subscriber::database::extensions::{self, ExtensionTable};
use walbraid_subscriber::database::target;
use walbraid_subscriber::marks::narrowing::NarrowedColumn;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::generated;
use super::sessions::redact;
use crate::table_sync::Reason;

/// The largest CopyData message. The client copies each one into its send buffer.
const COPY_DATA_BYTES: usize = 1 << 20;

/// The columns of a table that take a value of their own type unchanged.
const PLAIN_COLUMNS: &str = "
SELECT a.attname, t.typnamespace::regnamespace::text || '.' || t.typname, a.atttypmod,
       c.relkind = 'p'
FROM pg_class c
JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND a.attgenerated = ''
CROSS JOIN LATERAL (SELECT * FROM pg_type WHERE oid = a.atttypid OFFSET 0) t
WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1) AND c.relname = $2
  AND c.relkind IN ('r', 'p') AND NOT c.relhasrules AND NOT EXISTS (
      SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e') OFFSET 0)
  AND (t.typnamespace = 'pg_catalog'::regnamespace OR t.typtype = 'e')
  AND t.typname NOT IN ('char', '_char')";

/// The statements that load one copy.
#[derive(Debug)]
pub(super) struct LoadPlan {
    /// The quoted name.
    pub(super) name: String,
    /// The same with ONLY, unless the table is partitioned.
    pub(super) own_rows: String,
    /// The published columns.
    pub(super) column_names: Vec<String>,
    pub(super) membership: Option<ExtensionTable>,
    filter: Option<CopyFilter>,
    /// The copy, if its chunks are binary.
    binary: Option<Arc<TableCopy>>,
}

impl LoadPlan {
    pub(super) async fn read(
        session: &Session,
        context: &LoaderContext,
        copy: &Arc<TableCopy>,
    ) -> Result<Self, Failure> {
        let table = &copy.definition;
        let name = quote::qualified(&table.schema, &table.name);
        let column_names = Vec::from_iter(table.columns.iter().map(|one| one.name.clone()));
        let rows = session
            .query(PLAIN_COLUMNS, &[&table.schema, &table.name])
            .await?;
        let may_be_refused =
            !context.config.replication.schema_map.is_empty() && names_objects(table);
        let is_plain = !may_be_refused && binary::has_same_types(table, &collect_types(&rows));
        if is_plain && let Some(row) = rows.first() {
            let is_partitioned: bool = row.try_get(3)?;
            let own_rows = if is_partitioned {
                name.clone()
            } else {
                format!("ONLY {name}")
            };
            return Ok(Self {
                name,
                own_rows,
                column_names,
                membership: None,
                filter: None,
                binary: copy.is_binary.then(|| Arc::clone(copy)),
            });
        }
        if copy.is_binary {
            return Err(refuse_binary());
        }
        let relation = catalog::read_for_rows(session, &table.schema, &table.name).await?;
        let mapped = map_relation(session, context, Arc::new(table.clone()), relation).await?;
        let mut members = extensions::read_tables(session).await?;
        Ok(Self {
            membership: members.remove(&TableName::new(&table.schema, &table.name)),
            name,
            own_rows: mapped.relation().target_sql(),
            column_names,
            filter: CopyFilter::new(&mapped, session.server_version().major),
            binary: None,
        })
    }

    /// The condition for the rows that a copy stands for. An extension keeps the others. If it
    /// declares no rows of the user, only a later copy replaces its table's.
    pub(super) fn select_replaced(&self, reason: Reason) -> &str {
        match self.membership.as_ref().map(|one| one.user_rows.as_deref()) {
            Some(Some(user_rows)) => user_rows,
            Some(None) if reason == Reason::Initial => "false",
            _ => "true",
        }
    }

    fn quote_columns(&self) -> Vec<String> {
        Vec::from_iter(self.column_names.iter().map(|one| quote::identifier(one)))
    }

    /// Whether a condition of [`Self::write`] can read these quoted columns.
    pub(super) fn can_filter_by(&self, columns: &[String]) -> bool {
        let generates = |filter: &CopyFilter| filter.mapped().generates();
        let published = self.quote_columns();
        !self.filter.as_ref().is_some_and(generates)
            && columns.iter().all(|column| published.contains(column))
    }

    /// Writes the rows that meet `condition` in the open transaction, and adds the narrowed columns
    /// to `narrowed`.
    pub(super) async fn write(
        &self,
        session: &Session,
        mut rows: Bytes,
        condition: Option<&str>,
        narrowed: &mut BTreeSet<usize>,
    ) -> Result<(), Failure> {
        let name = &self.name;
        if let Some(filter) = &self.filter
            && filter.mapped().generates()
        {
            let rows = filter.values(&rows, narrowed);
            let rows = rows.map_err(|error| Failure::Definite(error.stop()))?;
            let probe = condition.map(|one| generated::write_probe(&self.quote_columns(), one));
            return generated::insert(session, filter.mapped(), rows, probe).await;
        }
        if self.column_names.is_empty() {
            // COPY has no syntax for an empty column list.
            let count = rows.iter().filter(|byte| **byte == b'\n').count();
            let insert = format!("INSERT INTO {name} SELECT FROM generate_series(1, {count})");
            return session.batch_execute(&insert).await.map_err(redact);
        }
        if let Some(filter) = &self.filter {
            let filtered = filter.apply(&rows, narrowed);
            rows = filtered
                .map_err(|error| Failure::Definite(error.stop()))?
                .into();
        }
        let columns = self.quote_columns().join(", ");
        let mut copy = format!("COPY {name} ({columns}) FROM STDIN");
        if self.binary.is_some() {
            copy += " (FORMAT binary)";
        }
        copy.extend(
            condition
                .into_iter()
                .flat_map(|condition| [" WHERE ", condition]),
        );
        let Some(table) = self.binary.as_ref().map(|one| &one.definition) else {
            return copy_in(session, &copy, vec![rows]).await;
        };
        let parts = vec![binary::HEADER.into(), rows, binary::TRAILER.into()];
        copy_in(session, &copy, parts).await?;
        // A column that has got another type of the same size would have misread its bytes.
        let rows = session
            .query(PLAIN_COLUMNS, &[&table.schema, &table.name])
            .await?;
        if !binary::has_same_types(table, &collect_types(&rows)) {
            return Err(refuse_binary());
        }
        Ok(())
    }

    /// Marks the table for the columns that [`Self::write`] found narrowed.
    pub(super) async fn mark(
        &self,
        session: &Session,
        context: &LoaderContext,
        narrowed: BTreeSet<usize>,
    ) -> Result<(), Failure> {
        match &self.filter {
            Some(filter) => {
                mark_narrowed(session, &context.stream.name, filter.mapped(), narrowed).await
            }
            None => Ok(()),
        }
    }
}

/// Runs a COPY FROM STDIN with these parts as its input.
pub(super) async fn copy_in(sql: &Sql, copy: &str, parts: Vec<Bytes>) -> Result<(), Failure> {
    let mut sink = pin!(sql.copy_in::<_, Bytes>(copy).await.map_err(redact)?);
    for mut part in parts {
        while !part.is_empty() {
            let piece = part.split_to(part.len().min(COPY_DATA_BYTES));
            sink.feed(piece).await.map_err(redact)?;
        }
    }
    sink.finish().await.map(drop).map_err(redact)
}

/// Whether a published column has a type such as `regclass`.
fn names_objects(table: &Table) -> bool {
    let mut types = table.columns.iter().map(ValueType::published);
    types.any(|one| !one.list_object_references().is_empty())
}

fn collect_types(rows: &[Row]) -> ColumnTypes {
    rows.iter()
        .map(|row| (row.get(0), (row.get(1), row.get(2))))
        .collect()
}

/// For each table, the columns that can take binary values.
pub(super) async fn read_binary_types(
    sql: &Sql,
    tables: &[&TableName],
) -> Result<Vec<ColumnTypes>, Failure> {
    // A name may have no form in another encoding.
    if tables.is_empty() || sql.server_encoding() != "UTF8" {
        return Ok(Vec::new());
    }
    let (select, mut reads) = (&sql.prepare(PLAIN_COLUMNS).await?, Vec::new());
    for table in tables {
        reads.push(async move {
            let rows = sql.query(select, &[&table.schema, &table.name]).await?;
            Ok::<_, Failure>(collect_types(&rows))
        });
    }
    try_join_all(reads).await
}

/// The next attempt asks for text.
pub(super) fn refuse_binary() -> Failure {
    Failure::definite(
        StopKind::SubscriberShape,
        "the subscriber's table changed after the copy was requested".to_owned(),
    )
}

/// Maps a published table to the subscriber's current one.
pub(super) async fn map(
    session: &Session,
    context: &LoaderContext,
    table: Arc<Table>,
) -> Result<Arc<Mapped>, Failure> {
    let relation = catalog::read(session, &table.schema, &table.name).await?;
    map_relation(session, context, table, relation).await
}

async fn map_relation(
    session: &Session,
    context: &LoaderContext,
    table: Arc<Table>,
    relation: Option<Relation>,
) -> Result<Arc<Mapped>, Failure> {
    let map = &context.config.replication.schema_map;
    if let Some(stop) = map.refuse_displaced(&table.schema, &table.name) {
        return Err(Failure::Definite(stop));
    }
    let Some(relation) = relation else {
        let missing = MappingError::RelationMissing {
            schema: table.schema.clone(),
            name: table.name.clone(),
        };
        let hint =
            "Run `walbraid schema apply` to create it, or list it in consumer.exclude_tables.";
        return Err(Failure::Definite(missing.stop().hint(hint)));
    };
    let types: Vec<_> = table.columns.iter().map(ValueType::published).collect();
    let target = target::map(
        session,
        &context.config.replication,
        &table,
        &types,
        Some(Arc::new(relation)),
    )
    .await?;
    let hint = "Run `walbraid schema apply` to make the subscriber's table match the publisher's.";
    target.map_err(|error| match *error {
        MappingError::SchemaUnavailable(_) => Failure::Definite(error.stop()),
        _ => Failure::Definite(error.stop().hint(hint)),
    })
}

/// Marks the table out of sync for each of these published columns.
pub(crate) async fn mark_narrowed(
    session: &Sql,
    stream: &str,
    mapped: &Mapped,
    places: BTreeSet<usize>,
) -> Result<(), Failure> {
    for place in places {
        let narrowed = NarrowedColumn::new(mapped, place);
        let name = TableName::new(&*mapped.table().schema, &*mapped.table().name);
        let mark =
            Mark::with_cause(name, MarkCause::Narrowed, narrowed.reason()).about(narrowed.column());
        marks::insert(session, stream, &mark).await?;
    }
    Ok(())
}
