//! Finds the subscriber's publications under which the application's UPDATE and DELETE would fail.

use std::collections::BTreeSet;
use std::slice;

use walbraid_producer::source::publication::{identified_by_hidden, unidentified};
use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::identifier;

use crate::command::cutover::obstacle::CutoverObstacle;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::session::{OrStop, Session};
use crate::servers::table_sync::copy_targets::list;

/// From this version, a generated column of a replica identity must be published.
const STRICT_MAJOR: u32 = 18;

/// One obstacle for each such publication. A table does not count if it is in a `foreign` schema,
/// or refuses those commands on the publisher too.
pub(super) async fn find_obstacles(
    servers: &SchemaComparer,
    foreign: &[String],
) -> Result<Vec<CutoverObstacle>, Stop> {
    let publisher = &servers.publisher;
    let subscriber = &servers.subscriber;
    let is_stricter = publisher.server_version().major < STRICT_MAJOR
        && subscriber.server_version().major >= STRICT_MAJOR;
    let mut found = Vec::new();
    for name in list_publications(subscriber).await? {
        let mut tables = list_refusing(subscriber, slice::from_ref(&name), true).await?;
        tables.retain(|table| {
            let is_in = |schema: &str| table.starts_with(&format!("{schema}."));
            !is_in("walbraid") && !foreign.iter().any(|schema| is_in(schema))
        });
        if !tables.is_empty() {
            let publications = list_publications(publisher).await?;
            let known = list_refusing(publisher, &publications, !is_stricter).await?;
            tables.retain(|table| !known.contains(table));
        }
        if tables.is_empty() {
            continue;
        }
        let quoted = identifier(&name);
        let text = format!(
            "the subscriber's publication {quoted} makes UPDATE and DELETE fail on {}, whose \
             replica identity is missing or has an unpublished column, such as a generated one. \
             Change the identity, or publish its columns. If nothing will read the publication, \
             run this on the subscriber: DROP PUBLICATION {quoted};",
            list(&Vec::from_iter(tables))
        );
        let name = format!("publication {name}");
        found.push(CutoverObstacle::new(ObstacleKind::Schema, name, text));
    }
    Ok(found)
}

async fn list_publications(server: &Session) -> Result<Vec<String>, Stop> {
    let select = "SELECT pubname::text FROM pg_publication WHERE pubupdate OR pubdelete ORDER BY 1";
    let rows = server.fetch_all(select, &[]).await?;
    Ok(rows.iter().map(|row| row.get("pubname")).collect())
}

/// The unquoted tables without an identity, and optionally those with an unpublished column in it.
async fn list_refusing(
    server: &Session,
    publications: &[String],
    counts_columns: bool,
) -> Result<BTreeSet<String>, Stop> {
    let keyless = unidentified(server, publications).await;
    let mut tables = keyless.or_stop(server.server())?;
    if counts_columns {
        let hidden = identified_by_hidden(server, publications).await;
        tables.extend(hidden.or_stop(server.server())?);
    }
    Ok(tables.iter().map(|name| name.replace('"', "")).collect())
}
