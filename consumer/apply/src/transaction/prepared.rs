//! Prepared transactions in the engine: their cache, their conflict key, and requests to read them.
//!
//! A PREPARE TRANSACTION applies no rows. Its unit writes its records to the **store** of prepared
//! transactions on the subscriber. The unit of the COMMIT PREPARED, possibly much later, applies
//! the rows, deletes the records, and marks the gid as applied. A ROLLBACK PREPARED only deletes.
//! The rows, the store and the lane's progress change in one target transaction.
//!
//! A COMMIT PREPARED usually follows at once, so `PreparedCache` saves reading the store. The cache
//! is bounded, and may drop an entry at any time, because the store has the same changes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::keyplan::equality::digest::KeyDigest;
use crate::keyplan::touch::{Access, SpaceId, Touch};
use crate::transaction::unit::Piece;

/// Distinguishes the conflict keys of gids from those of tables and indexes.
const GID_SEED: u64 = 0x6769_6400_6b65_7973;

/// A request to read a prepared transaction from the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The request's number, which the replies repeat.
    pub read: u64,
    /// The prepared transaction's global id.
    pub gid: Arc<str>,
    /// The publisher's transaction id.
    pub xid: u32,
    /// The index of the first record to read. The earlier records were already received.
    pub from: u32,
}

/// The conflict key that every unit of `gid` writes, so that they run one after another.
pub(crate) fn touch_gid(gid: &str) -> Touch {
    let mut digest = KeyDigest::new(GID_SEED);
    digest.bytes(gid.as_bytes());
    Touch {
        key: digest.finish(),
        access: Access::Write,
        space: SpaceId(0),
    }
}

/// The changes of recently prepared transactions, by gid, mapped to the subscriber's tables.
#[derive(Debug, Default)]
pub(crate) struct PreparedCache {
    by_gid: HashMap<Arc<str>, CachedPrepared>,
    by_age: BTreeMap<u64, Arc<str>>,
    last_age: u64,
    size_bytes: usize,
}

#[derive(Debug)]
struct CachedPrepared {
    xid: u32,
    age: u64,
    pieces: Vec<Arc<Piece>>,
    size_bytes: usize,
}

impl PreparedCache {
    /// Caches a transaction unless it exceeds `bytes_max`. Evicts the oldest entries to make room.
    pub(crate) fn insert(
        &mut self,
        gid: &Arc<str>,
        xid: u32,
        pieces: Vec<Arc<Piece>>,
        bytes_max: usize,
    ) {
        self.forget(gid);
        let size_bytes = pieces.iter().map(|piece| piece.size_bytes()).sum();
        if size_bytes > bytes_max {
            return;
        }
        while self.size_bytes + size_bytes > bytes_max
            && let Some((_, oldest)) = self.by_age.first_key_value()
        {
            let oldest = Arc::clone(oldest);
            self.forget(&oldest);
        }
        self.last_age += 1;
        self.size_bytes += size_bytes;
        self.by_age.insert(self.last_age, Arc::clone(gid));
        let age = self.last_age;
        let entry = CachedPrepared {
            xid,
            age,
            pieces,
            size_bytes,
        };
        self.by_gid.insert(Arc::clone(gid), entry);
    }

    /// Removes the entry of `gid`. Returns its changes only if `xid` matches, as gids are reused.
    pub(crate) fn take(&mut self, gid: &str, xid: u32) -> Option<Vec<Arc<Piece>>> {
        let entry = self.remove(gid)?;
        (entry.xid == xid).then_some(entry.pieces)
    }

    pub(crate) fn forget(&mut self, gid: &str) {
        self.remove(gid);
    }

    fn remove(&mut self, gid: &str) -> Option<CachedPrepared> {
        let entry = self.by_gid.remove(gid)?;
        self.by_age.remove(&entry.age);
        self.size_bytes -= entry.size_bytes;
        Some(entry)
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(size_bytes: usize) -> Vec<Arc<Piece>> {
        vec![Arc::new(Piece::new(Vec::new(), Vec::new(), size_bytes))]
    }

    #[test]
    fn what_is_kept_is_bounded_and_the_oldest_goes_first() {
        let gid = |name: &str| Arc::<str>::from(name);
        let mut cache = PreparedCache::default();
        cache.insert(&gid("a"), 1, pieces(60), 100);
        cache.insert(&gid("b"), 2, pieces(30), 100);
        assert_eq!(cache.size_bytes(), 90);
        cache.insert(&gid("c"), 3, pieces(50), 100);
        assert_eq!(cache.size_bytes(), 80);
        assert!(cache.take("a", 1).is_none());
        assert!(cache.take("b", 2).is_some());
        cache.insert(&gid("c"), 4, pieces(101), 100);
        assert_eq!(cache.size_bytes(), 0);
        assert!(cache.take("c", 3).is_none() && cache.take("c", 4).is_none());
    }

    #[test]
    fn another_transaction_under_the_same_gid_is_not_taken_for_it() {
        let gid = Arc::<str>::from("g");
        let mut cache = PreparedCache::default();
        cache.insert(&gid, 1, pieces(1), 100);
        assert!(cache.take("g", 2).is_none());
        assert!(cache.take("g", 1).is_none(), "it is of no use any more");
        cache.insert(&gid, 1, pieces(1), 100);
        cache.insert(&gid, 3, pieces(1), 100);
        assert!(cache.take("g", 3).is_some());
        assert_eq!(cache.size_bytes(), 0);
    }
}
