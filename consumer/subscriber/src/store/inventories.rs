//! Reads and writes `walbraid.inventories`, which holds the last inventory of each stream.
//!
//! A large baseline is rewritten only after many changes. Until then, the column `changes` holds
//! the entries that replace its own. A trigger empties that column when the baseline is written.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;

use bytes::{BufMut, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{
    ColumnHistory, Inventory, InventoryScope, Member, OmittedRemovals, TableName,
};

/// The baseline is rewritten once so many tables have changed, or a quarter of all.
const CHANGED_TABLES_MAX: usize = 128;

/// A larger baseline waits for more changes, so a migration of all tables rewrites it this often.
const REWRITES_MAX: usize = 16;

/// From this size on, a baseline takes megabytes.
const LARGE_TABLES_MIN: usize = 2_000;

/// Each table's row filter.
type RowFilters = Vec<(TableName, String)>;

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
    /// The former members that had bounds, or all if the stream omits removals. Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) former_extents: Vec<MemberExtent>,
    /// `None` if the next save must write everything.
    #[serde(skip)]
    pub(crate) stored: Option<StoredBaseline>,
}

/// The facts that decide which of the subscriber's rows go when the publisher removes a member.
#[derive(Clone, Deserialize, Serialize)]
pub(crate) struct MemberExtent {
    pub(crate) table: TableName,
    pub(crate) target: TableName,
    /// The subscriber's relation that holds its rows.
    pub(crate) relation: Option<u32>,
    pub(crate) omitted: OmittedRemovals,
    pub(crate) bounds: Option<String>,
}

/// The state of the row, as the last load or save left it.
pub(crate) struct StoredBaseline {
    /// The time of the inventory in the column `baseline`.
    taken: (u32, u64, i64),
    /// The entries that have changed since that column was written.
    pub(crate) changed: InventoryScope,
    row_filters: Option<RowFilters>,
    /// Whether that column was read or written since [`Baseline::take_large_transfer`].
    was_transferred: bool,
}

/// The content of the column `changes`.
#[derive(Deserialize, Serialize)]
struct BaselineChanges {
    /// The time of the inventory that they apply to.
    base: (u32, u64, i64),
    scope: InventoryScope,
    /// Reduced to `scope`, except for its `columns` and `former_extents`.
    part: Baseline,
}

/// A baseline as JSON. It is written straight into the client's buffer, to save a large copy.
struct BaselineParameter<'a>(&'a Baseline);

impl fmt::Debug for BaselineParameter<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("BaselineParameter")
    }
}

impl ToSql for BaselineParameter<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        serde_json::to_writer(out.writer(), self.0)?;
        Ok(IsNull::No)
    }

    fn accepts(kind: &Type) -> bool {
        *kind == Type::BYTEA
    }

    to_sql_checked!();
}

impl Baseline {
    pub(crate) async fn load(client: &Client, stream: &str) -> Result<Option<Self>, Failure> {
        let select = "SELECT * FROM walbraid.inventories WHERE stream = $1";
        let Some(row) = client
            .query_typed_opt(select, &[(&stream, Type::TEXT)])
            .await?
        else {
            return Ok(None);
        };
        let Some(mut baseline) = parse::<Self>(row.try_get("baseline")?, stream) else {
            return Ok(None);
        };
        let read = |column: &str| row.try_get::<_, &[u8]>(column).ok();
        let (taken, mut changed) = (baseline.inventory.taken, InventoryScope::default());
        let changes = read("changes").and_then(|json| parse::<BaselineChanges>(json, stream));
        if let Some(changes) = changes.filter(|one| one.base == taken) {
            baseline.replace(&changes.scope, changes.part);
            changed = changes.scope;
        }
        baseline.stored = Some(StoredBaseline {
            taken,
            changed,
            row_filters: read("row_filters").and_then(|json| parse(json, stream)),
            was_transferred: true,
        });
        Ok(Some(baseline))
    }

    /// Whether the baseline is large, and was read or written whole since the last call.
    pub(crate) fn take_large_transfer(&mut self) -> bool {
        let stored = self.stored.as_mut();
        stored.is_some_and(|one| std::mem::take(&mut one.was_transferred))
            && self.inventory.count_tables() >= LARGE_TABLES_MIN
    }

    /// Writes the whole baseline, in any version of the schema.
    pub(crate) async fn save(&self, client: &Client, stream: &str) -> Result<(), Failure> {
        let upsert = "INSERT INTO walbraid.inventories_writer (stream, baseline) VALUES ($1, $2)
                      ON CONFLICT (stream) DO UPDATE SET baseline = excluded.baseline";
        let json = BaselineParameter(self);
        client
            .query_typed(upsert, &[(&stream, Type::TEXT), (&json, Type::BYTEA)])
            .await?;
        Ok(())
    }

