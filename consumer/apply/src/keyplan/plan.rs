//! The precomputed plan that derives conflict keys from the changes of one mapped table.
//!
//! A `Plan` belongs to one `Mapped` and never changes. Its **slots** are the published columns
//! whose values are needed, each with its equality. Its **indexes** list the slots that make up
//! their keys. The row key, which identifies a row by the publisher's replica identity, is one more
//! index. If the subscriber has a matching unique index, the two are the same entry. A change that
//! looks up a row and one that inserts its key then touch the same conflict key.
//!
//! An index column that cannot be hashed is left out, which only causes extra conflicts. If no
//! column is left, all values conflict and the index is serial.

use std::fmt::Write;
use std::sync::Arc;

use walbraid_schemas::table::Table;

use super::builder::KeyPlanBuilder;
use super::equality::digest::KeyDigest;
use super::equality::kind::EqualityKind;
use super::firing::{self, FiringOperation};
use super::parts::{IndexValue, SlotValue};
use super::reason::SerialReason;
use crate::keyplan::touch::SpaceId;
use crate::table::column::MappedColumn;
use crate::table::keys::{Keys, Root};
use crate::table::lookup::Lookup;
use crate::table::relation::Relation;

/// The kind of thing that is hashed. Seeds of different kinds are always distinct.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DigestSeed {
    /// A table as a whole.
    Table = 1,
    /// A value of an index.
    Value,
    /// A row that is not identified by a unique index.
    Row,
    /// The freeing of an unknown value of an index.
    Freed,
    /// An index value that foreign keys reference.
    Referenced,
    /// The removal of a reference to an unknown value of an index.
    Released,
    /// The sequence with which the subscriber numbers a table's rows.
    Number,
}

pub(crate) fn seed(sort: DigestSeed, oid: u32) -> u64 {
    (sort as u64) << 32 | u64::from(oid)
}

/// The one key that represents a whole table or index for this kind of seed.
pub(crate) fn whole(sort: DigestSeed, oid: u32) -> u64 {
    KeyDigest::new(seed(sort, oid)).finish()
}

/// The conflict key of a whole table, and the table's space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TableKey {
    pub(crate) key: u64,
    pub(crate) space: SpaceId,
}

impl TableKey {
    pub(crate) fn of(oid: u32) -> Self {
        Self {
            key: whole(DigestSeed::Table, oid),
            space: SpaceId(oid),
        }
    }
}

/// A published column whose value is needed.
#[derive(Debug)]
pub(crate) struct KeySlot {
    /// Position among the publisher's columns.
    pub(crate) source: usize,
    /// Position among the subscriber's columns.
    pub(crate) column: usize,
    /// How values are compared. `None` if all are treated as equal.
    pub(crate) kind: Option<EqualityKind>,
    /// An UPDATE without an old tuple has not changed the column.
    pub(crate) stays: bool,
}

/// A unique index or exclusion constraint, or the row key of a table without a matching index.
#[derive(Debug)]
pub(crate) struct PlannedIndex {
    pub(crate) space: SpaceId,
    pub(crate) seed: u64,
    pub(crate) freed: u64,
    pub(crate) slots: Vec<usize>,
    /// At least one slot is hashed.
    pub(crate) hashed: bool,
    /// Values with the same canonical form are equal, and only the slots determine a conflict.
    pub(crate) exact: bool,
    /// Only the slots determine the index value, though some may not be hashed. If none of them
    /// changes, the row keeps its value.
    pub(crate) plain: bool,
    pub(crate) nulls_distinct: bool,
    /// This index is the row key.
    pub(crate) row: bool,
    /// The index belongs to a partition, and sibling partitions do not have it.
    pub(crate) branch: bool,
    pub(crate) serial: Option<SerialReason>,
    pub(crate) referenced: Option<ReferencedIndex>,
}

/// An index that is referenced by foreign keys that are checked in replica mode.
#[derive(Debug)]
pub(crate) struct ReferencedIndex {
    pub(crate) space: SpaceId,
    pub(crate) seed: u64,
    pub(crate) released: u64,
    /// Hashes the referenced value as both sides do, regardless of the publisher's types.
    pub(crate) value: Box<PlannedIndex>,
    /// Every column of the referenced value can be hashed.
    pub(crate) comparable: bool,
    pub(crate) reason: SerialReason,
    /// The tables whose rows a referential action changes when the key changes.
    pub(crate) cascades: Vec<TableKey>,
    pub(crate) cascade_reason: SerialReason,
}

