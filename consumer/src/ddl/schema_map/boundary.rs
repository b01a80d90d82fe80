//! Keeps a translated schema change inside the schemas that are the stream's.
//!
//! A schema is *closed* to the stream if it is another stream's target, or if it stands for a
//! schema of the publisher whose name one of the stream's own targets has taken. A table there
//! stops the stream, and any other object is reported.

mod common_objects;

use std::collections::BTreeMap;

use walbraid_catalog::{ObjectLabel, former_name, label_subject};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, PublicationMove, ReportedName, SchemaChange};
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote::identifier;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::schema_maps::{self, describe_foreign_target};

use super::{build_report, has_schema, is_trusted};
use crate::ddl::context::DdlContext;
use crate::ddl::table_sync::CopyLedger;
use crate::table_sync::writers::written_by;

/// The owner of schema `$1`, and whether the schema holds an extension.
const SCHEMA_OWNER: &str = "
SELECT pg_get_userbyid(nspowner)::text, EXISTS (SELECT FROM pg_extension WHERE extnamespace = n.oid)
FROM pg_namespace n WHERE nspname = $1::text::name";

/// The schemas of the subscriber that are not the stream's.
pub(in crate::ddl) struct StreamBoundary {
    map: SchemaMap,
    /// The targets of other streams, each with that stream's name.
    foreign: BTreeMap<String, String>,
    /// Each target of a stream, with each of that stream's sources.
    former_names: Vec<(String, String)>,
}

impl StreamBoundary {
    pub(in crate::ddl) async fn read(
        session: &Session,
        context: &DdlContext,
    ) -> Result<Self, Failure> {
        let map = context.config.replication.schema_map.clone();
        let (mut foreign, mut former_names) = (BTreeMap::new(), Vec::new());
        for stored in schema_maps::list(session).await? {
            for (_, target) in stored.map.pairs() {
                let sources = stored.map.pairs().map(|(source, _)| source.to_owned());
                former_names.extend(sources.map(|source| (target.to_owned(), source)));
                if stored.stream != context.config.stream && map.find_source(target).is_none() {
                    foreign.insert(target.to_owned(), stored.stream.clone());
                }
            }
        }
        Ok(Self {
            map,
            foreign,
            former_names,
        })
    }

    /// Why the schema is closed, if it is.
    fn explain_closure(&self, schema: &str) -> Option<Stop> {
        match self.map.find_displaced(schema) {
            Some(taken) => self.map.translate_schema(taken).err(),
            None => Some(describe_foreign_target(schema, self.foreign.get(schema)?)),
        }
    }

    /// Removes from the change what lies outside the stream's schemas, or fails. `is_first` says
    /// whether its transaction has done nothing else yet.
    pub(in crate::ddl) async fn confine(
        &self,
        (session, context): (&Session, &DdlContext),
        copies: &mut CopyLedger,
        change: &mut SchemaChange,
        is_first: bool,
    ) -> Result<(), Failure> {
        if self.map.is_empty() && self.foreign.is_empty() {
            return Ok(());
        }
        for subject in change.subjects.iter_mut().filter(|one| is_schema(one)) {
            if let Some(former) = former_name(subject) {
                let names = (former.name.as_str(), subject.name.as_str());
                self.check_rename(session, context, names, is_first).await?;
            } else if self
                .is_owned_by_other(session, context, copies, subject)
                .await?
            {
                for object in &mut subject.objects {
                    object.facts.remove("owner");
                }
                let object = ObjectLabel::from(&*subject).to_aspect("the owner of");
                (change.reports).push(build_report(object, "other streams use the schema too"));
            }
        }
        if !self.map.is_empty() {
            omit_cast_drops(change);
        }
        let is_excluded =
            |one: &ChangeSubject| context.config.replication.excludes(&one.schema, &one.name);
        self.omit_closed(change, is_excluded)
            .map_err(Failure::Definite)
    }

