//! The inventory's chunks, under repetition, interleaving and damage, and its deltas.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use walbraid_schemas::Incarnation;
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::inventory::{
    ColumnHistory, Inventory, InventoryDelta, InventoryUpdate, Member, MemberColumn, Reassembler,
    Storage, TableName, chunks, differences,
};

use crate::random::{Random, for_seeds};

const OURS: Incarnation = Incarnation([1; 16]);

fn inventory(name: &str) -> Inventory {
    let mut inventory = Inventory::default();
    inventory
        .displaced
        .push((7, TableName::new("public", name)));
    inventory
}

fn read<'a>(chunks: impl IntoIterator<Item = &'a Vec<u8>>) -> Vec<Inventory> {
    let mut reassembler = Reassembler::default();
    chunks
        .into_iter()
        .filter_map(|chunk| reassembler.push(OURS, chunk))
        .collect()
}

#[test]
fn chunks_of_another_incarnation_are_ignored() {
    assert_eq!(read(&chunks(&inventory("t"), Incarnation([2; 16]), 20)), []);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn repeated_and_interleaved_chunks_are_reassembled(name in ".*", size in 1..40usize) {
        let both = ["a", "b"].map(|last| inventory(&format!("{name}{last}")));
        let [a, b] = both.each_ref().map(|one| chunks(one, OURS, size));
        prop_assert_eq!(read(a.iter().zip(&b).flat_map(|(a, b)| [a, b, a])), both);
    }

    #[test]
    fn damage_never_gives_a_wrong_inventory(which: usize, at: usize, byte: u8, cut: bool) {
        let mut all = chunks(&inventory("t"), OURS, 30);
        let which = which % all.len();
        let at = at % all[which].len();
        all[which][at] = byte;
        if cut {
            all[which].truncate(at);
        }
        prop_assert!(read(&all).iter().all(|found| *found == inventory("t")));
    }
}

/// The OID of a composite type that some tables use.
const COMPOSITE: u32 = 9;

/// Adds a table, or a partition of one of a few roots.
fn add_table(inventory: &mut Inventory, random: &mut Random) {
    inventory.last_oid += 1;
    let (oid, mut member) = (inventory.last_oid, Member::default());
    (member.oid, member.file) = (oid, oid);
    member.table = TableName::new("public", format!("t{oid}"));
    let root = format!("root{}", random.index(6));
    member.root = random.chance(30).then(|| TableName::new("public", root));
    member.routes.push((1, 1));
    let mut column = MemberColumn::default();
    column.enums.extend(random.chance(3).then_some(COMPOSITE));
    member.columns.push(column);
    inventory.members.push(member);
    inventory.trails.push((oid, 1, 0).into());
}

fn build_inventory(random: &mut Random) -> Inventory {
    let mut inventory = Inventory::default();
    inventory.capture = 1;
    inventory.trails.push((0, 1, 0).into());
    inventory.labels.push((COMPOSITE, 1, 0));
    inventory.publications.push(Default::default());
    inventory.publications[0].oid = 1;
    for _ in 0..80 {
        add_table(&mut inventory, random);
    }
    inventory
}

/// The inventory after a few commands. As in a catalog, no value comes back.
fn run_commands(old: &Inventory, random: &mut Random) -> Inventory {
    let mut new = old.clone();
    new.displaced.clear();
    for _ in 0..=random.index(3) {
        new.taken.1 += 1;
        let (at, fresh) = (random.index(new.members.len()), 1_000 + new.taken.1 as u32);
        let member = &mut new.members[at];
        match random.index(10) {
            0 => add_table(&mut new, random),
            1 => {
                new.members.remove(at);
                new.trails.remove(at + 1);
            }
            2 => member.table.name = format!("renamed{fresh}"),
            3 | 4 => {
                (member.file, member.file_xid) = (fresh, fresh);
                member.storage = Storage::Truncated;
            }
            5 => (member.columns[0].number, member.columns[0].xid) = (fresh as i16, fresh),
            6 => member.routes[0].1 = fresh.into(),
            7 => new.trails[at + 1] = (member.oid, fresh as i32, fresh as i32).into(),
            8 => new.labels[0].2 += 1,
            _ => new.displaced.push((fresh, member.table.clone())),
        }
    }
    new
}

