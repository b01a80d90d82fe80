//! The object that a report is about, as data.
//!
//! The subject follows renames, while the report's label stays as it was. A report without a
//! subject is never forgotten.

mod old_labels;

use serde::{Deserialize, Serialize};
use walbraid_schemas::ddl::{ChangeSubject, ObjectRename, ReportedName};

/// The way in which a label names an object of some kind.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum LabelForm {
    Schema,
    /// `schema.name`
    Qualified,
    /// `schema.name`, perhaps with the types of its arguments
    Routine,
    /// `schema.table.column`
    Column,
    /// `name on schema.table`
    Part,
    /// The identity that PostgreSQL prints
    Other,
}

/// Each form with its kinds.
const KINDS: [(LabelForm, &str); 6] = [
    (LabelForm::Schema, "schema,future"),
    (
        LabelForm::Qualified,
        "table,foreign table,view,materialized view,sequence,index,type,enum,domain,\
         composite type,collation,statistics,statistics object",
    ),
    (LabelForm::Routine, "function,procedure,routine,aggregate"),
    (
        LabelForm::Column,
        "column,table column,view column,default,identity",
    ),
    (
        LabelForm::Part,
        "constraint,table constraint,domain constraint,foreign key,trigger,rule,policy",
    ),
    (
        LabelForm::Other,
        "access method,cast,conversion,event trigger,extension,foreign-data wrapper,language,\
         operator,operator class,operator family,server,text search configuration,\
         text search dictionary,text search parser,text search template,transform,user mapping",
    ),
];

/// The kinds that concern only writers, or the speed of a query.
const WITHOUT_ANSWERS: &str = "future,sequence,index,statistics,statistics object,default,identity,\
    constraint,table constraint,domain constraint,foreign key,trigger,rule,event trigger";

/// The catalog in which a subject, or the object that it is part of, has its name.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum SubjectClass {
    Schema,
    /// A relation, type, collation or statistics object.
    Object,
    Routine,
    /// Its existence is not looked up.
    Other,
}

/// The value of the column `subject`. Names have no quotes.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub struct ReportSubject {
    pub(super) class: SubjectClass,
    /// Such as `table` or `trigger`.
    pub(super) kind: String,
    pub(super) schema: String,
    /// The name of the object, or of the one that it is part of. It is empty for a schema.
    pub(super) name: String,
    /// The name of a part, or the types of a routine's arguments.
    pub(super) part: Option<String>,
    /// The report is only about the object's privileges or comment.
    pub(super) is_aspect: bool,
}

pub(super) fn unquote(name: &str) -> String {
    name.replace('"', "")
}

/// Makes the spellings of argument types alike.
fn shorten_types(types: &str) -> String {
    unquote(types).replace("pg_catalog.", "").replace(' ', "")
}

impl ReportSubject {
    /// `None` for a kind that cannot be looked up, and for an incomplete name.
    pub fn from_name(reported: &ReportedName) -> Option<Self> {
        let kind = reported.kind.as_str();
        let mut schema = unquote(&reported.schema);
        let mut name = unquote(&reported.name);
        let mut forms = KINDS.iter();
        let form = forms.find(|(_, all)| all.split(',').any(|one| one == kind));
        let class = match form?.0 {
            LabelForm::Schema if !schema.is_empty() => SubjectClass::Schema,
            _ if name.is_empty() => return None,
            LabelForm::Routine => SubjectClass::Routine,
            LabelForm::Other => SubjectClass::Other,
            _ => SubjectClass::Object,
        };
        if class == SubjectClass::Other && !schema.is_empty() {
            name = format!("{}.{name}", std::mem::take(&mut schema));
        }
        let types = reported.arguments.as_deref().map(shorten_types);
        Some(Self {
            class,
            kind: kind.to_owned(),
            schema,
            name,
            part: reported.part.as_deref().map(unquote).or(types),
            is_aspect: reported.is_aspect,
        })
    }

    /// The schema and name of a table or type. They have no quotes, not even those of their own.
    pub fn find_row_type(&self) -> Option<(&str, &str)> {
        matches!(self.kind.as_str(), "table" | "type").then_some((&self.schema, &self.name))
    }

    /// The schema and name, without quotes.
    pub fn split_name(&self) -> (&str, &str) {
        (&self.schema, &self.name)
    }

    /// Whether a query can give another result if the object differs.
    pub(super) fn affects_answers(&self) -> bool {
        !self.is_aspect && !WITHOUT_ANSWERS.split(',').any(|kind| kind == self.kind)
    }

