//! The publisher's tables as the subscriber last knew them, for a recovery that follows renames.

use serde::Deserialize;
use tokio_postgres::Client;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{Member, TableName};

use super::baseline::{Baseline, load_fields};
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

/// The tables that the stream writes to, by name and by the OIDs that they last had on the
/// subscriber. `None` if the producer has not reported them.
pub async fn written_tables(
    client: &Client,
    stream: &str,
) -> Result<Option<(Vec<TableName>, Vec<Oid>)>, Failure> {
    if !store::is_available(client).await? {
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

/// The subscriber's tables that had rows outside their row filter when the stream was set up.
pub async fn shared_relations(client: &Client, stream: &str) -> Result<Vec<Oid>, Failure> {
    #[derive(Deserialize)]
    struct SharedField {
        #[serde(default)]
        shared: Vec<Oid>,
    }
    let field = load_fields::<SharedField>(client, stream).await?;
    Ok(field.map(|one| one.shared).unwrap_or_default())
}

/// Stores the result of [`shared_relations`]. The stream must have a baseline, and no consumer.
pub async fn set_shared_relations(
    client: &Client,
    stream: &str,
    relations: Vec<Oid>,
) -> Result<(), Failure> {
    match Baseline::load(client, stream).await? {
        Some(mut baseline) if baseline.shared != relations => {
            baseline.shared = relations;
            baseline.save(client, stream).await
        }
        _ => Ok(()),
    }
}
