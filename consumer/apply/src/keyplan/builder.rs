//! Builds a `Plan`: chooses the columns that make up each conflict key of a mapped table.

use std::sync::Arc;

use walbraid_schemas::table::{Identity, Table};

use super::equality::kind::{EqualityKind, PublishedType};
use super::plan::{
    CheckedForeignKey, DigestSeed, KeySlot, PlannedIndex, ReferencedIndex, TableKey, seed, whole,
};
use super::reason::SerialReason;
use crate::keyplan::touch::SpaceId;
use crate::table::column::MappedColumn;
use crate::table::keys::{KeyIndex, KeySource, KeyType, Root};
use crate::table::lookup::Lookup;
use crate::table::relation::Relation;

pub(crate) struct KeyPlanBuilder<'a> {
    table: &'a Table,
    relation: &'a Relation,
    columns: &'a [MappedColumn],
    pub(crate) root: Root,
    pub(crate) slots: Vec<KeySlot>,
    pub(crate) names: Vec<(SpaceId, Arc<str>)>,
}

impl<'a> KeyPlanBuilder<'a> {
    pub(crate) fn new(
        table: &'a Table,
        relation: &'a Relation,
        columns: &'a [MappedColumn],
        root: Root,
    ) -> Self {
        Self {
            table,
            relation,
            columns,
            root,
            slots: Vec::new(),
            names: Vec::new(),
        }
    }

    /// The position among the publisher's columns of the subscriber's `column`. `None` if it is not
    /// published, or is generated on the subscriber.
    fn source(&self, column: usize) -> Option<usize> {
        let fits = |mapped: &MappedColumn| mapped.column == column && mapped.writable;
        self.columns.iter().position(fits)
    }

    fn slot(&mut self, source: usize, kind: Option<EqualityKind>) -> usize {
        let known = |slot: &KeySlot| slot.source == source && slot.kind == kind;
        if let Some(slot) = self.slots.iter().position(known) {
            return slot;
        }
        let column = &self.columns[source];
        self.slots.push(KeySlot {
            source,
            column: column.column,
            kind,
            // Under REPLICA IDENTITY FULL, an UPDATE without an old tuple comes from a partition
            // that has its own key.
            stays: match self.table.identity {
                Identity::Full => column.compared,
                _ => column.key,
            },
        });
        self.slots.len() - 1
    }

    fn kind(&self, source: usize, key_type: &KeyType) -> Option<EqualityKind> {
        let column = &self.table.columns[source];
        let published = PublishedType {
            type_name: &column.type_name,
            modifier: column.type_modifier,
        };
        EqualityKind::of(key_type, published)
    }

    fn column_name(&self, column: usize) -> Arc<str> {
        self.relation.columns[column].name.as_str().into()
    }

    pub(crate) fn indexes(&mut self, lookup: &Lookup) -> Vec<PlannedIndex> {
        let keys = &self.relation.keys;
        let found = match lookup {
            Lookup::Unique(_) => keys.indexes.iter().position(|index| finds(index, lookup)),
            Lookup::Row(_) | Lookup::Nothing => None,
        };
        let mut indexes = Vec::with_capacity(keys.indexes.len() + 1);
        match (found, lookup) {
            (Some(found), _) => {
                let row = self.index(&keys.indexes[found]);
                indexes.push(PlannedIndex { row: true, ..row });
            }
            (None, Lookup::Nothing) => {}
            (None, _) => indexes.push(self.whole_row(lookup)),
        }
        for (place, index) in keys.indexes.iter().enumerate() {
            if Some(place) != found {
                indexes.push(self.index(index));
            }
        }
        indexes
    }

