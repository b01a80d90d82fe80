//! Checks that the consumer's row lookup can find a table's rows, and that an index supports it.

use tokio_postgres::Row;
use walbraid_apply::mapping::{LeafIdentity, Mapped};
use walbraid_apply::table::lookup::Lookup;
use walbraid_schemas::Identity;
use walbraid_schemas::error::finding::Finding;

use super::published::Published;

/// A query for `query_each`: the columns that lead a usable index of the table, or of each of its
/// leaf partitions.
pub(super) const LEADING: &str = "
SELECT w.place - 1,
       ARRAY(SELECT a.attname::text FROM pg_index i
             JOIN pg_class x ON x.oid = i.indexrelid
             JOIN pg_am m ON m.oid = x.relam AND m.amname IN ('btree', 'hash')
             JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
             WHERE i.indrelid = ANY (leaves.oids) AND i.indisvalid AND i.indpred IS NULL
               AND i.indcollation[0] = a.attcollation
             GROUP BY 1 HAVING count(DISTINCT i.indrelid) = cardinality(leaves.oids))
FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS w (schema, name, place)
JOIN pg_namespace n ON n.nspname = w.schema
JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = w.name AND c.relkind IN ('r', 'p')
CROSS JOIN LATERAL (
    WITH RECURSIVE below (oid, kind) AS (
        SELECT c.oid, c.relkind
        UNION ALL
        SELECT p.oid, p.relkind FROM below
        JOIN pg_inherits h ON h.inhparent = below.oid AND below.kind = 'p'
        JOIN pg_class p ON p.oid = h.inhrelid
    )
    SELECT coalesce(array_agg(oid), ARRAY[c.oid]) FROM below WHERE kind = 'r'
) leaves (oids)";

/// Whether no index in a row of [`LEADING`] begins with one of `columns`.
pub(super) fn lacks_index(columns: &[String], leading: &Row) -> bool {
    let leading: Vec<String> = leading.get(1);
    !columns.is_empty() && !columns.iter().any(|column| leading.contains(column))
}

fn compared(mapped: &Mapped) -> Vec<String> {
    let columns = mapped.lookup().columns().iter();
    columns
        .map(|one| mapped.relation().columns[one.column].name.clone())
        .collect()
}

/// A warning if each UPDATE and DELETE scans the whole table.
pub(super) fn full_scan(published: &Published, mapped: &Mapped, leading: &Row) -> Option<Finding> {
    let columns = compared(mapped);
    let is_unique = matches!(mapped.lookup(), Lookup::Unique(_));
    if published.key.is_empty() || is_unique || !lacks_index(&columns, leading) {
        return None;
    }
    let name = published.name();
    let (by, remedy) = match mapped.table().identity {
        Identity::Full => (
            "all columns (REPLICA IDENTITY FULL)".to_owned(),
            "Create an index: on the publisher if DDL is replicated, or else on the subscriber.",
        ),
        _ => (
            columns.join(", "),
            "Run `walbraid schema apply` to create the publisher's key, or create an index on the \
             subscriber.",
        ),
    };
    Some(published.warning(
        "tables have no index to find rows by",
        format!("no index of table \"{name}\" serves to find rows by {by}"),
        &format!("Each UPDATE and DELETE scans the whole table. {remedy}"),
    ))
}

/// A warning if the key inferred from the subscriber is not the one that the publisher's
/// partitions log.
pub(super) fn partition_key(published: &Published, mapped: &Mapped) -> Option<Finding> {
    let (columns, key) = (compared(mapped), &published.key);
    let is_logged = !columns.is_empty() && columns.iter().all(|column| key.contains(column));
    if key.is_empty() || is_logged || !LeafIdentity::is_needed(&published.table) {
        return None;
    }
    let (name, key) = (published.name(), key.join(", "));
    Some(published.warning(
        "tables lack the key of the publisher's partitions",
        format!("table \"{name}\" lacks the key of the publisher's partitions ({key})"),
        "UPDATE and DELETE can miss rows or stop replication. Run `walbraid schema apply`, or give \
         the subscriber's table, or its partitions, the same primary key or replica identity.",
    ))
}
