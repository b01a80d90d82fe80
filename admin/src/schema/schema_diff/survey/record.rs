//! Reduces the comparison of a piece to a small record for each of its entries.
//!
//! Invariant: a record does not depend on the other entries that happened to share its piece.

use std::collections::{BTreeSet, HashMap};

use walbraid_catalog::{CatalogObject, DifferenceKind, ObjectId, ObjectKind, SchemaScope};

use super::outline::{CatalogOutline, hash_of};
use super::{DifferenceJudge, FindingClass};
use crate::schema::schema_diff::SchemaComparison;
use crate::schema::schema_diff::uncompared::ComparisonRemarks;

/// The number of findings of each class that a survey keeps.
const FINDINGS_MAX: usize = 20_000;

/// A difference as the judge has described it.
pub(super) struct SurveyFinding<T> {
    pub(super) object: ObjectId,
    pub(super) kind: DifferenceKind,
    /// `None` if it is always kept.
    pub(super) class: Option<FindingClass>,
    pub(super) judgment: T,
}

/// The numbers of findings that are kept, by class.
#[derive(Default)]
pub(super) struct FindingCounts(HashMap<FindingClass, usize>);

impl FindingCounts {
    /// Counts a finding, and returns whether there is room for it.
    pub(super) fn admit(&mut self, class: Option<FindingClass>) -> bool {
        class.is_none_or(|class| {
            let count = self.0.entry(class).or_default();
            *count += 1;
            *count <= FINDINGS_MAX
        })
    }
}

/// The facts that an entry adds to the result. Other entries appear as the hash of their name.
#[derive(Default)]
pub(super) struct EntryFacts {
    pub(super) differs: bool,
    /// The record lacks findings, or depends on its piece. It is not used for a later survey.
    pub(super) is_provisional: bool,
    pub(super) reader_writes: bool,
    pub(super) has_table: bool,
    pub(super) owners: Vec<String>,
    pub(super) needed: Vec<(u64, ObjectId)>,
    pub(super) stored: Vec<(u64, ObjectId)>,
    /// The unpublished objects that a missing or different one needs.
    pub(super) prerequisites: Vec<ObjectId>,
    pub(super) remarks: Option<Box<ComparisonRemarks>>,
}

pub(super) struct EntryRecord<T> {
    pub(super) facts: EntryFacts,
    pub(super) findings: Vec<SurveyFinding<T>>,
}

/// The result of comparing one piece.
pub(super) struct PieceComparison<'a> {
    pub(super) outline: &'a CatalogOutline,
    pub(super) comparison: SchemaComparison,
    pub(super) scope: SchemaScope,
    /// The entry of each object that is no part of another.
    pub(super) places: HashMap<ObjectId, usize>,
    /// The publisher's objects on which its reader has more than read privileges.
    pub(super) writable: Vec<ObjectId>,
    /// The objects that were left out for another stream's sake, each with its table.
    pub(super) unattributed: Vec<(String, ObjectId)>,
}

/// A survey keeps several lists for each table, and most of them have one item.
pub(super) fn push_new<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if list.is_empty() {
        list.reserve_exact(1);
    }
    if !list.contains(&item) {
        list.push(item);
    }
}

