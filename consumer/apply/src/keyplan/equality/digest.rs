//! The 64-bit hash function of conflict keys.
//!
//! It multiplies and folds eight bytes at a time. It has no random state and gives the same hash in
//! every run, so that two recorded windows can be compared. It need not resist attacks: a collision
//! only makes one transaction wait for another.

const FIRST: u64 = 0x9e37_79b9_7f4a_7c15;
const STEP: u64 = 0xd6e8_feb8_6659_fd93;
const LAST: u64 = 0xa076_1d64_78bd_642f;

/// An incremental hash. Inputs are not delimited, so a variable-length field must include its
/// length, as `bytes` does.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyDigest(u64);

impl KeyDigest {
    /// Starts a hash. `seed` identifies what is being hashed.
    #[inline]
    pub(crate) fn new(seed: u64) -> Self {
        Self(fold(seed ^ FIRST, STEP))
    }

    #[inline]
    pub(crate) fn word(&mut self, word: u64) {
        self.0 = fold(self.0 ^ word, STEP).wrapping_add(FIRST);
    }

    /// Adds the bytes and their length.
    #[inline]
    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        let (words, tail) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..tail.len()].copy_from_slice(tail);
        self.word(u64::from_le_bytes(last));
        self.word(bytes.len() as u64);
    }

    #[inline]
    pub(crate) fn finish(self) -> u64 {
        fold(self.0 ^ LAST, FIRST)
    }
}

/// The XOR of the two halves of the 128-bit product.
#[inline]
fn fold(left: u64, right: u64) -> u64 {
    let product = u128::from(left) * u128::from(right);
    product as u64 ^ (product >> 64) as u64
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn of(bytes: &[u8]) -> u64 {
        let mut digest = KeyDigest::new(1);
        digest.bytes(bytes);
        digest.finish()
    }

    #[test]
    fn lengths_and_places_tell_apart() {
        let mut seen = HashSet::new();
        for length in 0..64 {
            assert!(seen.insert(of(&vec![0; length])), "{length} zeros");
            for place in 0..length {
                let mut bytes = vec![0; length];
                bytes[place] = 1;
                assert!(seen.insert(of(&bytes)), "{place} of {length}");
            }
        }
    }

    /// Hashes of consecutive numbers must differ in their low bits too, which a hash table uses.
    #[test]
    fn low_bits_are_spread() {
        let mut count = [0_u32; 256];
        for number in 0..25_600_u64 {
            let mut digest = KeyDigest::new(7);
            digest.word(number);
            count[(digest.finish() & 255) as usize] += 1;
        }
        assert!(
            count.iter().all(|&count| (50..160).contains(&count)),
            "{count:?}"
        );
    }
}
