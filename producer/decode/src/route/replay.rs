//! Rebuilds the write history from the tails of the lanes, for a new claim.
//!
//! Invariant: every earlier link is either in the history, or at or below its lane's *base*. New
//! links wait for all bases. So whatever is uncertain about a link raises a base, and the worst
//! result is that of a router without a history.
//!
//! The history keeps only a key's last writer, and relies on that link to wait for the writer
//! before it. Stored links were routed by other producers, perhaps with other keys. So each
//! dependency that the replay finds is compared with the stored ones, and raises a base if it is
//! missing. That includes the links above the confirmed LSN: the new router will enter them into
//! its history, but readers have accepted the stored copies.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use walbraid_schemas::envelope::lanes::{Cause, Dependency, LaneInfo, TRACKED_MAX, TrackedKey};
use walbraid_schemas::{Change, Column, LinkKind, Lsn, OldKind, Part, Table, Value, row};

use super::Router;
use super::history::{KeyAccess, WriteHistory};
use super::plan::{KeyScratch, TableRoutePlan};
use super::tail::{LaneTail, StoredLink, StoredPart};
use crate::decoder::relation::Relation;
use crate::pgoutput::tuple::{Datum, OldTuple, Tuple};

/// The result of [`Router::replay`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplaySummary {
    /// The number of links whose keys are in the history.
    pub links: usize,
    /// By lane: new links wait until it has reached this LSN, whatever keys they use.
    pub bases: Vec<Lsn>,
}

/// The waits for links that are not in the history.
#[derive(Debug, Default)]
pub(super) struct LaneBases {
    /// By lane.
    bases: Vec<Lsn>,
    /// By lane: one of its links waits for the bases, so all later ones do.
    is_stated: Vec<bool>,
    /// Readers may drop a link that commits below this LSN as a repeat.
    horizon: Lsn,
}

impl LaneBases {
    /// Adds the bases to the dependencies of a part, until its lane is known to wait for them.
    pub(super) fn add_to(&mut self, info: &mut LaneInfo, part: &Part) {
        let Some(is_stated @ false) = self.is_stated.get_mut(info.lane as usize) else {
            return;
        };
        let table = part.tables.first().map(|table| table.fingerprint);
        for (lane, &lsn) in (0..).zip(&self.bases) {
            let covers = |one: &Dependency| one.lane == lane && one.lsn >= lsn;
            if lane != info.lane && lsn > info.floor_lsn && !info.after.iter().any(covers) {
                info.after.retain(|one| one.lane != lane);
                let base = Dependency::new(lane, lsn, table.unwrap_or(0), Cause::Forgotten);
                info.after.push(base);
            }
        }
        *is_stated = part.last && table.is_some() && part.commit_lsn >= self.horizon;
    }
}

