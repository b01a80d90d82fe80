//! Finds the publisher's data that no stream carries: large objects and unlogged tables.

use futures_util::future::{try_join, try_join_all};
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::operator::options::diagnosis::{CutoverArgs, ObstacleKind, ObstacleWaiver};
use crate::servers::session::{OrStop, Session};

/// Whether a table has a column of type `oid`, or of a domain or an array of it.
pub(crate) const OID_COLUMNS: &str = "
WITH RECURSIVE types (oid) AS (
    SELECT 'oid'::regtype::oid
    UNION SELECT t.oid FROM pg_type t JOIN types b ON b.oid IN (t.typbasetype, t.typelem))
SELECT EXISTS (SELECT FROM pg_attribute
    WHERE attrelid = ANY ($1) AND attnum > 0 AND atttypid IN (TABLE types)) AS has_oid_column";

/// The unlogged tables among `$1`, whether each is a partition, whether the role can read it, and
/// its OID.
pub(crate) const UNLOGGED: &str = "
SELECT n.nspname, c.relname, c.relispartition,
       has_schema_privilege(n.oid, 'USAGE') AND has_any_column_privilege(c.oid, 'SELECT')
           AND NOT row_security_active(c.oid), c.oid
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid = ANY ($1) AND c.relkind = 'r' AND c.relpersistence = 'u' ORDER BY 1, 2";

const COUNT_LARGE_OBJECTS: &str = "SELECT count(*) FROM pg_largeobject_metadata";

/// The tables among `$1` to which an open transaction may have written.
const WRITTEN: &str = "
SELECT relation FROM pg_locks
WHERE relation = ANY ($1) AND mode = 'RowExclusiveLock'
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

/// The places where the publisher can hold such data. The stream shows no write to them, so they
/// are examined again after the last drain. That takes no work for a logged table.
pub(super) struct UnreplicatedData {
    unlogged: Vec<Oid>,
    covers_large_objects: bool,
    is_switch: bool,
    map: SchemaMap,
}

impl UnreplicatedData {
    /// Large objects belong to no schema, and any column can hold their numbers. They are in scope
    /// unless the publications only list tables, and none of those has an `oid` column.
    pub(super) async fn locate(
        publisher: &Session,
        scope: &CutoverScope<'_>,
        options: &CutoverArgs,
    ) -> Result<Self, Stop> {
        let relations = &scope.on_publisher;
        let unlogged = publisher.fetch_all(UNLOGGED, &[relations]).await?;
        let row = publisher.fetch_one(OID_COLUMNS, &[relations]).await?;
        let has_oid_column: bool = row.get("has_oid_column");
        let mut tables = scope.published.tables.iter();
        let has_whole_schema = tables.any(|table| scope.published.covers_schema(&table.schema));
        Ok(Self {
            unlogged: unlogged.iter().map(|row| row.get(4)).collect(),
            covers_large_objects: has_oid_column || has_whole_schema,
            is_switch: options.switch,
            map: scope.map.clone(),
        })
    }

    /// The present obstacles. The places of those that are `known` or `accepted` are not examined.
    pub(super) async fn find_new(
        &self,
        publisher: &Session,
        known: &[CutoverObstacle],
        accepted: &[ObstacleWaiver],
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let is_new = |one: &CutoverObstacle| {
            let is_same = |old: &CutoverObstacle| old.kind == one.kind && old.name == one.name;
            !one.is_waived(accepted) && !known.iter().any(is_same)
        };
        let mut found = Vec::new();
        if self.covers_large_objects && is_new(&self.describe_large_objects(0)) {
            let count: i64 = publisher.fetch_one(COUNT_LARGE_OBJECTS, &[]).await?.get(0);
            found.extend((count > 0).then(|| self.describe_large_objects(count)));
        }
        if self.unlogged.is_empty() {
            return Ok(found);
        }
        // The locks come first: a transaction that commits after that is seen in its table.
        let (tables, written) = try_join(
            publisher.fetch_all(UNLOGGED, &[&self.unlogged]),
            publisher.fetch_all(WRITTEN, &[&self.unlogged]),
        )
        .await?;
        let written = Vec::from_iter(written.iter().map(|row| row.get::<_, Oid>(0)));
        let mut probes = Vec::new();
        for row in &tables {
            let (schema, name): (&str, &str) = (row.get(0), row.get(1));
            let renamed = quote::readable(&self.map.rename_schema(schema), name);
            let obstacle = self.describe_unlogged(&renamed, row.get(2));
            if !is_new(&obstacle) {
                continue;
            }
            let may_be_empty = row.get::<_, bool>(3) && !written.contains(&row.get::<_, Oid>(4));
            let table = quote::qualified(schema, name);
            probes.push(async move {
                let is_empty = may_be_empty && !has_rows(publisher, &table).await?;
                Ok::<_, Stop>((!is_empty).then_some(obstacle))
            });
        }
        found.extend(try_join_all(probes).await?.into_iter().flatten());
        Ok(found)
    }

    fn describe_unlogged(&self, name: &str, is_partition: bool) -> CutoverObstacle {
        let noun = if is_partition { "partition" } else { "table" };
        let remedy = if self.is_switch {
            "On the publisher, make sure that it has a replica identity, and run ALTER TABLE ... \
             SET LOGGED. Then resync the table. Or accept this, if the rows may be lost or if \
             \"cutover.pause_command\" copies them after it has paused the clients."
        } else {
            "Once writes have stopped, replace the subscriber's rows with those of pg_dump \
             --data-only --table=TABLE, and accept this. Or make sure that it has a replica \
             identity on the publisher, run ALTER TABLE ... SET LOGGED there, and resync the \
             table."
        };
        let text = format!("the rows of unlogged {noun} {name} are not replicated. {remedy}");
        CutoverObstacle::new(ObstacleKind::Unlogged, name, text)
    }

    fn describe_large_objects(&self, count: i64) -> CutoverObstacle {
        let remedy = if self.is_switch {
            "Make \"cutover.pause_command\" copy them after it has paused the clients, and accept \
             this. If that takes too long, stop the writes and omit --switch."
        } else {
            "Once writes have stopped, remove any earlier copies of them from the subscriber, \
             copy them with pg_dump --data-only --blobs --exclude-schema='*', and accept this."
        };
        let text =
            format!("large objects are not replicated, and the publisher has {count}. {remedy}");
        CutoverObstacle::new(ObstacleKind::LargeObjects, "", text)
    }
}

/// `table` is quoted.
pub(super) async fn has_rows(session: &Session, table: &str) -> Result<bool, Stop> {
    let probe = format!("SELECT FROM ONLY {table} LIMIT 1");
    let rows = session.query_typed(&probe, &[]).await;
    Ok(!rows.or_stop(session.server())?.is_empty())
}