fn list_differences(old: &Inventory, new: &Inventory) -> Vec<String> {
    let mut all = differences(old, new);
    all.extend(ColumnHistory::default().differences(old, new));
    all.extend(old.find_unseen_columns(new));
    let mut texts = Vec::new();
    for one in all {
        let is_captured = old.is_table_captured_until(new, one.member.oid);
        texts.push(format!("{one:?} {is_captured}"));
    }
    texts
}

fn read_delta(chunks: &[Vec<u8>]) -> Option<InventoryDelta> {
    let mut reassembler = Reassembler::default();
    let mut updates = chunks.iter().map(|one| reassembler.push_update(OURS, one));
    match updates.find_map(|update| update)? {
        InventoryUpdate::Delta(delta) => Some(*delta),
        InventoryUpdate::Whole(_) => None,
    }
}

#[test]
fn a_base_and_its_deltas_give_the_whole_inventory_and_the_same_differences() {
    for_seeds(100, |random, _| {
        let mut old = build_inventory(random);
        let mut base = old.clone();
        for _ in 0..8 {
            let new = run_commands(&old, random);
            let written = InventoryDelta::between(&old, &new).unwrap();
            let pieces = written.to_chunks(OURS, 100 + random.index(900));
            assert_eq!(read(&pieces), [], "a delta is no inventory");
            let delta = read_delta(&pieces).unwrap();
            let expected = list_differences(&old, &new);
            assert_eq!(list_differences(&delta.before, &delta.after), expected);
            assert!(delta.follows(&base) && delta.apply(&mut base));
            assert!(!delta.follows(&base));
            assert_eq!(base, new);
            old = new;
        }
    });
}

#[test]
fn a_delta_says_whether_it_has_completed_another_base() {
    let mut outcomes = std::collections::BTreeSet::new();
    for_seeds(300, |random, _| {
        let first = build_inventory(random);
        let second = run_commands(&first, random);
        let third = run_commands(&second, random);
        // The first base has missed a delta. The second was taken between two inventories.
        for (mut base, start) in [(first.clone(), &second), (second.clone(), &first)] {
            let delta = InventoryDelta::between(start, &third).unwrap();
            assert!(delta.follows(&base));
            let is_complete = delta.apply(&mut base);
            assert_eq!(is_complete, base == third);
            outcomes.insert(is_complete);
        }
    });
    assert!(outcomes.len() == 2 || std::env::var("WALBRAID_SEED").is_ok());
}

#[test]
fn a_change_of_the_publications_or_the_capture_needs_a_whole_inventory() {
    let changes: [fn(&mut Inventory); 3] = [
        |one| one.publications[0].xid += 1,
        |one| one.capture += 1,
        |one| one.trails[0] = (0, 2, 0).into(),
    ];
    let random = &mut Random::new(1);
    let old = build_inventory(random);
    let new = run_commands(&old, random);
    let delta = InventoryDelta::between(&old, &new).unwrap();
    for change in changes {
        let mut other = old.clone();
        change(&mut other);
        assert!(InventoryDelta::between(&other, &new).is_none() && !delta.follows(&other));
    }
}

#[test]
fn a_forged_delta_leaves_the_inventory_sorted_and_causes_no_panic() {
    for_seeds(500, |random, _| {
        let mut base = build_inventory(random);
        let delta = InventoryDelta::between(&base, &run_commands(&base, random)).unwrap();
        let mut text = serde_json::to_vec(&delta).unwrap();
        for _ in 0..=random.index(3) {
            let at = random.index(text.len());
            let letters: &[u8] = match text[at].is_ascii_digit() {
                true => b"0123456789",
                false => b"1-,[]{}\"ax",
            };
            text[at] = letters[random.index(letters.len())];
        }
        let text = String::from_utf8(text).unwrap();
        let chunk = format!("{OURS} {} 0 1\n{text}", fingerprint::of(&text));
        if let Some(delta) = read_delta(&[chunk.into_bytes()]) {
            list_differences(&base.select(&delta.scope()), &delta.after);
            delta.apply(&mut base);
            assert!(base.members.is_sorted_by_key(|member| member.oid));
        }
    });
}
