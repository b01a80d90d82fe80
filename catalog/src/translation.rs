//! Gives the publisher's descriptions the schema names of a mapped subscriber.
//!
//! The result is what the publisher would print after `ALTER SCHEMA … RENAME`, except that the
//! members of extensions keep their schema. Comments, labels, options and string bodies are data,
//! and stay. An object whose text is uncertain gets a [`TranslationDoubt`], and no planner writes
//! a statement from that text.

mod change;
mod members;
mod scanner;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::BTreeMap;
use std::fmt;

use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};

use self::members::{ExtensionMembers, NameClasses};
use self::scanner::{QualifierScanner, TextForm};
use self::tokens::remove_qualifiers;
use crate::object::{CatalogObject, ObjectId, ObjectKind};

/// The note of an extension whose schema the subscriber may lack.
pub(crate) const KEEPS_SCHEMA: &str = "keeps schema";

/// The note of a default that must not fill existing rows, or of a column whose domain has one. It
/// can use an object under its former name, which on the subscriber is someone else's.
pub const NOT_EVALUATED: &str = "not evaluated";

/// The note that holds the result of [`CatalogObject::former_schema`].
const FORMER_SCHEMA: &str = "former schema";

const ALIAS_LIKE_SCHEMA: &str = "alias like schema";
const TAKEN_SCHEMA: &str = "taken schema";
const AMBIGUOUS_MEMBER: &str = "ambiguous member";

/// Why a text cannot be translated with certainty.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum TranslationDoubt {
    /// A table, alias or parameter has the name of this mapped schema.
    AliasLikeSchema(String),
    /// The text refers to this unmapped schema, whose name is a mapped one's on the subscriber.
    /// The translation has the schema's stand-in, which cannot exist.
    TakenSchema(String),
    /// Both a member of an extension and another object have this qualified name.
    AmbiguousMember(String),
}

impl TranslationDoubt {
    /// The reason and the way to make both servers equal, in sentences.
    pub fn describe_remedy(&self) -> String {
        let remedy = match self {
            Self::TakenSchema(name) => format!("Rename schema \"{name}\" on the publisher."),
            _ => "Create it on the subscriber yourself, with the subscriber's schema names.".into(),
        };
        format!("It cannot be translated, because {self}. {remedy}")
    }
}

/// A clause that can follow "because".
impl fmt::Display for TranslationDoubt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AliasLikeSchema(name) => write!(
                formatter,
                "it has a table, alias or parameter named like the mapped schema \"{name}\""
            ),
            Self::TakenSchema(name) => write!(
                formatter,
                "it uses the publisher's schema \"{name}\", and subscriber.schemas maps another \
                 schema to that name"
            ),
            Self::AmbiguousMember(name) => write!(
                formatter,
                "{name} can mean a member of an extension, which keeps its schema, or an object \
                 of the mapped schema"
            ),
        }
    }
}

/// Translates with one map and one reading of the extensions' members. The default changes nothing.
#[derive(Clone, Debug, Default)]
pub struct SchemaTranslator {
    map: SchemaMap,
    members: ExtensionMembers,
}

impl SchemaTranslator {
    /// The publisher's query for the argument `members` of [`Self::new`].
    pub fn select_publisher_members(map: &SchemaMap) -> String {
        members::select(map, |source, _| source)
    }

    /// The subscriber's query for the argument `members` of [`Self::new`].
    pub fn select_subscriber_members(map: &SchemaMap) -> String {
        members::select(map, |_, target| target)
    }

    /// `members` is the only value that one of the two queries returns.
    pub fn new(map: &SchemaMap, members: &str) -> Result<Self, Stop> {
        let (map, members) = (map.clone(), ExtensionMembers::parse(members)?);
        Ok(Self { map, members })
    }

    /// The map.
    pub fn map(&self) -> &SchemaMap {
        &self.map
    }

