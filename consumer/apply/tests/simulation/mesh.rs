//! A model of two-way and mesh replication under `last_update_wins`.
//!
//! The subscriber resolves conflicts in SQL, so this checks the protocol and the policy's choice of
//! resolutions, not that SQL. Streams lag and consumers are killed at random, clocks are skewed and
//! commit times tie. All nodes must end equal and without tombstones. Leaving out any one safeguard
//! must make some seed diverge.

use std::collections::BTreeMap;

use walbraid_apply::resolution::{ConflictType, Resolution, Rules};

use crate::random::Random;

const KEYS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Safeguard {
    /// A tombstone waits until each peer has replayed the delete.
    PeerReplayed,
    /// A report counts only after everything that its sender committed before it.
    ReportInOrder,
    /// A delete leaves a tombstone even if it finds no row.
    TombstoneIfMissing,
    /// A change waits until the local clock has passed its commit time.
    AwaitClock,
}

/// A commit's time, node and position in that node's WAL. Later versions compare as greater.
type Version = (usize, usize, usize);

#[derive(Clone, Debug)]
enum Entry {
    /// The old and the new key of a row.
    Change(Option<usize>, Option<usize>, Version),
    Request,
    /// The sender's applied position in each node's WAL.
    Report(Vec<usize>),
}

#[derive(Clone, Default)]
struct Node {
    skew: usize,
    rows: BTreeMap<usize, Version>,
    tombstones: Vec<(usize, Version)>,
    wal: Vec<Entry>,
    applied: Vec<usize>,
    /// The last report of each peer.
    reports: Vec<Vec<usize>>,
    /// Feedback that the consumers hold in memory, with its sender.
    inbox: Vec<(usize, Entry)>,
}

fn applies(conflict: ConflictType, remote: Version, local: Option<Version>) -> bool {
    let mut rules = Rules::default();
    rules.converges = Some(true);
    match rules.resolution(conflict, Resolution::Skip) {
        Resolution::Error => panic!("{conflict:?} stops the stream"),
        Resolution::Skip | Resolution::KeepLocal => false,
        Resolution::LastUpdateWins => Some(remote) > local,
        _ => true,
    }
}

impl Node {
    fn delete(&mut self, key: usize, version: Version, omitted: Option<Safeguard>) {
        let local = self.rows.get(&key).copied();
        if applies(ConflictType::DeleteOriginDiffers, version, local) {
            self.rows.remove(&key);
        }
        if local.is_some() || omitted != Some(Safeguard::TombstoneIfMissing) {
            self.tombstones.push((key, version));
        }
    }

    fn write(&mut self, old: Option<usize>, key: usize, version: Version) {
        let row = self.rows.get(&key).copied();
        let deleted = self
            .tombstones
            .iter()
            .filter(|one| one.0 == key)
            .map(|one| one.1)
            .max();
        let conflict = match (row, deleted) {
            (Some(_), _) if old == Some(key) => ConflictType::UpdateOriginDiffers,
            (Some(_), _) if old.is_some() => ConflictType::UpdateExists,
            (Some(_), _) => ConflictType::InsertExists,
            (None, Some(_)) => ConflictType::UpdateDeleted,
            (None, None) => ConflictType::UpdateMissing,
        };
        if applies(conflict, version, row.or(deleted)) {
            self.rows.insert(key, version);
        }
    }
}

struct Mesh {
    nodes: Vec<Node>,
    now: usize,
    omitted: Option<Safeguard>,
}

impl Mesh {
    fn commit(&mut self, at: usize, random: &mut Random) {
        let node = &mut self.nodes[at];
        let (key, other) = (random.below(KEYS), random.below(KEYS));
        let version = (self.now + node.skew, at, node.wal.len());
        let old = node.rows.remove(&key).map(|_| key);
        let new = match (old, random.below(4)) {
            (Some(_), 0 | 1) => None,
            (Some(_), 2) if !node.rows.contains_key(&other) => Some(other),
            _ => Some(key),
        };
        node.rows.extend(new.map(|key| (key, version)));
        node.tombstones
            .extend(old.filter(|_| old != new).map(|key| (key, version)));
        node.wal.push(Entry::Change(old, new, version));
    }

