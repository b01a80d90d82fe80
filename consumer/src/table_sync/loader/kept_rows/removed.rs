//! Selects the rows that the publisher has removed with their partition or their table.

use std::collections::BTreeSet;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::Mark;
use walbraid_subscriber::marks::extents::PublishedExtents;
use walbraid_subscriber::store::table_sync::cause::CopyCause;

use crate::table_sync::is_plain_expression;

const PARTITIONS: &str = "
SELECT c.oid, nspname::text, relname::text
FROM pg_partition_tree(to_regclass($1)) JOIN pg_class c ON c.oid = relid
JOIN pg_namespace n ON n.oid = relnamespace";

/// The condition for those rows, if there can be any. An archive keeps them.
pub(super) async fn select_rows(
    session: &Session,
    stream: &str,
    table: &TableName,
    cause: &CopyCause,
    marks: &[Mark],
) -> Result<Option<String>, Failure> {
    let mut names = BTreeSet::from_iter(cause.removed_partitions.iter().cloned());
    for mark in marks.iter().filter(|mark| mark.kind().removes_rows()) {
        if !mark.subject.is_empty() {
            names.insert(mark.subject.clone());
        } else if mark.kind() == MarkCause::Replaced {
            names.insert(table.to_string());
        }
    }
    if names.is_empty() {
        return Ok(None);
    }
    let extents = PublishedExtents::read(session, stream).await?;
    if extents.find_omitted(session, table).await?.is_archive() {
        return Ok(None);
    }
    if names.contains(&table.to_string()) {
        return Ok(Some("true".to_owned()));
    }
    let mut conditions = Vec::new();
    for name in &names {
        let bounds = extents.list_bounds(table, name).into_iter();
        let bounds = bounds.filter(|one| is_plain_expression(one));
        conditions.extend(bounds.map(|one| format!("({one})")));
    }
    let quoted = quote::qualified(&table.schema, &table.name);
    for row in session.query(PARTITIONS, &[&quoted]).await? {
        let schema: &str = row.try_get("nspname")?;
        let name: &str = row.try_get("relname")?;
        if names.contains(&TableName::new(schema, name).to_string()) {
            let oid: u32 = row.try_get("oid")?;
            conditions.push(format!(
                "tableoid IN (SELECT relid FROM pg_partition_tree({oid}))"
            ));
        }
    }
    Ok((!conditions.is_empty()).then(|| conditions.join(" OR ")))
}
