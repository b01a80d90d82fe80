//! What is touched by changes of one mapped table, worked out once.
//!
//! A [`Plan`] belongs to one [`crate::mapping::Mapped`] and never changes. Its **slots** are the
//! published columns whose values are needed, each with the way it is compared; its **indexes**
//! name the slots that their keys are made of. The row key, by which the publisher's identity finds
//! a row, is one more index: the same one as the subscriber's unique index where there is one, so
//! that whoever finds a row and whoever takes its key touch the same key.
//!
//! Where a part of an index cannot be hashed, the index is hashed without it: more values are alike
//! than need be. Where nothing is left, all are, and the index is serial.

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

/// What a number is the digest of; seeds of different kinds never meet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DigestSeed {
    /// A table as a whole.
    Table = 1,
    /// A value of an index.
    Value,
    /// A row that no index finds.
    Row,
    /// That some value of an index was given up.
    Freed,
    /// A value of an index that foreign keys look at.
    Referenced,
    /// That some reference to an index was given up.
    Released,
    /// The next number that the subscriber gives to a row of a table.
    Number,
}

pub(crate) fn seed(sort: DigestSeed, oid: u32) -> u64 {
    (sort as u64) << 32 | u64::from(oid)
}

/// A key that stands for all there is of its sort.
pub(crate) fn whole(sort: DigestSeed, oid: u32) -> u64 {
    KeyDigest::new(seed(sort, oid)).finish()
}

/// The key of a table, and its name.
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
    /// Place in the publisher's columns.
    pub(crate) source: usize,
    /// Place in the subscriber's columns.
    pub(crate) column: usize,
    /// How it is compared; none if all values are alike.
    pub(crate) kind: Option<EqualityKind>,
    /// Part of the publisher's identity: its old value is always known.
    pub(crate) key: bool,
    /// An UPDATE without an old tuple left it as it was.
    pub(crate) stays: bool,
}

/// An index, or what finds a row where there is none.
#[derive(Debug)]
pub(crate) struct PlannedIndex {
    pub(crate) space: SpaceId,
    pub(crate) seed: u64,
    pub(crate) freed: u64,
    pub(crate) slots: Vec<usize>,
    /// Some slot is hashed.
    pub(crate) hashed: bool,
    /// Values with the same hash are equal, and nothing but the slots decides.
    pub(crate) exact: bool,
    /// Nothing but the slots decides, though some may not be hashed: if none of them changes, the
    /// row keeps its value.
    pub(crate) plain: bool,
    pub(crate) nulls_distinct: bool,
    /// It finds the rows of the publisher's changes.
    pub(crate) row: bool,
    /// Its old values are not on the wire: they are asked for.
    pub(crate) wanted: bool,
    /// Siblings of the relation do not have it.
    pub(crate) branch: bool,
    pub(crate) serial: Option<SerialReason>,
    pub(crate) referenced: Option<ReferencedIndex>,
}

/// What foreign keys that are checked do with an index.
#[derive(Debug)]
pub(crate) struct ReferencedIndex {
    pub(crate) space: SpaceId,
    pub(crate) seed: u64,
    pub(crate) released: u64,
    /// The value as both sides have it, whatever the publisher's types are.
    pub(crate) value: Box<PlannedIndex>,
    /// Both sides can tell which value is meant.
    pub(crate) comparable: bool,
    pub(crate) reason: SerialReason,
    /// Tables whose rows change with the key.
    pub(crate) cascades: Vec<TableKey>,
    pub(crate) cascade_reason: SerialReason,
}

/// A foreign key that is checked.
#[derive(Debug)]
pub(crate) struct CheckedForeignKey {
    pub(crate) space: SpaceId,
    pub(crate) table: TableKey,
    /// The value as the referenced index has it.
    pub(crate) value: PlannedIndex,
    pub(crate) seed: u64,
    pub(crate) released: u64,
    pub(crate) comparable: bool,
    pub(crate) reason: SerialReason,
}

/// What a signature is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SignatureSubject {
    /// The rows of a topmost table.
    Rows(u32),
    /// The keys of a relation.
    Keys(u32),
    /// The topmost table of a relation.
    Root(u32),
}

/// What is touched by changes of one mapped table.
#[derive(Debug)]
pub struct Plan {
    pub(crate) table: TableKey,
    /// How rows are found and what is asked of them, by topmost table; how all keys are made, by
    /// the relation itself, for its siblings may have indexes of their own; which table is topmost.
    pub(crate) signatures: [(SignatureSubject, u64); 3],
    pub(crate) slots: Vec<KeySlot>,
    /// The one that finds rows comes first.
    pub(crate) indexes: Vec<PlannedIndex>,
    pub(crate) parents: Vec<CheckedForeignKey>,
    pub(crate) truncates: Vec<TableKey>,
    /// Why nothing can be said of each [`FiringOperation`]. Most tables have no reason.
    lane: [Option<Box<SerialReason>>; 5],
    /// Some old values are not on the wire.
    pub(crate) asks: bool,
    /// The key that INSERTs share where the subscriber numbers the rows, and why.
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
            asks: indexes.iter().any(|index| index.wanted),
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
        // What only one branch has, no row of another branch is found by or asked for.
        let rows = |index: &PlannedIndex| (index.row || index.wanted) && !index.branch;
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

    /// Slots in the order of the row, so that one pass fills them.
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

    /// Two plans of a table with the same signature make the same keys of the same row.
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

    /// `schema.table` or `schema.table (index)`.
    pub fn name(&self, space: SpaceId) -> Option<&Arc<str>> {
        let named = self.names.iter().find(|(known, _)| *known == space);
        named.map(|(_, name)| name)
    }

    /// The table whose changes are planned.
    pub(crate) fn table(&self) -> SpaceId {
        self.table.space
    }

    /// The table that a space of this plan is of: the space itself, or the table of an index.
    pub(crate) fn table_of(&self, space: SpaceId) -> SpaceId {
        let own = self.indexes.iter().any(|index| index.space == space);
        let parent = || self.parents.iter().find(|parent| parent.space == space);
        match own {
            true => self.table.space,
            false => parent().map_or(space, |parent| parent.table.space),
        }
    }

    /// The index that finds rows.
    pub(crate) fn row(&self) -> Option<&PlannedIndex> {
        self.indexes.first().filter(|index| index.row)
    }

    /// True if old values of the table's rows are asked for.
    pub(crate) fn asks(&self) -> bool {
        self.asks
    }

    /// Why indexes of the table are serial, for all changes of it.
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

/// Who reads the rows by a number of the subscriber's own misses one that commits behind a higher
/// number: so the INSERTs of such a table run in the order of the log.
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
    /// The value that a row with these parts has in the index.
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
