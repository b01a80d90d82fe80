//! Finds the tables that a clone has inherited, and that no stream keeps current.
//!
//! They look complete to the application, but have the rows of the moment of cloning.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::marks::written_tables;
use walbraid_subscriber::store::{clones, streams};

use super::obstacle::CutoverObstacle;
use super::unreplicated::has_rows;
use crate::config::Config;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::session::Session;

/// The tables with storage other than those named in `$1` and `$2`, their partitions, and those
/// with the OIDs in `$3`. An extension's table counts if it is declared to hold a user's data.
/// The last column says whether the role can see all rows.
const OTHER_TABLES: &str = "
WITH replicated AS MATERIALIZED (
    SELECT c.oid, relkind FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE (nspname, relname) IN (
        SELECT s::name, t::name FROM unnest($1::text[], $2::text[]) u (s, t))),
covered AS (
    SELECT oid FROM replicated
    UNION SELECT relid::oid FROM replicated, pg_partition_tree(oid) WHERE relkind = 'p'
    UNION SELECT unnest($3::oid[])
    UNION (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'
           EXCEPT SELECT unnest(extconfig) FROM pg_extension WHERE extname <> 'pg_cron'))
SELECT nspname::text, relname::text, c.oid,
       has_schema_privilege(n.oid, 'USAGE') AND has_any_column_privilege(c.oid, 'SELECT')
           AND NOT row_security_active(c.oid)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid >= 16384 AND relkind = 'r' AND relpersistence <> 't'
  AND nspname NOT IN ('walbraid', 'walbraid_ddl')
  AND NOT EXISTS (SELECT FROM covered WHERE covered.oid = c.oid)";

const HAS_PAGES: &str = "SELECT coalesce(pg_relation_size($1::oid) > 0, false)";

/// The obstacles of a cutover. `replicated` are the stream's tables, and `known` the obstacles so
/// far. A table that is empty on one server can still be stale.
pub(super) async fn find_for_cutover(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    replicated: &[TableName],
    known: &[CutoverObstacle],
) -> Result<Vec<CutoverObstacle>, Stop> {
    let Some(mut current) = list_tables_of_others(config, subscriber).await? else {
        return Ok(Vec::new());
    };
    current.extend_from_slice(replicated);
    let on_publisher = OtherTables::read(publisher, &current, &[]).await?;
    let mut stale = on_publisher.filled;
    let on_clone = OtherTables::read(subscriber, &current, &[]).await?.filled;
    // The subscriber's own tables are not the cutover's concern.
    stale.extend(on_clone.intersection(&on_publisher.empty).cloned());
    let remedy = "Publish it and resync it. Or omit --switch, replace its rows once writes have \
                  stopped, and accept this.";
    Ok(describe_tables(&stale, known, remedy))
}

/// The obstacles of a promotion. `relations` are the OIDs of the stream's tables.
pub(crate) async fn find_for_promotion(
    config: &Config,
    subscriber: &Session,
    relations: &[Oid],
    known: &[CutoverObstacle],
) -> Result<Vec<CutoverObstacle>, Stop> {
    let Some(mut current) = list_tables_of_others(config, subscriber).await? else {
        return Ok(Vec::new());
    };
    let own = written_tables(subscriber, &config.stream).await?;
    current.extend(own.into_iter().flat_map(|(names, _)| names));
    let stale = OtherTables::read(subscriber, &current, relations)
        .await?
        .filled;
    let remedy = "Restore it from a backup, if the application needs its later changes.";
    let mut found = describe_tables(&stale, known, remedy);
    let select = "SELECT FROM pg_largeobject_metadata LIMIT 1";
    if known
        .iter()
        .all(|one| one.kind != ObstacleKind::LargeObjects)
        && subscriber.fetch_optional(select, &[]).await?.is_some()
    {
        let text = "large objects are not replicated, so they are as they were when the clone was \
                    made. Restore them from a backup, if the application has changed them since.";
        found.push(CutoverObstacle::new(ObstacleKind::LargeObjects, "", text));
    }
    Ok(found)
}

/// The tables that other streams write to. `None` unless the subscriber began as a clone.
async fn list_tables_of_others(
    config: &Config,
    subscriber: &Session,
) -> Result<Option<Vec<TableName>>, Stop> {
    if clones::read(subscriber, &config.stream).await?.is_none() {
        return Ok(None);
    }
    let mut tables = Vec::new();
    for stream in streams::copies::list_others(subscriber, &config.stream).await? {
        let written = written_tables(subscriber, &stream).await?;
        tables.extend(written.into_iter().flat_map(|(names, _)| names));
    }
    Ok(Some(tables))
}

/// One server's tables that no stream replicates.
#[derive(Default)]
struct OtherTables {
    /// This includes a table that the role cannot read, unless it has no pages.
    filled: BTreeSet<TableName>,
    empty: BTreeSet<TableName>,
}

impl OtherTables {
    async fn read(session: &Session, current: &[TableName], oids: &[Oid]) -> Result<Self, Stop> {
        let names = (current.iter()).map(|one| (one.schema.as_str(), one.name.as_str()));
        let (schemas, names): (Vec<&str>, Vec<&str>) = names.unzip();
        let rows = session
            .fetch_all(OTHER_TABLES, &[&schemas, &names, &oids])
            .await?;
        let probes = rows.iter().map(|row| async move {
            let (schema, name, oid): (&str, &str, Oid) = (row.get(0), row.get(1), row.get(2));
            let is_filled: bool = match row.get(3) {
                true => has_rows(session, &quote::qualified(schema, name)).await?,
                false => session.fetch_one(HAS_PAGES, &[&oid]).await?.get(0),
            };
            Ok::<_, Stop>((TableName::new(schema, name), is_filled))
        });
        let probes = Vec::from_iter(probes);
        let mut tables = Self::default();
        for (table, is_filled) in try_join_all(probes).await? {
            match is_filled {
                true => tables.filled.insert(table),
                false => tables.empty.insert(table),
            };
        }
        Ok(tables)
    }
}

/// An unlogged table that is an obstacle already does not get a second one.
fn describe_tables(
    tables: &BTreeSet<TableName>,
    known: &[CutoverObstacle],
    remedy: &str,
) -> Vec<CutoverObstacle> {
    let unlogged = known
        .iter()
        .filter(|one| one.kind == ObstacleKind::Unlogged);
    let unlogged = BTreeSet::from_iter(unlogged.map(|one| one.name.as_str()));
    let names = (tables.iter()).map(|table| quote::readable(&table.schema, &table.name));
    let describe = |name: String| {
        let text = format!(
            "table {name} is stale: it is not replicated, and the subscriber lacks its changes \
             since the clone was made. {remedy}"
        );
        CutoverObstacle::new(ObstacleKind::Stale, name, text)
    };
    let names = names.filter(|name| !unlogged.contains(name.as_str()));
    names.map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_obstacle_for_unlogged_rows_stands_in_for_a_stale_table() {
        let tables = BTreeSet::from(["a", "b", "c"].map(|name| TableName::new("s", name)));
        let known = [(ObstacleKind::Unlogged, "s.a"), (ObstacleKind::Mark, "s.b")];
        let known = known.map(|(kind, name)| CutoverObstacle::new(kind, name, ""));
        let found = describe_tables(&tables, &known, "").into_iter();
        assert_eq!(Vec::from_iter(found.map(|one| one.name)), ["s.b", "s.c"]);
    }
}
