//! Formats a schema change: its command, and what happened to each object.

use serde_json::json;
use walbraid_admin::text::printable;
use walbraid_catalog::label_subject;
use walbraid_schemas::ddl::{
    AccessChange, ChangeSubject, DescriptionReason, ObjectDescription, PublicationMove,
    SchemaChange,
};

use crate::args::Tail;

/// `None` for a change that only announces rows, or that `--table` does not select.
pub(super) fn render(change: &SchemaChange, options: &Tail) -> Option<String> {
    let shows_all = options.tables.is_empty();
    let is_selected = |subject: &&ChangeSubject| {
        let mut patterns = options.tables.iter();
        let is_named = patterns.any(|one| one.matches_table(&subject.schema, &subject.name));
        !subject.is_needed && (shows_all || subject.is_table() && is_named)
    };
    let subjects = change.subjects.iter().filter(is_selected);
    let mut subjects = Vec::from_iter(subjects.map(|one| (one, list_effects(one))));
    for access in change.list_access() {
        let effects = list_access_effects(access);
        match (subjects.iter_mut()).find(|(one, _)| one.is_same(&access.subject)) {
            Some((_, all)) => all.extend(effects),
            None if effects.is_empty() || !is_selected(&&access.subject) => {}
            None => subjects.push((&access.subject, effects)),
        }
    }
    let reports = (change.reports.iter()).filter(|one| shows_all && !one.is_described);
    let reports = Vec::from_iter(reports.map(|report| &report.object));
    if subjects.is_empty() && reports.is_empty() && change.loss.is_none() {
        return None;
    }
    if options.json {
        let object = |(subject, effects): &(&ChangeSubject, Vec<String>)| {
            json!({
                "kind": subject.kind.to_lowercase(),
                "schema": subject.schema,
                "name": subject.name,
                "effects": effects,
            })
        };
        return Some(format!(
            r#"{{"operation":"ddl","command":{},"objects":{},"not_replicated":{},"loss":{}}}"#,
            json!(change.tag),
            json!(Vec::from_iter(subjects.iter().map(object))),
            json!(reports),
            json!(change.loss)
        ));
    }
    let mut lines = vec![format!("  DDL {}", change.tag)];
    for (subject, effects) in subjects {
        let effects = effects.join("; ");
        lines.push(format!("    {}: {effects}", label_subject(subject)));
    }
    lines.extend((reports.iter()).map(|object| format!("    {object}: not replicated")));
    lines.extend((change.loss.iter()).map(|why| format!("    changes may be missing: {why}")));
    Some(lines.iter().map(|line| printable(line) + "\n").collect())
}

fn list_effects(subject: &ChangeSubject) -> Vec<String> {
    let mut effects = Vec::new();
    effects.extend(subject.is_new.then(|| "created".to_owned()));
    effects.extend(subject.moves.map(|moves| match moves {
        PublicationMove::Joins => "joins the publication".to_owned(),
        _ => "leaves the publication".to_owned(),
    }));
    effects.extend(subject.drops.iter().map(|one| match &one.part {
        Some(part) => format!("drop {} {part}", one.kind.to_lowercase()),
        None => "dropped".to_owned(),
    }));
    effects.extend(subject.renames.iter().map(|one| match &one.schema {
        Some(schema) if !schema.is_empty() => format!("renamed from {schema}.{}", one.from),
        Some(_) => format!("renamed from {}", one.from),
        None => format!(
            "rename {} {} to {}",
            one.kind.to_lowercase(),
            one.from,
            one.to
        ),
    }));
    effects.extend((subject.objects.iter()).filter_map(|one| describe_object(subject, one)));
    effects.extend(subject.checksum.as_ref().map(|_| "rewritten".to_owned()));
    effects
}

fn list_access_effects(access: &AccessChange) -> Vec<String> {
    let mut rules = access.rules.iter();
    let changes_rules = rules.any(|one| one.former.is_some() && one.is_changed());
    let changes_comments = access.comments.iter().any(|one| one.is_changed);
    let effects = [
        changes_rules.then(|| "alter access rules".to_owned()),
        changes_comments.then(|| "alter comments".to_owned()),
    ];
    effects.into_iter().flatten().collect()
}

fn describe_object(subject: &ChangeSubject, object: &ObjectDescription) -> Option<String> {
    let verb = match object.reason {
        DescriptionReason::New => "add",
        DescriptionReason::Changed => "alter",
        _ => return None,
    };
    if object.parent.is_none() {
        return (!subject.is_new).then(|| "altered".to_owned());
    }
    let name = object.notes.get("local").unwrap_or(&object.name);
    let mut text = format!("{verb} {} {}", object.kind, name.replace('"', ""));
    if let Some(detail) = ["type", "definition"]
        .iter()
        .find_map(|one| object.facts.get(*one))
    {
        text += &format!(" ({detail})");
    }
    Some(text)
}