impl Router {
    /// Enters the links of `tails`, one for each lane, into the history, and lowers the floor.
    ///
    /// Call it once, after [`Router::set_catalog`] and before the first event. `tables` has the OID
    /// and definition for each schema fingerprint, as far as they are known. No earlier producer
    /// has written beyond `horizon`.
    pub fn replay(
        &mut self,
        tails: Vec<LaneTail>,
        tables: HashMap<i64, (u32, Table)>,
        horizon: Lsn,
    ) -> ReplaySummary {
        let last_link_lsn = self.floor_lsn;
        let mut bases = vec![last_link_lsn; self.layout.lanes as usize];
        let (mut confirmed, mut unconfirmed) = (Vec::new(), Vec::new());
        for (base, tail) in bases.iter_mut().zip(tails) {
            let links = tail.into_links();
            *base = links.since_lsn;
            confirmed.extend(links.confirmed);
            unconfirmed.extend(links.unconfirmed);
        }
        confirmed.sort_unstable_by_key(|link| link.end_lsn);
        unconfirmed.sort_unstable_by_key(|link| link.end_lsn);
        let barrier = confirmed.iter().rfind(|link| link.is_barrier);
        let mut floor_lsn = barrier.map_or(Lsn::INVALID, |link| link.end_lsn);
        confirmed.retain(|link| link.end_lsn > floor_lsn);

        let mut replay = self.plan_replay(tables);
        let mut links = 0;
        for link in confirmed {
            let mut missing = Vec::new();
            match replay.record(&link, &mut self.history, &mut missing) {
                Ok(()) => links += 1,
                Err(ReplayGap::Barrier) => floor_lsn = link.end_lsn,
                Err(ReplayGap::Keys) => raise(&mut bases, link.lane, link.end_lsn),
            }
            for dependency in missing {
                raise(&mut bases, dependency.lane, dependency.lsn);
            }
        }
        if !unconfirmed.is_empty() {
            let (mut history, mut missing) = (self.history.clone(), Vec::new());
            let mut record = |link| replay.record(link, &mut history, &mut missing);
            if unconfirmed.iter().any(|link| record(link).is_err()) {
                floor_lsn = last_link_lsn;
            }
            for dependency in missing {
                match dependency.lsn > last_link_lsn {
                    true => floor_lsn = last_link_lsn,
                    false => raise(&mut bases, dependency.lane, dependency.lsn),
                }
            }
        }
        if links == 0 {
            floor_lsn = last_link_lsn;
        }
        for base in &mut bases {
            *base = floor_lsn.max(*base);
        }
        self.floor_lsn = bases.iter().copied().min().unwrap_or(last_link_lsn);
        self.bases = LaneBases {
            is_stated: vec![false; bases.len()],
            bases: bases.clone(),
            horizon,
        };
        ReplaySummary { links, bases }
    }

    fn plan_replay(&mut self, tables: HashMap<i64, (u32, Table)>) -> LinkReplay {
        let mut replay = LinkReplay {
            lanes: self.layout.lanes,
            ..LinkReplay::default()
        };
        for (fingerprint, (oid, table)) in tables {
            let keys = self.catalog.get(&oid).cloned().unwrap_or_default();
            self.replayed_keys.insert(oid, keys.clone());
            // Only the decoder's relations have shape numbers.
            let shape = u32::MAX;
            let relation = Arc::new(Relation { shape, oid, table });
            let plan =
                TableRoutePlan::new(relation, fingerprint, keys, &self.rules, &mut self.history);
            replay.tracked.insert(fingerprint, plan.tracked());
            replay.plans.insert(fingerprint, plan);
        }
        replay
    }
}

fn raise(bases: &mut [Lsn], lane: u32, lsn: Lsn) {
    let base = &mut bases[lane as usize];
    *base = lsn.max(*base);
}

/// Why the history does not describe a link.
enum ReplayGap {
    /// Some of its keys are unknown.
    Keys,
    /// Earlier keys cannot be compared with later ones.
    Barrier,
}

/// Finds the accesses of stored links.
#[derive(Default)]
struct LinkReplay {
    lanes: u32,
    /// By schema fingerprint.
    plans: HashMap<i64, TableRoutePlan>,
    tracked: HashMap<i64, Vec<TrackedKey>>,
    scratch: KeyScratch,
    accesses: Vec<KeyAccess>,
}

impl LinkReplay {
    /// Enters a link into `history`, and adds the dependencies that its records lack to `missing`.
    fn record(
        &mut self,
        link: &StoredLink,
        history: &mut WriteHistory,
        missing: &mut Vec<Dependency>,
    ) -> Result<(), ReplayGap> {
        if link.is_barrier {
            return Err(ReplayGap::Barrier);
        }
        let (writer, mut after) = ((link.lane, Lsn(link.commit_lsn.0 + 1)), Vec::new());
        let result = link.parts.iter().try_for_each(|stored| {
            for change in self.changes_of(stored).ok_or(ReplayGap::Keys)? {
                self.trace(&stored.part, change).ok_or(ReplayGap::Keys)?;
                let mut accesses = self.accesses.drain(..);
                if !accesses.all(|access| history.record(&access, writer, &mut after)) {
                    return Err(ReplayGap::Barrier);
                }
            }
            Ok(())
        });
        missing.extend(after.into_iter().filter(|needed| !link.waits_for(needed)));
        result
    }

