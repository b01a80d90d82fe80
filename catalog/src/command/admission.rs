//! Decides whether a described object may be created or changed on the subscriber.

use std::collections::BTreeMap;

use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription};
use walbraid_schemas::sql::quote::literal;
use walbraid_schemas::{Stop, StopKind};

use super::{CommandPlan, CommandPlanner, is_own_schema, label_subject};
use crate::object::{CatalogObject, CatalogSchema, ObjectKind};
use crate::plan::statements;
use crate::translation::TranslationDoubt;

/// Whether the object is code, which would run with the privileges of the apply role or a reader.
pub(super) fn is_code(kind: ObjectKind) -> bool {
    use ObjectKind::{Extension, MaterializedView, Policy, Routine, Trigger, View};
    matches!(
        kind,
        Extension | MaterializedView | Policy | Routine | Trigger | View
    )
}

/// Whether rows cannot be replicated without an object of this kind.
fn stops_stream(kind: ObjectKind) -> bool {
    use ObjectKind::{Column, Default, Domain, Table};
    matches!(kind, Column | Default | Domain | Table)
}

impl CommandPlanner<'_> {
    /// Whether the object may be carried. If not, it is reported, or the stream stops.
    pub(super) fn admits(
        &self,
        subject: &ChangeSubject,
        (description, new): (&ObjectDescription, &CatalogObject),
        plan: &mut CommandPlan,
    ) -> Result<bool, Stop> {
        let (id, owner) = (&new.id, &subject.owner);
        let mut names = new.facts.values().flat_map(|fact| {
            let qualifiers = fact.split("\".").filter_map(|one| one.rsplit_once('"'));
            qualifiers.take(fact.matches("\".").count())
        });
        let is_own = |(_, name): (&str, &str)| {
            is_own_schema(name.trim_end_matches('\\')) && name.starts_with("walbraid")
        };
        if let Some(doubt) = new.translation_doubt() {
            if stops_stream(new.kind()) {
                return Err(refuse_untranslated(subject, new, &doubt));
            }
            plan.report(id, doubt.to_string());
            return Ok(false);
        }
        let reason = match description.calls.as_slice() {
            _ if !is_code(new.kind()) && names.any(is_own) => {
                "it refers to a schema of walbraid".to_owned()
            }
            _ if self.trusts(subject) => return Ok(true),
            [] if !is_code(new.kind()) => return Ok(true),
            [] => format!("its owner {owner} is not in ddl.trusted_roles"),
            calls => format!(
                "it calls {}, and its owner {owner} is not in ddl.trusted_roles",
                calls.join(", ")
            ),
        };
        if stops_stream(new.kind()) {
            let message = format!("{id} is not replicated, because {reason}");
            let mut detail =
                "Its expressions would run with the privileges of the apply role.".to_owned();
            if let Some(sql) = show_definition(subject, new) {
                detail += &format!(" It is defined as: {sql};");
            }
            return Err(Stop::new(StopKind::SubscriberShape, message)
                .detail(detail)
                .hint(
                    "Make the change on the subscriber yourself, or add the owner to \
                     \"ddl.trusted_roles\".",
                ));
        }
        plan.report(id, reason);
        Ok(false)
    }

    /// Whether `old`, which has the name of the new object, may stand for it.
    pub(super) fn adopts(
        &self,
        subject: &ChangeSubject,
        described: &[(&ObjectDescription, CatalogObject)],
        (new, old): (&CatalogObject, &CatalogObject),
        target: &CatalogSchema,
        plan: &mut CommandPlan,
    ) -> Result<bool, Stop> {
        let differs = |fact: &str| new.fact(fact) != old.fact(fact);
        let is_other = match new.kind() {
            ObjectKind::Table => {
                let wanted = described.iter().map(|(_, object)| object);
                let present = target.objects.values();
                let select = format!("SELECT FROM {} LIMIT 1", new.id.name);
                plan.guards.push((select, occupied(subject, "has rows")));
                column_types(wanted, new) != column_types(present, new)
            }
            ObjectKind::Schema if !self.trusts(subject) && differs("owner") => {
                let select = format!(
                    "SELECT FROM pg_depend WHERE refclassid = 'pg_namespace'::regclass \
                     AND refobjid = to_regnamespace({})",
                    literal(&new.id.name)
                );
                plan.guards
                    .push((select, occupied(subject, "is not empty")));
                false
            }
            _ => ["definition", "query", "labels", "attributes", "base type"]
                .into_iter()
                .any(differs),
        };
        if is_other && is_code(new.kind()) {
            let reason = "the subscriber has another one of that name".to_owned();
            plan.report(&new.id, reason);
        } else if is_other {
            return Err(occupied(subject, "has another definition"));
        }
        Ok(!is_other)
    }
}

fn refuse_untranslated(
    subject: &ChangeSubject,
    object: &CatalogObject,
    doubt: &TranslationDoubt,
) -> Stop {
    let message = format!("{} is not replicated, because {doubt}", object.id);
    let hint = "Make the change on the subscriber yourself, with the right schema for each name.";
    let mut stop = Stop::new(StopKind::SubscriberShape, message).hint(hint);
    stop.detail = show_definition(subject, object)
        .map(|sql| format!("Apart from that schema, it is defined as: {sql};"));
    stop
}

/// The SQL that someone needs to create the object by hand.
fn show_definition(subject: &ChangeSubject, object: &CatalogObject) -> Option<String> {
    match object.kind() {
        ObjectKind::Column => {
            let mut parts = subject.objects.iter();
            let default = parts
                .find(|one| one.kind == ObjectKind::Default.name() && one.name == object.id.name)
                .and_then(|one| one.facts.get("definition"));
            let default = default.map_or(String::new(), |sql| format!(" DEFAULT {sql}"));
            Some(statements::define_column(object) + &default)
        }
        _ => statements::create(object),
    }
}

fn column_types<'a>(
    objects: impl Iterator<Item = &'a CatalogObject>,
    table: &CatalogObject,
) -> BTreeMap<&'a str, Option<&'a str>> {
    objects
        .filter(|one| one.kind() == ObjectKind::Column && one.parent.as_ref() == Some(&table.id))
        .map(|column| (column.note("local"), column.fact("type")))
        .collect()
}

fn occupied(subject: &ChangeSubject, state: &str) -> Stop {
    let object = label_subject(subject);
    let message = format!("cannot create {object}: the subscriber has one, which {state}");
    let exclusion = match subject.is_table() {
        true => " To keep it and not replicate it, list it in \"consumer.exclude_tables\".",
        false => "",
    };
    Stop::new(StopKind::SubscriberShape, message)
        .hint(format!("Rename or drop the subscriber's own.{exclusion}"))
}
