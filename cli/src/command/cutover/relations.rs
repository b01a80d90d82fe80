//! Decides which tables and materialized views of each server a cutover is responsible for.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use tokio_postgres::types::Oid;
use tokio_postgres::{Error, Row};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use crate::config::Config;
use crate::servers::scope::PublishedScope;
use crate::servers::session::{OrStop, Session};

const RELATIONS: &str = "
SELECT c.oid, n.nspname, c.relname, i.inhparent
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_inherits i ON i.inhrelid = c.oid AND c.relispartition
WHERE c.relkind IN ('r', 'p', 'm') AND c.relpersistence <> 't'";

/// The partitioned tables that a publication names. It may publish their partitions instead.
const NAMED_ROOTS: &str = "
SELECT n.nspname, c.relname
FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid
JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE p.pubname = ANY ($1) AND c.relkind = 'p'";

/// The replicated tables with their partitions and parents, and the relations of the schemas that
/// are published as a whole. Excluded tables and their partitions are left out.
pub(super) struct CutoverScope {
    pub(super) published: PublishedScope,
    pub(super) on_publisher: Vec<Oid>,
    pub(super) on_subscriber: Vec<Oid>,
}

impl CutoverScope {
    pub(super) async fn read(
        config: &Config,
        publisher: &Session,
        subscriber: &Session,
    ) -> Result<Self, Stop> {
        let published = PublishedScope::read(config, publisher).await?;
        let publications = &config.producer.publisher.publications;
        let roots = publisher.query(NAMED_ROOTS, &[publications]).await;
        let name = |row: &Row| TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1));
        let mut named = BTreeSet::from_iter(roots.or_stop("publisher")?.iter().map(name));
        named.extend(published.tables.iter().cloned());
        let is_published =
            |table: &TableName| named.contains(table) || published.covers_schema(&table.schema);
        let on_publisher = select(config, publisher, is_published).await;
        let on_subscriber = select(config, subscriber, is_published).await;
        Ok(Self {
            on_publisher: on_publisher.or_stop("publisher")?,
            on_subscriber: on_subscriber.or_stop("subscriber")?,
            published,
        })
    }
}

async fn select(
    config: &Config,
    session: &Session,
    is_published: impl Fn(&TableName) -> bool,
) -> Result<Vec<Oid>, Error> {
    let entry = |row: &Row| {
        let name = TableName::new(row.get::<_, &str>(1), row.get::<_, &str>(2));
        (row.get(0), (name, row.get(3)))
    };
    let rows = session.query(RELATIONS, &[]).await?;
    let relations: BTreeMap<Oid, (TableName, Option<Oid>)> = rows.iter().map(entry).collect();
    let is_excluded = |one: &TableName| config.consumer_options.excludes(&one.schema, &one.name);
    let mut selected = BTreeSet::new();
    for oid in relations.keys() {
        let lineage = Vec::from_iter(successors(Some(*oid), |oid| relations.get(oid)?.1));
        let names = || {
            lineage
                .iter()
                .filter_map(|oid| Some(&relations.get(oid)?.0))
        };
        if names().any(&is_published) && !names().any(is_excluded) {
            selected.extend(lineage);
        }
    }
    Ok(selected.into_iter().collect())
}
