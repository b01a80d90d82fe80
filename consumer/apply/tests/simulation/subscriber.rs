//! A subscriber that keeps what it is given, and the workers' sessions on it.

use walbraid_schemas::chain::Position;
use walbraid_schemas::envelope::Change;
use walbraid_schemas::lsn::Lsn;

use crate::log::{INCARNATION, START};
use crate::random::Random;
use crate::session::{Block, Database, Halt};
use crate::sink::Write;
use crate::store::{Before, Store};

/// A transaction as it was committed.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub commit_lsn: Lsn,
    pub changes: Vec<Change>,
}

/// Another state of the database.
struct Commitment {
    transactions: Vec<Applied>,
    position: Position,
    claim: (i64, Option<i64>),
    /// What the store was before it.
    store: Option<Before>,
}

/// What the subscriber holds.
pub struct Subscriber {
    commits: Vec<Commitment>,
    flushed: usize,
    pub store: Store,
    /// Refused until somebody mends it.
    pub poison: Option<(u32, Poison)>,
}

/// How a transaction is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poison {
    /// A constraint.
    Check,
    /// A missing row; only seen where counts are read.
    Missing,
}

impl Subscriber {
    pub fn new() -> Self {
        Self {
            commits: Vec::new(),
            flushed: 0,
            store: Store::default(),
            poison: None,
        }
    }

    pub fn applied(&self) -> impl Iterator<Item = &Applied> {
        self.commits.iter().flat_map(|commit| &commit.transactions)
    }

    /// The transactions behind the first `count`.
    pub fn applied_since(&self, count: usize) -> impl Iterator<Item = &Applied> {
        self.applied().skip(count)
    }

    /// Progress of the lane: what the origins say, and the lane's row.
    pub fn position(&self) -> Position {
        match self.commits.last() {
            None => Position::start(INCARNATION, START),
            Some(commit) => Position {
                claim_offset: commit.claim.0,
                options_hash: commit.claim.1,
                ..commit.position
            },
        }
    }

    pub fn flush(&mut self) -> Option<Lsn> {
        self.flushed = self.commits.len();
        self.commits.last().map(|commit| commit.position.end_lsn)
    }

    pub fn flushed_lsn(&self) -> Lsn {
        let last = self.flushed.checked_sub(1).map(|last| &self.commits[last]);
        last.map_or(START, |commit| commit.position.end_lsn)
    }

    /// Stops at once: the newest commits that were not flushed are gone, as many as it likes.
    pub fn crash(&mut self, random: &mut Random) {
        let volatile = self.commits.len() - self.flushed;
        let kept = self.flushed + random.below(volatile + 1);
        for commit in self.commits.drain(kept..).rev() {
            if let Some(before) = commit.store {
                self.store.take_back(before);
            }
        }
        self.flushed = kept;
    }

    fn commit(&mut self, block: &Block) {
        let ending = block.progress.as_ref().expect("COMMIT without progress");
        let before = self.position();
        let claim = if block.unit.claim_changed() || ending.claim_changed {
            (ending.position.claim_offset, ending.position.options_hash)
        } else {
            (before.claim_offset, before.options_hash)
        };
        let held = (ending.position.claim_offset, ending.position.options_hash);
        assert_eq!(
            claim, held,
            "the lane's row does not hold the position's claim"
        );
        let call = ending.store.as_ref();
        assert!(call.is_some() || block.records.is_empty());
        let store = call.map(|call| self.store.call(call, &block.records));
        let mut transactions: Vec<Applied> = block
            .unit
            .transactions
            .iter()
            .map(|one| Applied {
                commit_lsn: one.commit_lsn,
                changes: Vec::new(),
            })
            .collect();
        for write in &block.writes {
            let changes = &mut transactions[write.place.transaction].changes;
            changes.push(write.change().clone());
        }
        self.commits.push(Commitment {
            transactions,
            position: ending.position,
            claim,
            store,
        });
    }
}

/// The subscriber as a worker's session sees it.
pub struct Backend<'a> {
    pub subscriber: &'a mut Subscriber,
    pub counts_matter: bool,
    pub faults: bool,
}

impl Backend<'_> {
    fn fail_once_in(&self, times: usize, random: &mut Random) -> Result<(), Halt> {
        const TRANSIENT: [&str; 6] = ["40P01", "55P03", "40001", "57014", "53100", "25006"];
        match self.faults && random.once_in(times) {
            true => Err(Halt::Error(TRANSIENT[random.below(TRANSIENT.len())])),
            false => Ok(()),
        }
    }
}

impl Database for Backend<'_> {
    fn change(&mut self, write: &Write, random: &mut Random) -> Result<bool, Halt> {
        assert!(
            write.piece.mapping_error().is_none(),
            "a piece that cannot be mapped was sent"
        );
        self.fail_once_in(80, random)?;
        match self.subscriber.poison.filter(|(xid, _)| *xid == write.xid) {
            Some((_, Poison::Check)) => Err(Halt::Error("23514")),
            Some((_, Poison::Missing)) => Ok(!self.counts_matter),
            None => Ok(true),
        }
    }

    fn commit(&mut self, block: &Block, random: &mut Random) -> Result<bool, Halt> {
        self.fail_once_in(50, random)?;
        let commits = !(self.faults && random.once_in(150));
        if commits {
            self.subscriber.commit(block);
        }
        Ok(commits)
    }
}
