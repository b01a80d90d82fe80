//! Reads and writes `walbraid.inventories`, which holds the last inventory of each stream.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{ColumnHistory, Inventory};

/// The content of a row of `walbraid.inventories`.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Baseline {
    pub(crate) inventory: Inventory,
    /// For each member's OID, the subscriber's relation that holds its rows.
    pub(crate) copies: BTreeMap<u32, u32>,
    /// Formerly published tables, oldest first. A restarted producer may report them as displaced
    /// again, which must not bring back a cleared mark.
    pub(crate) retired: Vec<u32>,
    #[serde(default)]
    pub(crate) columns: ColumnHistory,
    /// The members that the consumer skips.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) excluded: BTreeSet<u32>,
}

impl Baseline {
    pub(crate) async fn load(client: &Client, stream: &str) -> Result<Option<Self>, Failure> {
        load_fields(client, stream).await
    }

    pub(crate) async fn save(&self, client: &Client, stream: &str) -> Result<(), Failure> {
        let upsert = "INSERT INTO walbraid.inventories_writer (stream, baseline) VALUES ($1, $2)
                      ON CONFLICT (stream) DO UPDATE SET baseline = excluded.baseline";
        let json = serde_json::to_vec(self).expect("all map keys are integers");
        client
            .query_typed(upsert, &[(&stream, Type::TEXT), (&json, Type::BYTEA)])
            .await?;
        Ok(())
    }
}

/// Reads the fields of the stream's baseline that `T` has.
pub(crate) async fn load_fields<T: DeserializeOwned>(
    client: &Client,
    stream: &str,
) -> Result<Option<T>, Failure> {
    let select = "SELECT baseline FROM walbraid.inventories WHERE stream = $1";
    let Some(row) = client
        .query_typed_opt(select, &[(&stream, Type::TEXT)])
        .await?
    else {
        return Ok(None);
    };
    let fields = serde_json::from_slice(row.try_get(0)?).inspect_err(|error| {
        tracing::warn!(
            event = "inventory_damaged", stream, %error,
            "ignoring a damaged row of walbraid.inventories"
        );
    });
    Ok(fields.ok())
}
