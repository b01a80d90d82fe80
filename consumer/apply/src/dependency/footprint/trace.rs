//! What one change touches.
//!
//! How the keys of a table play together:
//!
//! 1. Each change **reads its table's key**. TRUNCATE writes it, and so does a change of which too
//!    little is known: that is how one change excludes all others of its table.
//! 2. Each change **writes its row's key**, old and new: whoever finds the row waits.
//! 3. For each other unique index a change **writes the values** that it gives up and that it
//!    takes. A value that is given up and not known is a **free** of the index; whoever takes a
//!    value of the index **takes** from it too, and so waits for all that freed before. A taker
//!    need not wait for a taker, nor a free for a free: two rows never hold one value, so a taker
//!    has to wait for the free of its value, or there was nobody.
//! 4. A row that stays in its index with all columns as they were touches nothing of it.
//! 5. Where foreign keys are checked, a child **reads the referenced value** (a key beside the
//!    index's own, so that a parent's other columns may change) and the parent's table; the parent
//!    writes it when it comes, goes, or changes its key. A child that gives up a reference that is
//!    not known **frees** the references, and a parent that goes **takes** from them.
//! 6. Where a sequence of the subscriber numbers the rows, each INSERT **writes** one key of the
//!    table, so that the numbers are in the order of the commits.

use walbraid_schemas::envelope::{Change, OldTuple};

use super::{Access, Footprint, Scope, SpaceId, Touch};
use crate::keyplan::equality::digest::KeyDigest;
use crate::keyplan::firing::FiringOperation;
use crate::keyplan::old::{NewRow, NoOldValues, Old, OldValues};
use crate::keyplan::parts::{self, IndexValue, SlotValue, UnreadableRow};
use crate::keyplan::plan::{
    CheckedForeignKey, Plan, PlannedIndex, ReferencedIndex, SignatureSubject, TableKey,
};
use crate::keyplan::reason::SerialReason;
use crate::mapping::{Mapped, Target};

/// A table that the subscriber does not have.
const UNKNOWN: SpaceId = SpaceId(0);

/// What is used again for every row.
#[derive(Debug, Default)]
pub(super) struct TraceScratch {
    new: Vec<SlotValue>,
    old: Vec<SlotValue>,
    text: Vec<u8>,
    /// The old values of the row's wanted indexes, as they are known from elsewhere.
    old_hashes: Vec<Option<u64>>,
    /// The new ones, for those who change the row next.
    new_hashes: Vec<Option<u64>>,
}

/// Adds what the change touches.
pub(super) fn change(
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
    trace.change(change, targets);
    footprint.scratch = scratch;
}

/// Adds a table as a whole, with all that such a change of some row of it may touch.
pub(super) fn whole(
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
    trace.whole(operation, target);
    footprint.scratch = scratch;
}

struct FootprintTracer<'a> {
    footprint: &'a mut Footprint,
    old: &'a mut dyn OldValues,
    scratch: &'a mut TraceScratch,
}

/// What is known of the row's wanted indexes from elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LookedUp {
    Unknown,
    Gone,
    Known,
}