    fn omit_closed(
        &self,
        change: &mut SchemaChange,
        is_excluded: impl Fn(&ChangeSubject) -> bool,
    ) -> Result<(), Stop> {
        for mut subject in std::mem::take(&mut change.subjects) {
            subject.joining_rename.take_if(|rename| {
                let former = rename.schema.as_deref();
                former.is_some_and(|one| self.explain_closure(one).is_some())
            });
            let left = former_name(&subject).and_then(|former| match is_schema(&subject) {
                true => self.explain_closure(&former.name),
                false => self.explain_closure(&former.schema),
            });
            let is_leaving = subject.moves == Some(PublicationMove::Leaves);
            let needs_table = subject.is_table() && !is_leaving && !is_excluded(&subject);
            let closure = match (self.explain_closure(find_schema(&subject)), left) {
                _ if subject.kind == "EXTENSION" => None,
                // The stream has created nothing there.
                (Some(_), None) if subject.is_dropped() => continue,
                (Some(stop), _) if needs_table => {
                    let displaced = self.map.refuse_displaced(&subject.schema, &subject.name);
                    return Err(displaced.unwrap_or(stop));
                }
                // The subscriber's table of the former name is not the stream's.
                (None, Some(_)) if needs_table => {
                    (subject.moves, subject.former_target) = (Some(PublicationMove::Joins), None);
                    subject.renames.clear();
                    None
                }
                (present, former) => present.or(former),
            };
            match closure {
                Some(stop) => change
                    .reports
                    .push(build_report(self.label(&subject), stop.message)),
                None => change.subjects.push(subject),
            }
        }
        let Some(access) = &mut change.access else {
            return Ok(());
        };
        access.retain(|entry| {
            let subject = &entry.subject;
            let is_global = subject.kind == "DEFAULT PRIVILEGES" && subject.schema.is_empty();
            if is_global && !self.map.is_empty() {
                let reason = "without IN SCHEMA, they would also apply in other streams' schemas";
                (change.reports).push(build_report(subject, reason));
                return false;
            }
            self.explain_closure(find_schema(subject)).is_none()
        });
        Ok(())
    }

    /// A report has the publisher's name for a schema that the subscriber cannot have.
    fn label(&self, subject: &ChangeSubject) -> ObjectLabel {
        let mut named = subject.clone();
        if let Some(taken) = self.map.find_displaced(find_schema(subject)) {
            match is_schema(subject) {
                true => taken.clone_into(&mut named.name),
                false => taken.clone_into(&mut named.schema),
            }
            return ObjectLabel::of_text(format!("the publisher's {}", label_subject(&named)));
        }
        subject.into()
    }

    /// Fails at the rename of a target, and if the stream's tables would get a closed schema. A
    /// rename that the user has made on the subscriber passes.
    async fn check_rename(
        &self,
        session: &Session,
        context: &DdlContext,
        (from, to): (&str, &str),
        is_first: bool,
    ) -> Result<(), Failure> {
        let is_closed = self.explain_closure(to).is_some();
        let is_refused = if self.map.find_source(from).is_some() {
            has_schema(session, from).await?
        } else if is_closed && self.explain_closure(from).is_none() {
            let tables = written_by(session, &context.config.stream).await?;
            tables.is_none_or(|all| all.iter().any(|one| one.schema == from))
        } else {
            false
        };
        if !is_refused {
            return Ok(());
        }
        // The transaction's earlier changes would not find their tables after a rename by hand.
        let can_follow = is_first && !is_closed && !has_schema(session, to).await?;
        Err(Failure::Definite(self.refuse_rename(from, to, can_follow)))
    }

    fn refuse_rename(&self, from: &str, to: &str, can_follow: bool) -> Stop {
        let [former, present] = [from, to].map(|one| self.map.restore_schema(one));
        let message = format!("the publisher has renamed schema \"{former}\" to \"{present}\"");
        let detail = match self.explain_closure(to) {
            Some(closure) => format!("The subscriber cannot follow, because {}.", closure.message),
            None => format!("\"subscriber.schemas\" maps it to \"{from}\", and cannot be changed."),
        };
        let hint = if can_follow {
            format!(
                "Run `ALTER SCHEMA {} RENAME TO {}` on the subscriber. \
                 The schema becomes \"{from}\" again when the publisher renames it back.",
                identifier(from),
                identifier(to)
            )
        } else {
            "Rename the schema back on the publisher, and run `walbraid resync --all`.".to_owned()
        };
        let stop = Stop::new(StopKind::SubscriberShape, message);
        stop.detail(detail).hint(hint)
    }

