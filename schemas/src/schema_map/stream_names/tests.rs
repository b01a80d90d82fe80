//! Tests of translating the names in a stream's records.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::inventory::{Inventory, InventoryDelta, InventoryUpdate, Member};
use crate::sql::pattern::Pattern;

/// A swap, and a chain that ends in `z`.
fn create_map() -> SchemaMap {
    SchemaMap::parse(&["a=b", "b=a", "x=y", "y=z"]).unwrap()
}

#[test]
fn each_schema_is_translated_once_and_can_be_restored() {
    let map = create_map();
    for (published, expected) in [
        ("a", "b"),
        ("b", "a"),
        ("x", "y"),
        ("y", "z"),
        ("z", "pg_unmapped_z"),
        ("other", "other"),
    ] {
        let original = OnPublisher::new(TableName::new(published, "t"));
        let renamed = original.clone().rename(&map);
        assert_eq!(renamed, TableName::new(expected, "t"));
        assert_eq!(map.restore_schema(expected), published);
        assert_eq!(map.restore_table(&renamed), Some(original));
        let is_refused = map.refuse_displaced(expected, "t").is_some();
        assert_eq!(is_refused, published == "z");
    }
    assert_eq!(map.restore_table(&TableName::new("x", "t")), None);
}

#[test]
fn the_pattern_in_the_hint_matches_only_the_stand_in() {
    for target in ["billing", "Dot.\"*", &"é".repeat(31)] {
        let map = SchemaMap::from_pairs([("public".to_owned(), target.to_owned())]).unwrap();
        let stand_in = map.rename_schema(target);
        assert!(stand_in.len() <= NAME_BYTES_MAX);
        assert_eq!(map.find_displaced(&stand_in), Some(target));
        let text = format!("{}.*", quote::identifier(&stand_in));
        let stop = map.refuse_displaced(&stand_in, "t").unwrap();
        assert!(stop.hint.unwrap().contains(&text));
        let pattern = Pattern::of_tables(&text).unwrap();
        assert!(pattern.matches_table(&stand_in, "t") && !pattern.matches_table(target, "t"));
    }
}

/// Forty partitions, spread over `schemas`, whose root is in the first one.
fn create_inventory(schemas: [&str; 4]) -> Inventory {
    let root = TableName::new(schemas[0], "root");
    let member = |oid: u32| Member {
        oid,
        table: TableName::new(schemas[oid as usize % 4], format!("t{oid}")),
        root: Some(root.clone()),
        ..Member::default()
    };
    let mut inventory = Inventory::default();
    inventory.members.extend((1..=40).map(member));
    inventory.displaced.push((99, root.clone()));
    inventory.bare_roots.push(root);
    inventory
}

#[test]
fn a_translated_delta_completes_a_translated_inventory() {
    let map = create_map();
    let old = create_inventory(["a", "b", "y", "z"]);
    let mut base = OnPublisher::new(old.clone()).rename(&map);
    assert_eq!(base, create_inventory(["b", "a", "z", "pg_unmapped_z"]));

    let mut new = old.clone();
    new.taken = (1, 2, 0);
    new.members[3].table = TableName::new("x", "moved");
    let delta = Box::new(InventoryDelta::between(&old, &new).unwrap());
    let update = OnPublisher::new(InventoryUpdate::Delta(delta)).rename(&map);
    let InventoryUpdate::Delta(delta) = update else {
        panic!("a delta stays one");
    };
    let mut incomplete = base.clone();
    incomplete.members[20].table.schema = "other".to_owned();
    assert!(!delta.apply_renamed(&mut incomplete, &map));
    assert!(delta.apply_renamed(&mut base, &map));
    assert_eq!(base, OnPublisher::new(new).rename(&map));
}
