//! Asks the consumer to fill the materialized views that only the publisher has populated.

use std::collections::BTreeSet;

use walbraid_catalog::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};
use walbraid_consumer::ddl::DdlReport;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::store::streams;

use crate::config::Config;
use crate::schema::schema_diff::SchemaComparison;
use crate::servers::session::Session;

/// Stores a request for each such view, after those for the views that it reads. Returns their
/// number.
pub(crate) async fn request_missing(
    config: &Config,
    subscriber: &Session,
    comparison: &SchemaComparison,
) -> Result<usize, Stop> {
    let is_populated = |view: &CatalogObject| view.note("unpopulated").is_empty();
    let source = &comparison.source;
    let mut views = Vec::from_iter(source.of_kind(ObjectKind::MaterializedView).filter(|view| {
        let copy = comparison.target.get(&view.id);
        is_populated(view) && copy.is_some_and(|copy| !is_populated(copy))
    }));
    if views.is_empty()
        || !config.consumer.replication.replicates_ddl
        || (streams::find_if_installed(subscriber, &config.stream).await?).is_none()
    {
        return Ok(0);
    }
    views.sort_by_cached_key(|view| count_needs(source, &view.id));
    for view in &views {
        let request = DdlReport::of_refresh(&view.schema, view.note("unquoted"), Lsn::INVALID);
        request.store(subscriber, &config.stream).await?;
    }
    Ok(views.len())
}

/// A view needs more objects, directly or not, than any view that it reads.
fn count_needs(schema: &CatalogSchema, view: &ObjectId) -> usize {
    let (mut found, mut queue) = (BTreeSet::new(), vec![view]);
    while let Some(id) = queue.pop() {
        if found.insert(id) {
            queue.extend(
                schema
                    .get(id)
                    .into_iter()
                    .flat_map(CatalogObject::list_required),
            );
        }
    }
    found.len()
}
