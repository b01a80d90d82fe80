//! Looks into a table of the subscriber for rows and values.

use tokio_postgres::types::Type;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::quote;
use walbraid_wire::Sql;

use super::OtherWriter;

/// The stored columns of table `$1` that are not in `$2`, each with the value that a copy would
/// give it. A default that draws from a sequence must not be evaluated, and counts as NULL.
const OWN_COLUMNS: &str = "
SELECT attname::text, CASE relkind WHEN 'p' THEN '' ELSE 'ONLY' END, coalesce((
    SELECT format('(%s)::%s', pg_get_expr(adbin, adrelid), format_type(atttypid, atttypmod))
    FROM pg_attrdef d WHERE (adrelid, adnum) = (attrelid, attnum) AND NOT EXISTS (
        SELECT FROM pg_depend JOIN pg_sequence ON seqrelid = refobjid
        WHERE (classid, objid, refclassid) = (d.tableoid, d.oid, c.tableoid))), 'NULL::text')
FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
    AND attname <> ALL ($2::name[])
ORDER BY attnum";

/// The result of checking a subscriber table for rows.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TableContent {
    /// The table does not exist.
    Missing,
    Empty {
        relation: u32,
    },
    /// It has rows, or the role may not look.
    Rows,
    Locked,
}

/// Looks for a row in the table. The session must not be in a transaction.
pub(crate) async fn content(sql: &Sql, table: &TableName) -> Result<TableContent, Failure> {
    let probe = async {
        let name = quote::qualified(&table.schema, &table.name);
        let find = "SELECT oid, CASE relkind WHEN 'p' THEN '' ELSE 'ONLY' END,
                           row_security_active(oid) OR NOT has_any_column_privilege(oid, 'SELECT')
                    FROM pg_class WHERE oid = to_regclass($1) AND relkind IN ('r', 'p')";
        let Some(found) = sql.query_typed(find, &[(&name, Type::TEXT)]).await?.pop() else {
            return Ok::<_, Failure>(TableContent::Missing);
        };
        let (only, is_hidden): (&str, bool) = (found.try_get(1)?, found.try_get(2)?);
        let select = format!("SELECT FROM {only} {name} LIMIT 1");
        if is_hidden || !sql.query_typed(&select, &[]).await?.is_empty() {
            return Ok(TableContent::Rows);
        }
        Ok(TableContent::Empty {
            relation: found.try_get(0)?,
        })
    };
    match probe.await {
        Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => Ok(TableContent::Locked),
        Err(Failure::Definite(_)) => Ok(TableContent::Rows),
        other => other,
    }
}

/// Records that a table is empty, if it is. A lane calls this before it writes to a new table,
/// because the table's changes can arrive before its mark does.
pub(crate) async fn note_if_empty(
    sql: &Sql,
    stream: &str,
    table: &TableName,
) -> Result<(), Failure> {
    if let TableContent::Empty { relation } = content(sql, table).await? {
        let insert = "INSERT INTO walbraid.found_empty_writer VALUES ($1, $2)
                      ON CONFLICT DO NOTHING";
        sql.query_typed(insert, &[(&stream, Type::TEXT), (&relation, Type::OID)])
            .await?;
    }
    Ok(())
}

/// Finds a column that is not among the `published` ones, and has a value that a copy would lose.
pub(crate) async fn find_own_column(
    sql: &Sql,
    table: &TableName,
    published: &[String],
) -> Result<Option<OtherWriter>, Failure> {
    let name = quote::qualified(&table.schema, &table.name);
    let parameters = [
        (&name as _, Type::TEXT),
        (&published as _, Type::TEXT_ARRAY),
    ];
    for row in sql.query_typed(OWN_COLUMNS, &parameters).await? {
        let (column, only, default): (&str, &str, &str) =
            (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        let select = format!(
            "SELECT FROM {only} {name}
             WHERE format('%L', {}) <> (SELECT format('%L', {default})) LIMIT 1",
            quote::identifier(column)
        );
        if !sql.query_typed(&select, &[]).await?.is_empty() {
            return Ok(Some(OtherWriter::OwnColumn(column.to_owned())));
        }
    }
    Ok(None)
}
