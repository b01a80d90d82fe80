//! The comparison's side of the schema map: names for the publisher, objects whose translation is
//! in doubt, and definitions that people can read.
//!
//! Invariant: an object in doubt equals the subscriber's only if their definitions agree, and
//! PostgreSQL's dependencies show that both use the same objects. The text alone would also agree
//! with a view of another schema's table.

use std::collections::BTreeSet;
use std::fmt;

use walbraid_catalog::{
    CatalogObject, CatalogSchema, ObjectId, ObjectKind, SchemaDifference, SchemaTranslator,
    TranslationDoubt,
};
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};
use walbraid_schemas::sql::quote;

use super::{SchemaComparer, SchemaComparison};
use crate::servers::session::Session;

/// The fact that shows what an object in doubt depends on, if the servers disagree about that.
const USED_OBJECTS: &str = "the list of used objects";

const KEYWORDS: &str = "SELECT word FROM pg_get_keywords() WHERE catcode <> 'U'";

/// An object that differs, and that has no statement because its translation is not certain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UntranslatedObject {
    pub object: ObjectId,
    /// A clause that follows "because".
    pub reason: String,
    /// The remedy with the reason, as sentences.
    pub hint: String,
}

impl fmt::Display for UntranslatedObject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "not translated: {}. {}", self.object, self.hint)
    }
}

/// The translator knows the members of the extensions that the publisher has now.
pub(crate) async fn read_translator(
    publisher: &Session,
    map: &SchemaMap,
) -> Result<SchemaTranslator, Stop> {
    if map.is_empty() {
        return Ok(SchemaTranslator::default());
    }
    let select = SchemaTranslator::select_publisher_members(map);
    SchemaTranslator::new(map, publisher.fetch_one(&select, &[]).await?.get(0))
}

impl SchemaComparer {
    pub(crate) async fn read_translator(&self) -> Result<SchemaTranslator, Stop> {
        read_translator(&self.publisher, &self.schema_map).await
    }
}

impl SchemaComparison {
    /// The objects that only the user can create or change on the subscriber.
    pub fn list_untranslated(&self) -> Vec<UntranslatedObject> {
        let describe = |object: &CatalogObject| {
            let doubt = object.translation_doubt()?;
            Some(UntranslatedObject {
                object: object.id.clone(),
                reason: doubt.to_string(),
                hint: doubt.describe_remedy(),
            })
        };
        self.source.objects.values().filter_map(describe).collect()
    }

    /// The remedy for `differences`, if `schema apply` has no statement for some of them.
    pub fn find_translation_remedy<'a>(
        &self,
        differences: impl IntoIterator<Item = &'a SchemaDifference>,
    ) -> Option<&'static str> {
        let (untranslated, others): (Vec<_>, Vec<_>) = differences.into_iter().partition(|one| {
            let object = self.source.get(&one.object);
            object.is_some_and(|object| object.translation_doubt().is_some())
        });
        (!untranslated.is_empty()).then_some(if others.is_empty() {
            "Create or change the objects that are not translated on the subscriber yourself."
        } else {
            "Create or change the objects that are not translated on the subscriber yourself. \
             `walbraid schema apply` changes only the others."
        })
    }
}

/// The publisher's name for a relation or type of the translated description.
pub(super) fn locate_object(map: &SchemaMap, name: &str) -> OnPublisher<String> {
    let located = map.pairs().find_map(|(source, target)| {
        let rest = name.strip_prefix(&quote::identifier(target))?;
        rest.starts_with('.')
            .then(|| quote::identifier(source) + rest)
    });
    OnPublisher::new(located.unwrap_or_else(|| name.to_owned()))
}

/// Makes an object in doubt differ if the subscriber's uses other objects. Call it before the
/// descriptions are restricted, while the target has the objects of all schemas.
pub(super) fn compare_dependencies(source: &mut CatalogSchema, target: &mut CatalogSchema) {
    let list_used = |schema: &CatalogSchema, id: &ObjectId| {
        let needs = schema.get(id)?.needs.iter();
        let wholes = needs.filter_map(|need| Some(&schema.find_whole(need)?.id));
        let wholes = wholes.filter(|whole| whole.kind != ObjectKind::Schema && *whole != id);
        Some(Vec::from_iter(
            BTreeSet::from_iter(wholes).into_iter().cloned(),
        ))
    };
    let mut found = Vec::new();
    for object in source.objects.values() {
        if object.translation_doubt().is_some()
            && let Some(wanted) = list_used(source, &object.id)
            && let Some(present) = list_used(target, &object.id)
            && wanted != present
        {
            found.push((object.id.clone(), [wanted, present]));
        }
    }
    for (id, lists) in found {
        for (schema, used) in [&mut *source, &mut *target].into_iter().zip(lists) {
            if let Some(object) = schema.objects.get_mut(&id) {
                let used = Vec::from_iter(used.iter().map(ObjectId::to_string)).join(", ");
                object.facts.insert(USED_OBJECTS.to_owned(), used);
            }
        }
    }
}

