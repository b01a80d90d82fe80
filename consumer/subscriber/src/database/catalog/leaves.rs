//! Reads the replica identities of a table's leaf partitions, without locking them.

use tokio_postgres::types::Oid;
use tokio_postgres::{Client, Error, Row};
use walbraid_apply::mapping::LeafIdentity;

const IDENTITIES: &str = "
WITH RECURSIVE below (oid) AS (
    SELECT $1::pg_catalog.oid
    UNION ALL
    SELECT i.inhrelid FROM below
    CROSS JOIN LATERAL (
        SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = below.oid OFFSET 0) i
    WHERE (SELECT p.relispartition FROM pg_catalog.pg_class p WHERE p.oid = i.inhrelid)
)
SELECT DISTINCT c.relreplident = 'f',
       ARRAY(SELECT a.attname::text FROM pg_catalog.pg_attribute a
             WHERE a.attrelid = c.oid AND a.attnum = ANY (k.columns) ORDER BY 1)
FROM below JOIN LATERAL (
    SELECT oid, relkind, relreplident FROM pg_catalog.pg_class WHERE oid = below.oid OFFSET 0
) c ON c.relkind = 'r'
LEFT JOIN LATERAL (
    SELECT x.indkey[0:x.indnkeyatts - 1] AS columns FROM pg_catalog.pg_index x
    WHERE x.indrelid = c.oid AND x.indimmediate AND (x.indisreplident OR x.indisprimary)
    ORDER BY x.indisreplident DESC LIMIT 1
) k ON true";

/// The distinct identities of the leaves. An unpartitioned table is its own leaf.
pub(crate) async fn identities(client: &Client, table: Oid) -> Result<Vec<LeafIdentity>, Error> {
    let leaf = |row: &Row| {
        let mut leaf = LeafIdentity::default();
        (leaf.full, leaf.key) = (row.try_get(0)?, row.try_get(1)?);
        Ok(leaf)
    };
    client
        .query(IDENTITIES, &[&table])
        .await?
        .iter()
        .map(leaf)
        .collect()
}
