//! The publisher's tables as the subscriber last knew them, for a recovery that follows renames.

use tokio_postgres::Client;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{Member, TableName};

use crate::store::inventories::Baseline;
use crate::store::schema;

/// The members of the last inventory, each with the subscriber's relation that holds its rows.
pub async fn known_members(client: &Client, stream: &str) -> Result<Vec<(Member, Oid)>, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(Vec::new());
    }
    let baseline = Baseline::load(client, stream).await?.unwrap_or_default();
    let members = baseline.inventory.members.into_iter();
    let locate = |member: Member| {
        let relation = *baseline.copies.get(&member.oid)?;
        Some((member, relation))
    };
    Ok(members.filter_map(locate).collect())
}

/// The tables that the stream writes to, by name and by the OIDs that they last had on the
/// subscriber. `None` if the producer has not reported them.
pub async fn written_tables(
    client: &Client,
    stream: &str,
) -> Result<Option<(Vec<TableName>, Vec<Oid>)>, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(None);
    }
    Ok(Baseline::load(client, stream).await?.map(|baseline| {
        let is_written =
            |one: &&Member| !one.routes.is_empty() && !baseline.excluded.contains(&one.oid);
        let members = baseline.inventory.members.iter().filter(is_written);
        let relations = members
            .clone()
            .filter_map(|one| baseline.copies.get(&one.oid));
        (
            members.map(|one| one.target().clone()).collect(),
            relations.copied().collect(),
        )
    }))
}