    /// Whether both are known to be the same object, or parts of it.
    pub fn has_same_whole(&self, other: &Self) -> bool {
        (self.class, &self.schema, &self.name) == (other.class, &other.schema, &other.name)
    }

    /// The same object, in a report about its privileges or comment.
    #[must_use]
    pub fn to_aspect(&self) -> Self {
        Self {
            is_aspect: true,
            ..self.clone()
        }
    }

    /// Whether the two are known to be different objects, and no parts of the same one.
    pub fn is_apart_from(&self, other: &Self) -> bool {
        // An index, a sequence and a statistics object do not name their table.
        let names_whole = |one: &Self| {
            matches!(one.class, SubjectClass::Object | SubjectClass::Routine)
                && !matches!(
                    one.kind.as_str(),
                    "index" | "sequence" | "statistics" | "statistics object"
                )
        };
        names_whole(self)
            && names_whole(other)
            && (self.schema != other.schema || self.name != other.name)
    }

    /// The object's kind and name, for a message.
    pub(super) fn to_label(&self) -> String {
        let (kind, schema, name) = (&self.kind, &self.schema, &self.name);
        match (self.class, &self.part) {
            (SubjectClass::Schema, None) => format!("schema {schema}"),
            (SubjectClass::Schema, Some(part)) => format!("{kind} {part} in schema {schema}"),
            (SubjectClass::Object, Some(part)) => format!("{kind} {part} on {schema}.{name}"),
            (SubjectClass::Other, _) => format!("{kind} {name}"),
            _ => format!("{kind} {schema}.{name}"),
        }
    }

    /// Whether this is the object of a command, or a part of it, under the given name.
    fn belongs_to(&self, changed: &ChangeSubject, schema: &str, name: &str) -> bool {
        let has_name = self.schema == unquote(schema) && self.name == unquote(name);
        match (self.class, &changed.arguments) {
            _ if changed.kind == "SCHEMA" => self.schema == unquote(name),
            (SubjectClass::Routine, Some(types)) => {
                has_name && (self.part.as_ref()).is_none_or(|own| *own == shorten_types(types))
            }
            (SubjectClass::Object, None) => has_name,
            (SubjectClass::Other, _) => {
                self.kind.eq_ignore_ascii_case(&changed.kind) && self.name == unquote(name)
            }
            _ => false,
        }
    }

    /// Whether this is the part of `changed` that has this SQL keyword and name.
    fn is_part(&self, changed: &ChangeSubject, keyword: &str, part: &str) -> bool {
        let keyword = keyword.to_lowercase();
        let is_kind = match self.kind.as_str() {
            "default" | "identity" if keyword == "column" => true,
            "foreign key" => keyword == "constraint",
            kind => kind.split(' ').any(|word| word == keyword),
        };
        is_kind
            && match &self.part {
                Some(own) => {
                    *own == unquote(part)
                        && self.belongs_to(changed, &changed.schema, &changed.name)
                }
                // An index has a name of its own in its table's schema.
                None => self.belongs_to(changed, &changed.schema, part),
            }
    }

    /// Whether the command dropped it on the publisher.
    pub(super) fn is_dropped_with(&self, changed: &ChangeSubject) -> bool {
        changed
            .drops
            .iter()
            .any(|one| match (&one.part, &one.identity) {
                (Some(part), _) => self.is_part(changed, &one.kind, part),
                (None, Some(identity)) if self.class == SubjectClass::Other => {
                    self.name == unquote(identity)
                }
                (None, _) => self.belongs_to(changed, &changed.schema, &changed.name),
            })
    }

