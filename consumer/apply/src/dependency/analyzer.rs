//! The conflict hash, in which the engine's `DependencyAnalyzer` finds a unit's predecessors.
//!
//! [`crate::dependency::footprint`] finds a unit's conflict keys. For each key, the conflict hash
//! holds the last writer, and the units that have read or freed the key since. A unit's entries are
//! removed when it commits, so one hash serves the lane indefinitely.
//!
//! | Access | Waits for | Delays a later |
//! |---|---|---|
//! | Write | the writer, the readers, the freers | Write, Read or Take |
//! | Read | the writer | Write |
//! | Free | no unit | Write or Take |
//! | Take | the writer, the freers | (nothing) |
//!
//! One key, [`LANE`], represents the whole lane. Every unit reads it. A unit that must run alone
//! writes it instead: a barrier, or a unit whose keys are unknown, too many, or were not computed.
//!
//! Units are analyzed in lane order, so a unit waits only for earlier ones, even if hashes collide.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use crate::dependency::footprint::{Access, Scope, SpaceId, Touch};
use crate::keyplan::touch::AccessSet;
use crate::transaction::unit::UnitId;

/// The largest capacity of a committed unit's key list that is kept for reuse.
const SPARE_KEYS_MAX: usize = 4_096;

/// A write to the key that represents the whole lane. It conflicts with every other unit.
pub const LANE: Touch = Touch {
    key: 0,
    access: Access::Write,
    space: SpaceId(0),
};

/// How a unit depends on the uncommitted units that precede it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependence {
    /// The unit depends on no uncommitted unit.
    NoConflict,
    /// The unit depends on at least one uncommitted unit.
    Conflict,
    /// The unit's keys are unknown or too many, so it must run alone.
    Unknown,
    /// The unit depends on all earlier units, and all later units depend on it.
    Barrier,
}

impl Dependence {
    /// All variants, in the order of their counters.
    pub const ALL: [Self; 4] = [
        Self::NoConflict,
        Self::Conflict,
        Self::Unknown,
        Self::Barrier,
    ];

    /// The variant's display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::NoConflict => "NO_CONFLICT",
            Self::Conflict => "CONFLICT",
            Self::Unknown => "UNKNOWN",
            Self::Barrier => "BARRIER",
        }
    }
}

/// A dependency on an earlier, uncommitted unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edge {
    /// The earlier unit.
    pub unit: UnitId,
    /// The table or index of the first key on which the two units were found to conflict.
    pub space: SpaceId,
}

impl Edge {
    /// Whether one of the two units runs alone or has no keys, so that no change can overtake.
    pub(crate) fn delays_all(self) -> bool {
        self.space == LANE.space
    }
}

/// The result of analyzing one unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Analysis {
    /// The kind of dependence.
    pub dependence: Dependence,
    /// The uncommitted units that the unit waits for, each listed once.
    pub(crate) predecessors: Vec<Edge>,
}

#[derive(Debug, Default)]
struct KeyEntry {
    writer: Option<UnitId>,
    readers: Vec<UnitId>,
    freers: Vec<UnitId>,
}

/// Maps each conflict key to the uncommitted units that touch it.
#[derive(Debug)]
pub(crate) struct ConflictHash {
    entries: HashMap<u64, KeyEntry, BuildHasherDefault<IdentityHasher>>,
    touched: HashMap<UnitId, Vec<u64>>,
    touches: usize,
    touches_max: usize,
    spare_lists: Vec<Vec<u64>>,
}

/// A hasher that returns a `u64` key unchanged, because conflict keys are already hashes.
#[derive(Debug, Default)]
pub(crate) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

impl ConflictHash {
    /// Creates a hash for `touches_max` key accesses in all. A unit that does not fit runs alone.
    pub(crate) fn new(touches_max: usize) -> Self {
        Self {
            entries: HashMap::default(),
            touched: HashMap::new(),
            touches: 0,
            touches_max,
            spare_lists: Vec::new(),
        }
    }