    /// Whether [`Self::save_changes`] would let readers skip a large baseline.
    pub(crate) fn lacks_row_filters(&self) -> bool {
        let has_filters = |stored: &StoredBaseline| stored.row_filters.is_some();
        !self.inventory.is_small() && !self.stored.as_ref().is_some_and(has_filters)
    }

    /// Writes the changed entries, or the whole baseline if they are many. Cancel-safe.
    pub(crate) async fn save_changes(
        &mut self,
        client: &Client,
        stream: &str,
    ) -> Result<(), Failure> {
        if self.inventory.is_small() {
            self.stored = None;
            return self.save(client, stream).await;
        }
        let table_count = self.inventory.count_tables();
        let limit = (CHANGED_TABLES_MAX.min(table_count / 4)).max(table_count / REWRITES_MAX);
        let stored = self.stored.take();
        let mut stored = match stored.filter(|one| one.changed.tables.len() <= limit) {
            Some(stored) => stored,
            None => {
                self.save(client, stream).await?;
                StoredBaseline {
                    taken: self.inventory.taken,
                    changed: InventoryScope::default(),
                    row_filters: None,
                    was_transferred: true,
                }
            }
        };
        let changes = encode(&BaselineChanges {
            base: stored.taken,
            scope: stored.changed.clone(),
            part: self.select(&stored.changed),
        });
        let filters = Some(self.list_row_filters());
        let new_filters = (stored.row_filters != filters).then(|| encode(&filters));
        let update = "UPDATE walbraid.inventories_writer
                      SET changes = $2, row_filters = coalesce($3, row_filters)
                      WHERE stream = $1 RETURNING true";
        let updated = client
            .query_typed(
                update,
                &[
                    (&stream, Type::TEXT),
                    (&changes, Type::BYTEA),
                    (&new_filters, Type::BYTEA),
                ],
            )
            .await?;
        if updated.is_empty() {
            return self.save(client, stream).await;
        }
        stored.row_filters = filters;
        self.stored = Some(stored);
        Ok(())
    }

    fn select(&self, scope: &InventoryScope) -> Self {
        let tables = || scope.tables.iter().copied();
        let copy = |oid| Some((oid, *self.copies.get(&oid)?));
        let retired = self.retired.iter().copied();
        Self {
            inventory: self.inventory.select(scope),
            copies: tables().filter_map(copy).collect(),
            retired: retired.filter(|oid| scope.tables.contains(oid)).collect(),
            columns: self.columns.clone(),
            former_extents: self.former_extents.clone(),
            excluded: tables().filter(|oid| self.excluded.contains(oid)).collect(),
            stored: None,
        }
    }

    /// The reverse of [`Self::select`].
    fn replace(&mut self, scope: &InventoryScope, part: Self) {
        self.inventory.replace(scope, part.inventory);
        self.copies.retain(|oid, _| !scope.tables.contains(oid));
        self.copies.extend(part.copies);
        self.retired.retain(|oid| !scope.tables.contains(oid));
        self.retired.extend(part.retired);
        self.columns = part.columns;
        self.former_extents = part.former_extents;
        self.excluded.retain(|oid| !scope.tables.contains(oid));
        self.excluded.extend(part.excluded);
    }

    pub(crate) fn describe_extent(&self, member: &Member) -> MemberExtent {
        MemberExtent {
            table: member.table.clone(),
            target: member.target().clone(),
            relation: self.copies.get(&member.oid).copied(),
            omitted: member.omitted,
            bounds: member.bounds.clone(),
        }
    }

    fn list_row_filters(&self) -> RowFilters {
        let filter = |one: &Member| {
            let condition = one.row_filter.clone()?;
            Some((one.target().clone(), condition))
        };
        self.inventory.members.iter().filter_map(filter).collect()
    }
}

/// The row filters of the last inventory, by table. They come from the topic, and are unchecked.
pub async fn row_filters(
    client: &Client,
    stream: &str,
) -> Result<Vec<(TableName, String)>, Failure> {
    let select = "SELECT row_filters FROM walbraid.inventories
                      WHERE stream = $1 AND row_filters IS NOT NULL";
    if let Some(row) = client
        .query_typed_opt(select, &[(&stream, Type::TEXT)])
        .await?
        && let Some(filters) = parse(row.try_get(0)?, stream)
    {
        return Ok(filters);
    }
    let baseline = Baseline::load(client, stream).await?;
    Ok(baseline.map_or_else(Vec::new, |one| one.list_row_filters()))
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("all map keys are integers")
}

fn parse<T: DeserializeOwned>(json: &[u8], stream: &str) -> Option<T> {
    let value = serde_json::from_slice(json).inspect_err(|error| {
        tracing::warn!(
            event = "inventory_damaged", stream, %error,
            "ignoring a damaged row of walbraid.inventories"
        );
    });
    value.ok()
}
