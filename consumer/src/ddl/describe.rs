//! Reads the subscriber's counterparts of a schema change's subjects.

use std::sync::LazyLock;

use tokio_postgres::Row;
use walbraid_catalog::{
    CatalogAddress, CatalogObject, CatalogSchema, SchemaBuilder, listed_objects, pair_values,
};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::database::catalog::Session;

static OBJECTS: LazyLock<String> = LazyLock::new(listed_objects);

/// The generic plan of [`OBJECTS`] expects few objects, and takes quadratic time for many.
const GENERIC_OBJECTS_MAX: usize = 500;
const USE_CUSTOM_PLANS: &str = "SET LOCAL plan_cache_mode = force_custom_plan";
const USE_GENERIC_PLANS: &str = "SET LOCAL plan_cache_mode = force_generic_plan";

/// Objects of any kind that have a subject's schema and name, and the related tables.
const NAMESAKES: &str = "
SELECT ARRAY(
    SELECT found FROM unnest($1::text[], $2::text[]) u (schema, name)
    LEFT JOIN pg_namespace n ON n.nspname = schema::name, LATERAL (
        SELECT oid FROM pg_class WHERE (relname, relnamespace) = (name::name, n.oid)
        UNION ALL SELECT oid FROM pg_type
            WHERE (typname, typnamespace) = (name::name, n.oid) AND typtype IN ('e', 'd', 'c', 'r')
                AND NOT EXISTS (SELECT FROM pg_class WHERE oid = typrelid AND relkind <> 'c')
        UNION ALL SELECT oid FROM pg_proc WHERE (proname, pronamespace) = (name::name, n.oid)
        UNION ALL SELECT oid FROM pg_collation WHERE (collname, collnamespace) = (name::name, n.oid)
        UNION ALL SELECT oid FROM pg_extension WHERE extname = name::name
        UNION ALL SELECT n.oid WHERE schema = name) f (found)
    WHERE found IS NOT NULL
    UNION SELECT to_regclass(name) FROM unnest($3::text[]) name
    WHERE to_regclass(name) IS NOT NULL)";

/// The table itself, its partitions and its inheritance children, without the partitioned ones.
const LEAVES: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT to_regclass($1)::oid
    UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid)
SELECT nspname::text, relname::text
FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = relnamespace
WHERE relkind = 'r'";

/// Describes the subjects and the `related` tables, which are quoted.
pub(super) async fn describe_subjects(
    session: &Session,
    change: &SchemaChange,
    related: &[String],
) -> Result<CatalogSchema, Failure> {
    let names = change.subjects.iter().map(|one| (&one.schema, &one.name));
    let (schemas, names): (Vec<_>, Vec<_>) = names.unzip();
    let row = session
        .query_one(NAMESAKES, &[&schemas, &names, &related])
        .await?;
    let oids: Vec<u32> = row.try_get(0)?;
    let mut builder = SchemaBuilder::default();
    if oids.is_empty() {
        return Ok(builder.finish());
    }
    let lowest = session
        .server_version()
        .major
        .min(change.major)
        .cast_signed();
    let needs_own_plan = oids.len() > GENERIC_OBJECTS_MAX;
    if needs_own_plan {
        session.batch_execute(USE_CUSTOM_PLANS).await?;
    }
    let rows = session.query(OBJECTS.as_str(), &[&lowest, &oids]).await?;
    if needs_own_plan {
        session.batch_execute(USE_GENERIC_PLANS).await?;
    }
    for row in rows {
        let [facts, notes] = [9, 10].map(|at| row.try_get::<_, Vec<Option<&str>>>(at));
        let names = (row.try_get(0)?, row.try_get(4)?, row.try_get(5)?);
        let (facts, notes) = (pair_values(&facts?), pair_values(&notes?));
        if let Some(object) = CatalogObject::from_row(names, facts, notes) {
            let has_parent = row.try_get::<_, Option<u32>>(6)?.is_some();
            let parent = has_parent.then(|| address(&row, 6)).transpose()?;
            builder.add_object(address(&row, 1)?, parent, object);
        }
    }
    Ok(builder.finish())
}

fn address(row: &Row, at: usize) -> Result<CatalogAddress, Failure> {
    Ok((row.try_get(at)?, row.try_get(at + 1)?, row.try_get(at + 2)?))
}

/// The tables that hold the rows of `table`.
pub(super) async fn read_leaves(
    session: &Session,
    table: &TableName,
) -> Result<Vec<TableName>, Failure> {
    let rows = session.query(LEAVES, &[&quote_table(table)]).await?;
    rows.iter().map(read_table_name).collect()
}

/// The table that a row names in its columns `nspname` and `relname`.
pub(super) fn read_table_name(row: &Row) -> Result<TableName, Failure> {
    let schema: &str = row.try_get("nspname")?;
    let name: &str = row.try_get("relname")?;
    Ok(TableName::new(schema, name))
}

/// The table's OID, if it exists.
pub(super) async fn find_table(
    session: &Session,
    name: &TableName,
) -> Result<Option<u32>, Failure> {
    let select = "SELECT oid FROM pg_class WHERE oid = to_regclass($1) AND relkind IN ('r', 'p')";
    let row = session.query(select, &[&quote_table(name)]).await?.pop();
    Ok(row.map(|row| row.try_get("oid")).transpose()?)
}

/// Whether `table` is a partition of `root`.
pub(super) async fn is_partition(
    session: &Session,
    table: &TableName,
    root: &TableName,
) -> Result<bool, Failure> {
    let select =
        "SELECT FROM pg_partition_ancestors(to_regclass($1)) WHERE relid = to_regclass($2)";
    let rows = session
        .query(select, &[&quote_table(table), &quote_table(root)])
        .await?;
    Ok(!rows.is_empty())
}

/// Whether the table exists and has a row.
pub(super) async fn has_rows(session: &Session, table: &TableName) -> Result<bool, Failure> {
    let select = format!("SELECT FROM {} LIMIT 1", quote_table(table));
    Ok(find_table(session, table).await?.is_some()
        && !session.query_typed(&select, &[]).await?.is_empty())
}

pub(super) fn quote_table(table: &TableName) -> String {
    quote::qualified(&table.schema, &table.name)
}
