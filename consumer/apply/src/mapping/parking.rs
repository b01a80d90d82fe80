//! The mapping of a table that is being copied: its changes become rows of `walbraid.parked`.

use std::sync::Arc;

use walbraid_schemas::table::{self, Carrier, Identity, Table};

use super::Mapped;
use crate::sql::batch_form::{Allowed, BatchCache, BatchReach};
use crate::table::column_map::ColumnMap;
use crate::table::keys::KeyType;
use crate::table::relation::{Column, IdentityColumn, Relation};

/// The name, type name and type OID of each column of `walbraid.parked_writer`.
const COLUMNS: [(&str, &str, u32); 5] = [
    ("table_id", "int4", 23),
    ("commit_lsn", "pg_lsn", 3220),
    ("position", "int8", 20),
    ("definition", "int8", 20),
    ("changes", "bytea", 17),
];

/// Identifies the table and the definition that parked changes belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ParkingKey {
    pub(crate) table_id: i32,
    pub(crate) definition: i64,
}

impl Mapped {
    /// A mapping that parks changes under `table_id` and `definition`. `view_oid` is the OID of
    /// `walbraid.parked_writer`.
    pub fn parked(table_id: i32, definition: i64, view_oid: u32) -> Self {
        let published = |(name, type_name, _): (&str, &str, u32)| {
            let type_name = format!("pg_catalog.{type_name}");
            table::Column {
                name: name.to_owned(),
                carrier: Carrier::of(&type_name),
                type_name,
                type_modifier: -1,
                key: false,
            }
        };
        let table = Table {
            schema: "walbraid".to_owned(),
            name: "parked_writer".to_owned(),
            identity: Identity::Nothing,
            columns: COLUMNS.map(published).into(),
        };
        let mut relation = Relation::clone(ColumnMap::empty(&table).relation());
        relation.oid = view_oid;
        for (name, type_name, type_oid) in COLUMNS {
            relation
                .keys
                .columns
                .push(KeyType::builtin(type_oid, type_name));
            relation.columns.push(Column {
                name: name.to_owned(),
                type_oid,
                type_sql: type_name.to_owned(),
                type_modifier: -1,
                not_null: true,
                has_default: false,
                generated: false,
                identity: IdentityColumn::No,
                bytea: type_name == "bytea",
                operand_sql: None,
                equality: None,
                domain: false,
                indexed: false,
                array_oid: None,
                collation: None,
            });
        }
        let map = ColumnMap::new(Arc::new(table), Arc::new(relation));
        // A view does not accept COPY, but its INSERTs need not interrupt other tables' batches.
        let mut allowed = Allowed::default();
        allowed.reach = BatchReach::Own;
        Self {
            batch: BatchCache::new(allowed),
            parking: Some(ParkingKey {
                table_id,
                definition,
            }),
            ..Self::from_map(map.expect("both sides have the same columns"))
        }
    }

    /// Whether the table's changes are parked instead of applied.
    pub fn is_parking(&self) -> bool {
        self.parking.is_some()
    }

    pub(crate) fn parking(&self) -> Option<ParkingKey> {
        self.parking
    }
}