/// A foreign key that is checked in replica mode.
#[derive(Debug)]
pub(crate) struct CheckedForeignKey {
    pub(crate) space: SpaceId,
    pub(crate) table: TableKey,
    /// Hashes the referencing columns as a value of the referenced index.
    pub(crate) value: PlannedIndex,
    pub(crate) seed: u64,
    pub(crate) released: u64,
    pub(crate) comparable: bool,
    pub(crate) reason: SerialReason,
}

/// The catalog facts that a signature covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SignatureSubject {
    /// The row key of a partition root.
    Rows(u32),
    /// All indexes of a relation.
    Keys(u32),
    /// Which table is a relation's partition root.
    Root(u32),
}

/// Derives conflict keys from the changes of one mapped table.
#[derive(Debug)]
pub struct Plan {
    pub(crate) table: TableKey,
    /// Hashes that reveal a changed table definition. `Keys` is for the relation itself, not for
    /// its root, because sibling partitions may have their own indexes.
    pub(crate) signatures: [(SignatureSubject, u64); 3],
    pub(crate) slots: Vec<KeySlot>,
    /// The row key, if there is one, comes first.
    pub(crate) indexes: Vec<PlannedIndex>,
    pub(crate) parents: Vec<CheckedForeignKey>,
    pub(crate) truncates: Vec<TableKey>,
    /// For each `FiringOperation`, the reason that it runs alone. Most tables have none.
    lane: [Option<Box<SerialReason>>; 5],
    /// The key that all INSERTs share if a sequence on the subscriber numbers the rows, and the
    /// reason to report.
    pub(crate) numbers: Option<Box<(u64, SerialReason)>>,
    names: Vec<(SpaceId, Arc<str>)>,
}

impl Plan {
    pub(crate) fn new(
        table: &Table,
        relation: &Relation,
        columns: &[MappedColumn],
        lookup: &Lookup,
    ) -> Self {
        let keys = &relation.keys;
        let root = keys.root.clone().unwrap_or_else(|| Root {
            oid: relation.oid,
            name: format!("{}.{}", relation.schema, relation.name).into(),
        });
        let mut draft = KeyPlanBuilder::new(table, relation, columns, root);
        let indexes = draft.indexes(lookup);
        let parents = draft.parents();
        let mut plan = Self {
            table: TableKey::of(draft.root.oid),
            signatures: [(SignatureSubject::Root(0), 0); 3],
            slots: draft.slots,
            indexes,
            parents,
            truncates: keys
                .truncates
                .iter()
                .map(|root| TableKey::of(root.oid))
                .collect(),
            numbers: numbers(relation, columns, draft.root.oid).map(Box::new),
            lane: firing::lane(relation, columns, lookup).map(|reason| reason.map(Box::new)),
            names: draft.names,
        };
        plan.names.push((SpaceId(draft.root.oid), draft.root.name));
        for root in others(keys) {
            plan.names.push((SpaceId(root.oid), Arc::clone(&root.name)));
        }
        plan.sort_slots();
        // The consumer keeps a plan for each of thousands of tables.
        plan.slots.shrink_to_fit();
        plan.indexes.shrink_to_fit();
        plan.names.shrink_to_fit();
        let SpaceId(root) = plan.table.space;
        // Leave out a partition's own indexes, which the rows of its siblings do not use.
        let rows = |index: &PlannedIndex| index.row && !index.branch;
        plan.signatures = [
            (SignatureSubject::Rows(root), plan.sign(relation, rows)),
            (
                SignatureSubject::Keys(relation.oid),
                plan.sign(relation, |_| true),
            ),
            (SignatureSubject::Root(relation.oid), u64::from(root)),
        ];
        plan
    }

    /// Sorts the slots into column order, so that one pass over a row fills them.
    fn sort_slots(&mut self) {
        let mut order: Vec<usize> = (0..self.slots.len()).collect();
        order.sort_by_key(|&slot| self.slots[slot].source);
        let mut place = vec![0; order.len()];
        for (new, &old) in order.iter().enumerate() {
            place[old] = new;
        }
        self.slots.sort_by_key(|slot| slot.source);
        let values = self.parents.iter_mut().map(|parent| &mut parent.value);
        for index in self.indexes.iter_mut().chain(values) {
            let referenced = index.referenced.iter_mut();
            let referenced = referenced.flat_map(|referenced| &mut referenced.value.slots);
            for slot in index.slots.iter_mut().chain(referenced) {
                *slot = place[*slot];
            }
        }
    }

