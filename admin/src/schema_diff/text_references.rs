//! Finds the objects that a routine's text may use. PostgreSQL records no such dependency.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_catalog::{CatalogObject, CatalogSchema, ObjectKind};

/// The routines, types and sequences of a database, by the last word of their names.
pub(super) struct TextReferenceIndex<'a> {
    objects: BTreeMap<String, Vec<&'a CatalogObject>>,
}

impl<'a> TextReferenceIndex<'a> {
    pub(super) fn new(database: &'a CatalogSchema) -> Self {
        use ObjectKind::{Composite, Domain, Enum, Routine, Sequence};
        let mut objects = BTreeMap::<_, Vec<_>>::new();
        for kind in [Composite, Domain, Enum, Routine, Sequence] {
            for object in database.of_kind(kind) {
                if let Some(word) = list_name_words(object).last() {
                    objects.entry(word).or_default().push(object);
                }
            }
        }
        Self { objects }
    }

    /// The objects whose schema and name both occur in the text of `user`, if it is a routine.
    pub(super) fn list_named(&self, user: &CatalogObject) -> Vec<&'a CatalogObject> {
        let text = (user.fact("definition")).filter(|_| user.id.kind == ObjectKind::Routine);
        let words = BTreeSet::from_iter(list_words(text.unwrap_or_default()));
        let candidates = words.iter().filter_map(|word| self.objects.get(word));
        let mut named = Vec::from_iter(candidates.flatten().copied());
        named.retain(|one| list_name_words(one).all(|word| words.contains(&word)));
        named
    }
}

/// The words of the schema and the name, without a routine's arguments.
fn list_name_words(object: &CatalogObject) -> impl Iterator<Item = String> {
    list_words(object.id.name.split('(').next().unwrap_or_default())
}

fn list_words(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|one: char| !one.is_alphanumeric() && one != '_');
    words.filter(|word| !word.is_empty()).map(str::to_lowercase)
}