    /// Finds the unit's predecessors and records its keys. Units must be passed in lane order.
    pub(crate) fn analyze(&mut self, unit: UnitId, scope: &Scope, touches: &[Touch]) -> Analysis {
        let fits = self.touches + touches.len() < self.touches_max;
        let mut predecessors = Vec::new();
        let alone = match scope {
            Scope::Keys if fits => None,
            Scope::Keys | Scope::Lane(_) => Some(Dependence::Unknown),
            Scope::Barrier => Some(Dependence::Barrier),
        };
        let mut touched = self.spare_lists.pop().unwrap_or_default();
        let lane = match alone {
            Some(_) => LANE,
            None => Touch {
                access: Access::Read,
                ..LANE
            },
        };
        self.record_touch(unit, lane, &mut touched, &mut predecessors);
        if alone.is_none() {
            for touch in touches {
                self.record_touch(unit, *touch, &mut touched, &mut predecessors);
            }
        }
        self.touches += touched.len();
        self.touched.insert(unit, touched);
        let dependence = alone.unwrap_or(if predecessors.is_empty() {
            Dependence::NoConflict
        } else {
            Dependence::Conflict
        });
        Analysis {
            dependence,
            predecessors,
        }
    }

    /// How the uncommitted units use this key.
    pub(super) fn find_uses(&self, key: u64) -> AccessSet {
        let uses = |entry: &KeyEntry| AccessSet {
            is_written: entry.writer.is_some(),
            is_read: !entry.readers.is_empty(),
            is_freed: !entry.freers.is_empty(),
        };
        self.entries.get(&key).map(uses).unwrap_or_default()
    }

    fn record_touch(
        &mut self,
        unit: UnitId,
        touch: Touch,
        touched: &mut Vec<u64>,
        predecessors: &mut Vec<Edge>,
    ) {
        let Touch { key, access, space } = touch;
        if access == Access::Take {
            if let Some(entry) = self.entries.get(&key) {
                entry.add_edges(entry.writer, unit, space, predecessors);
                entry.add_edges(entry.freers.iter().copied(), unit, space, predecessors);
            }
            return;
        }
        let entry = self.entries.entry(key).or_default();
        match access {
            Access::Write => {
                if entry.writer == Some(unit) {
                    return;
                }
                entry.add_edges(entry.writer, unit, space, predecessors);
                entry.add_edges(entry.readers.iter().copied(), unit, space, predecessors);
                entry.add_edges(entry.freers.iter().copied(), unit, space, predecessors);
                entry.writer = Some(unit);
                entry.readers.clear();
                entry.freers.clear();
            }
            Access::Read => {
                if entry.writer == Some(unit) || entry.readers.last() == Some(&unit) {
                    return;
                }
                entry.add_edges(entry.writer, unit, space, predecessors);
                entry.readers.push(unit);
            }
            Access::Free => {
                if entry.writer == Some(unit) || entry.freers.last() == Some(&unit) {
                    return;
                }
                entry.freers.push(unit);
            }
            Access::Take => {}
        }
        touched.push(key);
    }

    /// Removes the keys of a committed unit, so that no later unit depends on it.
    pub(crate) fn committed(&mut self, unit: UnitId) {
        let Some(mut touched) = self.touched.remove(&unit) else {
            return;
        };
        self.touches -= touched.len();
        for key in touched.drain(..) {
            if let std::collections::hash_map::Entry::Occupied(mut at) = self.entries.entry(key) {
                let entry = at.get_mut();
                entry.writer.take_if(|writer| *writer == unit);
                remove_unit(&mut entry.readers, unit);
                remove_unit(&mut entry.freers, unit);
                if entry.is_unused() {
                    at.remove();
                }
            }
        }
        if touched.capacity() <= SPARE_KEYS_MAX {
            self.spare_lists.push(touched);
        }
    }

    /// The number of key accesses (reads, writes and frees) recorded for uncommitted units.
    pub(crate) fn touches(&self) -> usize {
        self.touches
    }

    /// Removes all units and keys.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.touched.clear();
        self.touches = 0;
    }
}

impl KeyEntry {
    fn is_unused(&self) -> bool {
        self.writer.is_none() && self.readers.is_empty() && self.freers.is_empty()
    }

    fn add_edges(
        &self,
        before: impl IntoIterator<Item = UnitId>,
        unit: UnitId,
        space: SpaceId,
        predecessors: &mut Vec<Edge>,
    ) {
        for before in before {
            let known = predecessors.iter().any(|edge| edge.unit == before);
            if before != unit && !known {
                let unit = before;
                predecessors.push(Edge { unit, space });
            }
        }
    }
}