    /// Applies the next entry of a stream, and returns whether it could.
    fn deliver(&mut self, from: usize, to: usize) -> bool {
        let next = self.nodes[from]
            .wal
            .get(self.nodes[to].applied[from])
            .cloned();
        let node = &mut self.nodes[to];
        match next.filter(|_| from != to) {
            None => return false,
            Some(Entry::Change(old, new, version)) => {
                if version.0 >= self.now + node.skew && self.omitted != Some(Safeguard::AwaitClock)
                {
                    return false;
                }
                if let Some(key) = old.filter(|_| old != new) {
                    node.delete(key, version, self.omitted);
                }
                if let Some(key) = new {
                    node.write(old, key, version);
                }
            }
            Some(feedback) => node.inbox.push((from, feedback)),
        }
        node.applied[from] += 1;
        true
    }

    fn is_confirmed(&self, at: usize, peer: usize, (_, source, position): Version) -> bool {
        match self.omitted {
            _ if peer == at || peer == source => true,
            Some(Safeguard::PeerReplayed) => {
                self.nodes[at].applied[peer] == self.nodes[peer].wal.len()
            }
            Some(Safeguard::ReportInOrder) => self.nodes[peer].applied[source] > position,
            _ => self.nodes[at].reports[peer][source] > position,
        }
    }

    fn maintain(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for (from, feedback) in std::mem::take(&mut node.inbox) {
            match feedback {
                Entry::Report(applied) => node.reports[from] = applied,
                _ => node.wal.push(Entry::Report(node.applied.clone())),
            }
        }
        let mut kept = std::mem::take(&mut node.tombstones);
        kept.retain(|one| !(0..self.nodes.len()).all(|peer| self.is_confirmed(at, peer, one.1)));
        if !kept.is_empty() {
            self.nodes[at].wal.push(Entry::Request);
        }
        self.nodes[at].tombstones = kept;
    }
}

fn converges(seed: u64, omitted: Option<Safeguard>) -> bool {
    let mut random = Random::new(seed);
    let count = 2 + random.below(2);
    let node = |_| Node {
        skew: random.below(12),
        applied: vec![0; count],
        reports: vec![vec![0; count]; count],
        ..Node::default()
    };
    let mut mesh = Mesh {
        nodes: (0..count).map(node).collect(),
        now: 0,
        omitted,
    };
    for _ in 0..random.below(300) {
        let (at, from) = (random.below(count), random.below(count));
        match random.below(12) {
            0..3 => mesh.commit(at, &mut random),
            3..7 => while mesh.deliver(from, at) && !random.once_in(8) {},
            7..9 => mesh.maintain(at),
            9 => mesh.nodes[at].inbox.retain(|(sender, _)| *sender != from),
            _ => mesh.now += 1 + random.below(3),
        }
    }
    mesh.now += 100;
    for at in (0..count).cycle().take(4 * count) {
        for from in 0..count {
            while mesh.deliver(from, at) {}
        }
        mesh.maintain(at);
    }
    assert!(
        mesh.nodes.iter().all(|node| node.tombstones.is_empty()),
        "seed {seed}"
    );
    mesh.nodes
        .iter()
        .all(|node| node.rows == mesh.nodes[0].rows)
}

#[test]
fn simulation_of_a_mesh_converges() {
    let seeds = crate::setting("WALBRAID_SEED").map_or(crate::share(3_000), |seed| seed..seed + 1);
    for seed in seeds {
        assert!(converges(seed, None), "seed {seed}");
    }
}

#[test]
fn simulation_of_a_mesh_needs_every_safeguard() {
    use Safeguard::{AwaitClock, PeerReplayed, ReportInOrder, TombstoneIfMissing};
    for safeguard in [PeerReplayed, ReportInOrder, TombstoneIfMissing, AwaitClock] {
        assert!(
            (0..10_000).any(|seed| !converges(seed, Some(safeguard))),
            "{safeguard:?}"
        );
    }
}