impl FootprintTracer<'_> {
    fn change(&mut self, change: &Change, targets: &[Target]) {
        if let Change::Truncate { tables, .. } = change {
            return self.truncate(tables, targets);
        }
        let Some((operation, table)) = FiringOperation::of(change) else {
            return;
        };
        let Some(Ok(mapped)) = targets.get(table as usize) else {
            return self.alone(UNKNOWN, SerialReason::Unmapped);
        };
        let plan = mapped.conflict();
        self.shape(mapped);
        if let Some(reason) = plan.find_alone_reason(operation) {
            self.alone(plan.table.space, reason.clone());
        }
        let traced = match change {
            Change::Insert { new, .. } => self.insert(mapped, new),
            Change::Update { old, new, .. } => self.update(mapped, old.as_ref(), new),
            Change::Delete { old, .. } => self.delete(mapped, old),
            Change::Truncate { .. } | Change::Message { .. } => Ok(()),
        };
        if traced.is_err() {
            self.alone(plan.table.space, SerialReason::Undecodable);
        }
        self.read_table(plan.table);
    }

    fn whole(&mut self, operation: FiringOperation, target: Option<&Target>) {
        let Some(Ok(mapped)) = target else {
            return self.alone(UNKNOWN, SerialReason::Unmapped);
        };
        let plan = mapped.conflict();
        self.shape(mapped);
        if let Some(reason) = plan.find_alone_reason(operation) {
            self.alone(plan.table.space, reason.clone());
        }
        self.write_table(plan.table, SerialReason::Large);
        // Not only its own rows: a parent's key, and children that go with theirs.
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

    /// Nothing can be said, and whatever was read before may be wrong.
    fn alone(&mut self, table: SpaceId, reason: SerialReason) {
        self.footprint.scope = Scope::Lane(reason);
        self.footprint.alone = table;
        self.old.forget();
    }

    /// The first change under another shape of a table waits for those under the shape before.
    /// Where the relation has become a partition, or is none any more, those touch another table's
    /// key: the change runs alone.
    fn shape(&mut self, mapped: &Mapped) {
        if self.footprint.last_mapped == mapped.id() {
            return;
        }
        self.footprint.last_mapped = mapped.id();
        let plan = mapped.conflict();
        for (shape, signature) in plan.signatures {
            let before = self.footprint.shapes.insert(shape, signature);
            if before.is_some_and(|before| before != signature) {
                match shape {
                    SignatureSubject::Root(_) => {
                        self.alone(plan.table.space, SerialReason::ShapeChanged);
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
                self.alone(UNKNOWN, SerialReason::Unmapped);
                continue;
            };
            self.shape(mapped);
            let plan = mapped.conflict();
            if let Some(reason) = plan.find_alone_reason(FiringOperation::Truncate) {
                self.alone(plan.table.space, reason.clone());
            }
            for table in std::iter::once(&plan.table).chain(&plan.truncates) {
                self.touch(table.key, Access::Write, table.space);
            }
        }
    }

    fn insert(&mut self, mapped: &Mapped, new: &[u8]) -> Result<(), UnreadableRow> {
        let plan = mapped.conflict();
        let TraceScratch {
            new: parts, text, ..
        } = &mut *self.scratch;
        parts::read(mapped.table(), &plan.slots, new, parts, text)?;
        self.scratch.new_hashes.clear();
        let mut all_known = true;
        for index in &plan.indexes {
            self.report(index);
            let held = index.held(&self.scratch.new, &plan.slots);
            self.take(plan, index, held);
            if let Some(referenced) = &index.referenced {
                let held = referenced.value.held(&self.scratch.new, &plan.slots);
                self.referenced_new(plan, referenced, held);
            }
            all_known &= self.push_new_hash(index, held);
        }
        for parent in &plan.parents {
            let held = parent.value.held(&self.scratch.new, &plan.slots);
            self.link(parent, held);
        }
        if let Some((key, reason)) = plan.numbers.as_deref() {
            self.touch(*key, Access::Write, plan.table.space);
            self.serial(plan.table.space, reason);
        }
        if let Some(row) = plan.row() {
            let held = row.held(&self.scratch.new, &plan.slots);
            self.record_row(plan, IndexValue::Nothing, held, all_known);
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
        let mut place = 0;
        for index in &plan.indexes {
            self.report(index);
            let held = self.old_held(plan, index, looked_up, &mut place);
            self.release(plan, index, held);
            if let Some(referenced) = &index.referenced {
                let held = referenced.value.held(&self.scratch.old, &plan.slots);
                self.referenced_old(plan, referenced, held);
            }
        }
        for parent in &plan.parents {
            let held = parent.value.held(&self.scratch.old, &plan.slots);
            self.unlink(parent, held);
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
        new: &[u8],
    ) -> Result<(), UnreadableRow> {
        let plan = mapped.conflict();
        let TraceScratch {
            new: parts, text, ..
        } = &mut *self.scratch;
        parts::read(mapped.table(), &plan.slots, new, parts, text)?;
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
        let (mut all_known, mut place) = (true, 0);
        for index in &plan.indexes {
            self.report(index);
            let before = self.old_held(plan, index, looked_up, &mut place);
            let unchanged = index.plain && self.unchanged(plan, index, old.is_none());
            let mut after = index.held(&self.scratch.new, &plan.slots);
            if after == IndexValue::Unknown && (unchanged || self.all_toasted_unchanged(index)) {
                after = before;
            }
            all_known &= self.push_new_hash(index, after);
            let stays = unchanged || index.exact && known(before) && before == after;
            if index.row || !stays {
                self.release(plan, index, before);
                if !(index.row && before == after) {
                    self.take(plan, index, after);
                }
            }
            if let Some(referenced) = &index.referenced
                && !unchanged
            {
                let before = referenced.value.held(&self.scratch.old, &plan.slots);
                let after = referenced.value.held(&self.scratch.new, &plan.slots);
                self.referenced_old(plan, referenced, before);
                self.referenced_new(plan, referenced, after);
            }
        }
        for parent in &plan.parents {
            if !self.unchanged(plan, &parent.value, old.is_none()) {
                let before = parent.value.held(&self.scratch.old, &plan.slots);
                let after = parent.value.held(&self.scratch.new, &plan.slots);
                self.unlink(parent, before);
                self.link(parent, after);
            }
        }
        if let (Some(before), Some(after)) = (row_old, row_new) {
            self.record_row(plan, before, after, all_known);
        }
        Ok(())
    }

    /// The old values: of an UPDATE without an old tuple those of the identity, which did not
    /// change. A tuple of the key says nothing of other columns.
    fn read_old(&mut self, mapped: &Mapped, old: Option<&OldTuple>) -> Result<(), UnreadableRow> {
        let slots = &mapped.conflict().slots;
        let TraceScratch {
            new,
            old: parts,
            text,
            ..
        } = &mut *self.scratch;
        match old {
            Some(old) => {
                parts::read(mapped.table(), slots, &old.row, parts, text)?;
                for part in parts {
                    if *part == SlotValue::Same {
                        *part = SlotValue::Unknown;
                    }
                }
            }
            None => {
                parts.clear();
                let known = |(slot, part): (&crate::keyplan::plan::KeySlot, &SlotValue)| match (
                    slot.stays, *part,
                ) {
                    (true, SlotValue::Known(_) | SlotValue::Null) => *part,
                    _ => SlotValue::Unknown,
                };
                parts.extend(slots.iter().zip(new.iter()).map(known));
            }
        }
        Ok(())
    }

    /// Looks up the old values that are not on the wire.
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

    /// The old value in an index, from the wire or from elsewhere. `place` counts the wanted ones.
    fn old_held(
        &self,
        plan: &Plan,
        index: &PlannedIndex,
        looked_up: LookedUp,
        place: &mut usize,
    ) -> IndexValue {
        let number = *place;
        *place += usize::from(index.wanted);
        let held = index.held(&self.scratch.old, &plan.slots);
        if held != IndexValue::Unknown || !index.wanted {
            return held;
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

    /// All columns of the index are toasted and did not change.
    fn all_toasted_unchanged(&self, index: &PlannedIndex) -> bool {
        let same = |&slot: &usize| self.scratch.new[slot] == SlotValue::Same;
        index.slots.iter().all(same)
    }

    /// No column of the index changed; `kept`: the identity did not.
    fn unchanged(&self, plan: &Plan, index: &PlannedIndex, kept: bool) -> bool {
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
                    kept && plan.slots[slot].stays || new == old && exact()
                }
                _ => false,
            }
        })
    }

    /// Keeps the row's new value in a wanted index for [`FootprintTracer::record_row`]. Returns
    /// false if it is not known.
    fn push_new_hash(&mut self, index: &PlannedIndex, held: IndexValue) -> bool {
        if index.wanted {
            self.scratch.new_hashes.push(match held {
                IndexValue::Hash(hash) => Some(hash),
                IndexValue::Nothing => None,
                IndexValue::Unknown => return false,
            });
        }
        true
    }

    /// Notes what the change made of the row, for those who change it next. `all_known` says that
    /// `new_hashes` holds the row's value in every wanted index.
    fn record_row(&mut self, plan: &Plan, before: IndexValue, after: IndexValue, all_known: bool) {
        let Some(index) = plan.row().filter(|_| plan.asks) else {
            return;
        };
        if before == IndexValue::Unknown || after == IndexValue::Unknown {
            // It may have been any row.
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

    /// The row gives up a value.
    fn release(&mut self, plan: &Plan, index: &PlannedIndex, held: IndexValue) {
        let unknown = SerialReason::UnknownOldValue {
            readable: index.wanted,
        };
        match held {
            IndexValue::Hash(key) => self.touch(key, Access::Write, index.space),
            IndexValue::Nothing => {}
            IndexValue::Unknown if index.row || index.referenced.is_some() => {
                self.write_table(plan.table, unknown);
            }
            IndexValue::Unknown => {
                self.touch(index.freed, Access::Free, index.space);
                self.serial(index.space, &unknown);
            }
        }
    }

    /// The row takes a value.
    fn take(&mut self, plan: &Plan, index: &PlannedIndex, held: IndexValue) {
        match held {
            IndexValue::Hash(key) => {
                self.touch(key, Access::Write, index.space);
                // What finds rows is never freed, nor is what has one value only.
                if !index.row && index.hashed {
                    self.touch(index.freed, Access::Take, index.space);
                }
            }
            IndexValue::Nothing => {}
            IndexValue::Unknown => self.write_table(plan.table, SerialReason::UnknownNewValue),
        }
    }

    /// A row that foreign keys may reference comes.
    fn referenced_new(&mut self, plan: &Plan, referenced: &ReferencedIndex, held: IndexValue) {
        match held {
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

    /// A row that foreign keys may reference goes.
    fn referenced_old(&mut self, plan: &Plan, referenced: &ReferencedIndex, held: IndexValue) {
        self.referenced_new(plan, referenced, held);
        if held == IndexValue::Nothing {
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

    /// A row comes to reference a value.
    fn link(&mut self, parent: &CheckedForeignKey, held: IndexValue) {
        match held {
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

    /// A row no longer references a value.
    fn unlink(&mut self, parent: &CheckedForeignKey, held: IndexValue) {
        match held {
            IndexValue::Unknown if parent.comparable => {
                self.touch(parent.released, Access::Free, parent.space);
                self.read_table(parent.table);
            }
            held => self.link(parent, held),
        }
    }

    /// Reports an index of which one key stands for all values.
    fn report(&mut self, index: &PlannedIndex) {
        if let Some(reason) = &index.serial {
            self.serial(index.space, reason);
        }
    }

    fn serial(&mut self, space: SpaceId, reason: &SerialReason) {
        let from = self.footprint.serial_from;
        let mut known = self.footprint.serial.iter().skip(from);
        if !known.any(|known| known.0 == space && known.1 == *reason) {
            self.footprint.serial.push((space, reason.clone()));
        }
    }

    fn write_table(&mut self, table: TableKey, reason: SerialReason) {
        self.touch(table.key, Access::Write, table.space);
        self.serial(table.space, &reason);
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

fn known(held: IndexValue) -> bool {
    held != IndexValue::Unknown
}

fn mix(seed: u64, value: u64) -> u64 {
    let mut digest = KeyDigest::new(seed);
    digest.word(value);
    digest.finish()
}
