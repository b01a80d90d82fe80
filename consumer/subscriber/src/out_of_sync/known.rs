//! The publisher's tables as the subscriber last knew them, for a recovery that follows renames.

use serde::Deserialize;
use tokio_postgres::Client;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{Member, TableName};

use crate::store::inventories::{Baseline, load_fields};
use crate::store::marks;

/// The members of the last inventory, each with the subscriber's relation that holds its rows.
pub async fn known_members(client: &Client, stream: &str) -> Result<Vec<(Member, Oid)>, Failure> {
    if !marks::is_available(client).await? {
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
    if !marks::is_available(client).await? {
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

/// The row filters of the last inventory, by table. They come from the topic, and are unchecked.
pub async fn row_filters(
    client: &Client,
    stream: &str,
) -> Result<Vec<(TableName, String)>, Failure> {
    #[derive(Deserialize)]
    struct BaselineFilters {
        inventory: InventoryFilters,
    }
    #[derive(Deserialize)]
    struct InventoryFilters {
        members: Vec<MemberFilter>,
    }
    #[derive(Deserialize)]
    struct MemberFilter {
        table: TableName,
        root: Option<TableName>,
        row_filter: Option<String>,
    }
    let stored = load_fields::<BaselineFilters>(client, stream).await?;
    let members = stored.into_iter().flat_map(|one| one.inventory.members);
    let filter = |one: MemberFilter| Some((one.root.unwrap_or(one.table), one.row_filter?));
    Ok(members.filter_map(filter).collect())
}
