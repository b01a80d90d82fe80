//! Compares two descriptions.

use std::collections::BTreeSet;
use std::fmt;

use crate::object::{
    CatalogObject, CatalogSchema, ObjectId, ObjectKind, PrivilegeGrant, select_columns,
};

/// A value is shortened to this many characters in a message.
const SHOWN_CHARS_MAX: usize = 120;

/// How an object differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// Only the source has it.
    Missing,
    /// Only the target has it.
    Extra,
    /// Both have it, with other facts or privileges.
    Changed,
}

impl DifferenceKind {
    /// The stable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Extra => "extra",
            Self::Changed => "changed",
        }
    }
}

/// One object that differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaDifference {
    /// The object.
    pub object: ObjectId,
    /// How it differs.
    pub kind: DifferenceKind,
    /// Each fact that differs, with its value in the source and in the target.
    pub facts: Vec<(String, Option<String>, Option<String>)>,
    /// For a missing table or column, the extra ones that it may have been renamed from.
    pub possible_renames: Vec<ObjectId>,
}

impl fmt::Display for SchemaDifference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let object = &self.object;
        match self.kind {
            DifferenceKind::Missing => write!(formatter, "{object} is missing on the subscriber")?,
            DifferenceKind::Extra => write!(formatter, "{object} exists only on the subscriber")?,
            DifferenceKind::Changed => write!(formatter, "{object} differs")?,
        }
        for (place, (fact, source, target)) in self.facts.iter().enumerate() {
            let (source, target) = (shorten(source.as_deref()), shorten(target.as_deref()));
            let separator = if place == 0 { ':' } else { ';' };
            write!(
                formatter,
                "{separator} {fact} is {source} on the publisher and {target} on the subscriber"
            )?;
        }
        if !self.possible_renames.is_empty() {
            let names = Vec::from_iter(self.possible_renames.iter().map(ObjectId::label));
            write!(formatter, "; it may be a rename of {}", names.join(" or "))?;
        }
        Ok(())
    }
}

fn shorten(value: Option<&str>) -> String {
    let words = Vec::from_iter(value.unwrap_or("not set").split_whitespace()).join(" ");
    match words.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &words[..end]),
        None => words,
    }
}

/// The differences, without the parts of objects that are missing or extra as a whole.
pub fn compare(source: &CatalogSchema, target: &CatalogSchema) -> Vec<SchemaDifference> {
    let difference = |object: &CatalogObject, kind: DifferenceKind| SchemaDifference {
        object: object.id.clone(),
        kind,
        facts: Vec::new(),
        possible_renames: Vec::new(),
    };
    let stands_alone = |object: &CatalogObject, other: &CatalogSchema| {
        let has_parent = object
            .parent
            .as_ref()
            .is_none_or(|id| other.get(id).is_some());
        let has_effect = match object.kind() {
            ObjectKind::DefaultPrivileges => object.grants != object.initial_grants(),
            // A clone on a partition has facts only if it was changed by itself.
            ObjectKind::Trigger => !object.facts.is_empty(),
            _ => true,
        };
        has_parent && has_effect
    };
    let mut differences = Vec::new();
    for object in source.objects.values().filter(|one| is_compared(one)) {
        match target.get(&object.id) {
            None if stands_alone(object, target) => {
                differences.push(difference(object, DifferenceKind::Missing));
            }
            Some(other) if object.facts != other.facts || object.grants != other.grants => {
                differences.push(SchemaDifference {
                    facts: changed_facts(object, other),
                    ..difference(object, DifferenceKind::Changed)
                });
            }
            _ => {}
        }
    }
    let extras = target
        .objects
        .values()
        .filter(|one| source.get(&one.id).is_none());
    let extras = Vec::from_iter(extras.filter(|one| stands_alone(one, source)));
    if !extras.is_empty() {
        add_possible_renames(&mut differences, &extras, source, target);
    }
    differences.extend(
        extras
            .iter()
            .map(|one| difference(one, DifferenceKind::Extra)),
    );
    differences
}

/// An index whose build failed on the source is not wanted on the target. A partitioned one is
/// invalid on purpose, until an index of each partition is attached.
pub(crate) fn is_compared(source: &CatalogObject) -> bool {
    source.fact("invalid").is_none() || source.notes.contains_key("partitioned")
}

fn changed_facts(
    source: &CatalogObject,
    target: &CatalogObject,
) -> Vec<(String, Option<String>, Option<String>)> {
    let names: BTreeSet<&String> = source.facts.keys().chain(target.facts.keys()).collect();
    let values = |name: &String| {
        let [source, target] = [source, target].map(|one| one.facts.get(name).cloned());
        (source != target).then(|| (name.clone(), source, target))
    };
    let mut facts = Vec::from_iter(names.into_iter().filter_map(values));
    let changed = source.grants.symmetric_difference(&target.grants);
    for grantee in BTreeSet::from_iter(changed.map(|grant| &grant.grantee)) {
        let [source, target] = [source, target].map(|one| {
            let own = one.grants.iter().filter(|grant| grant.grantee == *grantee);
            let privileges = Vec::from_iter(own.map(describe_grant)).join(", ");
            Some(privileges).filter(|text| !text.is_empty())
        });
        facts.push((format!("the grant to {grantee}"), source, target));
    }
    facts
}

fn describe_grant(grant: &PrivilegeGrant) -> String {
    match grant.is_grantable {
        true => format!("{} WITH GRANT OPTION", grant.privilege),
        false => grant.privilege.clone(),
    }
}

/// Any extra column of the same table is a candidate, and so is a table that shares at least half
/// of its column names.
fn add_possible_renames(
    differences: &mut [SchemaDifference],
    extras: &[&CatalogObject],
    source: &CatalogSchema,
    target: &CatalogSchema,
) {
    let (source_parts, target_parts) = (source.parts(), target.parts());
    let columns = |parts: Option<&Vec<&CatalogObject>>| -> BTreeSet<String> {
        let columns = select_columns(parts).into_iter();
        columns.map(|one| one.note("unquoted").to_owned()).collect()
    };
    let missing = differences
        .iter_mut()
        .filter(|one| one.kind == DifferenceKind::Missing);
    for difference in missing {
        let Some(new) = source.get(&difference.object) else {
            continue;
        };
        let is_candidate = |old: &&&CatalogObject| match new.kind() {
            _ if old.kind() != new.kind() => false,
            ObjectKind::Column => old.parent == new.parent && !new.is_inherited(),
            ObjectKind::Table => {
                let wanted = columns(source_parts.get(&new.id));
                let present = columns(target_parts.get(&old.id));
                let shared = wanted.intersection(&present).count();
                old.fact("partition bound") == new.fact("partition bound")
                    && 2 * shared >= wanted.len().max(present.len())
            }
            _ => false,
        };
        let candidates = extras.iter().filter(is_candidate);
        difference.possible_renames = candidates.map(|old| old.id.clone()).collect();
    }
}
