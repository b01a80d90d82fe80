//! The publisher's tables as the subscriber last knew them, for a recovery that follows renames.

use tokio_postgres::Client;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::Member;

use super::baseline::Baseline;
use super::store;

/// The members of the last inventory, each with the subscriber's relation that holds its rows.
pub async fn known_members(client: &Client, stream: &str) -> Result<Vec<(Member, Oid)>, Failure> {
    if !store::is_available(client).await? {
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
