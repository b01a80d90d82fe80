//! Keeps a stream from changing an object that another stream uses in an unmapped schema.
//!
//! Two publishers can each have a function or type of the same name there, but the subscriber has
//! only one. An equal definition is adopted. Another one stops the stream, because a later table
//! would use the wrong object. Another view, a drop and a rename alone are reported.

use walbraid_catalog::{CatalogObject, CatalogSchema, former_name, label_subject};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;

use super::{StreamBoundary, build_report};
use crate::ddl::context::DdlContext;
use crate::ddl::copies::CopyLedger;
use crate::ddl::describe::describe_subjects;

const USERS: &str = include_str!("common_objects.sql");

const REMEDY: &str = "If the change suits all streams, make it on the subscriber yourself, and \
    restart the consumer. Otherwise set this stream up again, after you have given the schema an \
    entry in \"subscriber.schemas\" or renamed it on the publisher.";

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
            let user = self.find_user(session, context, copies, subject).await?;
            common.extend(user.map(|user| (at, user)));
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

        for (at, user) in common.iter().rev() {
            let subject = change.subjects.remove(*at);
            let differs = !subject.objects.iter().all(|one| is_present(one, &present));
            if !differs && subject.drops.is_empty() && subject.renames.is_empty() {
                continue;
            }
            let object = label_subject(&subject);
            let reason = format!("{user} uses the subscriber's object of that name");
            if differs && !matches!(subject.kind.as_str(), "VIEW" | "MATERIALIZED VIEW") {
                let message = format!("cannot change {object}, because {reason}");
                let stop = Stop::new(StopKind::SubscriberShape, message).hint(REMEDY);
                return Err(Failure::Definite(stop.detail(
                    "The streams share each schema that has no entry in \"subscriber.schemas\", \
                     and the publisher has another definition.",
                )));
            }
            if let Some(access) = &mut change.access {
                access.retain(|entry| !is_same(&entry.subject, &subject));
            }
            let reason = format!("{reason}; give the schema an entry in subscriber.schemas");
            change.reports.push(build_report(object, reason));
        }
        Ok(())
    }

    /// A phrase for another stream that depends on the subject, if that is in an unmapped schema.
    async fn find_user(
        &self,
        session: &Session,
        context: &DdlContext,
        copies: &mut CopyLedger,
        subject: &ChangeSubject,
    ) -> Result<Option<String>, Failure> {
        let name = former_name(subject).unwrap_or_else(|| subject.table_name());
        if subject.is_table() || self.map.find_source(&name.schema).is_some() {
            return Ok(None);
        }
        let (kind, arguments) = (&subject.kind, &subject.arguments);
        let rows = session
            .query(USERS, &[kind, &name.schema, &name.name, arguments])
            .await?;
        let (mut other, mut tables) = (None, Vec::new());
        for row in rows {
            let (schema, table): (&str, Option<&str>) = (row.try_get(0)?, row.try_get(1)?);
            let stream = self.foreign.get(schema);
            other = other.or(stream.map(|one| format!("stream \"{one}\" in schema {schema}")));
            tables.extend(table.map(|table| TableName::new(schema, table)));
        }
        if other.is_none() && !tables.is_empty() {
            let writers = copies.read_writers(session, context).await?;
            let mut shared = writers.list_replicated(&context.options).into_iter();
            let found = shared.find(|(table, _)| tables.contains(table));
            other = found.map(|(table, _)| format!("table {table} of another stream"));
        }
        Ok(other)
    }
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

fn is_same(one: &ChangeSubject, other: &ChangeSubject) -> bool {
    (&one.kind, &one.arguments) == (&other.kind, &other.arguments)
        && one.table_name() == other.table_name()
}