    /// Translates an object that was printed with `quote_all_identifiers`. `None` if it is in an
    /// unmapped schema whose name a target has taken.
    pub fn translate_object(&self, object: OnPublisher<CatalogObject>) -> Option<CatalogObject> {
        let mut object = object.into_publisher_names();
        if self.map.is_empty() {
            return Some(object);
        }
        let kind = object.kind();
        if kind == ObjectKind::Extension {
            if self.map.find_target(&object.schema).is_some() {
                (object.notes).insert(KEEPS_SCHEMA.to_owned(), "true".to_owned());
            }
            return Some(object);
        }
        self.map.to_subscriber(&object.schema)?;
        let names = (&mut object.schema, &mut object.id.name);
        self.translate_row(kind, names, &mut object.facts, &mut object.notes);
        let translate = |id: ObjectId| self.translate_id(OnPublisher::new(id));
        object.parent = object.parent.and_then(translate);
        object.needs = object.needs.into_iter().filter_map(translate).collect();
        object.mentions = object.mentions.into_iter().filter_map(translate).collect();
        Some(object)
    }

    /// Translates an object's name. `None` if it uses a schema whose name a target has taken.
    pub fn translate_id(&self, id: OnPublisher<ObjectId>) -> Option<ObjectId> {
        let mut id = id.into_publisher_names();
        if self.map.is_empty() {
            return Some(id);
        }
        let mut scanner = self.start_scanner("");
        id.name = scanner.translate(&id.name, find_name_form(id.kind, &id.name));
        (!matches!(scanner.doubt, Some(TranslationDoubt::TakenSchema(_)))).then_some(id)
    }

    /// Translates an expression over one table, without subqueries.
    pub fn translate_expression(&self, sql: OnPublisher<&str>) -> Result<String, TranslationDoubt> {
        let mut scanner = self.start_scanner("");
        let translated = scanner.translate(sql.into_publisher_names(), TextForm::Expression);
        scanner.doubt.map_or(Ok(translated), Err)
    }

    fn start_scanner<'a>(&'a self, object: &'a str) -> QualifierScanner<'a> {
        QualifierScanner::new(&self.map, &self.members, object)
    }

    /// Translates a row of the catalog query in place.
    fn translate_row(
        &self,
        kind: ObjectKind,
        (schema, name): (&mut String, &mut String),
        facts: &mut BTreeMap<String, String>,
        notes: &mut BTreeMap<String, String>,
    ) {
        *schema = self.map.rename_schema(schema).into_owned();
        let original = std::mem::take(name);
        let mut scanner = self.start_scanner(&original);
        *name = scanner.translate(&original, find_name_form(kind, &original));
        let facts = facts.iter_mut().map(|(key, text)| (key, text, true));
        let others = notes.iter_mut().map(|(key, text)| (key, text, false));
        for (key, text, is_fact) in facts.chain(others) {
            *text = match find_form(kind, key, is_fact) {
                None => continue,
                Some(form) if is_json(key) => scanner.translate_json(text, form),
                Some(form) => scanner.translate(text, form),
            };
        }
        let doubt = scanner.doubt.map(|doubt| match doubt {
            TranslationDoubt::AliasLikeSchema(name) => (ALIAS_LIKE_SCHEMA, name),
            TranslationDoubt::TakenSchema(name) => (TAKEN_SCHEMA, name),
            TranslationDoubt::AmbiguousMember(name) => (AMBIGUOUS_MEMBER, name),
        });
        let former = scanner.former_schema.map(|name| (FORMER_SCHEMA, name));
        for (key, name) in doubt.into_iter().chain(former) {
            notes.insert(key.to_owned(), name);
        }
    }
}

impl CatalogObject {
    /// Why its translated facts are uncertain. They are then only fit for a comparison.
    pub fn translation_doubt(&self) -> Option<TranslationDoubt> {
        let read = |key: &str| self.notes.get(key).cloned();
        (read(ALIAS_LIKE_SCHEMA).map(TranslationDoubt::AliasLikeSchema))
            .or_else(|| read(TAKEN_SCHEMA).map(TranslationDoubt::TakenSchema))
            .or_else(|| read(AMBIGUOUS_MEMBER).map(TranslationDoubt::AmbiguousMember))
    }

