//! The tables that belong to extensions.
//!
//! As for pg_dump, the user's rows are those that the extension has declared with
//! `pg_extension_config_dump`. The other rows come from CREATE EXTENSION on each server.

use std::collections::BTreeMap;

use tokio_postgres::types::{Oid, Type};
use tokio_postgres::{Client, Error};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::extensions::{
    SCHEDULER_RELATIONS, SCHEDULER_SCHEMA, SCHEDULER_TABLES, is_scheduler_name,
};

/// A subquery for [`ExtensionTable::user_rows`] of the table `c`. The declaration is the end of a
/// SELECT, and can end with a comment.
pub const USER_ROWS: &str = "(
    SELECT CASE WHEN clause ~* '^[[:space:]]*where' THEN concat('(', regexp_replace(
            clause, '^[[:space:]]*where|[[:space:]]order by[^)'']*$', '', 'gi'), chr(10), ')')
        ELSE 'true' END
    FROM pg_extension x, unnest(x.extconfig, x.extcondition) u (id, clause)
    WHERE u.id = c.oid LIMIT 1)";

/// A table that is a member of an extension.
#[derive(Clone, Debug, Default)]
pub struct ExtensionTable {
    pub oid: Oid,
    pub extension: String,
    /// The SQL condition for the user's rows. `None` if the extension declares none.
    pub user_rows: Option<String>,
    /// Whether the session's role sees all rows.
    pub is_readable: bool,
    pub is_scheduler: bool,
}

/// The extensions' tables of either server. Takes no lock on them.
pub async fn read_tables(client: &Client) -> Result<BTreeMap<TableName, ExtensionTable>, Error> {
    let select = format!(
        "SELECT c.oid, (SELECT nspname FROM pg_namespace WHERE oid = relnamespace), relname,
            extname, {USER_ROWS} AS user_rows, c.oid IN {SCHEDULER_RELATIONS} AS is_scheduler,
            (has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
                AND NOT row_security_active(c.oid)) IS TRUE AS is_readable
        FROM pg_extension e, LATERAL (
            SELECT t.oid, relname, relnamespace FROM pg_depend JOIN pg_class t ON t.oid = objid
            WHERE (refclassid, refobjid, deptype) = ('pg_extension'::regclass, e.oid, 'e')
                AND classid = t.tableoid AND relkind IN ('r', 'p') OFFSET 0) c"
    );
    let mut tables = BTreeMap::new();
    for row in client.query_typed(&select, &[]).await? {
        let schema: &str = row.try_get("nspname")?;
        let name: &str = row.try_get("relname")?;
        let table = ExtensionTable {
            oid: row.try_get("oid")?,
            extension: row.try_get("extname")?,
            user_rows: row.try_get("user_rows")?,
            is_readable: row.try_get("is_readable")?,
            is_scheduler: row.try_get("is_scheduler")?,
        };
        tables.insert(TableName::new(schema, name), table);
    }
    Ok(tables)
}

/// The names of pg_cron's tables, except those that an ordinary table has in this database.
pub async fn list_scheduler_tables(client: &Client) -> Result<Vec<TableName>, Error> {
    let select = format!(
        "SELECT name FROM unnest($2) name WHERE NOT EXISTS (
            SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE (nspname, relname) = ($1, name) AND c.oid NOT IN {SCHEDULER_RELATIONS})"
    );
    let names = SCHEDULER_TABLES.as_slice();
    let rows = client
        .query_typed(
            &select,
            &[(&SCHEDULER_SCHEMA, Type::NAME), (&names, Type::NAME_ARRAY)],
        )
        .await?;
    let names = rows.iter().map(|row| row.try_get::<_, &str>("name"));
    names
        .map(|name| Ok(TableName::new(SCHEDULER_SCHEMA, name?)))
        .collect()
}

/// `tables` without those of [`list_scheduler_tables`]. It asks the server only if a name matches.
pub async fn omit_scheduler_tables(
    client: &Client,
    mut tables: Vec<TableName>,
) -> Result<Vec<TableName>, Error> {
    if tables
        .iter()
        .any(|one| is_scheduler_name(&one.schema, &one.name))
    {
        let omitted = list_scheduler_tables(client).await?;
        tables.retain(|one| !omitted.contains(one));
    }
    Ok(tables)
}
