//! A model of two-way and mesh replication under `last_update_wins`.
//!
//! The subscriber resolves conflicts in SQL, so this checks the protocol and the policy's choice of
//! resolutions, not that SQL. Streams lag and consumers are killed at random, clocks are skewed and
//! commit times tie. Keys change, tables are truncated, a pair applies groups, and a third node may
//! join it. All nodes must end equal and without tombstones. Leaving out any one safeguard must
//! make some seed diverge.

use std::collections::BTreeMap;

use walbraid_apply::resolution::{ConflictType, Resolution, Rules};

use crate::random::Random;

const KEYS: usize = 5;
/// The key in the tombstone of a TRUNCATE.
const ALL_KEYS: usize = KEYS;
const SKEW_MAX: usize = 12;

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
    /// Only a stream that is alone in its database applies groups.
    SoleStream,
    /// A change in a group competes with its own commit time.
    OwnTime,
}

/// A commit's time, node and position in that node's WAL. Later versions compare as greater.
type Version = (usize, usize, usize);

#[derive(Clone, Debug)]
enum Entry {
    /// The old and the new key of a row.
    Change(Option<usize>, Option<usize>, Version),
    Truncate(Version),
    Request,
    /// The sender's applied position in each node's WAL.
    Report(Vec<usize>),
}

#[derive(Clone, Copy)]
struct Row {
    content: Version,
    /// The commit that wrote the row on this node, which may be that of a group.
    stamp: Version,
}

impl Row {
    fn new(content: Version) -> Self {
        Self {
            content,
            stamp: content,
        }
    }
}

#[derive(Clone, Default)]
struct Node {
    skew: usize,
    rows: BTreeMap<usize, Row>,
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
    /// Returns whether there was a row.
    fn delete(&mut self, key: usize, version: Version) -> bool {
        let local = self.rows.get(&key).map(|row| row.stamp);
        if applies(ConflictType::DeleteOriginDiffers, version, local) {
            self.rows.remove(&key);
        }
        local.is_some()
    }

    fn truncate(&mut self, version: Version) {
        self.rows.retain(|_, row| row.stamp > version);
        self.tombstones.push((ALL_KEYS, version));
    }

    /// Applies consecutive changes as one transaction. A group of several keeps only the last
    /// change of each key, and a tombstone only for a key change.
    fn apply(
        &mut self,
        group: &[(Option<usize>, Option<usize>, Version)],
        omitted: Option<Safeguard>,
    ) {
        let (first, last) = (group[0].2, group[group.len() - 1].2);
        for (index, &(old, new, own)) in group.iter().enumerate() {
            let changes_key = old.zip(new).is_some_and(|(old, new)| old != new);
            let mut later = group[index + 1..].iter();
            if !changes_key && later.any(|next| next.0.or(next.1) == old.or(new)) {
                continue;
            }
            let version = if omitted == Some(Safeguard::OwnTime) {
                last
            } else {
                own
            };
            if let Some(key) = old.filter(|_| old != new) {
                let was_found = self.delete(key, version);
                let is_omitted = !was_found && omitted == Some(Safeguard::TombstoneIfMissing);
                if !is_omitted && (changes_key || group.len() == 1) {
                    self.tombstones.push((key, own));
                }
            }
            if let Some(key) = new
                && self.admits(old, key, version)
            {
                self.rows.insert(key, Row::new(own));
            }
        }
        for row in self.rows.values_mut() {
            if row.content.1 == last.1 && row.content >= first {
                row.stamp = last;
            }
        }
    }

    fn admits(&self, old: Option<usize>, key: usize, version: Version) -> bool {
        let row = self.rows.get(&key).map(|row| row.stamp);
        let deleted = self
            .tombstones
            .iter()
            .filter(|one| one.0 == key || one.0 == ALL_KEYS)
            .map(|one| one.1)
            .max();
        let conflict = match (row, deleted) {
            (Some(_), _) if old == Some(key) => ConflictType::UpdateOriginDiffers,
            (Some(_), _) if old.is_some() => ConflictType::UpdateExists,
            (Some(_), _) => ConflictType::InsertExists,
            (None, Some(_)) => ConflictType::UpdateDeleted,
            (None, None) => ConflictType::UpdateMissing,
        };
        applies(conflict, version, row.or(deleted))
    }

    fn contents(&self) -> Vec<(usize, Version)> {
        Vec::from_iter(self.rows.iter().map(|(key, row)| (*key, row.content)))
    }
}