impl PieceComparison<'_> {
    /// The entry of a compared object. A neighbor's need is no reason to compare one.
    fn find_place(&self, id: &ObjectId) -> Option<usize> {
        let SchemaComparison { source, target, .. } = &self.comparison;
        let whole = source.find_whole(id).or_else(|| target.find_whole(id))?;
        let is_wanted = source.get(&whole.id).is_none_or(|whole| {
            let mut shared = self.scope.shared.iter();
            self.scope.is_root(source, whole) || shared.any(|one| one.needed.contains(&whole.id))
        });
        self.places.get(&whole.id).copied().filter(|_| is_wanted)
    }

    fn name_object(&self, id: &ObjectId) -> Option<(u64, ObjectId)> {
        let entry = &self.outline.entries[*self.places.get(id)?];
        Some((hash_of((&entry.name, entry.kind)), id.clone()))
    }

    fn is_unpublished(&self, object: &CatalogObject) -> bool {
        let tables = self.comparison.source.ancestors(&object.id);
        let mut tables = tables.filter_map(CatalogObject::table_name);
        object.parent.is_none()
            && !self.scope.whole_schemas.contains(&object.schema)
            && !tables.any(|table| self.scope.tables.contains_key(&table))
    }

    fn add_object(&self, object: &CatalogObject, facts: &mut EntryFacts) {
        let SchemaComparison { source, target, .. } = &self.comparison;
        facts.has_table |= object.id.kind == ObjectKind::Table;
        if let Some(owner) = object.fact("owner") {
            push_new(&mut facts.owners, owner.to_owned());
        }
        let differs = (target.get(&object.id)).is_none_or(|old| old.facts != object.facts);
        let own = source.find_whole(&object.id).map(|whole| &whole.id);
        for need in object.list_required().filter_map(|id| source.get(id)) {
            // Two missing routines that mention each other must not excuse each other.
            if differs && object.needs.contains(&need.id) && self.is_unpublished(need) {
                push_new(&mut facts.prerequisites, need.id.clone());
            }
            let whole = source.find_whole(&need.id);
            let whole =
                whole.filter(|one| Some(&one.id) != own && !self.scope.is_root(source, one));
            if let Some(needed) = whole.and_then(|whole| self.name_object(&whole.id)) {
                push_new(&mut facts.needed, needed);
            }
        }
        if object.id.kind == ObjectKind::Column {
            let tables = source.list_stored_tables(object).into_iter();
            facts
                .stored
                .extend(tables.filter_map(|id| self.name_object(id)));
        }
    }

    /// The record of each of the `members`.
    pub(super) fn make_records<J: DifferenceJudge>(
        &self,
        members: &[usize],
        judge: &J,
        counts: &mut FindingCounts,
    ) -> HashMap<usize, EntryRecord<J::Judgment>> {
        let SchemaComparison { source, target, .. } = &self.comparison;
        let mut records: HashMap<usize, EntryRecord<J::Judgment>> =
            HashMap::from_iter(members.iter().map(|place| {
                let (facts, findings) = (EntryFacts::default(), Vec::new());
                (*place, EntryRecord { facts, findings })
            }));
        let mut update =
            |place: Option<usize>, change: &mut dyn FnMut(&mut EntryRecord<J::Judgment>)| {
                if let Some(record) = place.and_then(|place| records.get_mut(&place)) {
                    change(record);
                }
            };
        for object in source.objects.values() {
            let place = self.find_place(&object.id);
            update(place, &mut |one| self.add_object(object, &mut one.facts));
        }
        for id in self.writable.iter().filter(|id| source.get(id).is_some()) {
            update(self.find_place(id), &mut |one| {
                one.facts.reader_writes = true;
            });
        }
        for difference in self.comparison.differences() {
            let (id, kind) = (&difference.object, difference.kind);
            let place = self.find_place(id);
            // An index of this name can belong to another table on each server.
            let wholes = [source, target].map(|one| self.places.get(&one.find_whole(id)?.id));
            if kind == DifferenceKind::Changed && wholes[0] != wholes[1] {
                for whole in wholes {
                    update(whole.copied(), &mut |one| one.facts.is_provisional = true);
                }
            }
            // It may turn out to be a prerequisite, and must not take another finding's room.
            let is_unpublished = source.get(id).is_some_and(|one| self.is_unpublished(one));
            update(place, &mut |record| {
                record.facts.differs = true;
                let Some((class, judgment)) = judge.judge(&self.comparison, &difference) else {
                    return;
                };
                let class = class.filter(|_| !is_unpublished);
                if counts.admit(class) {
                    let object = id.clone();
                    (record.findings).push(SurveyFinding {
                        object,
                        kind,
                        class,
                        judgment,
                    });
                } else {
                    record.facts.is_provisional = true;
                }
            });
        }
        let mut remark = |place: Option<usize>, add: &dyn Fn(&mut ComparisonRemarks)| {
            update(place, &mut |one| {
                add(one.facts.remarks.get_or_insert_default());
            });
        };
        for table in source.list_reordered_tables(target) {
            remark(self.find_place(&table), &|all| {
                all.reordered.push(table.clone());
            });
        }
        for (owner, objects) in &self.comparison.owners.accepted {
            for id in objects {
                // Default privileges that cannot be set have left the description.
                let is_omitted = source.get(id).is_none();
                let omitted = self.places.get(id).copied().filter(|_| is_omitted);
                remark(self.find_place(id).or(omitted), &|all| {
                    all.accepted.push((owner.clone(), id.clone()));
                });
            }
        }
        for (text, table) in &self.unattributed {
            let place = self.places.get(table).copied();
            remark(place, &|all| all.unattributed.push(text.clone()));
        }
        records
    }
}

/// The names of the schemas that hold a compared table.
pub(super) fn list_table_schemas<'a>(
    outline: &CatalogOutline,
    facts: impl Iterator<Item = &'a EntryFacts>,
) -> BTreeSet<String> {
    let with_table = (outline.entries.iter().zip(facts)).filter(|(_, facts)| facts.has_table);
    with_table
        .map(|(entry, _)| entry.name.schema.clone())
        .collect()
}
