//! Notices that a mapped schema was renamed on the publisher, if DDL is not replicated.
//!
//! Its tables then arrive under a schema that is not mapped, where the subscriber may have tables
//! of others. The baseline refuses an inventory with such a rename. The schemas in the baseline are
//! therefore the stream's own, and only rows for another one need a closer look.

use std::collections::HashSet;

use crate::config::ReplicationSettings;
use walbraid_schemas::inventory::{InventoryUpdate, Member};
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};

use super::local::LocalTables;
use crate::store::inventories::Baseline;

/// The remedy after a mapped schema was renamed to `schema`, which is the subscriber's name.
pub fn explain_renamed_schema(schema: &str) -> String {
    format!(
        "A mapped schema cannot be renamed. If it was, rename it back on the publisher, add {}.* \
         to consumer.exclude_tables, restart the consumer, and run `walbraid resync` for the \
         schema's tables.",
        quote::identifier(schema)
    )
}

impl Baseline {
    /// The stop for an `update` in which the last tables of a mapped schema are in a new one.
    pub(super) fn find_renamed_schema(
        &self,
        update: &InventoryUpdate,
        local: &LocalTables,
        replication: &ReplicationSettings,
    ) -> Option<Stop> {
        let map = &replication.schema_map;
        if map.is_empty() || replication.replicates_ddl {
            return None;
        }
        let (next, scope) = match update {
            InventoryUpdate::Whole(next) => (&**next, None),
            InventoryUpdate::Delta(delta) => (&delta.after, Some(delta.scope())),
        };
        let (mut known, mut kept) = (HashSet::new(), HashSet::new());
        for was in &self.inventory.members {
            let stays = match next.find_member(was.oid) {
                Some(now) => now.target().schema == was.target().schema,
                None => scope
                    .as_ref()
                    .is_some_and(|one| !one.tables.contains(&was.oid)),
            };
            known.insert(&was.target().schema);
            kept.extend(stays.then_some(&was.target().schema));
        }
        let refuse = |now: &Member| {
            let (old, new) = (self.inventory.find_member(now.oid)?.target(), now.target());
            let source = map.find_source(&old.schema)?;
            let copy = self.copies.get(&now.oid);
            if kept.contains(&old.schema)
                || known.contains(&new.schema)
                || map.find_source(&new.schema).is_some()
                || replication.excludes(&new.schema, &new.name)
                || copy.is_some_and(|copy| local.belongs(*copy, new))
            {
                return None;
            }
            let message = format!(
                "the tables of mapped schema \"{source}\" are now in schema \"{}\" on the \
                 publisher",
                map.restore_schema(&new.schema)
            );
            let stop = Stop::new(StopKind::SubscriberShape, message);
            Some(stop.hint(explain_renamed_schema(&new.schema)))
        };
        next.members.iter().find_map(refuse)
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::inventory::{Inventory, TableName};
    use walbraid_schemas::schema_map::SchemaMap;
    use walbraid_schemas::sql::pattern::Pattern;

    use super::*;

    fn create_inventory(schemas: [&str; 3]) -> Inventory {
        let mut inventory = Inventory::default();
        for (oid, schema) in (1..).zip(schemas) {
            let mut member = Member::default();
            (member.oid, member.table) = (oid, TableName::new(schema, format!("t{oid}")));
            inventory.members.push(member);
        }
        inventory
    }

    #[test]
    fn only_a_move_of_all_tables_from_a_mapped_schema_to_a_new_one_is_refused() {
        let replication = ReplicationSettings {
            schema_map: SchemaMap::parse(&["public=billing", "old=archive"]).unwrap(),
            exclude_tables: vec![Pattern::of_tables("excluded.*").unwrap()],
            ..ReplicationSettings::default()
        };
        let baseline = Baseline {
            inventory: create_inventory(["billing", "billing", "audit"]),
            ..Baseline::default()
        };
        for (schemas, is_refused) in [
            (["billing", "billing", "audit"], false),
            (["new", "new", "audit"], true),
            (
                ["pg_unmapped_billing", "pg_unmapped_billing", "audit"],
                true,
            ),
            (["new", "billing", "audit"], false),
            (["audit", "audit", "audit"], false),
            (["archive", "archive", "audit"], false),
            (["excluded", "excluded", "audit"], false),
            (["billing", "billing", "new"], false),
        ] {
            let update = InventoryUpdate::Whole(Box::new(create_inventory(schemas)));
            let stop = baseline.find_renamed_schema(&update, &LocalTables::default(), &replication);
            assert_eq!(stop.is_some(), is_refused, "{schemas:?}");
        }
    }
}