struct Mesh {
    nodes: Vec<Node>,
    now: usize,
    /// When the streams of the third node are set up. It then receives all earlier changes, which
    /// stands for its copy.
    join_time: usize,
    omitted: Option<Safeguard>,
}

impl Mesh {
    fn is_member(&self, node: usize) -> bool {
        node < 2 || self.now >= self.join_time
    }

    fn commit(&mut self, at: usize, random: &mut Random) {
        // A node that joins later takes writes only after the clock skew has passed.
        if at == 2 && self.join_time > 0 && self.now < self.join_time + SKEW_MAX {
            return;
        }
        let node = &mut self.nodes[at];
        let (key, other) = (random.below(KEYS), random.below(KEYS));
        let version = (self.now + node.skew, at, node.wal.len());
        if random.once_in(30) {
            node.rows.clear();
            node.tombstones.push((ALL_KEYS, version));
            return node.wal.push(Entry::Truncate(version));
        }
        let old = node.rows.remove(&key).map(|_| key);
        let new = match (old, random.below(4)) {
            (Some(_), 0 | 1) => None,
            (Some(_), 2) if !node.rows.contains_key(&other) => Some(other),
            _ => Some(key),
        };
        node.rows.extend(new.map(|key| (key, Row::new(version))));
        node.tombstones
            .extend(old.filter(|_| old != new).map(|key| (key, version)));
        node.wal.push(Entry::Change(old, new, version));
    }

    /// Applies the next entry of a stream, or a group of up to `group_max` changes. Returns whether
    /// it could.
    fn deliver(&mut self, from: usize, to: usize, group_max: usize) -> bool {
        if from == to || !self.is_member(from) || !self.is_member(to) {
            return false;
        }
        let is_sole = self.nodes.len() == 2 || !self.is_member(2);
        let may_group = is_sole || self.omitted == Some(Safeguard::SoleStream);
        let waiting = self.nodes[from].wal[self.nodes[to].applied[from]..].iter();
        let next = waiting.clone().next().cloned();
        let changes = waiting.map_while(|entry| match *entry {
            Entry::Change(old, new, version) => Some((old, new, version)),
            _ => None,
        });
        let group = Vec::from_iter(changes.take(if may_group { group_max } else { 1 }));
        let (node, omitted) = (&mut self.nodes[to], self.omitted);
        let clock = self.now + node.skew;
        let is_early = |time: usize| time >= clock && omitted != Some(Safeguard::AwaitClock);
        match next {
            None => return false,
            Some(Entry::Change(..)) if group.iter().any(|one| is_early(one.2.0)) => return false,
            Some(Entry::Truncate(version)) if is_early(version.0) => return false,
            Some(Entry::Change(..)) => node.apply(&group, omitted),
            Some(Entry::Truncate(version)) => node.truncate(version),
            Some(feedback) => node.inbox.push((from, feedback)),
        }
        node.applied[from] += group.len().max(1);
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
        skew: random.below(SKEW_MAX),
        applied: vec![0; count],
        reports: vec![vec![0; count]; count],
        ..Node::default()
    };
    let mut mesh = Mesh {
        nodes: (0..count).map(node).collect(),
        now: 0,
        join_time: random.below(2) * random.below(60),
        omitted,
    };
    for _ in 0..random.below(300) {
        let (at, from) = (random.below(count), random.below(count));
        match random.below(12) {
            0..3 => mesh.commit(at, &mut random),
            3..7 => while mesh.deliver(from, at, 1 + random.below(6)) && !random.once_in(8) {},
            7..9 => mesh.maintain(at),
            9 => mesh.nodes[at].inbox.retain(|(sender, _)| *sender != from),
            _ => mesh.now += 1 + random.below(3),
        }
    }
    mesh.now += 100;
    for at in (0..count).cycle().take(4 * count) {
        for from in 0..count {
            while mesh.deliver(from, at, 6) {}
        }
        mesh.maintain(at);
    }
    assert!(
        mesh.nodes.iter().all(|node| node.tombstones.is_empty()),
        "seed {seed}"
    );
    mesh.nodes
        .iter()
        .all(|node| node.contents() == mesh.nodes[0].contents())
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
    for safeguard in [
        Safeguard::PeerReplayed,
        Safeguard::ReportInOrder,
        Safeguard::TombstoneIfMissing,
        Safeguard::AwaitClock,
        Safeguard::SoleStream,
        Safeguard::OwnTime,
    ] {
        assert!(
            (0..10_000).any(|seed| !converges(seed, Some(safeguard))),
            "{safeguard:?}"
        );
    }
}
