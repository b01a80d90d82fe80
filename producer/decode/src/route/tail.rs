//! Joins the newest records of a lane into links, and finds the unbroken chain among them.
//!
//! The records may start anywhere, have gaps, and include repeats and void records. Under one
//! layout and timeline, all producers find the same links in the WAL and give them the same lanes.
//! Any whole copy of a link therefore has its rows. Only the dependencies differ between copies,
//! and it is not known which copy readers accepted, so those of every copy are kept.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};

use walbraid_schemas::envelope::lanes::{Dependency, LaneInfo, Layout, TrackedKey};
use walbraid_schemas::{Body, Envelope, LinkKind, Lsn, Part, TableRef};

/// Some of the newest records of one lane.
#[derive(Debug)]
pub struct LaneTail {
    lane: u32,
    layout: Layout,
    last_link_lsn: Lsn,
    /// The unfinished run of each claim.
    runs: HashMap<i64, Vec<StoredPart>>,
    /// By end LSN.
    links: BTreeMap<Lsn, StoredLink>,
}

#[derive(Debug)]
pub(super) struct StoredPart {
    pub(super) part: Part,
    pub(super) tracked: Vec<TrackedKey>,
}

#[derive(Debug)]
pub(super) struct StoredLink {
    pub(super) lane: u32,
    pub(super) commit_lsn: Lsn,
    pub(super) end_lsn: Lsn,
    previous_end_lsn: Lsn,
    pub(super) parts: Vec<StoredPart>,
    pub(super) is_barrier: bool,
    /// The floor and the dependencies of each copy.
    waits: Vec<(Lsn, Vec<Dependency>)>,
}

/// The links of a [`LaneTail`], split at the slot's confirmed LSN.
pub(super) struct TailLinks {
    /// `confirmed` has every link of the lane that ends above this LSN.
    pub(super) since_lsn: Lsn,
    pub(super) confirmed: Vec<StoredLink>,
    /// The publisher sends these again, and readers keep the stored copy.
    pub(super) unconfirmed: Vec<StoredLink>,
}

impl LaneTail {
    /// An empty tail of a lane whose last link up to the confirmed LSN ends at `last_link_lsn`.
    pub fn new(lane: u32, layout: Layout, last_link_lsn: Lsn) -> Self {
        Self {
            lane,
            layout,
            last_link_lsn,
            runs: HashMap::new(),
            links: BTreeMap::new(),
        }
    }

    /// Takes a record of the stream's incarnation and timeline. A run's parts must be in order.
    pub fn push(&mut self, envelope: Envelope, info: LaneInfo) {
        let Body::Part(part) = envelope.body else {
            return;
        };
        if (info.lane, info.layout) != (self.lane, self.layout) {
            return;
        }
        let mut parts = self.runs.remove(&envelope.claim_offset).unwrap_or_default();
        parts.retain(|earlier| part.number > 0 && earlier.part.commit_lsn == part.commit_lsn);
        if part.number as usize != parts.len() {
            return;
        }
        let (commit_lsn, is_last) = (part.commit_lsn, part.last);
        let is_barrier = info.barrier || part.kind == LinkKind::Ddl;
        let tracked = info.tracked;
        parts.reserve_exact(1);
        parts.push(StoredPart { part, tracked });
        if !is_last {
            self.runs.insert(envelope.claim_offset, parts);
            return;
        }
        let waits = (info.floor_lsn, info.after);
        match self.links.entry(envelope.end_lsn) {
            Entry::Vacant(entry) => {
                entry.insert(StoredLink {
                    lane: self.lane,
                    commit_lsn,
                    end_lsn: envelope.end_lsn,
                    previous_end_lsn: envelope.previous_end_lsn,
                    parts,
                    is_barrier,
                    waits: vec![waits],
                });
            }
            Entry::Occupied(entry) => {
                let link = entry.into_mut();
                let identify = |one: &StoredPart| (one.part.xid, one.part.commit_lsn);
                let is_same = link.parts.first().map(identify) == parts.first().map(identify);
                link.is_barrier |= is_barrier || !is_same;
                link.previous_end_lsn = link.previous_end_lsn.max(envelope.previous_end_lsn);
                link.waits.push(waits);
            }
        }
    }

    /// The tables that the links change, with repeats.
    pub fn tables(&self) -> impl Iterator<Item = TableRef> {
        let parts = self.links.values().flat_map(|link| &link.parts);
        parts.flat_map(|one| &one.part.tables).copied()
    }

    /// Follows the chain back from the last link, until a link is missing or is passed over.
    pub(super) fn into_links(mut self) -> TailLinks {
        let unconfirmed = self.links.split_off(&Lsn(self.last_link_lsn.0 + 1));
        let (mut since_lsn, mut confirmed) = (self.last_link_lsn, Vec::new());
        while let Some((end_lsn, link)) = self.links.pop_last() {
            if end_lsn != since_lsn {
                since_lsn = since_lsn.max(end_lsn);
                break;
            }
            since_lsn = link.previous_end_lsn.min(end_lsn);
            confirmed.push(link);
        }
        TailLinks {
            since_lsn,
            confirmed,
            unconfirmed: unconfirmed.into_values().collect(),
        }
    }
}

impl StoredLink {
    /// Whether every copy of the link waits for at least this.
    pub(super) fn waits_for(&self, needed: &Dependency) -> bool {
        let covers = |one: &Dependency| one.lane == needed.lane && one.lsn >= needed.lsn;
        let mut copies = self.waits.iter();
        copies.all(|(floor_lsn, after)| *floor_lsn >= needed.lsn || after.iter().any(covers))
    }
}