/// Ends the doubt about each object that the subscriber has with the translated definition. Where a
/// name can mean an extension's member, only the equal dependencies decide about its schema.
pub(super) fn confirm_translations(
    map: &SchemaMap,
    source: &mut CatalogSchema,
    target: &CatalogSchema,
) {
    let remove_schemas = |sql: &str| {
        let schemas = map.pairs().flat_map(<[&str; 2]>::from);
        schemas.fold(sql.to_owned(), |sql, schema| {
            sql.replace(&(quote::identifier(schema) + "."), "")
        })
    };
    for new in source.objects.values_mut() {
        let Some((doubt, old)) = new
            .translation_doubt()
            .and_then(|one| Some((one, target.get(&new.id)?)))
        else {
            continue;
        };
        let mut candidate = new.clone();
        if matches!(doubt, TranslationDoubt::AmbiguousMember(_)) {
            for (fact, value) in &mut candidate.facts {
                let is_alike = |present: &&str| remove_schemas(present) == remove_schemas(value);
                if let Some(present) = old.fact(fact).filter(is_alike) {
                    present.clone_into(value);
                }
            }
        }
        if candidate.is_defined_as(old) {
            *new = candidate;
            new.clear_translation_doubt();
        }
    }
}

/// Removes the quotes that only the translation needs from what a difference shows.
pub(super) struct QuoteRemover {
    keywords: BTreeSet<String>,
}

impl QuoteRemover {
    pub(super) async fn read(subscriber: &Session) -> Result<Self, Stop> {
        let rows = subscriber.fetch_all(KEYWORDS, &[]).await?;
        let keywords = rows.iter().map(|row| row.get(0)).collect();
        Ok(Self { keywords })
    }

    /// Comments, JSON and the bodies of functions stay as they are.
    pub(super) fn simplify(&self, difference: &mut SchemaDifference) {
        let is_routine = difference.object.kind == ObjectKind::Routine;
        for (fact, source, target) in &mut difference.facts {
            *fact = self.remove_quotes(fact);
            if fact.contains("comment") || is_routine && *fact == "definition" {
                continue;
            }
            for value in [source, target].into_iter().flatten() {
                if !value.starts_with(['[', '{']) {
                    *value = self.remove_quotes(value);
                }
            }
        }
    }

    fn remove_quotes(&self, sql: &str) -> String {
        let (mut result, mut rest) = (String::with_capacity(sql.len()), sql);
        while let Some(start) = rest.find(['"', '\'']) {
            let (before, quoted) = rest.split_at(start);
            let mark = &quoted[..1];
            // A doubled mark continues the name or literal.
            let mut end = 0;
            while quoted[end..].starts_with(mark) {
                end = (quoted[end + 1..].find(mark)).map_or(quoted.len(), |at| end + at + 2);
            }
            let token = &quoted[..end];
            let name = token
                .strip_prefix('"')
                .and_then(|one| one.strip_suffix('"'));
            let name = name.filter(|name| self.is_plain(name));
            result.extend([before, name.unwrap_or(token)]);
            rest = &quoted[end..];
        }
        result + rest
    }

    fn is_plain(&self, name: &str) -> bool {
        let is_letter = |one: char| one.is_ascii_lowercase() || one == '_';
        name.starts_with(is_letter)
            && (name.chars()).all(|one| is_letter(one) || one.is_ascii_digit())
            && !self.keywords.contains(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_remover() -> QuoteRemover {
        let keywords = BTreeSet::from(["order".to_owned()]);
        QuoteRemover { keywords }
    }

    #[test]
    fn a_name_goes_back_through_the_map_once() {
        let map = SchemaMap::parse(&["a=b", "b=c"]).unwrap();
        for (name, expected) in [
            (r#""c"."b""#, r#""b"."b""#),
            (r#""b"."t""#, r#""a"."t""#),
            (r#""b""x"."t""#, r#""b""x"."t""#),
            (r#""other"."b""#, r#""other"."b""#),
        ] {
            assert_eq!(locate_object(&map, name).publisher_names(), expected);
        }
    }

    #[test]
    fn only_needless_quotes_are_removed() {
        for (sql, expected) in [
            (r#""billing"."mood_1"[]"#, "billing.mood_1[]"),
            (r#""order" > "Big"."a""b""#, r#""order" > "Big"."a""b""#),
            (r#"'it''s "x"'::"text""#, r#"'it''s "x"'::text"#),
            (r#""it's" + "a" + "b"#, r#""it's" + a + "b"#),
        ] {
            assert_eq!(make_remover().remove_quotes(sql), expected);
        }
    }

    #[test]
    fn any_text_loses_nothing_but_quotes() {
        let (words, mut seed) = (["\"", "'", "a", "é", ".", "order"], 65_u64);
        for _ in 0..5000 {
            let sql = String::from_iter((0..10).map(|_| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                words[(seed >> 33) as usize % words.len()]
            }));
            let simplified = make_remover().remove_quotes(&sql);
            assert_eq!(simplified.replace('"', ""), sql.replace('"', ""));
        }
    }
}
