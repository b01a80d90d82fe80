//! The inventory's chunks, under repetition, interleaving and damage.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use walbraid_schemas::Incarnation;
use walbraid_schemas::inventory::{Inventory, Reassembler, TableName, chunks};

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