    fn index(&mut self, index: &KeyIndex) -> PlannedIndex {
        let mut reasons = Vec::new();
        let (mut slots, mut exact, mut plain) = (Vec::new(), true, true);
        for column in &index.columns {
            let (place, lower) = match column.source {
                KeySource::Column(place) => (place, false),
                KeySource::Lower(place) => (place, true),
                KeySource::Expression => {
                    let index = Arc::clone(&index.name);
                    reasons.push(SerialReason::Expression { index });
                    (exact, plain) = (false, false);
                    continue;
                }
            };
            let Some(source) = self.source(place) else {
                let column = self.column_name(place);
                reasons.push(SerialReason::NotPublished { column });
                exact = false;
                plain &= !self.relation.columns[place].generated;
                continue;
            };
            let kind = match (self.kind(source, &column.key_type), lower) {
                (
                    Some(
                        EqualityKind::Text
                        | EqualityKind::Padded
                        | EqualityKind::Trimmed
                        | EqualityKind::Folded,
                    ),
                    true,
                ) => Some(EqualityKind::Folded),
                (_, true) => None,
                (kind, false) => kind,
            };
            exact &= kind.as_ref().is_some_and(EqualityKind::exact);
            if kind.is_none() {
                reasons.push(SerialReason::IncomparableKey {
                    column: self.column_name(place),
                    type_name: Arc::clone(&column.key_type.name),
                });
            }
            slots.push(self.slot(source, kind));
        }
        if index.exclusion {
            let constraint = Arc::clone(&index.name);
            reasons.push(SerialReason::Exclusion { constraint });
        }
        let sure = !index.partial && !index.exclusion;
        let hashed = slots.iter().any(|&slot| self.slots[slot].kind.is_some());
        let name = format!("{} ({})", self.root.name, index.name);
        self.names.push((SpaceId(index.oid), name.into()));
        PlannedIndex {
            space: SpaceId(index.oid),
            seed: seed(DigestSeed::Value, index.oid),
            freed: whole(DigestSeed::Freed, index.oid),
            hashed,
            exact: exact && sure,
            plain: plain && sure,
            nulls_distinct: index.nulls_distinct,
            row: false,
            branch: index.branch,
            serial: reasons.into_iter().next().filter(|_| !hashed),
            referenced: self.referenced(index),
            slots,
        }
    }

    /// The row key of a table that has no matching unique index. It consists of the comparable
    /// lookup columns, and treats NULLs as equal. They are sorted by name, so that the order is the
    /// same in all partitions.
    fn whole_row(&mut self, lookup: &Lookup) -> PlannedIndex {
        let keys = &self.relation.keys;
        let mut compared: Vec<_> = lookup.columns().iter().collect();
        compared.sort_by_key(|column| &self.relation.columns[column.column].name);
        let mut slots = Vec::with_capacity(compared.len());
        for column in compared {
            let key_type = keys.columns.get(column.column);
            let kind = key_type.and_then(|key_type| self.kind(column.source, key_type));
            if kind.is_some() {
                slots.push(self.slot(column.source, kind));
            }
        }
        let hashed = !slots.is_empty();
        PlannedIndex {
            space: SpaceId(self.root.oid),
            seed: seed(DigestSeed::Row, self.root.oid),
            freed: whole(DigestSeed::Freed, self.root.oid),
            slots,
            hashed,
            exact: false,
            plain: false,
            nulls_distinct: false,
            row: true,
            branch: false,
            serial: (!hashed).then_some(SerialReason::NoKey),
            referenced: None,
        }
    }

