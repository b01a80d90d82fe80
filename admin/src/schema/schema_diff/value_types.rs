//! Finds the tables whose values a change of their type has altered without a rewrite.

use std::collections::BTreeSet;

use tokio_postgres::Error;
use walbraid_catalog::{CatalogSchema, ObjectId, ObjectKind};
use walbraid_schemas::schema_map::SchemaMap;

use super::translation::locate_object;
use crate::servers::session::Session;

/// The labels of enum `$1`, oldest first. Unlike a cast, this needs no privilege on the schema.
const LABELS: &str = "
SELECT enumlabel::text FROM pg_enum e JOIN pg_type t ON t.oid = enumtypid
JOIN pg_namespace n ON n.oid = typnamespace
WHERE ARRAY[nspname::text, typname::text] = parse_ident($1) ORDER BY e.oid";

/// The tables with a column that holds values of the type, also inside other types.
pub(crate) fn list_holders(schema: &CatalogSchema, of: &ObjectId) -> BTreeSet<ObjectId> {
    use ObjectKind::{Column, Composite, Domain, Other, Table};
    let (mut types, mut queue) = (BTreeSet::new(), vec![of]);
    while let Some(inner) = queue.pop() {
        for user in schema
            .objects
            .values()
            .filter(|one| one.needs.contains(inner))
        {
            let outer = match user.id.kind {
                Column => user.parent.as_ref(),
                Domain | Composite | Other => Some(&user.id),
                _ => None,
            };
            queue.extend(outer.filter(|outer| *outer != inner && types.insert(*outer)));
        }
    }
    types
        .into_iter()
        .filter(|id| id.kind == Table)
        .cloned()
        .collect()
}

/// Whether the publisher has a label that the subscriber lacks, although it has a newer one. That
/// label was renamed, and its former name now means another value.
pub(super) async fn has_reused_label(
    (publisher, subscriber): (&Session, &Session),
    map: &SchemaMap,
    of: &ObjectId,
) -> Result<bool, Error> {
    let read = async |session: &Session, name: &str| -> Result<Vec<String>, Error> {
        let rows = session.query(LABELS, &[&name]).await?;
        rows.iter().map(|row| row.try_get(0)).collect()
    };
    let located = locate_object(map, &of.name);
    let wanted = read(publisher, located.publisher_names()).await?;
    let present = read(subscriber, &of.name).await?;
    let mut later = wanted.iter().skip_while(|label| present.contains(label));
    Ok(later.any(|label| present.contains(label)))
}
