//! Finds the partitions and child tables of the tables that patterns select.

use tokio_postgres::Row;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::sql::quote;

use crate::config::Config;
use crate::servers::session;
use crate::servers::startup::refusal::PATIENCE;

const APPLICATION: &str = "walbraid tail";

/// Each table that has descendants, with each of them.
const DESCENDANTS: &str = "
WITH RECURSIVE tree (ancestor, child) AS (
    SELECT inhparent, inhrelid FROM pg_inherits
    UNION SELECT ancestor, inhrelid FROM tree JOIN pg_inherits ON inhparent = child)
SELECT an.nspname::text, a.relname::text, cn.nspname::text, c.relname::text FROM tree
JOIN pg_class a ON a.oid = ancestor JOIN pg_namespace an ON an.oid = a.relnamespace
JOIN pg_class c ON c.oid = child JOIN pg_namespace cn ON cn.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p')";

/// One pattern for each descendant on either server: a delayed subscriber still has what the
/// publisher has dropped. All names are the publisher's. Returns `None` if neither server answers.
pub async fn find_descendants(config: &Config, tables: &[Pattern]) -> Option<Vec<Pattern>> {
    let read = async |is_publisher: bool| {
        let sql = match is_publisher {
            true if config.sides.publisher => session::publisher(config, APPLICATION).await,
            false if config.sides.subscriber => session::subscriber(config, APPLICATION).await,
            _ => return None,
        };
        sql.ok()?.query(DESCENDANTS, &[]).await.ok()
    };
    let limit = async |side| tokio::time::timeout(PATIENCE, read(side)).await.ok()?;
    let (of_publisher, of_subscriber) = tokio::join!(limit(true), limit(false));
    of_publisher.as_ref().or(of_subscriber.as_ref())?;
    let select = |row: &Row, map: &SchemaMap| {
        let ancestor = map.to_publisher(row.get(0))?;
        let mut patterns = tables.iter();
        patterns.find(|one| one.matches_table(ancestor, row.get(1)))?;
        let name = quote::qualified(map.to_publisher(row.get(2))?, row.get(3));
        Pattern::of_tables(&name).ok()
    };
    let (unchanged, mut found) = (SchemaMap::default(), Vec::new());
    for (rows, map) in [
        (of_publisher, &unchanged),
        (of_subscriber, config.schema_map()),
    ] {
        found.extend(rows.iter().flatten().filter_map(|row| select(row, map)));
    }
    Some(found)
}