    /// Whether the change would give an unmapped schema that other streams use another owner.
    async fn is_owned_by_other(
        &self,
        session: &Session,
        context: &DdlContext,
        copies: &mut CopyLedger,
        subject: &ChangeSubject,
    ) -> Result<bool, Failure> {
        let (name, replication) = (subject.name.as_str(), &context.config.replication);
        let sets_owner =
            is_trusted(subject, replication) && !subject.is_needed && !subject.objects.is_empty();
        let is_unmapped = !self.map.is_empty() && self.map.to_publisher(name) == Some(name);
        if !sets_owner || !is_unmapped || self.foreign.contains_key(name) {
            return Ok(false);
        }
        let Some(row) = session.query(SCHEMA_OWNER, &[&name]).await?.pop() else {
            return Ok(false);
        };
        if row.try_get::<_, &str>(0)? == subject.owner {
            return Ok(false);
        }
        let writers = copies.read_writers(session).await?;
        let mut shared = writers.list_replicated(replication).into_iter();
        Ok(row.try_get::<_, bool>(1)? || shared.any(|(table, _)| table.schema == name))
    }
}

/// A cast has no schema, so it may serve other streams. One that goes with its type is dropped.
fn omit_cast_drops(change: &mut SchemaChange) {
    let is_named = |one: &mut ChangeSubject| {
        one.kind == "CAST" && one.drops.iter().any(|dropped| !dropped.is_implied)
    };
    let casts = change.subjects.extract_if(.., is_named);
    for identity in casts.flat_map(|one| one.drops).flat_map(|one| one.identity) {
        let object = ObjectLabel {
            text: format!("cast {}", identity.replace('"', "")),
            name: Some(ReportedName::new("cast", "", &identity)),
        };
        (change.reports).push(build_report(object, "other streams may use it"));
    }
}

fn is_schema(subject: &ChangeSubject) -> bool {
    subject.kind == "SCHEMA"
}

/// The schema that the subject is, or is in.
fn find_schema(subject: &ChangeSubject) -> &str {
    match is_schema(subject) {
        true => &subject.name,
        false => &subject.schema,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn nothing_in_a_closed_schema_is_applied() {
        let map = SchemaMap::parse(&["public=billing"]).unwrap();
        let taken = map.rename_schema("billing").into_owned();
        let foreign = BTreeMap::from([("orders".to_owned(), "other".to_owned())]);
        let boundary = StreamBoundary {
            map,
            foreign,
            former_names: Vec::new(),
        };
        let moved = |from: &str| json!({"renames": [{"schema": from, "from": "t", "to": "t"}]});
        for (kind, schema, mut subject, expected) in [
            ("TABLE", "billing", json!({}), "applied"),
            ("TABLE", "audit", json!({}), "applied"),
            ("TABLE", "orders", json!({}), "stopped"),
            ("TABLE", taken.as_str(), json!({}), "stopped"),
            ("TABLE", "orders", moved("billing"), "stopped"),
            ("TABLE", "orders", json!({"drops": [{}]}), "omitted"),
            ("TABLE", "orders", json!({"moves": "leaves"}), "reported"),
            ("TABLE", "billing", moved("orders"), "joined"),
            ("VIEW", "billing", moved("orders"), "reported"),
            ("VIEW", taken.as_str(), json!({}), "reported"),
            ("EXTENSION", "orders", json!({}), "applied"),
        ] {
            (subject["kind"], subject["schema"]) = (json!(kind), json!(schema));
            let document = json!({"subjects": [subject]});
            let mut change: SchemaChange = serde_json::from_value(document).unwrap();
            let result = boundary.omit_closed(&mut change, |_| false);
            let found = match (result, change.subjects.first()) {
                (Err(_), _) => "stopped",
                (_, Some(one)) if one.moves.is_some() && one.renames.is_empty() => "joined",
                (_, Some(_)) => "applied",
                _ if change.reports.is_empty() => "omitted",
                _ => "reported",
            };
            assert_eq!(found, expected, "{kind} in {schema}: {subject}");
        }
    }
}