    /// Hashes the definitions of the indexes that `of` selects. Two plans of a table with the same
    /// signature derive the same keys from the same row.
    fn sign(&self, relation: &Relation, of: impl Fn(&PlannedIndex) -> bool) -> u64 {
        let mut text = String::new();
        for index in self.indexes.iter().filter(|index| of(index)) {
            let _ = write!(text, " {:?} {}", index.space, index.row);
            for &slot in &index.slots {
                let slot = &self.slots[slot];
                let name = &relation.columns[slot.column].name;
                let _ = write!(text, " {name:?} {:?}", slot.kind);
            }
        }
        let mut digest = KeyDigest::new(0);
        digest.bytes(text.as_bytes());
        digest.finish()
    }

    /// The name of a space: `schema.table` or `schema.table (index)`.
    pub fn name(&self, space: SpaceId) -> Option<&Arc<str>> {
        let named = self.names.iter().find(|(known, _)| *known == space);
        named.map(|(_, name)| name)
    }

    /// The space of the planned table, or of its root if it is a partition.
    pub(crate) fn table(&self) -> SpaceId {
        self.table.space
    }

    /// The table of a space: the space itself, or the table that owns the index.
    pub(crate) fn table_of(&self, space: SpaceId) -> SpaceId {
        let own = self.indexes.iter().any(|index| index.space == space);
        let parent = || self.parents.iter().find(|parent| parent.space == space);
        match own {
            true => self.table.space,
            false => parent().map_or(space, |parent| parent.table.space),
        }
    }

    /// The indexes that are serial for every change of the table, each with its reason.
    pub fn serial(&self) -> impl Iterator<Item = (SpaceId, &SerialReason)> {
        let indexes = self.indexes.iter();
        indexes.filter_map(|index| Some((index.space, index.serial.as_ref()?)))
    }

    /// Why changes of the table run alone, if some do.
    pub fn alone(&self) -> impl Iterator<Item = &SerialReason> {
        self.lane.iter().filter_map(Option::as_deref)
    }

    /// Why this operation runs alone, if it does.
    #[inline]
    pub(crate) fn find_alone_reason(&self, operation: FiringOperation) -> Option<&SerialReason> {
        self.lane[operation as usize].as_deref()
    }
}

/// The key that makes a table's INSERTs run in stream order, if a sequence on the subscriber
/// numbers its rows. A reader that polls by that number would otherwise miss a row that commits
/// after one with a higher number.
fn numbers(
    relation: &Relation,
    columns: &[MappedColumn],
    root: u32,
) -> Option<(u64, SerialReason)> {
    let published = |place: usize| columns.iter().any(|mapped| mapped.column == place);
    let mut numbered = relation.keys.numbered.iter();
    let place = *numbered.find(|place| !published(**place))?;
    let column = relation.columns[place].name.as_str().into();
    Some((
        whole(DigestSeed::Number, root),
        SerialReason::Numbered { column },
    ))
}

fn others(keys: &Keys) -> impl Iterator<Item = &Root> {
    let cascades = keys.referenced.iter().flat_map(|other| &other.cascades);
    let parents = keys.foreign_keys.iter().map(|key| &key.parent);
    keys.truncates.iter().chain(cascades).chain(parents)
}

impl PlannedIndex {
    /// The index value of a row whose slots have the values `parts`.
    #[inline]
    pub(crate) fn held(&self, parts: &[SlotValue], slots: &[KeySlot]) -> IndexValue {
        if !self.hashed {
            let null = |&slot: &usize| matches!(parts[slot], SlotValue::Null);
            if self.nulls_distinct && self.slots.iter().any(null) {
                return IndexValue::Nothing;
            }
            return IndexValue::Hash(KeyDigest::new(self.seed).finish());
        }
        let mut digest = KeyDigest::new(self.seed);
        let (mut same, mut known) = (false, true);
        for &slot in &self.slots {
            match parts[slot] {
                SlotValue::Known(hash) if slots[slot].kind.is_some() => digest.word(hash),
                SlotValue::Null if self.nulls_distinct => return IndexValue::Nothing,
                SlotValue::Null => digest.word(NULL),
                SlotValue::Same if slots[slot].kind.is_some() => same = true,
                SlotValue::Unknown if slots[slot].kind.is_some() => known = false,
                SlotValue::Known(_) | SlotValue::Same | SlotValue::Unknown => {}
            }
        }
        match (known, same) {
            (true, false) => IndexValue::Hash(digest.finish()),
            _ => IndexValue::Unknown,
        }
    }
}

const NULL: u64 = 0x4e55_4c4c;
