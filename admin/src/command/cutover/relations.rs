//! Finds the OIDs of the tables and materialized views that a cutover is responsible for.

use tokio_postgres::types::Oid;
use walbraid_catalog::{CatalogSchema, ObjectKind};
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::SchemaMap;

use crate::config::Config;
use crate::schema::schema_diff::{SchemaComparer, SchemaComparison};
use crate::servers::published::ForeignSchemas;
use crate::servers::publisher::scope::PublishedScope;
use crate::servers::session::Session;

/// Unlike a cast to `regclass`, this needs no privilege on the schemas. The names in `$1` have the
/// schemas `$3` in place of `$2`.
const OIDS: &str = "
SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE ARRAY[coalesce(($3::text[])[array_position($2::text[], n.nspname::text)], n.nspname::text),
            c.relname::text] IN (SELECT parse_ident(unnest($1::text[])))
  AND (n.nspname::text = ANY ($2::text[]) OR n.nspname::text <> ALL ($3::text[]))";

/// The relations of each server that are in the scope of the schema comparison.
pub(super) struct CutoverScope<'a> {
    pub(super) published: &'a PublishedScope,
    pub(super) map: &'a SchemaMap,
    pub(super) foreign: ForeignSchemas,
    pub(super) on_publisher: Vec<Oid>,
    pub(super) on_subscriber: Vec<Oid>,
}

impl<'a> CutoverScope<'a> {
    pub(super) async fn read(
        config: &'a Config,
        servers: &'a SchemaComparer,
        comparison: &SchemaComparison,
    ) -> Result<Self, Stop> {
        let (published, subscriber) = (&servers.published, &servers.subscriber);
        let (map, unchanged) = (config.schema_map(), SchemaMap::default());
        Ok(Self {
            published,
            map,
            foreign: ForeignSchemas::read(config, subscriber, &published.tables).await?,
            on_publisher: find_oids(&servers.publisher, &comparison.source, map).await?,
            on_subscriber: find_oids(subscriber, &comparison.target, &unchanged).await?,
        })
    }
}

/// `map` leads from the server's names to those in `schema`.
async fn find_oids(
    session: &Session,
    schema: &CatalogSchema,
    map: &SchemaMap,
) -> Result<Vec<Oid>, Stop> {
    let kinds = [ObjectKind::Table, ObjectKind::MaterializedView];
    let relations = kinds.into_iter().flat_map(|kind| schema.of_kind(kind));
    let names = Vec::from_iter(relations.map(|one| one.id.name.as_str()));
    let (sources, targets): (Vec<&str>, Vec<&str>) = map.pairs().unzip();
    let rows = session
        .fetch_all(OIDS, &[&names, &sources, &targets])
        .await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}
