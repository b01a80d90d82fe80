//! Finds the conflict keys of one change. The bold verbs are the kinds of [`Access`].
//!
//! 1. Each change **reads** its table's key. A TRUNCATE, or a change whose keys are not fully
//!    known, **writes** that key instead, and so conflicts with all other changes to the table.
//! 2. Each change **writes** its row's old and new key, so changes to one row keep their order.
//! 3. In each other unique index, a change **writes** the value that it removes and the value that
//!    it adds. If the removed value is unknown, the change **frees** the index. A change that adds
//!    a value also **takes** from the index, and so waits for all earlier frees. Takes need not
//!    wait for takes, nor frees for frees: two rows never hold the same value, so a new value was
//!    either unused or removed by an earlier change.
//! 4. An UPDATE that changes no column of such an index touches no key of that index.
//! 5. If the subscriber checks a foreign key, a child **reads** the referenced value and the parent
//!    table. The parent **writes** that value when it is inserted, deleted or given a new key. The
//!    value has its own conflict key, so the parent's other columns can change concurrently. A
//!    child that drops an unknown reference **frees** the references, and a parent that removes a
//!    value **takes** from them.
//! 6. If a sequence on the subscriber numbers the rows, each INSERT **writes** one shared key of
//!    the table, so that the numbers follow commit order.

use walbraid_schemas::envelope::{Change, OldTuple};

use super::{Access, Footprint, Scope, SpaceId, Touch};
use crate::keyplan::equality::digest::KeyDigest;
use crate::keyplan::firing::FiringOperation;
use crate::keyplan::old::{NewRow, NoOldValues, Old, OldValues};
use crate::keyplan::parts::{self, IndexValue, SlotValue, UnreadableRow};
use crate::keyplan::plan::{
    CheckedForeignKey, KeySlot, Plan, PlannedIndex, ReferencedIndex, SignatureSubject, TableKey,
};
use crate::keyplan::reason::SerialReason;
use crate::mapping::{Mapped, Target};

const UNMAPPED_TABLE: SpaceId = SpaceId(0);

/// Buffers that are reused for every row.
#[derive(Debug, Default)]
pub(super) struct TraceScratch {
    new: Vec<SlotValue>,
    old: Vec<SlotValue>,
    text: Vec<u8>,
    /// The row's old value in each index whose old values are read, as [`OldValues`] reports it.
    old_hashes: Vec<Option<u64>>,
    /// The row's new values in the same indexes, for the next change to the row.
    new_hashes: Vec<Option<u64>>,
}

pub(super) fn add_change(
    change: &Change,
    targets: &[Target],
    old: &mut dyn OldValues,
    footprint: &mut Footprint,
) {
    let mut scratch = std::mem::take(&mut footprint.scratch);
    let mut trace = FootprintTracer {
        footprint,
        old,
        scratch: &mut scratch,
    };
    trace.add_change(change, targets);
    footprint.scratch = scratch;
}

/// Adds the whole table, and every other table that `operation` on any of its rows may touch.
pub(super) fn add_table(
    operation: FiringOperation,
    target: Option<&Target>,
    footprint: &mut Footprint,
) {
    let mut scratch = std::mem::take(&mut footprint.scratch);
    let mut trace = FootprintTracer {
        footprint,
        old: &mut NoOldValues,
        scratch: &mut scratch,
    };
    trace.add_table(operation, target);
    footprint.scratch = scratch;
}

struct FootprintTracer<'a> {
    footprint: &'a mut Footprint,
    old: &'a mut dyn OldValues,
    scratch: &'a mut TraceScratch,
}

/// The kind of answer that [`OldValues`] gave for a row. `Known` hashes are in `old_hashes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LookedUp {
    Unknown,
    Gone,
    Known,
}

