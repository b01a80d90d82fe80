//! What the subscriber holds: its tables, and the commits that the lane made, the last of which may
//! not be flushed.

use bytes::Bytes;
use walbraid_apply::transaction::unit::Ending;
use walbraid_schemas::chain::Position;

use super::heap::{Heap, Undo};
use super::server::Server;
use super::world::World;
use crate::log::{INCARNATION, START};
use crate::random::Random;
use crate::store::{Before, Store};

struct Commitment {
    links: usize,
    position: Position,
    undo: Vec<Undo>,
    /// What the store was before it.
    store: Option<Before>,
}

/// What the subscriber holds.
pub struct Subscriber {
    pub server: Server,
    commits: Vec<Commitment>,
    flushed: usize,
    pub store: Store,
    /// The xids of all links, in order.
    order: Vec<u32>,
    /// Transactions applied.
    pub applied: usize,
    /// Refused until somebody mends it: a transaction, and which of its changes.
    pub poison: Option<(u32, usize)>,
}

impl Subscriber {
    pub fn new(server: Server, order: Vec<u32>) -> Self {
        Self {
            server,
            commits: Vec::new(),
            flushed: 0,
            store: Store::default(),
            order,
            applied: 0,
            poison: None,
        }
    }

    pub fn position(&self) -> Position {
        match self.commits.last() {
            None => Position::start(INCARNATION, START),
            Some(commit) => commit.position,
        }
    }

    pub fn durable(&self) -> Position {
        match self.flushed.checked_sub(1) {
            None => Position::start(INCARNATION, START),
            Some(last) => self.commits[last].position,
        }
    }

    /// A target transaction committed; it must be the next one.
    pub fn committed(&mut self, xids: &[u32], ending: &Ending, records: &[Bytes], undo: Vec<Undo>) {
        let wanted = &self.order[self.applied..];
        assert!(wanted.starts_with(xids), "out of order: {xids:?}");
        self.applied += xids.len();
        let call = ending.store.as_ref();
        assert!(call.is_some() || records.is_empty());
        let store = call.map(|call| self.store.call(call, records));
        self.commits.push(Commitment {
            links: xids.len(),
            position: ending.position,
            undo,
            store,
        });
    }

    pub fn flush(&mut self) {
        for commit in &mut self.commits[self.flushed..] {
            commit.undo.clear();
        }
        self.flushed = self.commits.len();
    }

    /// Stops at once: the newest commits that were not flushed are gone, as many as it likes.
    pub fn crash(&mut self, random: &mut Random) {
        self.server.end_all();
        let volatile = self.commits.len() - self.flushed;
        let kept = self.flushed + random.below(volatile + 1);
        for commit in self.commits.drain(kept..).rev() {
            self.applied -= commit.links;
            self.server.heap.take_back(commit.undo);
            if let Some(before) = commit.store {
                self.store.take_back(before);
            }
        }
        self.flush();
    }

    /// A person makes the tables what they should be.
    pub fn mend(&mut self, world: &World) {
        self.poison = None;
        self.flush();
        self.server.heap = Heap::new(world);
    }
}
