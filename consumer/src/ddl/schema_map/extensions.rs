//! Creates the extensions of a stream that has a schema map, and never changes one.
//!
//! A database has each extension once, so all streams share it. It keeps the publisher's schema.

use std::collections::BTreeMap;

use walbraid_catalog::ObjectLabel;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, SchemaChange};
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::sql::quote::identifier;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::database::catalog::Session;

use super::{build_report, create_missing_schema, is_trusted};

const INSTALLED: &str = "
SELECT extname::text, nspname::text, extversion
FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace";

/// Streams that create extensions take turns ("walx"), so the later one adopts the earlier one's.
const CREATION_LOCK: &str = "SELECT pg_advisory_xact_lock(2002873464, 0)";

const SHARED: &str = "other streams may use it, so a stream with a schema map leaves it as it is";

/// An extension of the subscriber.
struct InstalledExtension {
    schema: String,
    version: String,
}

/// The treatment of a subject whose extension the subscriber has.
#[derive(Debug, PartialEq)]
enum ExtensionAction {
    Adopt,
    Report(String),
    /// Columns need its types in another schema.
    Stop,
}

/// Takes the extensions out of `change`. Returns the change that creates or reports them, whose
/// names are the same on both servers, and the rest.
pub(in crate::ddl) async fn take_extensions(
    session: &Session,
    replication: &ReplicationSettings,
    change: OnPublisher<SchemaChange>,
) -> Result<(Option<SchemaChange>, OnPublisher<SchemaChange>), Failure> {
    let map = &replication.schema_map;
    if map.is_empty() {
        return Ok((None, change));
    }
    let mut rest = change.into_publisher_names();
    let subjects = Vec::from_iter(rest.subjects.extract_if(.., |one| is_extension(one)));
    let installed = read_installed(session, &subjects).await?;
    let mut described = rest.subjects.iter().flat_map(|one| &one.objects);
    let has_columns = described.any(|one| matches!(one.kind.as_str(), "column" | "domain"));

    let mut first = SchemaChange::default();
    (first.format, first.major) = (rest.format, rest.major);
    (first.tag, first.zone) = (rest.tag.clone(), rest.zone.clone());
    let is_only_comment = subjects.is_empty();
    for subject in subjects {
        if let Some(present) = installed.get(&subject.name) {
            match choose_action(&subject, present, has_columns) {
                ExtensionAction::Adopt => {}
                ExtensionAction::Report(reason) => {
                    (first.reports).push(build_report(&subject, reason));
                }
                ExtensionAction::Stop => return Err(refuse_schema(&subject, present)),
            }
            continue;
        }
        if !subject.is_dropped() {
            let schema = subject.schema.as_str();
            let keeps_name = map.to_subscriber(schema) == Some(schema);
            let is_home = |one: &ChangeSubject| one.kind == "SCHEMA" && one.name == schema;
            (first.subjects).extend(
                rest.subjects
                    .extract_if(.., |one| keeps_name && is_home(one)),
            );
            if is_trusted(&subject, replication) && !first.subjects.iter().any(is_home) {
                create_missing_schema(session, schema).await?;
            }
        }
        first.subjects.push(subject);
    }
    if let Some(access) = &mut rest.access {
        let is_moved = |holder: &ChangeSubject| first.subjects.iter().any(|s| s.is_same(holder));
        let moved = Vec::from_iter(access.extract_if(.., |one| is_moved(&one.subject)));
        first.access = Some(moved);
        let comments = access.extract_if(.., |one| is_extension(&one.subject));
        for entry in comments.filter(|_| is_only_comment) {
            let object = ObjectLabel::from(&entry.subject).to_aspect("the comment on");
            first.reports.push(build_report(object, SHARED));
        }
    }
    if !first.subjects.is_empty() {
        first.roles.clone_from(&rest.roles);
    }
    let first = Some(first).filter(|one| !one.is_empty());
    Ok((first, OnPublisher::new(rest)))
}