/// Removes `unit`. The oldest unit commits first, so it is usually the first element.
fn remove_unit(units: &mut Vec<UnitId>, unit: UnitId) {
    if let Some(place) = units.iter().position(|one| *one == unit) {
        units.remove(place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn touch(key: u64, access: Access) -> Touch {
        let space = SpaceId(1);
        Touch { key, access, space }
    }

    type Touches<'a> = &'a [(u64, Access)];

    /// Analyzes `units`, numbered from 1, and returns the predecessors of the last one.
    fn waits_for(units: &[Touches<'_>]) -> Vec<u64> {
        let mut hash = ConflictHash::new(1_000);
        let mut last = Vec::new();
        for (number, touches) in units.iter().enumerate() {
            let touches = touches.iter().map(|(key, access)| touch(*key, *access));
            let touches: Vec<Touch> = touches.collect();
            let analysis = hash.analyze(UnitId(number as u64 + 1), &Scope::Keys, &touches);
            last = analysis
                .predecessors
                .iter()
                .map(|edge| edge.unit.0)
                .collect();
        }
        for number in 1..=units.len() as u64 {
            hash.committed(UnitId(number));
        }
        assert!(hash.entries.is_empty() && hash.touches() == 0);
        last
    }

    #[test]
    fn who_waits_for_whom() {
        use Access::{Free, Read, Take, Write};
        let cases: &[(&[Touches<'_>], &[u64])] = &[
            (&[&[(7, Write)], &[(8, Write)]], &[]),
            (&[&[(7, Write)], &[(7, Write)]], &[1]),
            (&[&[(7, Write)], &[(7, Write)], &[(7, Write)]], &[2]),
            (&[&[(7, Read)], &[(7, Read)]], &[]),
            (&[&[(7, Write)], &[(7, Read)], &[(7, Read)]], &[1]),
            (&[&[(7, Read)], &[(7, Read)], &[(7, Write)]], &[1, 2]),
            (&[&[(7, Free)], &[(7, Free)]], &[]),
            (&[&[(7, Free)], &[(7, Free)], &[(7, Take)]], &[1, 2]),
            (&[&[(7, Take)], &[(7, Free)]], &[]),
            (&[&[(7, Take)], &[(7, Take)]], &[]),
            (&[&[(7, Free)], &[(7, Write)], &[(7, Take)]], &[2]),
            // A pair of units has at most one edge, and no unit has an edge to itself.
            (
                &[&[(7, Write), (8, Write)], &[(8, Write), (7, Write)]],
                &[1],
            ),
            (
                &[&[(7, Write), (7, Write), (7, Read), (7, Free), (7, Take)]],
                &[],
            ),
            (&[&[(7, Read), (7, Write)]], &[]),
            (&[&[(7, Free), (7, Take), (7, Write)]], &[]),
        ];
        for (units, expected) in cases {
            assert_eq!(waits_for(units), *expected, "{units:?}");
        }
    }

    #[test]
    fn what_stands_alone_waits_for_all_and_all_wait_for_it() {
        let mut hash = ConflictHash::new(1_000);
        hash.analyze(UnitId(1), &Scope::Keys, &[]);
        hash.analyze(UnitId(2), &Scope::Keys, &[touch(7, Access::Write)]);
        let analysis = hash.analyze(UnitId(3), &Scope::Barrier, &[]);
        assert_eq!(analysis.dependence, Dependence::Barrier);
        let units = |analysis: &Analysis| -> Vec<u64> {
            analysis
                .predecessors
                .iter()
                .map(|edge| edge.unit.0)
                .collect()
        };
        assert_eq!(units(&analysis), [1, 2]);
        let analysis = hash.analyze(UnitId(4), &Scope::Keys, &[]);
        assert_eq!(analysis.dependence, Dependence::Conflict);
        assert_eq!(units(&analysis), [3]);
        hash.committed(UnitId(3));
        let analysis = hash.analyze(UnitId(5), &Scope::Keys, &[]);
        assert_eq!(analysis.dependence, Dependence::NoConflict);
    }

    #[test]
    fn a_unit_beyond_the_limit_runs_alone() {
        let mut hash = ConflictHash::new(10);
        let many: Vec<Touch> = (1..7).map(|key| touch(key, Access::Write)).collect();
        let dependence = |hash: &mut ConflictHash, unit| {
            hash.analyze(UnitId(unit), &Scope::Keys, &many).dependence
        };
        assert_eq!(dependence(&mut hash, 1), Dependence::NoConflict);
        assert_eq!(dependence(&mut hash, 2), Dependence::Unknown);
        assert!(hash.touches() <= 10);
        hash.committed(UnitId(1));
        hash.committed(UnitId(2));
        assert_eq!(dependence(&mut hash, 3), Dependence::NoConflict);
    }
}