    /// Ends the doubt, once the subscriber's object has confirmed the translation.
    pub fn clear_translation_doubt(&mut self) {
        for key in [ALIAS_LIKE_SCHEMA, TAKEN_SCHEMA, AMBIGUOUS_MEMBER] {
            self.notes.remove(key);
        }
    }

    /// The mapped schema that a translated object still names, as it would after a rename: in a
    /// routine's string body or `search_path`, or in a name that is cast from text.
    pub fn former_schema(&self) -> Option<&str> {
        self.notes.get(FORMER_SCHEMA).map(String::as_str)
    }

    /// Whether a translated fact differs from that of the subscriber's object.
    pub(crate) fn has_other_text(&self, old: &Self) -> bool {
        self.facts.iter().any(|(key, text)| {
            find_form(self.kind(), key, true).is_some() && old.facts.get(key) != Some(text)
        })
    }

    /// Ends the doubt if the subscriber has the object already. Whoever created a table, column,
    /// default or domain there by hand has chosen its schemas.
    pub(crate) fn settle_doubt(&mut self, old: &Self) {
        use ObjectKind::{Column, Default, Domain, Table};
        if self.translation_doubt().is_none() {
            return;
        }
        let kind = self.kind();
        for (key, text) in &mut self.facts {
            if matches!(kind, Column | Default | Domain | Table)
                && find_form(kind, key, true).is_some()
                && let Some(present) = old.facts.get(key)
                && remove_qualifiers(present) == remove_qualifiers(text)
            {
                text.clone_from(present);
            }
        }
        if !self.has_other_text(old) {
            self.clear_translation_doubt();
        }
    }
}

/// The form of an object's name. Only a cast is named after other objects alone.
fn find_name_form(kind: ObjectKind, name: &str) -> TextForm {
    match kind {
        ObjectKind::Schema => TextForm::Schema,
        ObjectKind::Other if name.starts_with("CAST (") => TextForm::TYPES,
        _ => TextForm::OWN_NAME,
    }
}

/// The form of a fact or note of the catalog query, or `None` if it has no schema names.
fn find_form(kind: ObjectKind, key: &str, is_fact: bool) -> Option<TextForm> {
    use ObjectKind::{MaterializedView, Other, Policy, Rule, Trigger, View};
    let any = TextForm::Names(NameClasses::ANY);
    Some(match key.strip_prefix('+').unwrap_or(key) {
        "qualifier" | "multirange schema" => TextForm::Schema,
        "attached to" | "from" | "index name" | "inherited" | "inherits" | "owned by"
        | "parent index" | "parents" | "partition of" | "references" | "sequence" | "table" => {
            TextForm::Names(NameClasses::RELATION)
        }
        "arguments" | "attributes" | "base type" | "of type" | "signature" | "type" => {
            TextForm::TYPES
        }
        "clause" | "granted as" => TextForm::OWN_NAME,
        "operators" | "range" => any,
        "agginitval" | "aggminitval" | "comment" | "dictinitoption" | "ftoptions" | "ftserver"
        | "owner" | "srvfdw" | "srvtype" | "srvversion" | "typdefault" => return None,
        // These are named after the columns of many catalogs.
        _ if kind == Other && is_fact => any,
        "default" | "definition" | "expressions" | "generated" | "partition key" | "query" => {
            match kind {
                MaterializedView | Policy | Rule | Trigger | View => TextForm::Query,
                _ => TextForm::Expression,
            }
        }
        _ => return None,
    })
}

/// Whether a fact or note is a JSON array of SQL texts.
fn is_json(key: &str) -> bool {
    matches!(
        key,
        "arguments" | "attributes" | "expressions" | "inherits" | "operators" | "parents"
    )
}