    /// The changes that take effect with a part. `None` if they are not all in it, or if its
    /// producer compared other keys.
    fn changes_of<'a>(&self, stored: &'a StoredPart) -> Option<&'a [Change]> {
        let StoredPart { part, tracked } = stored;
        match part.kind {
            LinkKind::Prepare | LinkKind::RollbackPrepared | LinkKind::Message => return Some(&[]),
            LinkKind::CommitPrepared | LinkKind::Ddl => return None,
            LinkKind::Transaction => {}
        }
        let mut rest = tracked.as_slice();
        for table in &part.tables {
            rest = rest.strip_prefix(self.tracked.get(&table.fingerprint)?.as_slice())?;
        }
        let has_same_keys = rest.is_empty() && tracked.len() < TRACKED_MAX;
        (has_same_keys && part.fragment.is_none()).then_some(&part.changes)
    }

    /// Collects the accesses of a change, as [`Router::push`] does for its event.
    fn trace(&mut self, part: &Part, change: &Change) -> Option<()> {
        let (table, old, new) = match change {
            Change::Insert { table, new } => (table, None, Some(new)),
            Change::Update { table, old, new } => (table, old.as_ref(), Some(new)),
            Change::Delete { table, old } => (table, Some(old), None),
            Change::Truncate { .. } => return None,
            Change::Message { .. } => return Some(()),
        };
        let table = part.tables.get(*table as usize)?;
        let plan = self.plans.get(&table.fingerprint)?;
        let (mut old_bytes, mut new_bytes) = (Vec::new(), Vec::new());
        let old = match old {
            Some(old) => {
                let tuple = restore_keys(plan, &old.row, &mut old_bytes)?;
                Some(match old.kind {
                    OldKind::Key => OldTuple::Key(tuple),
                    OldKind::Full => OldTuple::Full(tuple),
                })
            }
            None => None,
        };
        let new = match new {
            Some(new) => Some(restore_keys(plan, new, &mut new_bytes)?),
            None => None,
        };
        plan.read(old, new, self.lanes, &mut self.scratch);
        let has_old = !matches!(change, Change::Insert { .. });
        plan.trace(&self.scratch, has_old, new.is_some(), &mut self.accesses);
        Some(())
    }
}

/// The tuple that pgoutput sent for a stored row, with NULL in the columns that no key uses.
fn restore_keys<'a>(
    plan: &TableRoutePlan,
    row: &[u8],
    bytes: &'a mut Vec<u8>,
) -> Option<Tuple<'a>> {
    let table = &plan.relation.table;
    let mut cells = Vec::with_capacity(table.columns.len());
    for (position, value) in row::Reader::new(table, row).enumerate() {
        cells.push(match value.ok()? {
            _ if !plan.is_in_key(position) => Err(Datum::Null),
            Value::Null | Value::NotSent => Err(Datum::Null),
            Value::Unchanged => Err(Datum::Unchanged),
            value => Ok(restore_text(&table.columns[position], value)?),
        });
    }
    let data = cells.iter().map(|cell| match cell {
        Ok(text) => Datum::Text(text.as_bytes()),
        Err(datum) => *datum,
    });
    *bytes = Tuple::build(&data.collect::<Vec<_>>());
    Tuple::from_bytes(bytes).ok()
}

/// The exact text that the publisher sent for a value, if the stored form determines it.
fn restore_text<'a>(column: &Column, value: Value<'a>) -> Option<Cow<'a, str>> {
    match value {
        Value::Bool(value) => Some(if value { "t" } else { "f" }.into()),
        Value::Int(value) => Some(value.to_string().into()),
        Value::Bytes(bytes) => {
            let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            let digits = nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16));
            Some("\\x".chars().chain(digits).collect())
        }
        // PostgreSQL 14 sends a byte outside ASCII as it is, and the encoder escapes it.
        Value::Text(text) if column.type_name == "pg_catalog.char" && text.len() > 1 => None,
        Value::Text(text) => Some(text.into()),
        _ => None,
    }
}
