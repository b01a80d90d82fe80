//! Finds the OIDs of the tables and materialized views that a cutover is responsible for.

use tokio_postgres::types::Oid;
use walbraid_catalog::{CatalogSchema, ObjectKind};
use walbraid_schemas::Stop;

use crate::publisher::scope::PublishedScope;
use crate::schema_diff::{SchemaComparer, SchemaComparison};
use crate::session::Session;

/// Unlike a cast to `regclass`, this needs no privilege on the schemas.
const OIDS: &str = "
SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE ARRAY[n.nspname::text, c.relname::text] IN (SELECT parse_ident(unnest($1::text[])))";

/// The relations of each server that are in the scope of the schema comparison.
pub(super) struct CutoverScope<'a> {
    pub(super) published: &'a PublishedScope,
    pub(super) on_publisher: Vec<Oid>,
    pub(super) on_subscriber: Vec<Oid>,
}

impl<'a> CutoverScope<'a> {
    pub(super) async fn read(
        servers: &'a SchemaComparer,
        comparison: &SchemaComparison,
    ) -> Result<Self, Stop> {
        Ok(Self {
            published: &servers.published,
            on_publisher: find_oids(&servers.publisher, &comparison.source).await?,
            on_subscriber: find_oids(&servers.subscriber, &comparison.target).await?,
        })
    }
}

async fn find_oids(session: &Session, schema: &CatalogSchema) -> Result<Vec<Oid>, Stop> {
    let kinds = [ObjectKind::Table, ObjectKind::MaterializedView];
    let relations = kinds.into_iter().flat_map(|kind| schema.of_kind(kind));
    let names = Vec::from_iter(relations.map(|one| one.id.name.as_str()));
    let rows = session.fetch_all(OIDS, &[&names]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}
