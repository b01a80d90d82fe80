//! Translates a schema change. That cannot fail, because a record in the topic cannot be changed.

use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription, ReportedName, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;

use super::members::{NameClasses, NameMembership};
use super::scanner::TextForm;
use super::{FORMER_SCHEMA, NOT_EVALUATED, SchemaTranslator};
use crate::name::split_name;
use crate::object::ObjectKind;

impl SchemaTranslator {
    /// Translates every name in the change. A schema whose name a target has taken gets its
    /// stand-in. The caller decides about such subjects, and about extensions.
    pub fn translate_change(&self, change: OnPublisher<SchemaChange>) -> SchemaChange {
        let mut change = change.into_publisher_names();
        if self.map.is_empty() {
            return change;
        }
        // The subscriber may not have the subjects yet. A dropped one can be a member.
        let mut translator = self.clone();
        for subject in change.subjects.iter().filter(|one| !one.is_dropped()) {
            (translator.members).add_other(&subject.table_name(), classify_subject(subject));
        }
        for report in &mut change.reports {
            report.object = translator.translate_label(&report.object);
            if let Some(name) = &mut report.name {
                translator.translate_reported(name);
            }
        }
        let holders = change.access.iter_mut().flatten();
        for subject in (change.subjects.iter_mut()).chain(holders.map(|one| &mut one.subject)) {
            if subject.kind != "EXTENSION" {
                translator.translate_subject(subject);
            }
        }
        change
    }

    fn translate_subject(&self, subject: &mut ChangeSubject) {
        let rename = |schema: &mut String| *schema = self.map.rename_schema(schema).into_owned();
        // Types are not overloaded, so the only doubt is a taken schema, which the text then shows.
        let translate = |sql: &mut String, form: TextForm| {
            *sql = self.start_scanner("").translate(sql, form);
        };
        rename(&mut subject.schema);
        if subject.kind == "SCHEMA" {
            rename(&mut subject.name);
        }
        for table in subject.target.iter_mut().chain(&mut subject.former_target) {
            rename(&mut table.schema);
        }
        for types in subject.arguments.iter_mut().chain(&mut subject.of_type) {
            translate(types, TextForm::TYPES);
        }
        for dropped in &mut subject.drops {
            match &mut dropped.identity {
                Some(identity) if dropped.kind == "CAST" => translate(identity, TextForm::TYPES),
                Some(identity) => translate(identity, TextForm::OWN_NAME),
                None => {}
            }
        }
        for renamed in (subject.renames.iter_mut()).chain(&mut subject.joining_rename) {
            renamed.schema.iter_mut().for_each(rename);
            if renamed.kind == "SCHEMA" {
                rename(&mut renamed.from);
                rename(&mut renamed.to);
            }
        }
        for object in &mut subject.objects {
            self.translate_description(object);
        }
    }

    fn translate_description(&self, object: &mut ObjectDescription) {
        // The planner skips a kind that it does not know.
        let Some(kind) = ObjectKind::named(&object.kind) else {
            return;
        };
        let names = (&mut object.schema, &mut object.name);
        self.translate_row(kind, names, &mut object.facts, &mut object.notes);
        let may_use_former = object.notes.contains_key(FORMER_SCHEMA) || !object.calls.is_empty();
        let has_domain_default = kind == ObjectKind::Domain && object.facts.contains_key("default");
        if (kind == ObjectKind::Default || has_domain_default) && may_use_former {
            (object.notes).insert(NOT_EVALUATED.to_owned(), "true".to_owned());
        }
    }

    fn translate_reported(&self, reported: &mut ReportedName) {
        let whole = TableName::new(reported.schema.as_str(), reported.name.as_str());
        if reported.schema.is_empty() {
            let form = if reported.kind == "cast" {
                TextForm::TYPES
            } else {
                TextForm::OWN_NAME
            };
            reported.name = self.start_scanner("").translate(&reported.name, form);
        } else if self.members.find(&whole, NameClasses::ANY) != NameMembership::Yes {
            reported.schema = self.map.rename_schema(&reported.schema).into_owned();
        }
        if let Some(types) = &mut reported.arguments {
            *types = self.start_scanner("").translate(types, TextForm::TYPES);
        }
    }

    /// Translates the object of a report, which is a text for people and has no quotes.
    fn translate_label(&self, label: &str) -> String {
        let (mut translated, mut rest) = (String::new(), label);
        while let Some(first) = rest.chars().next() {
            let starts_name = translated.ends_with([' ', '(', ',']);
            let mut mapped = self.map.pairs().flat_map(|(from, to)| [from, to]);
            let found = mapped.find_map(|schema| {
                let schema_label = schema.replace('"', "");
                let after = rest.strip_prefix(&schema_label).filter(|_| starts_name)?;
                let is_schema = match after.strip_prefix('.') {
                    Some(name) => !self.is_member(schema, name),
                    None => {
                        translated.ends_with("schema ")
                            && after.chars().next().is_none_or(|next| next == ' ')
                    }
                };
                is_schema.then(|| (self.map.rename_schema(schema).replace('"', ""), after))
            });
            let (text, after) =
                found.unwrap_or_else(|| (first.to_string(), &rest[first.len_utf8()..]));
            translated.push_str(&text);
            rest = after;
        }
        translated
    }

    /// Whether `text` begins with a name that only a member has in this schema.
    fn is_member(&self, schema: &str, text: &str) -> bool {
        split_name(text).is_some_and(|(name, _)| {
            let name = TableName::new(schema, name);
            self.members.find(&name, NameClasses::ANY) == NameMembership::Yes
        })
    }
}

/// The classes in which a subject has its name.
fn classify_subject(subject: &ChangeSubject) -> NameClasses {
    match subject.kind.as_str() {
        "TABLE" | "VIEW" | "MATERIALIZED VIEW" => NameClasses::RELATION.or(NameClasses::TYPE),
        "SEQUENCE" => NameClasses::RELATION,
        "TYPE" | "DOMAIN" => NameClasses::TYPE,
        "ROUTINE" => NameClasses::ROUTINE,
        "COLLATION" => NameClasses::COLLATION,
        _ => NameClasses::NONE,
    }
}
