//! Finds the tables in which the planner could look up a key by reading many rows.

use walbraid_apply::mapping::Mapped;
use walbraid_apply::table::lookup::Lookup;
use walbraid_apply::table::relation::RelationKind;
use walbraid_reader::error::Failure;

use super::fragments::tree;
use super::session::Session;

/// Another index has a column of the key. Before PostgreSQL 17, a join can also use only the first
/// column of the key's own index. The remedy needs a key in its default order, whose operators have
/// the usual names, a function of schema version 7, and the privileges to read `ctid` and to lock.
const MAY_MISPLAN: &str = concat!(
    "
WITH candidate AS (
    SELECT x.indisunique AND x.indnkeyatts = k.shared
               AND k.shared = pg_catalog.cardinality($2::pg_catalog.text[]) AS is_key,
           k.is_ordered, x.indclass
    FROM pg_catalog.pg_index x CROSS JOIN LATERAL (
        SELECT count(*) AS shared,
               bool_and(x.indoption[n] = 0 AND x.indcollation[n] = a.attcollation) AS is_ordered
        FROM pg_catalog.generate_series(0, x.indnkeyatts - 1) n CROSS JOIN LATERAL (
            SELECT attname, attcollation FROM pg_catalog.pg_attribute
            WHERE attrelid = x.indrelid AND attnum = x.indkey[n] OFFSET 0) a
        WHERE a.attname::pg_catalog.text = ANY ($2)) k
    WHERE k.shared > 0 AND x.indrelid = ANY (ARRAY",
    tree!("$1::pg_catalog.oid"),
    ")
)
SELECT (EXISTS (SELECT FROM candidate WHERE NOT is_key) OR pg_catalog.cardinality($2) > 1
        AND pg_catalog.current_setting('server_version_num')::int < 170000)
    AND NOT EXISTS (
        SELECT FROM candidate, pg_catalog.unnest(indclass) AS class
        WHERE is_key AND NOT (is_ordered AND (
            SELECT p.opcdefault AND '{<,<=,=,>=,>}' = ARRAY(
                SELECT (SELECT oprname FROM pg_catalog.pg_operator WHERE oid = amopopr)
                FROM pg_catalog.pg_amop
                WHERE amopfamily = p.opcfamily AND amoplefttype = p.opcintype
                    AND amoprighttype = p.opcintype
                ORDER BY amopstrategy)
            FROM pg_catalog.pg_opclass p WHERE p.oid = class)))
    AND EXISTS (
        SELECT FROM pg_catalog.pg_proc
        WHERE proname = 'plans_by_key' AND pronamespace = pg_catalog.to_regnamespace('walbraid')
            AND pg_catalog.has_table_privilege($1::pg_catalog.oid, 'SELECT')
            AND pg_catalog.has_table_privilege($1::pg_catalog.oid, 'UPDATE')
    ) AS may_misplan"
);

/// The indexes that contain column `$2`, except unique ones of one column. Most tables have none,
/// and this costs a fraction of [`MAY_MISPLAN`].
const RIVAL_INDEXES: &str = "
SELECT indexrelid FROM pg_catalog.pg_index
WHERE indrelid = $1 AND NOT (indisunique AND indnkeyatts = 1)
  AND (SELECT attnum FROM pg_catalog.pg_attribute WHERE attrelid = $1 AND attname = $2)
      = ANY (indkey)";

/// Whether the table's statements should check their plans.
pub(crate) async fn may_misplan(session: &Session, mapped: &Mapped) -> Result<bool, Failure> {
    let relation = mapped.relation();
    let key = match mapped.lookup() {
        Lookup::Unique(key) if !relation.hindrances.many_partitions => key,
        _ => return Ok(false),
    };
    let columns = &relation.columns;
    let names = Vec::from_iter(key.iter().map(|one| columns[one.column].name.as_str()));
    if let [name] = names.as_slice()
        && relation.kind != RelationKind::Partitioned
    {
        let rivals = session.query(RIVAL_INDEXES, &[&relation.oid, name]).await?;
        if rivals.is_empty() {
            return Ok(false);
        }
    }
    let row = session
        .query_one(MAY_MISPLAN, &[&relation.oid, &names])
        .await?;
    Ok(row.try_get("may_misplan")?)
}