fn is_extension(subject: &ChangeSubject) -> bool {
    subject.kind == "EXTENSION"
}

/// The subscriber's extensions by name. If it lacks one of `subjects`, no other stream creates that
/// until the transaction ends.
async fn read_installed(
    session: &Session,
    subjects: &[ChangeSubject],
) -> Result<BTreeMap<String, InstalledExtension>, Failure> {
    let mut installed = BTreeMap::new();
    for takes_lock in [false, true] {
        if subjects.iter().all(|one| installed.contains_key(&one.name)) {
            break;
        } else if takes_lock {
            session.batch_execute(CREATION_LOCK).await?;
        }
        for row in session.query(INSTALLED, &[]).await? {
            let (schema, version) = (row.try_get(1)?, row.try_get(2)?);
            let name: String = row.try_get(0)?;
            installed.insert(name, InstalledExtension { schema, version });
        }
    }
    Ok(installed)
}

/// `has_columns` says whether the change also describes a column or domain.
fn choose_action(
    subject: &ChangeSubject,
    present: &InstalledExtension,
    has_columns: bool,
) -> ExtensionAction {
    let InstalledExtension { schema, version } = present;
    let mut described = subject.objects.iter();
    let wanted = described.find_map(|one| one.notes.get("version"));
    if subject.is_dropped() {
        ExtensionAction::Report(SHARED.to_owned())
    } else if *schema != subject.schema && subject.is_needed && has_columns {
        ExtensionAction::Stop
    } else if *schema != subject.schema {
        ExtensionAction::Report(format!(
            "the subscriber has it in schema {schema} instead of {}, and other streams may use it; \
             objects that need it cannot be created until it is moved",
            subject.schema
        ))
    } else if let Some(wanted) = wanted.filter(|one| *one != version && !subject.is_needed) {
        ExtensionAction::Report(format!(
            "the subscriber has version {version} instead of {wanted}, and other streams may use it"
        ))
    } else {
        ExtensionAction::Adopt
    }
}

fn refuse_schema(subject: &ChangeSubject, present: &InstalledExtension) -> Failure {
    let message = format!(
        "extension \"{}\" is in schema \"{}\" on the publisher, but in \"{}\" on the subscriber",
        subject.name, subject.schema, present.schema
    );
    let stop = Stop::new(StopKind::SubscriberShape, message)
        .detail("A database has each extension once, and \"subscriber.schemas\" does not move it.")
        .hint(format!(
            "Run `ALTER EXTENSION {} SET SCHEMA {}` on the subscriber. \
             Keep the extension in that schema on all publishers.",
            identifier(&subject.name),
            identifier(&subject.schema)
        ));
    Failure::Definite(stop)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_installed_extension_is_never_changed() {
        let present = InstalledExtension {
            schema: "public".to_owned(),
            version: "1.6".to_owned(),
        };
        let describe = |schema: &str, version: &str, is_needed: bool| -> Value {
            json!({"schema": schema, "is_needed": is_needed,
                "objects": [{"notes": {"version": version}}]})
        };
        for (subject, has_columns, expected) in [
            (describe("public", "1.6", false), false, "Adopt"),
            (describe("public", "1.8", true), true, "Adopt"),
            (
                describe("public", "1.8", false),
                false,
                "1.6 instead of 1.8",
            ),
            (describe("own", "1.6", false), true, "public instead of own"),
            (describe("own", "1.6", true), false, "public instead of own"),
            (describe("own", "1.6", true), true, "Stop"),
            (json!({"drops": [{"kind": "EXTENSION"}]}), false, SHARED),
        ] {
            let subject: ChangeSubject = serde_json::from_value(subject).unwrap();
            let found = format!("{:?}", choose_action(&subject, &present, has_columns));
            assert!(found.contains(expected), "{subject:?}: {found}");
        }
    }
}
