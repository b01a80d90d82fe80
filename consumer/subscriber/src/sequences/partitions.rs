//! Finds out whether a range partition exists for a value of a sequence.

use tokio_postgres::types::{Oid, Type};
use tokio_postgres::{Client, Error};

/// For each range partition of table `$1`, a query that returns a row if it takes the value `$1`.
/// The constraint of a lower level, or of a key with several columns, would need further values.
const PARTITION_TESTS: &str = "
SELECT format('SELECT FROM (SELECT $1 AS %I) t WHERE %s',
              a.attname, pg_get_partition_constraintdef(i.inhrelid)) AS test
FROM pg_partitioned_table p
JOIN pg_attribute a ON a.attrelid = p.partrelid AND a.attnum = p.partattrs[0]
JOIN pg_inherits i ON i.inhparent = p.partrelid AND i.inhrelid <> p.partdefid
WHERE p.partrelid = $1 AND p.partnatts = 1 AND pg_partition_root(p.partrelid) = p.partrelid
ORDER BY i.inhrelid DESC";

/// Whether `parent` has range partitions that can be tested, and none takes `value`.
pub(super) async fn lacks_partition(
    client: &Client,
    parent: Oid,
    value: i64,
) -> Result<bool, Error> {
    let tests = client
        .query_typed(PARTITION_TESTS, &[(&parent, Type::OID)])
        .await?;
    for row in &tests {
        let test: &str = row.try_get("test")?;
        if !client
            .query_typed(test, &[(&value, Type::INT8)])
            .await?
            .is_empty()
        {
            return Ok(false);
        }
    }
    Ok(!tests.is_empty())
}