    /// The subject after the command, if that has renamed it.
    pub(super) fn rename(&self, changed: &ChangeSubject) -> Option<Self> {
        let follow = |one: &ObjectRename| {
            let mut new = self.clone();
            match &one.schema {
                Some(schema) if !self.belongs_to(changed, schema, &one.from) => return None,
                Some(_) if changed.kind == "SCHEMA" => new.schema = unquote(&changed.name),
                Some(_) => (new.schema, new.name) = (unquote(&changed.schema), unquote(&one.to)),
                None if !self.is_part(changed, &one.kind, &one.from) => return None,
                None if self.part.is_some() => new.part = Some(unquote(&one.to)),
                None => new.name = unquote(&one.to),
            }
            Some(new)
        };
        changed.renames.iter().find_map(follow)
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::ddl::ObjectDrop;

    use super::*;

    #[test]
    fn a_label_has_a_subject_only_if_it_has_one_reading() {
        for (label, expected) in [
            ("table s.t", Some("table|s|t|")),
            (
                "the grants on materialized view \"S 1\".v",
                Some("materialized view|S 1|v|"),
            ),
            ("the owner of table s.t", Some("table|s|t|")),
            ("column s.t.c", Some("column|s|t|c")),
            ("the comment on column c of table s.t", Some("column|s|t|c")),
            ("trigger g ON s.t", Some("trigger|s|t|g")),
            (
                "domain constraint k ON DOMAIN s.d",
                Some("domain constraint|s|d|k"),
            ),
            (
                "function s.f(pg_catalog.text, s.e)",
                Some("function|s|f|text,s.e"),
            ),
            (
                "future tables of app in schema s",
                Some("future|s||tables of app"),
            ),
            (
                "operator class s.c USING btree",
                Some("operator class||s.c USING btree|"),
            ),
            ("table s.a.b", None),
            ("aggregate s.", None),
            ("table s.t and others", None),
            ("rule a on b on s.t", None),
            ("default privileges FOR ROLE a.b.c ON TABLES", None),
            ("unknown objects", None),
            ("table", None),
        ] {
            let found = ReportSubject::from_old_label(label).map(|one| {
                [one.kind, one.schema, one.name, one.part.unwrap_or_default()].join("|")
            });
            assert_eq!(found.as_deref(), expected, "{label}");
        }
    }

    #[test]
    fn only_another_named_object_is_apart_from_a_table() {
        let table = ReportSubject::from_old_label("table s.t").unwrap();
        for (label, expected) in [
            ("table s.u", true),
            ("column other.t.c", true),
            ("default s.t.c", false),
            ("trigger g ON s.t", false),
            ("index s.i", false),
            ("schema s", false),
        ] {
            let other = ReportSubject::from_old_label(label).unwrap();
            assert_eq!(table.is_apart_from(&other), expected, "{label}");
        }
    }

    #[test]
    fn any_label_is_read_without_a_panic() {
        let words = [
            "table", "rule", "function", "the", " ", " on ", " of ", ".", "(", ")", "é\"",
        ];
        let mut seed = 60_u64;
        for _ in 0..20_000 {
            let label = String::from_iter((0..8).map(|_| {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                words[(seed >> 33) as usize % words.len()]
            }));
            if let Some(subject) = ReportSubject::from_old_label(&label) {
                assert!(label.replace('"', "").contains(&subject.name), "{label}");
            }
        }
    }

    #[test]
    fn a_drop_takes_only_its_object_and_the_parts_of_that() {
        let make_drop = |kind: &str, part: Option<&str>| {
            let (mut changed, mut dropped) = (ChangeSubject::default(), ObjectDrop::default());
            (changed.kind, changed.schema, changed.name) = ("TABLE".into(), "s".into(), "t".into());
            (dropped.kind, dropped.part) = (kind.to_owned(), part.map(str::to_owned));
            changed.drops.push(dropped);
            changed
        };
        let drops = [("TABLE", None), ("COLUMN", Some("c")), ("INDEX", Some("i"))];
        for (label, expected) in [
            ("table s.t", [true, false, false]),
            ("default s.t.c", [true, true, false]),
            ("trigger c ON s.t", [true, false, false]),
            ("index s.i", [false, false, true]),
            ("function s.t()", [false, false, false]),
            ("table other.t", [false, false, false]),
        ] {
            let subject = ReportSubject::from_old_label(label).unwrap();
            let found = drops.map(|(kind, part)| subject.is_dropped_with(&make_drop(kind, part)));
            assert_eq!(found, expected, "{label}");
        }
    }

    #[test]
    fn a_name_gives_the_subject_that_an_earlier_release_stored() {
        for (label, [kind, schema, name], part, arguments) in [
            ("table s.t", ["table", "s", "t"], None, None),
            ("schema s", ["schema", "s", ""], None, None),
            ("extension e", ["extension", "", "e"], None, None),
            ("conversion s.c", ["conversion", "s", "c"], None, None),
            ("index i of table s.t", ["index", "s", "t"], Some("i"), None),
            (
                "function s.f(text)",
                ["function", "s", "f"],
                None,
                Some("pg_catalog.\"text\""),
            ),
            (
                "future types of a in schema s",
                ["future", "s", ""],
                Some("types of a"),
                None,
            ),
            (
                "future types of a",
                ["future", "", ""],
                Some("types of a"),
                None,
            ),
            ("aggregate s.", ["aggregate", "s", ""], None, None),
        ] {
            let mut name = ReportedName::new(kind, schema, name);
            name.part = part.map(str::to_owned);
            name.arguments = arguments.map(str::to_owned);
            let expected = ReportSubject::from_old_label(label);
            assert_eq!(ReportSubject::from_name(&name), expected, "{label}");
        }
    }
}