impl FootprintTracer<'_> {
    fn add_change(&mut self, change: &Change, targets: &[Target]) {
        if let Change::Truncate { tables, .. } = change {
            return self.truncate(tables, targets);
        }
        let Some((operation, table)) = FiringOperation::of(change) else {
            return;
        };
        let Some(Ok(mapped)) = targets.get(table as usize) else {
            return self.run_alone(UNMAPPED_TABLE, SerialReason::Unmapped);
        };
        let plan = mapped.conflict();
        self.check_definition(mapped);
        if let Some(reason) = plan.find_alone_reason(operation) {
            self.run_alone(plan.table.space, reason.clone());
        }
        let traced = match change {
            Change::Insert { new, .. } => self.insert(mapped, new),
            Change::Update { old, new, .. } => self.update(mapped, old.as_ref(), new),
            Change::Delete { old, .. } => self.delete(mapped, old),
            Change::Truncate { .. } | Change::Message { .. } => Ok(()),
        };
        if traced.is_err() {
            self.run_alone(plan.table.space, SerialReason::Undecodable);
        }
        self.read_table(plan.table);
    }

    fn add_table(&mut self, operation: FiringOperation, target: Option<&Target>) {
        let Some(Ok(mapped)) = target else {
            return self.run_alone(UNMAPPED_TABLE, SerialReason::Unmapped);
        };
        let plan = mapped.conflict();
        self.check_definition(mapped);
        if let Some(reason) = plan.find_alone_reason(operation) {
            self.run_alone(plan.table.space, reason.clone());
        }
        self.write_table(plan.table, SerialReason::Large);
        // Checked foreign keys also involve parent tables, and child tables through cascades.
        let referenced = plan
            .indexes
            .iter()
            .filter_map(|index| index.referenced.as_ref());
        let cascades = referenced.flat_map(|referenced| &referenced.cascades);
        let parents = plan.parents.iter().map(|parent| &parent.table);
        for table in parents.chain(cascades) {
            self.touch(table.key, Access::Write, table.space);
        }
    }

    /// Makes the unit run alone, and invalidates the old values that were read before this change.
    fn run_alone(&mut self, table: SpaceId, reason: SerialReason) {
        self.footprint.scope = Scope::Lane(reason);
        self.footprint.alone = table;
        self.old.forget();
    }

    /// Makes the first change under a new table definition wait for the table's earlier changes. If
    /// the table was attached or detached as a partition, the earlier changes touched another
    /// table's key, so the unit runs alone.
    fn check_definition(&mut self, mapped: &Mapped) {
        if self.footprint.last_mapped == mapped.id() {
            return;
        }
        self.footprint.last_mapped = mapped.id();
        let plan = mapped.conflict();
        for (subject, signature) in plan.signatures {
            let before = self.footprint.signatures.insert(subject, signature);
            if before.is_some_and(|before| before != signature) {
                match subject {
                    SignatureSubject::Root(_) => {
                        self.run_alone(plan.table.space, SerialReason::ShapeChanged);
                    }
                    _ => self.write_table(plan.table, SerialReason::ShapeChanged),
                }
                self.old.forget();
            }
        }
    }

    fn truncate(&mut self, tables: &[u32], targets: &[Target]) {
        self.old.forget();
        for &table in tables {
            let Some(Ok(mapped)) = targets.get(table as usize) else {
                self.run_alone(UNMAPPED_TABLE, SerialReason::Unmapped);
                continue;
            };
            self.check_definition(mapped);
            let plan = mapped.conflict();
            if let Some(reason) = plan.find_alone_reason(FiringOperation::Truncate) {
                self.run_alone(plan.table.space, reason.clone());
            }
            for table in std::iter::once(&plan.table).chain(&plan.truncates) {
                self.touch(table.key, Access::Write, table.space);
            }
        }
    }

    fn insert(&mut self, mapped: &Mapped, tuple: &[u8]) -> Result<(), UnreadableRow> {
        let plan = mapped.conflict();
        let TraceScratch { new, text, .. } = &mut *self.scratch;
        parts::read(mapped.table(), &plan.slots, tuple, new, text)?;
        self.scratch.new_hashes.clear();
        let mut all_known = true;
        for index in &plan.indexes {
            self.report_index(index);
            let value = index.held(&self.scratch.new, &plan.slots);
            self.add_value(plan, index, value);
            if let Some(referenced) = &index.referenced {
                let value = referenced.value.held(&self.scratch.new, &plan.slots);
                self.add_parent_key(plan, referenced, value);
            }
            all_known &= self.push_new_hash(index, value);
        }
        for parent in &plan.parents {
            let value = parent.value.held(&self.scratch.new, &plan.slots);
            self.add_reference(parent, value);
        }
        if let Some((key, reason)) = plan.numbers.as_deref() {
            self.touch(*key, Access::Write, plan.table.space);
            self.report_serial(plan.table.space, reason);
        }
        if let Some(row) = plan.row() {
            let value = row.held(&self.scratch.new, &plan.slots);
            self.record_row(plan, IndexValue::Nothing, value, all_known);
        }
        Ok(())
    }

    fn delete(&mut self, mapped: &Mapped, old: &OldTuple) -> Result<(), UnreadableRow> {
        let plan = mapped.conflict();
        self.read_old(mapped, Some(old))?;
        let row = plan
            .row()
            .map(|row| row.held(&self.scratch.old, &plan.slots));
        let looked_up = self.look_up_old(plan, row);
        let mut next_hash = 0;
        for index in &plan.indexes {
            self.report_index(index);
            let value = self.find_old_value(plan, index, looked_up, &mut next_hash);
            self.remove_value(plan, index, value);
            if let Some(referenced) = &index.referenced {
                let value = referenced.value.held(&self.scratch.old, &plan.slots);
                self.remove_parent_key(plan, referenced, value);
            }
        }
        for parent in &plan.parents {
            let value = parent.value.held(&self.scratch.old, &plan.slots);
            self.remove_reference(parent, value);
        }
        if let Some(row) = row {
            self.record_row(plan, row, IndexValue::Nothing, true);
        }
        Ok(())
    }

    fn update(
        &mut self,
        mapped: &Mapped,
        old: Option<&OldTuple>,
        tuple: &[u8],
    ) -> Result<(), UnreadableRow> {
        let plan = mapped.conflict();
        let TraceScratch { new, text, .. } = &mut *self.scratch;
        parts::read(mapped.table(), &plan.slots, tuple, new, text)?;
        self.read_old(mapped, old)?;
        let TraceScratch {
            new, old: before, ..
        } = &mut *self.scratch;
        for (new, before) in new.iter_mut().zip(before.iter()) {
            if *new == SlotValue::Same && matches!(before, SlotValue::Known(_) | SlotValue::Null) {
                *new = *before;
            }
        }
        let held = |row: &PlannedIndex, parts| row.held(parts, &plan.slots);
        let row_old = plan.row().map(|row| held(row, &self.scratch.old));
        let row_new = plan.row().map(|row| held(row, &self.scratch.new));
        let looked_up = self.look_up_old(plan, row_old);
        self.scratch.new_hashes.clear();
        let (mut all_known, mut next_hash) = (true, 0);
        for index in &plan.indexes {
            self.report_index(index);
            let before = self.find_old_value(plan, index, looked_up, &mut next_hash);
            let unchanged = index.plain && self.is_unchanged(plan, index, old.is_none());
            let mut after = index.held(&self.scratch.new, &plan.slots);
            if after == IndexValue::Unknown && (unchanged || self.is_unchanged_toast(index)) {
                after = before;
            }
            all_known &= self.push_new_hash(index, after);
            let stays = unchanged || index.exact && is_known(before) && before == after;
            if index.row || !stays {
                self.remove_value(plan, index, before);
                if !(index.row && before == after) {
                    self.add_value(plan, index, after);
                }
            }
            if let Some(referenced) = &index.referenced
                && !unchanged
            {
                let before = referenced.value.held(&self.scratch.old, &plan.slots);
                let after = referenced.value.held(&self.scratch.new, &plan.slots);
                self.remove_parent_key(plan, referenced, before);
                self.add_parent_key(plan, referenced, after);
            }
        }
        for parent in &plan.parents {
            if !self.is_unchanged(plan, &parent.value, old.is_none()) {
                let before = parent.value.held(&self.scratch.old, &plan.slots);
                let after = parent.value.held(&self.scratch.new, &plan.slots);
                self.remove_reference(parent, before);
                self.add_reference(parent, after);
            }
        }
        if let (Some(before), Some(after)) = (row_old, row_new) {
            self.record_row(plan, before, after, all_known);
        }
        Ok(())
    }

    /// Fills `scratch.old`. Without an old tuple, only the replica identity's columns are known, as
    /// they did not change. An old tuple that holds only the key leaves the other columns unknown.
    fn read_old(&mut self, mapped: &Mapped, tuple: Option<&OldTuple>) -> Result<(), UnreadableRow> {
        let slots = &mapped.conflict().slots;
        let TraceScratch { new, old, text, .. } = &mut *self.scratch;
        match tuple {
            Some(tuple) => {
                parts::read(mapped.table(), slots, &tuple.row, old, text)?;
                for part in old {
                    if *part == SlotValue::Same {
                        *part = SlotValue::Unknown;
                    }
                }
            }
            None => {
                old.clear();
                let known = |(slot, part): (&KeySlot, &SlotValue)| match (slot.stays, *part) {
                    (true, SlotValue::Known(_) | SlotValue::Null) => *part,
                    _ => SlotValue::Unknown,
                };
                old.extend(slots.iter().zip(new.iter()).map(known));
            }
        }
        Ok(())
    }

    /// Looks up the old values that the change does not include.
    fn look_up_old(&mut self, plan: &Plan, row: Option<IndexValue>) -> LookedUp {
        let (Some(index), Some(IndexValue::Hash(key))) = (plan.row(), row) else {
            return LookedUp::Unknown;
        };
        if !plan.asks {
            return LookedUp::Unknown;
        }
        match self.old.old(index.space, key) {
            Old::Unknown => LookedUp::Unknown,
            Old::Gone => LookedUp::Gone,
            Old::Hashes(hashes) => {
                self.scratch.old_hashes.clear();
                self.scratch.old_hashes.extend_from_slice(hashes);
                LookedUp::Known
            }
        }
    }

    /// The row's old value in `index`, from the change or else from the lookup. `next_hash` is the
    /// position in `old_hashes`, and advances with each index whose old values are read.
    fn find_old_value(
        &self,
        plan: &Plan,
        index: &PlannedIndex,
        looked_up: LookedUp,
        next_hash: &mut usize,
    ) -> IndexValue {
        let number = *next_hash;
        *next_hash += usize::from(index.wanted);
        let value = index.held(&self.scratch.old, &plan.slots);
        if value != IndexValue::Unknown || !index.wanted {
            return value;
        }
        match looked_up {
            LookedUp::Unknown => IndexValue::Unknown,
            LookedUp::Gone => IndexValue::Nothing,
            LookedUp::Known => match self.scratch.old_hashes.get(number) {
                Some(Some(hash)) => IndexValue::Hash(*hash),
                Some(None) => IndexValue::Nothing,
                None => IndexValue::Unknown,
            },
        }
    }

    fn is_unchanged_toast(&self, index: &PlannedIndex) -> bool {
        let same = |&slot: &usize| self.scratch.new[slot] == SlotValue::Same;
        index.slots.iter().all(same)
    }

    fn is_unchanged(&self, plan: &Plan, index: &PlannedIndex, has_same_identity: bool) -> bool {
        index.slots.iter().all(|&slot| {
            let exact = || {
                plan.slots[slot]
                    .kind
                    .as_ref()
                    .is_some_and(|kind| kind.exact())
            };
            match (self.scratch.new[slot], self.scratch.old[slot]) {
                (SlotValue::Same, _) | (SlotValue::Null, SlotValue::Null) => true,
                (SlotValue::Known(new), SlotValue::Known(old)) => {
                    has_same_identity && plan.slots[slot].stays || new == old && exact()
                }
                _ => false,
            }
        })
    }

    /// Saves `value` if the index's old values are read. Returns false only if it is then unknown.
    fn push_new_hash(&mut self, index: &PlannedIndex, value: IndexValue) -> bool {
        if index.wanted {
            self.scratch.new_hashes.push(match value {
                IndexValue::Hash(hash) => Some(hash),
                IndexValue::Nothing => None,
                IndexValue::Unknown => return false,
            });
        }
        true
    }

    /// Reports the row's new state to [`OldValues`], for the next change to the row. `all_known` is
    /// true if `new_hashes` is complete.
    fn record_row(&mut self, plan: &Plan, before: IndexValue, after: IndexValue, all_known: bool) {
        let Some(index) = plan.row().filter(|_| plan.asks) else {
            return;
        };
        if before == IndexValue::Unknown || after == IndexValue::Unknown {
            // The row's key is unknown, so any row may have changed.
            self.old.forget();
        }
        if let IndexValue::Hash(key) = before
            && before != after
        {
            self.old.write(index.space, key, NewRow::Gone);
        }
        if let IndexValue::Hash(key) = after {
            let row = match all_known {
                true => NewRow::Hashes(&self.scratch.new_hashes),
                false => NewRow::Unknown,
            };
            self.old.write(index.space, key, row);
        }
    }

    fn remove_value(&mut self, plan: &Plan, index: &PlannedIndex, value: IndexValue) {
        let unknown = SerialReason::UnknownOldValue {
            readable: index.wanted,
        };
        match value {
            IndexValue::Hash(key) => self.touch(key, Access::Write, index.space),
            IndexValue::Nothing => {}
            IndexValue::Unknown if index.row || index.referenced.is_some() => {
                self.write_table(plan.table, unknown);
            }
            IndexValue::Unknown => {
                self.touch(index.freed, Access::Free, index.space);
                self.report_serial(index.space, &unknown);
            }
        }
    }

    fn add_value(&mut self, plan: &Plan, index: &PlannedIndex, value: IndexValue) {
        match value {
            IndexValue::Hash(key) => {
                self.touch(key, Access::Write, index.space);
                // No change frees the row-identifying index, or one whose values share one key.
                if !index.row && index.hashed {
                    self.touch(index.freed, Access::Take, index.space);
                }
            }
            IndexValue::Nothing => {}
            IndexValue::Unknown => self.write_table(plan.table, SerialReason::UnknownNewValue),
        }
    }

    fn add_parent_key(&mut self, plan: &Plan, referenced: &ReferencedIndex, value: IndexValue) {
        match value {
            IndexValue::Hash(value) if referenced.comparable => {
                let key = mix(referenced.seed, value);
                self.touch(key, Access::Write, referenced.space);
            }
            IndexValue::Nothing => {}
            IndexValue::Hash(_) | IndexValue::Unknown => {
                self.write_table(plan.table, referenced.reason.clone());
            }
        }
    }

    fn remove_parent_key(&mut self, plan: &Plan, referenced: &ReferencedIndex, value: IndexValue) {
        self.add_parent_key(plan, referenced, value);
        if value == IndexValue::Nothing {
            return;
        }
        self.touch(referenced.released, Access::Take, referenced.space);
        if !referenced.cascades.is_empty() {
            self.old.forget();
        }
        for &table in &referenced.cascades {
            self.write_table(table, referenced.cascade_reason.clone());
        }
    }

    fn add_reference(&mut self, parent: &CheckedForeignKey, value: IndexValue) {
        match value {
            IndexValue::Nothing => return,
            IndexValue::Hash(value) if parent.comparable => {
                self.touch(mix(parent.seed, value), Access::Read, parent.space);
            }
            IndexValue::Hash(_) | IndexValue::Unknown => {
                return self.write_table(parent.table, parent.reason.clone());
            }
        }
        self.read_table(parent.table);
    }

    fn remove_reference(&mut self, parent: &CheckedForeignKey, value: IndexValue) {
        match value {
            IndexValue::Unknown if parent.comparable => {
                self.touch(parent.released, Access::Free, parent.space);
                self.read_table(parent.table);
            }
            value => self.add_reference(parent, value),
        }
    }

    /// Lists the index in `Footprint::serial` if all its values share one conflict key.
    fn report_index(&mut self, index: &PlannedIndex) {
        if let Some(reason) = &index.serial {
            self.report_serial(index.space, reason);
        }
    }

    fn report_serial(&mut self, space: SpaceId, reason: &SerialReason) {
        let from = self.footprint.serial_from;
        let mut known = self.footprint.serial.iter().skip(from);
        if !known.any(|known| known.0 == space && known.1 == *reason) {
            self.footprint.serial.push((space, reason.clone()));
        }
    }

    fn write_table(&mut self, table: TableKey, reason: SerialReason) {
        self.touch(table.key, Access::Write, table.space);
        self.report_serial(table.space, &reason);
    }

    fn read_table(&mut self, table: TableKey) {
        if self.footprint.last_table != Some(table.key) {
            self.footprint.last_table = Some(table.key);
            self.touch(table.key, Access::Read, table.space);
        }
    }

    #[inline]
    fn touch(&mut self, key: u64, access: Access, space: SpaceId) {
        self.footprint.touches.push(Touch { key, access, space });
    }
}

fn is_known(value: IndexValue) -> bool {
    value != IndexValue::Unknown
}

fn mix(seed: u64, value: u64) -> u64 {
    let mut digest = KeyDigest::new(seed);
    digest.word(value);
    digest.finish()
}
