//! Finds the publisher's data that no stream carries: large objects and unlogged tables.

use tokio_postgres::Error;
use walbraid_schemas::quote;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use crate::options::diagnosis::ObstacleKind;
use crate::session::Session;

/// The number of large objects, and whether a table has a column of type `oid`, or of a domain or
/// an array of it.
pub(crate) const LARGE_OBJECTS: &str = "
WITH RECURSIVE types (oid) AS (
    SELECT 'oid'::regtype::oid
    UNION SELECT t.oid FROM pg_type t JOIN types b ON b.oid IN (t.typbasetype, t.typelem))
SELECT (SELECT count(*) FROM pg_largeobject_metadata),
       EXISTS (SELECT FROM pg_attribute
               WHERE attrelid = ANY ($1) AND attnum > 0 AND atttypid IN (TABLE types))";

/// The unlogged tables among `$1`, whether each is a partition, and whether the role can read it.
pub(crate) const UNLOGGED: &str = "
SELECT n.nspname, c.relname, c.relispartition,
       has_schema_privilege(n.oid, 'USAGE') AND has_any_column_privilege(c.oid, 'SELECT')
           AND NOT row_security_active(c.oid)
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.oid = ANY ($1) AND c.relkind = 'r' AND c.relpersistence = 'u' ORDER BY 1, 2";

pub(super) async fn obstacles(
    publisher: &Session,
    scope: &CutoverScope<'_>,
) -> Result<Vec<CutoverObstacle>, Error> {
    let mut found = Vec::from_iter(large_objects(publisher, scope).await?);
    for row in publisher.query(UNLOGGED, &[&scope.on_publisher]).await? {
        let (schema, name) = (row.get(0), row.get(1));
        let probe = format!(
            "SELECT FROM ONLY {} LIMIT 1",
            quote::qualified(schema, name)
        );
        if row.get(3) && publisher.query_typed(&probe, &[]).await?.is_empty() {
            continue;
        }
        let name = quote::readable(schema, name);
        let noun = if row.get(2) { "partition" } else { "table" };
        let text = format!(
            "the rows of unlogged {noun} {name} are not replicated. Copy them with pg_dump \
             --data-only once writes have stopped, or run ALTER TABLE ... SET LOGGED on the \
             publisher and resync the table."
        );
        found.push(CutoverObstacle::new(ObstacleKind::Unlogged, name, text));
    }
    Ok(found)
}

/// Large objects belong to no schema, and any column can hold their numbers. They are in scope
/// unless the publications only list tables, and none of those has an `oid` column.
async fn large_objects(
    publisher: &Session,
    scope: &CutoverScope<'_>,
) -> Result<Option<CutoverObstacle>, Error> {
    let row = publisher
        .query_one(LARGE_OBJECTS, &[&scope.on_publisher])
        .await?;
    let (count, has_oid_column): (i64, bool) = (row.get(0), row.get(1));
    let mut tables = scope.published.tables.iter();
    let has_whole_schema = tables.any(|table| scope.published.covers_schema(&table.schema));
    let text = format!(
        "large objects are not replicated, and the publisher has {count}. Once writes have \
         stopped, copy them with pg_dump --data-only --blobs --exclude-schema='*'."
    );
    let is_obstacle = count > 0 && (has_oid_column || has_whole_schema);
    Ok(is_obstacle.then(|| CutoverObstacle::new(ObstacleKind::LargeObjects, "", text)))
}
