//! Prepared transactions on their way through the engine.
//!
//! A PREPARE TRANSACTION applies no row: its unit keeps its records in the subscriber's **store**.
//! The COMMIT PREPARED applies them, much later perhaps, in a unit that removes them from the store
//! and leaves a marker there; a ROLLBACK PREPARED forgets them. Rows, store and progress change in
//! one target transaction.
//!
//! Owned here: what a unit does to the store (`StoreCall`), and the prepared transactions that
//! are **kept** in memory so that their COMMIT PREPARED, which mostly follows at once, need not
//! read the store (`PreparedCache`). What is kept is bounded and may go at any time: the store
//! has it.
//!
//! The oldest goes first when there is no room. A gid is used again, so that what is kept under it
//! counts only with its xid.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crate::keyplan::equality::digest::KeyDigest;
use crate::keyplan::touch::{Access, SpaceId, Touch};
use crate::transaction::unit::Piece;

/// Tells the keys of gids from those of tables and indexes.
const GID_SEED: u64 = 0x6769_6400_6b65_7973;

/// A prepared transaction in the store that is wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Number of the question.
    pub read: u64,
    /// The global id.
    pub gid: Arc<str>,
    /// The publisher's transaction id.
    pub xid: u32,
    /// The first record that is wanted: those before it have come.
    pub from: u32,
}

/// The key that all units of one gid touch.
pub(crate) fn touch(gid: &str) -> Touch {
    let mut digest = KeyDigest::new(GID_SEED);
    digest.bytes(gid.as_bytes());
    Touch {
        key: digest.finish(),
        access: Access::Write,
        space: SpaceId(0),
    }
}

/// Prepared transactions whose changes are at hand, by their gid.
#[derive(Debug, Default)]
pub(crate) struct PreparedCache {
    by_gid: HashMap<Arc<str>, CachedPrepared>,
    by_age: BTreeMap<u64, Arc<str>>,
    next: u64,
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
    /// Keeps a prepared transaction, in favour of older ones.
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
        self.next += 1;
        self.size_bytes += size_bytes;
        self.by_age.insert(self.next, Arc::clone(gid));
        let age = self.next;
        let one = CachedPrepared {
            xid,
            age,
            pieces,
            size_bytes,
        };
        self.by_gid.insert(Arc::clone(gid), one);
    }

    /// The changes of a prepared transaction, which is kept no longer.
    pub(crate) fn take(&mut self, gid: &str, xid: u32) -> Option<Vec<Arc<Piece>>> {
        let one = self.remove(gid)?;
        (one.xid == xid).then_some(one.pieces)
    }

    /// Whatever is kept under the gid.
    pub(crate) fn forget(&mut self, gid: &str) {
        self.remove(gid);
    }

    fn remove(&mut self, gid: &str) -> Option<CachedPrepared> {
        let one = self.by_gid.remove(gid)?;
        self.by_age.remove(&one.age);
        self.size_bytes -= one.size_bytes;
        Some(one)
    }

    /// Memory held.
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
        let mut kept = PreparedCache::default();
        kept.insert(&gid("a"), 1, pieces(60), 100);
        kept.insert(&gid("b"), 2, pieces(30), 100);
        assert_eq!(kept.size_bytes(), 90);
        kept.insert(&gid("c"), 3, pieces(50), 100);
        assert_eq!(kept.size_bytes(), 80);
        assert!(kept.take("a", 1).is_none());
        assert!(kept.take("b", 2).is_some());
        kept.insert(&gid("c"), 4, pieces(101), 100);
        assert_eq!(kept.size_bytes(), 0);
        assert!(kept.take("c", 3).is_none() && kept.take("c", 4).is_none());
    }

    #[test]
    fn another_transaction_under_the_same_gid_is_not_taken_for_it() {
        let gid = Arc::<str>::from("g");
        let mut kept = PreparedCache::default();
        kept.insert(&gid, 1, pieces(1), 100);
        assert!(kept.take("g", 2).is_none());
        assert!(kept.take("g", 1).is_none(), "it is of no use any more");
        kept.insert(&gid, 1, pieces(1), 100);
        kept.insert(&gid, 3, pieces(1), 100);
        assert!(kept.take("g", 3).is_some());
        assert_eq!(kept.size_bytes(), 0);
    }
}
