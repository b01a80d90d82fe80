//! Decides whether a described object may be created or changed on the subscriber.

use std::collections::BTreeMap;

use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription};
use walbraid_schemas::sql::quote::{identifier, literal};
use walbraid_schemas::{Stop, StopKind};

use super::{CommandPlan, CommandPlanner, is_own_schema, label_subject};
use crate::object::{CatalogObject, CatalogSchema, ObjectKind};
use crate::plan::statements;
use crate::translation::TranslationDoubt;

/// The remedy for code that would run as the apply role.
pub const TRUST_HINT: &str = "If the owner may do whatever the role in subscriber.url can, add it \
    to \"ddl.trusted_roles\", and restart the consumer. See `walbraid help schema-changes`.";

/// Whether the subject's expressions, apart from policies, run while rows are applied.
pub(super) fn has_row_code(subject: &ChangeSubject) -> bool {
    !matches!(&*subject.kind, "VIEW" | "MATERIALIZED VIEW" | "ROUTINE")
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
        let id = &new.id;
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
        if new.kind().is_code() || !has_row_code(subject) {
            return Ok(true);
        }
        let untrusted = self.find_untrusted_owner(subject, &description.calls);
        let reason = match untrusted {
            _ if names.any(is_own) => "it refers to a schema of walbraid".to_owned(),
            Some(owner) => format!(
                "it calls {}, and role {owner} is not in ddl.trusted_roles",
                description.calls.join(", ")
            ),
            None => return Ok(true),
        };
        if stops_stream(new.kind()) {
            let message = format!("{id} is not replicated, because {reason}");
            let mut detail =
                "Its expressions would run with the privileges of the apply role.".to_owned();
            if let Some(sql) = show_definition(subject, new) {
                detail += &format!(" It is defined as: {sql};");
            }
            let stop = Stop::new(StopKind::SubscriberShape, message).detail(detail);
            return Err(stop.hint(TRUST_HINT));
        }
        match untrusted {
            Some(_) => plan.untrusted_reports.push((id.into(), reason)),
            None => plan.report(id, reason),
        }
        Ok(false)
    }

    /// The untrusted role that decides what these calls of the subject do, if there is one.
    fn find_untrusted_owner<'b>(
        &'b self,
        subject: &'b ChangeSubject,
        calls: &[String],
    ) -> Option<&'b String> {
        calls.first()?;
        // The subscriber may not have the routines that come with the command yet.
        let mut routines = self.subjects().filter(|one| one.kind == "ROUTINE");
        let untrusted = Some(subject).filter(|one| !self.trusts(one));
        let untrusted = untrusted.or_else(|| routines.find(|one| !self.trusts(one)));
        (untrusted.map(|one| &one.owner))
            .or_else(|| calls.iter().find_map(|name| self.untrusted_calls.get(name)))
    }

    /// Whether the subscriber's view or routine `old` may be changed for the subject. One that
    /// belongs to a third role is that role's own, and its users must not get the subject's code.
    pub(super) fn may_replace(
        &self,
        subject: &ChangeSubject,
        new: &CatalogObject,
        old: &CatalogObject,
    ) -> Result<bool, Stop> {
        let entries = self.change.list_access().iter();
        let own = entries.filter(|one| one.subject.is_same(subject));
        let mut former = own.flat_map(|one| &one.rules).flat_map(|one| &one.former);
        if has_row_code(subject)
            || new.parent.is_some()
            || self.trusts(subject)
            || new.owner() == old.owner()
            || former.any(|rules| identifier(&rules.owner) == old.owner())
        {
            return Ok(true);
        } else if subject.is_needed && new.is_defined_as(old) {
            return Ok(false);
        }
        let (name, owner) = (statements::reference(old), new.owner());
        let hint = format!(
            "If it is the publisher's, run `ALTER {name} OWNER TO {owner}` on the subscriber. \
             Otherwise rename or drop the subscriber's own."
        );
        Err(occupied(subject, &format!("belongs to role {}", old.owner())).hint(hint))
    }

    /// Fails unless `old`, which has the name of the new object, may stand for it.
    pub(super) fn adopt(
        &self,
        subject: &ChangeSubject,
        described: &[(&ObjectDescription, CatalogObject)],
        (new, old): (&CatalogObject, &CatalogObject),
        target: &CatalogSchema,
        plan: &mut CommandPlan,
    ) -> Result<(), Stop> {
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
        if is_other {
            return Err(occupied(subject, "has another definition"));
        }
        Ok(())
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

pub(super) fn occupied(subject: &ChangeSubject, state: &str) -> Stop {
    let object = label_subject(subject);
    let message = format!("cannot create {object}: the subscriber has one, which {state}");
    let exclusion = match subject.is_table() {
        true => " To keep it and not replicate it, list it in \"consumer.exclude_tables\".",
        false => "",
    };
    Stop::new(StopKind::SubscriberShape, message)
        .hint(format!("Rename or drop the subscriber's own.{exclusion}"))
}
