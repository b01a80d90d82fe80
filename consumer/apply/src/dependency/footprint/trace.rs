//! Finds the conflict keys of one change. The bold verbs are the kinds of [`Access`].
//!
//! 1. Each change **reads** its table's key. A TRUNCATE, or a change whose keys are not fully
//!    known, **writes** that key instead, and so conflicts with all other changes to the table.
//! 2. Each change **writes** its row's old and new key, so changes to one row keep their order.
//! 3. In each other unique index, a change **writes** the value that it removes and the value that
//!    it adds. If the removed value is unknown, the change **frees** the index. While the table's
//!    rows trade values (`traded_values`), a change that adds one also **takes** from the index,
//!    and so waits for all earlier frees. Takes need not wait for takes, nor frees for frees: two
//!    rows never hold the same value, so a new value was either unused or removed earlier.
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
}

pub(super) fn add_change(change: &Change, targets: &[Target], footprint: &mut Footprint) {
    let mut scratch = std::mem::take(&mut footprint.scratch);
    let mut trace = FootprintTracer {
        footprint,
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
        scratch: &mut scratch,
    };
    trace.add_table(operation, target);
    footprint.scratch = scratch;
}

struct FootprintTracer<'a> {
    footprint: &'a mut Footprint,
    scratch: &'a mut TraceScratch,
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

    fn run_alone(&mut self, table: SpaceId, reason: SerialReason) {
        self.footprint.scope = Scope::Lane(reason);
        self.footprint.alone = table;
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
            }
        }
    }

    fn truncate(&mut self, tables: &[u32], targets: &[Target]) {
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
        for index in &plan.indexes {
            self.report_index(index);
            let value = index.held(&self.scratch.new, &plan.slots);
            self.add_value(plan, index, value);
            if let Some(referenced) = &index.referenced {
                let value = referenced.value.held(&self.scratch.new, &plan.slots);
                self.add_parent_key(plan, referenced, value);
            }
        }
        for parent in &plan.parents {
            let value = parent.value.held(&self.scratch.new, &plan.slots);
            self.add_reference(parent, value);
        }
        if let Some((key, reason)) = plan.numbers.as_deref() {
            self.touch(*key, Access::Write, plan.table.space);
            self.report_serial(plan.table.space, reason);
        }
        Ok(())
    }

    fn delete(&mut self, mapped: &Mapped, old: &OldTuple) -> Result<(), UnreadableRow> {
        let plan = mapped.conflict();
        self.read_old(mapped, Some(old))?;
        for index in &plan.indexes {
            self.report_index(index);
            let value = index.held(&self.scratch.old, &plan.slots);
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
        for index in &plan.indexes {
            self.report_index(index);
            let before = index.held(&self.scratch.old, &plan.slots);
            let unchanged = index.plain && self.is_unchanged(plan, index, old.is_none());
            let mut after = index.held(&self.scratch.new, &plan.slots);
            if after == IndexValue::Unknown && (unchanged || self.is_unchanged_toast(index)) {
                after = before;
            }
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

    fn remove_value(&mut self, plan: &Plan, index: &PlannedIndex, value: IndexValue) {
        let unknown = SerialReason::UnknownOldValue;
        match value {
            IndexValue::Hash(key) => self.touch(key, Access::Write, index.space),
            IndexValue::Nothing => {}
            IndexValue::Unknown if index.row || index.referenced.is_some() => {
                self.write_table(plan.table, unknown);
            }
            IndexValue::Unknown => {
                self.touch(index.freed, Access::Free, index.space);
                if self.footprint.traded.is_waiting(plan.table.space) {
                    self.report_serial(index.space, &unknown);
                }
            }
        }
    }

    fn add_value(&mut self, plan: &Plan, index: &PlannedIndex, value: IndexValue) {
        match value {
            IndexValue::Hash(key) => {
                self.touch(key, Access::Write, index.space);
                // No change frees the row-identifying index, or one whose values share one key.
                if !index.row && index.hashed && self.footprint.traded.is_waiting(plan.table.space)
                {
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
        self.touch(table.key, Access::Read, table.space);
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
