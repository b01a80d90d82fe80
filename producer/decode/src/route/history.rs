//! The bounded map from each key to the link that last wrote it.
//!
//! A *space* is the set of values of one key definition. Keys live in two generations. When the
//! older one is dropped, each space keeps the newest LSN per lane of what it forgot, and every key
//! that is not in the map depends on those links. A key that contains the routing column is
//! summarized by the lane of that value, its *home*, so that independent tenants stay independent.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use walbraid_schemas::Lsn;
use walbraid_schemas::envelope::lanes::{Cause, Dependency};

/// A link's lane, and the LSN that the lane has reached once the link is applied.
pub(super) type LaneWrite = (u32, Lsn);

/// One effect of a change.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyAccess {
    pub(super) action: KeyAction,
    pub(super) space: u32,
    /// `None` if it could be any value.
    pub(super) key: Option<u64>,
    pub(super) home: Option<u8>,
    /// The schema fingerprint of the changed table.
    pub(super) table: i64,
    pub(super) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    /// Uses the shape `key` of the table `space`.
    Shape,
    /// Waits for the key's last writer and replaces it.
    Write,
    /// Waits for the key's last writer.
    Read,
    /// A row stops referencing a value, which a DELETE usually does not send.
    Unlink,
    /// A referenced value is removed. Waits for the unlinks that could have concerned it.
    Remove,
}

#[derive(Clone, Debug)]
pub(super) struct WriteHistory {
    space_ids: HashMap<String, u32>,
    spaces: Vec<HistorySpace>,
    current: HistoryGeneration,
    older: HistoryGeneration,
    generation_keys_max: usize,
}

type HistoryGeneration = HashMap<u64, HistoryEntry, BuildHasherDefault<IdentityHasher>>;

#[derive(Clone, Copy, Debug)]
struct HistoryEntry {
    lsn: Lsn,
    space: u32,
    lane: u8,
    home: Option<u8>,
}

#[derive(Clone, Debug, Default)]
struct HistorySpace {
    shape: Option<u64>,
    written: NewestWrites,
    written_unknown: NewestWrites,
    forgotten: ByHome,
    unlinked: ByHome,
}

/// The newest writer in each lane.
#[derive(Clone, Debug, Default)]
struct NewestWrites(Vec<LaneWrite>);

impl NewestWrites {
    fn add(&mut self, writer: LaneWrite) {
        match self.0.iter_mut().find(|known| known.0 == writer.0) {
            Some(known) => known.1 = known.1.max(writer.1),
            None => self.0.push(writer),
        }
    }
}

#[derive(Clone, Debug, Default)]
struct ByHome(Vec<NewestWrites>);

impl ByHome {
    fn of(&mut self, home: Option<u8>) -> &mut NewestWrites {
        let index = home.map_or(0, |home| usize::from(home) + 1);
        if self.0.len() <= index {
            self.0.resize_with(index + 1, NewestWrites::default);
        }
        &mut self.0[index]
    }

    /// Visits the writers that could have used a key with this home.
    fn matching(&self, home: Option<u8>, mut visit: impl FnMut(&[LaneWrite])) {
        match home {
            Some(home) => {
                let both = [self.0.first(), self.0.get(usize::from(home) + 1)];
                both.into_iter().flatten().for_each(|one| visit(&one.0));
            }
            None => self.0.iter().for_each(|one| visit(&one.0)),
        }
    }
}

impl WriteHistory {
    pub(super) fn new(keys_max: usize) -> Self {
        Self {
            space_ids: HashMap::new(),
            spaces: Vec::new(),
            current: HistoryGeneration::default(),
            older: HistoryGeneration::default(),
            generation_keys_max: (keys_max / 2).max(1),
        }
    }

    /// The id of the space with this name.
    pub(super) fn space(&mut self, name: String) -> u32 {
        *self.space_ids.entry(name).or_insert_with(|| {
            self.spaces.push(HistorySpace::default());
            self.spaces.len() as u32 - 1
        })
    }

    /// Records an access and adds its dependencies to `after`. Returns false if the table's shape
    /// has changed, so that its earlier keys cannot be compared.
    pub(super) fn record(
        &mut self,
        access: &KeyAccess,
        writer: LaneWrite,
        after: &mut Vec<Dependency>,
    ) -> bool {
        let space = &mut self.spaces[access.space as usize];
        let mut wait = |others: &[LaneWrite], cause| {
            for &(lane, lsn) in others.iter().filter(|other| other.0 != writer.0) {
                let dependency = Dependency::new(lane, lsn, access.table, cause);
                match after.iter_mut().find(|known| known.lane == lane) {
                    Some(known) if known.lsn < lsn => *known = dependency,
                    Some(_) => {}
                    None => after.push(dependency),
                }
            }
        };
        match (access.action, access.key) {
            (KeyAction::Shape, shape) => {
                let previous = std::mem::replace(&mut space.shape, shape);
                return previous.is_none() || previous == shape;
            }
            (KeyAction::Unlink, _) => space.unlinked.of(access.home).add(writer),
            (KeyAction::Remove, _) => {
                let visit = |others: &[LaneWrite]| wait(others, access.cause);
                space.unlinked.matching(access.home, visit);
            }
            (KeyAction::Read | KeyAction::Write, None) => wait(&space.written.0, Cause::Table),
            (KeyAction::Read | KeyAction::Write, Some(key)) => {
                wait(&space.written_unknown.0, Cause::Table);
                match self.current.get(&key).or_else(|| self.older.get(&key)) {
                    Some(entry) => wait(&[(entry.lane.into(), entry.lsn)], access.cause),
                    None => {
                        let visit = |others: &[LaneWrite]| wait(others, Cause::Forgotten);
                        space.forgotten.matching(access.home, visit);
                    }
                }
            }
        }
        if access.action == KeyAction::Write {
            self.write(access, writer);
        }
        true
    }

    fn write(&mut self, access: &KeyAccess, writer: LaneWrite) {
        let space = &mut self.spaces[access.space as usize];
        space.written.add(writer);
        let Some(key) = access.key else {
            return space.written_unknown.add(writer);
        };
        if self.current.len() >= self.generation_keys_max {
            for (_, entry) in self.older.drain() {
                let forgotten = self.spaces[entry.space as usize].forgotten.of(entry.home);
                forgotten.add((entry.lane.into(), entry.lsn));
            }
            std::mem::swap(&mut self.current, &mut self.older);
        }
        let entry = HistoryEntry {
            lsn: writer.1,
            space: access.space,
            lane: writer.0 as u8,
            home: access.home,
        };
        self.current.insert(key, entry);
    }
}

/// Keys are hashes already.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }
}
