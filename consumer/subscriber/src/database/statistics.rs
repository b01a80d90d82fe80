//! Finds the tables that have rows but no planner statistics, and analyzes them.
//!
//! Autovacuum never analyzes a partitioned table, and ignores the rows of an inheritance parent's
//! children. ANALYZE's lock does not conflict with row changes.

use std::collections::HashSet;

use tokio_postgres::Error;
use tokio_postgres::types::Oid;
use walbraid_wire::Sql;

/// Looks at the tables `$1`, their descendants and their ancestors. A partitioned table also needs
/// new statistics once its partitions have doubled. Row-level security hides a table in `pg_stats`.
/// MAINTAIN exists since PostgreSQL 17.
const UNANALYZED: &str = "
WITH RECURSIVE below (oid) AS (
    SELECT unnest($1::oid[])
    UNION SELECT inhrelid FROM below JOIN pg_inherits ON inhparent = below.oid),
stored AS MATERIALIZED (
    SELECT oid, greatest(reltuples, 0) AS tuples,
        CASE WHEN relpages > 0 THEN true ELSE pg_relation_size(oid) > 0 END AS has_rows
    FROM pg_class JOIN below USING (oid) WHERE relkind = 'r'),
above (oid, member, tuples) AS (
    SELECT oid, oid, tuples FROM stored WHERE has_rows
    UNION SELECT inhparent, member, tuples FROM above JOIN pg_inherits ON inhrelid = above.oid),
needed AS (SELECT oid, oid <> member AS is_parent, sum(tuples) AS tuples FROM above GROUP BY 1, 2)
SELECT DISTINCT c.oid, format('%I.%I', nspname, relname),
    has_schema_privilege(n.oid, 'USAGE') AND (pg_has_role('pg_database_owner', 'USAGE')
        OR CASE WHEN current_setting('server_version_num')::int >= 170000
                THEN has_table_privilege(c.oid, 'MAINTAIN')
                ELSE pg_has_role(relowner, 'USAGE') END),
    ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid) WHERE relid <> c.oid)
FROM needed JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace
WHERE CASE WHEN relkind = 'p' AND reltuples * 2 < tuples THEN true
    WHEN row_security_active(c.oid)
    THEN pg_stat_get_analyze_count(c.oid) + pg_stat_get_autoanalyze_count(c.oid) = 0
    ELSE NOT EXISTS (SELECT FROM pg_stats WHERE schemaname = nspname AND tablename = relname
                     AND inherited = is_parent OFFSET 0) END
ORDER BY 2";

/// Sets the two settings for the session, and returns their former values.
const CONFIGURE: &str = "
SELECT lock_timeout, messages,
    set_config('lock_timeout', $1, false), set_config('client_min_messages', $2, false)
FROM (SELECT current_setting('lock_timeout'), current_setting('client_min_messages') OFFSET 0)
    former (lock_timeout, messages)";

/// It exceeds the default `deadlock_timeout`, after which PostgreSQL cancels a blocking autovacuum.
pub const ANALYZE_LOCK_TIMEOUT_MS: u32 = 1_200;

/// A table that lacks statistics.
#[derive(Debug)]
pub struct UnanalyzedTable {
    oid: Oid,
    /// The qualified name, for SQL.
    pub name: String,
    /// Whether the session's role may analyze it.
    pub is_permitted: bool,
    /// The partitioned tables above it.
    ancestors: Vec<Oid>,
}

/// The words before a table's name that analyze as few of its partitions as the server allows.
pub fn choose_prefix(sql: &Sql) -> &'static str {
    if has_only(sql) { "ONLY " } else { "" }
}

fn has_only(sql: &Sql) -> bool {
    sql.server_version().major >= 18
}

/// The tables to analyze so that `tables`, their partitions and their parents have statistics.
pub async fn find_unanalyzed(sql: &Sql, tables: &[Oid]) -> Result<Vec<UnanalyzedTable>, Error> {
    let mut found = Vec::new();
    for row in sql.query(UNANALYZED, &[&tables]).await? {
        found.push(UnanalyzedTable {
            oid: row.try_get(0)?,
            name: row.try_get(1)?,
            is_permitted: row.try_get(2)?,
            ancestors: row.try_get(3)?,
        });
    }
    if !has_only(sql) {
        remove_covered(&mut found);
    }
    Ok(found)
}

/// Before PostgreSQL 18, the ANALYZE of a partitioned table includes the partitions that the role
/// may analyze.
fn remove_covered(tables: &mut Vec<UnanalyzedTable>) {
    let listed: HashSet<_> = tables
        .iter()
        .map(|one| (one.oid, one.is_permitted))
        .collect();
    tables.retain(|one| {
        let covers = |ancestor: &Oid| listed.contains(&(*ancestor, one.is_permitted));
        !one.ancestors.iter().any(covers)
    });
}

/// Analyzes one table. Returns the SQLSTATE if the server refuses: its message can quote a row.
///
/// The statement runs outside a transaction block, so that it releases each partition's lock.
pub async fn analyze(sql: &Sql, table: &UnanalyzedTable) -> Result<Option<String>, Error> {
    let limit = ANALYZE_LOCK_TIMEOUT_MS.to_string();
    let former = sql.query_one(CONFIGURE, &[&limit, &"error"]).await?;
    let statement = format!("ANALYZE {}{}", choose_prefix(sql), table.name);
    let outcome = sql.batch_execute(&statement).await;
    let (limit, messages): (&str, &str) = (former.try_get(0)?, former.try_get(1)?);
    sql.query_one(CONFIGURE, &[&limit, &messages]).await?;
    match outcome {
        Ok(()) => Ok(None),
        Err(error) => match error.code() {
            Some(state) => Ok(Some(state.code().to_owned())),
            None => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_not_analyzed_again_after_its_parent() {
        let create = |oid: Oid, is_permitted: bool, ancestors: &[Oid]| UnanalyzedTable {
            oid,
            name: String::new(),
            is_permitted,
            ancestors: ancestors.to_vec(),
        };
        let mut tables = vec![
            create(1, true, &[]),
            create(2, true, &[1]),
            create(3, true, &[9, 1]),
            create(4, false, &[1]),
            create(5, true, &[9]),
            create(6, false, &[]),
            create(7, true, &[6]),
            create(8, false, &[6]),
        ];
        remove_covered(&mut tables);
        let kept = Vec::from_iter(tables.iter().map(|one| one.oid));
        assert_eq!(kept, [1, 4, 5, 6, 7]);
    }
}
