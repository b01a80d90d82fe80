//! Keeps a stream from changing an object that another stream uses in an unmapped schema.
//!
//! Two publishers can each have a function or type of the same name there, but the subscriber has
//! only one. An equal definition is adopted. Another one stops the stream, because a later table
//! would use the wrong object. So does the rename of the schema. Another view, a drop and the
//! rename of one object are reported.

use std::sync::LazyLock;

use walbraid_catalog::{CatalogObject, CatalogSchema, former_name, label_subject};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::mentions::expand_mentions;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;

use super::{StreamBoundary, build_report, is_schema};
use crate::ddl::context::DdlContext;
use crate::ddl::describe::describe_subjects;
use crate::ddl::table_sync::CopyLedger;

static USERS: LazyLock<String> =
    LazyLock::new(|| expand_mentions(include_str!("common_objects.sql")));

const SHARING: &str = "The streams share each schema that has no entry in \"subscriber.schemas\"";

const REMEDY: &str = "If the change suits all streams, make it on the subscriber yourself. \
    Otherwise set this stream up again, after you have given the schema an entry in \
    \"subscriber.schemas\" or renamed it on the publisher.";

/// Why an object of the subscriber is not one stream's to change.
enum ObjectClaim {
    /// Another stream depends on it. The text is a phrase for that stream.
    Used(String),
    /// No stream depends on it yet, but it was there before this stream created or first needed it.
    Possible,
}

impl StreamBoundary {
    /// Removes from the change the objects that other streams use, or fails.
    pub(in crate::ddl) async fn protect_common_objects(
        &self,
        (session, context): (&Session, &DdlContext),
        copies: &mut CopyLedger,
        change: &mut SchemaChange,
    ) -> Result<(), Failure> {
        if self.map.is_empty() && self.foreign.is_empty() {
            return Ok(());
        }
        let mut common = Vec::new();
        for (at, subject) in change.subjects.iter().enumerate() {
            let claim = self.find_claim(session, context, copies, subject).await?;
            common.extend(claim.map(|claim| (at, claim)));
        }
        if common.is_empty() {
            return Ok(());
        }
        let quoting = |value: &str| format!("SET LOCAL quote_all_identifiers = {value}");
        let settings = format!("{}; SET LOCAL TimeZone = UTC", quoting("on"));
        session.batch_execute(&settings).await?;
        let present = describe_subjects(session, change, &[]).await?;
        let settings = format!("{}; SET LOCAL TimeZone TO DEFAULT", quoting("off"));
        session.batch_execute(&settings).await?;

        for (at, claim) in common.iter().rev() {
            let subject = &change.subjects[*at];
            let differs = !subject.objects.iter().all(|one| is_present(one, &present));
            let reason = match claim {
                ObjectClaim::Used(user) => {
                    format!("{user} uses the subscriber's object of that name")
                }
                ObjectClaim::Possible if differs => {
                    "the subscriber's object of that name may be another stream's".to_owned()
                }
                ObjectClaim::Possible => continue,
            };
            let subject = change.subjects.remove(*at);
            if !differs && subject.drops.is_empty() && subject.renames.is_empty() {
                continue;
            }
            let object = label_subject(&subject);
            if is_schema(&subject) {
                return Err(refuse_rename(&subject, &reason));
            }
            if differs && !matches!(subject.kind.as_str(), "VIEW" | "MATERIALIZED VIEW") {
                let message = format!("cannot change {object}, because {reason}");
                let stop = Stop::new(StopKind::SubscriberShape, message).hint(REMEDY);
                let detail = format!("{SHARING}, and the publisher has another definition.");
                return Err(Failure::Definite(stop.detail(detail)));
            }
            if let Some(access) = &mut change.access {
                access.retain(|entry| !entry.subject.is_same(&subject));
            }
            let reason = format!("{reason}; give the schema an entry in subscriber.schemas");
            change.reports.push(build_report(&subject, reason));
        }
        Ok(())
    }

    /// Another stream's claim to the subject, if that is in an unmapped schema.
    async fn find_claim(
        &self,
        session: &Session,
        context: &DdlContext,
        copies: &mut CopyLedger,
        subject: &ChangeSubject,
    ) -> Result<Option<ObjectClaim>, Failure> {
        let name = match former_name(subject) {
            Some(former) if is_schema(subject) => TableName::new(former.name.clone(), former.name),
            Some(former) => former,
            None if is_schema(subject) => return Ok(None),
            None => subject.table_name(),
        };
        if subject.is_table() || self.map.find_source(&name.schema).is_some() {
            return Ok(None);
        }
        let (kind, arguments) = (&subject.kind, &subject.arguments);
        let (targets, sources): (Vec<_>, Vec<_>) = self.former_names.iter().cloned().unzip();
        let rows = session
            .query(
                USERS.as_str(),
                &[
                    kind,
                    &name.schema,
                    &name.name,
                    arguments,
                    &targets,
                    &sources,
                ],
            )
            .await?;
        let (mut tables, mut is_unused) = (Vec::new(), !rows.is_empty());
        for row in rows {
            let (schema, table): (&str, Option<&str>) = (row.try_get(0)?, row.try_get(1)?);
            if let Some(stream) = self.foreign.get(schema) {
                let user = format!("stream \"{stream}\" in schema {schema}");
                return Ok(Some(ObjectClaim::Used(user)));
            }
            is_unused &= table.is_none() && self.map.find_source(schema).is_none();
            tables.extend(table.map(|table| TableName::new(schema, table)));
        }
        if !tables.is_empty() {
            let writers = copies.read_writers(session).await?;
            let mut shared = writers
                .list_replicated(&context.config.replication)
                .into_iter();
            if let Some((table, _)) = shared.find(|(table, _)| tables.contains(table)) {
                let user = format!("table {table} of another stream");
                return Ok(Some(ObjectClaim::Used(user)));
            }
        }
        // The planner gives a needed routine this publisher's definition, but not a needed type.
        let is_adopted = subject.is_needed && matches!(&**kind, "TYPE" | "DOMAIN" | "COLLATION");
        Ok((is_unused && (subject.is_new || is_adopted)).then_some(ObjectClaim::Possible))
    }
}

fn refuse_rename(schema: &ChangeSubject, reason: &str) -> Failure {
    let former = former_name(schema).map(|one| one.name).unwrap_or_default();
    let message = format!(
        "cannot rename schema \"{former}\" to \"{}\", because {reason}",
        schema.name
    );
    let stop = Stop::new(StopKind::SubscriberShape, message).hint(REMEDY);
    Failure::Definite(stop.detail(format!("{SHARING}.")))
}

/// Whether the subscriber has the object with this definition, whoever owns it.
fn is_present(described: &ObjectDescription, present: &CatalogSchema) -> bool {
    let names = (&*described.kind, &*described.schema, &*described.name);
    let new = CatalogObject::from_row(names, described.facts.clone(), described.notes.clone());
    new.is_none_or(|new| {
        present
            .get(&new.id)
            .is_some_and(|old| new.is_defined_as(old))
    })
}