    fn referenced(&mut self, index: &KeyIndex) -> Option<ReferencedIndex> {
        let references = &self.relation.keys.referenced;
        let all = || {
            references
                .iter()
                .filter(|reference| reference.index == index.oid)
        };
        let first = all().next()?;
        let cascading = all().find(|reference| !reference.cascades.is_empty());
        let mut slots = Vec::with_capacity(index.columns.len());
        for column in &index.columns {
            if let (KeySource::Column(place), Some(kind)) =
                (&column.source, simple(&column.key_type))
                && let Some(source) = self.source(*place)
            {
                slots.push(self.slot(source, Some(kind)));
            }
        }
        Some(ReferencedIndex {
            space: SpaceId(index.oid),
            seed: seed(DigestSeed::Referenced, index.oid),
            released: whole(DigestSeed::Released, index.oid),
            comparable: slots.len() == index.columns.len(),
            value: Box::new(bare(index.oid, slots)),
            reason: SerialReason::ForeignKey {
                constraint: Arc::clone(&first.name),
            },
            cascades: all()
                .flat_map(|reference| &reference.cascades)
                .map(|root| TableKey::of(root.oid))
                .collect(),
            cascade_reason: SerialReason::ForeignKeyAction {
                constraint: Arc::clone(&cascading.unwrap_or(first).name),
            },
        })
    }

    pub(crate) fn parents(&mut self) -> Vec<CheckedForeignKey> {
        let keys = &self.relation.keys;
        let mut parents = Vec::with_capacity(keys.foreign_keys.len());
        for key in &keys.foreign_keys {
            let mut slots = Vec::with_capacity(key.columns.len());
            let mut comparable = key.columns.len() == key.key_types.len();
            for (&column, wanted) in key.columns.iter().zip(&key.key_types) {
                let own = keys.columns.get(column);
                let alike = own.is_some_and(|own| comparable_types(own, wanted));
                let kind = simple(wanted).filter(|_| alike);
                comparable &= kind.is_some();
                match self.source(column) {
                    Some(source) => slots.push(self.slot(source, kind)),
                    None => comparable = false,
                }
            }
            let name = format!("{} ({})", key.parent.name, key.index_name);
            self.names.push((SpaceId(key.index), name.into()));
            parents.push(CheckedForeignKey {
                space: SpaceId(key.index),
                table: TableKey::of(key.parent.oid),
                value: bare(key.index, slots),
                seed: seed(DigestSeed::Referenced, key.index),
                released: whole(DigestSeed::Released, key.index),
                comparable,
                reason: SerialReason::ForeignKey {
                    constraint: Arc::clone(&key.name),
                },
            });
        }
        parents
    }
}

/// Whether the index has exactly the lookup's columns, and is neither partial nor an exclusion
/// constraint.
fn finds(index: &KeyIndex, lookup: &Lookup) -> bool {
    let columns = lookup.columns();
    let covers = |column: &crate::table::keys::KeyColumn| match column.source {
        KeySource::Column(place) => columns.iter().any(|wanted| wanted.column == place),
        KeySource::Lower(_) | KeySource::Expression => false,
    };
    let whole = !index.partial && !index.exclusion;
    whole && index.columns.len() == columns.len() && index.columns.iter().all(covers)
}

/// A minimal index plan, for hashing the value that a foreign key references.
fn bare(oid: u32, slots: Vec<usize>) -> PlannedIndex {
    PlannedIndex {
        space: SpaceId(oid),
        seed: seed(DigestSeed::Value, oid),
        freed: whole(DigestSeed::Freed, oid),
        slots,
        hashed: true,
        exact: true,
        plain: true,
        nulls_distinct: true,
        row: false,
        branch: false,
        serial: None,
        referenced: None,
    }
}

/// The equality that both sides of a foreign key use for the referenced column. `None` if it would
/// depend on the publisher's types.
fn simple(key_type: &KeyType) -> Option<EqualityKind> {
    let kind = EqualityKind::of(key_type, PublishedType::ANY)?;
    (!matches!(kind, EqualityKind::Array(_))).then_some(kind)
}

/// Whether PostgreSQL compares values of these two types as values of the `referenced` type.
fn comparable_types(own: &KeyType, referenced: &KeyType) -> bool {
    const FAMILIES: [&[u32]; 2] = [&[20, 21, 23], &[25, 1043]];
    let both = |family: &&[u32]| family.contains(&own.oid) && family.contains(&referenced.oid);
    own.deterministic
        && own.form == referenced.form
        && (own.oid == referenced.oid || FAMILIES.iter().any(both))
}
