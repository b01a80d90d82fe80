//! Finds the keys that a topic has and a copy lacks, in bounded memory.
//!
//! A key is held as a 64-bit hash with a random seed. If the hashes do not fit, each pass over the
//! records covers a share of them. A collision can hide a stale key, but never deletes a row.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, RandomState};
use std::ops::RangeInclusive;

/// The copies' keys in one pass, which take 24 MB.
const COPIED_KEYS_MAX: u64 = 3_000_000;
/// The stale keys in one pass, which take 18 MB.
pub(super) const STALE_KEYS_MAX: usize = 900_000;

/// The keys of the copies' rows that belong to the current pass.
pub(super) struct CopiedKeys {
    hasher: RandomState,
    hashes: Vec<u64>,
    pass: u64,
    passes: u64,
}

impl CopiedKeys {
    pub(super) fn new(rows: u64) -> Self {
        let passes = rows.div_ceil(COPIED_KEYS_MAX).max(1);
        let share = (rows / passes) as usize;
        Self {
            hasher: RandomState::new(),
            hashes: Vec::with_capacity(share + share / 100),
            pass: 0,
            passes,
        }
    }

    fn hash_key(&self, copy: impl Hash, key: &[u8]) -> Option<u64> {
        let hash = self.hasher.hash_one((copy, key));
        (hash % self.passes == self.pass).then_some(hash)
    }

    pub(super) fn add(&mut self, copy: impl Hash, key: &[u8]) {
        self.hashes.extend(self.hash_key(copy, key));
    }

    /// Call it after the last [`Self::add`] of a pass.
    pub(super) fn sort(&mut self) {
        self.hashes.sort_unstable();
    }

    /// The hash of a key that belongs to this pass, and that its table's copy lacks.
    pub(super) fn find_missing(&self, copy: impl Hash, key: &[u8]) -> Option<u64> {
        self.hash_key(copy, key)
            .filter(|hash| self.hashes.binary_search(hash).is_err())
    }

    /// Returns false after the last pass.
    pub(super) fn begin_next_pass(&mut self) -> bool {
        self.hashes.clear();
        self.pass += 1;
        self.pass < self.passes
    }
}

/// The missing keys whose last record has a value.
pub(super) struct StaleKeys {
    /// That record's offset, by the key's hash.
    offsets: HashMap<u64, i64>,
    /// The hashes of the current pass. The range shrinks whenever they exceed the limit.
    range: RangeInclusive<u64>,
    limit: usize,
}

impl StaleKeys {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            offsets: HashMap::new(),
            range: 0..=u64::MAX,
            limit,
        }
    }

    /// Follows the next record of a missing key.
    pub(super) fn follow_record(&mut self, hash: u64, offset: i64, has_value: bool) {
        if !has_value {
            self.offsets.remove(&hash);
        } else if self.range.contains(&hash) {
            self.offsets.insert(hash, offset);
        }
        while self.offsets.len() > self.limit {
            let start = *self.range.start();
            self.range = start..=start + (self.range.end() - start) / 4 * 3;
            self.offsets.retain(|hash, _| self.range.contains(hash));
        }
    }

    /// Removes the key, and returns true, if this is its last record.
    pub(super) fn take_record(&mut self, hash: u64, offset: i64) -> bool {
        self.offsets.get(&hash) == Some(&offset) && self.offsets.remove(&hash).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns false after the last pass.
    pub(super) fn begin_next_pass(&mut self) -> bool {
        self.offsets.clear();
        let Some(start) = self.range.end().checked_add(1) else {
            return false;
        };
        self.range = start..=u64::MAX;
        true
    }
}

/// The partition that Java's clients and the exporter choose for a key, by its MurmurHash2.
pub(super) fn choose_partition(key: &[u8], partitions: usize) -> usize {
    const SEED: u32 = 0x9747_b28c;
    const FACTOR: u32 = 0x5bd1_e995;
    if partitions <= 1 {
        return 0;
    }
    let mut hash = SEED ^ key.len() as u32;
    for bytes in key.chunks(4) {
        let word = bytes
            .iter()
            .rfold(0, |word: u32, byte| word << 8 | u32::from(*byte));
        hash = if bytes.len() == 4 {
            let mixed = word.wrapping_mul(FACTOR);
            hash.wrapping_mul(FACTOR) ^ (mixed ^ mixed >> 24).wrapping_mul(FACTOR)
        } else {
            (hash ^ word).wrapping_mul(FACTOR)
        };
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    ((hash ^ hash >> 15) & 0x7fff_ffff) as usize % partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stale_key_is_found_once_at_its_last_record_in_any_number_of_passes() {
        // Each key has three records. The copy has the even keys, and every third key is deleted.
        let read_key = |offset: i64| (offset % 300).to_be_bytes();
        let expected = Vec::from_iter((600..900).filter(|last| last % 2 != 0 && last % 3 != 0));
        for (passes, limit) in [(1, 1_000), (3, 1_000), (1, 7), (4, 1)] {
            let mut copied = CopiedKeys {
                passes,
                ..CopiedKeys::new(0)
            };
            let mut found = Vec::new();
            for _ in 0..passes {
                (0..300).for_each(|key| copied.add(key % 2 == 0, &read_key(key)));
                copied.sort();
                let hash = |offset| Some((copied.find_missing(true, &read_key(offset))?, offset));
                let records = Vec::from_iter((0..900).filter_map(hash));
                let mut stale = StaleKeys::new(limit);
                loop {
                    for &(hash, offset) in &records {
                        stale.follow_record(hash, offset, offset < 600 || offset % 3 != 0);
                        assert!(stale.offsets.len() <= limit);
                    }
                    let last = records.iter().filter(|one| stale.take_record(one.0, one.1));
                    found.extend(last.map(|one| one.1));
                    if !stale.begin_next_pass() {
                        break;
                    }
                }
                assert_eq!(copied.begin_next_pass(), copied.pass < passes);
            }
            found.sort_unstable();
            assert_eq!(found, expected, "{passes} passes, {limit} keys");
        }
    }
}
