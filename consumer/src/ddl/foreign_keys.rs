//! Postpones the check of foreign keys while one of their tables is being copied.

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::quote::literal;

use super::describe::quote_table;
use super::steps::attempt;
use crate::error::Failure;
use crate::subscriber::catalog::Session;
use crate::table_sync;

/// The valid foreign keys from and to a table or its partitions.
const KEYS: &str = "
SELECT conrelid::regclass::text, quote_ident(conname), pg_get_constraintdef(oid) FROM pg_constraint
WHERE contype = 'f' AND convalidated AND conparentid = 0 AND ARRAY[conrelid, confrelid] && ARRAY(
    SELECT relid::oid FROM pg_partition_tree(to_regclass($1)) UNION SELECT to_regclass($1))";

/// Runs `statement`, which adds or validates the quoted key of the quoted table, without checking
/// the rows. They are checked once every table is ready.
pub(super) async fn postpone_check(
    session: &Session,
    stream: &str,
    (table, key): (&str, &str),
    statement: &str,
) -> Result<(), Failure> {
    let is_added = !statement.ends_with(&format!(" VALIDATE CONSTRAINT {key}"));
    if is_added
        && attempt(session, &format!("{statement} NOT VALID"))
            .await?
            .is_some()
    {
        // Before PostgreSQL 18, a partitioned table cannot have such a key.
        return table_sync::defer(session, stream, None, statement).await;
    }
    let select = "SELECT oid, conrelid, conname::text FROM pg_constraint
                  WHERE conrelid = to_regclass($1) AND conname = (parse_ident($2))[1]::name";
    let row = session.query_one(select, &[&table, &key]).await?;
    let (oid, relation): (u32, u32) = (row.try_get(0)?, row.try_get(1)?);
    // By then the key may have another name or another OID, or be gone.
    let body = format!(
        "DECLARE one record; BEGIN FOR one IN SELECT conrelid, conname FROM pg_constraint \
         WHERE NOT convalidated AND (oid = {oid} OR conrelid = {relation} AND conname = {}) LOOP \
         EXECUTE format('ALTER TABLE %s VALIDATE CONSTRAINT %I', one.conrelid::regclass, \
         one.conname); END LOOP; END",
        literal(row.try_get(2)?)
    );
    table_sync::defer(session, stream, None, &format!("DO {}", literal(&body))).await
}

/// Does that for every valid key from and to `table`. Returns whether it has any.
pub(super) async fn postpone_checks(
    session: &Session,
    stream: &str,
    table: &TableName,
) -> Result<bool, Failure> {
    let keys = session.query(KEYS, &[&quote_table(table)]).await?;
    for row in &keys {
        let (table, key, definition): (&str, &str, &str) =
            (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
        let drop = format!("ALTER TABLE {table} DROP CONSTRAINT {key}");
        session.batch_execute(&drop).await?;
        let add = format!("ALTER TABLE {table} ADD CONSTRAINT {key} {definition}");
        postpone_check(session, stream, (table, key), &add).await?;
    }
    Ok(!keys.is_empty())
}

/// The table and the name of the foreign key that a deferred statement adds.
pub(super) fn parse_added_key(statement: &str) -> Option<(&str, &str)> {
    let rest = statement.strip_prefix("ALTER TABLE ")?;
    let (table, rest) = rest
        .trim_start_matches("ONLY ")
        .split_once(" ADD CONSTRAINT ")?;
    Some((table.trim(), rest.split_once(" FOREIGN KEY ")?.0))
}
