//! Guards against code that still has a schema's former name, where the subscriber evaluates it.
//!
//! A routine's text keeps the publisher's names, as after a real rename. If the subscriber has
//! objects under those names, the routine uses them without an error.

use walbraid_catalog::{NOT_EVALUATED, ObjectId, ObjectKind, ObjectLabel};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, ObjectDescription, SchemaChange};
use walbraid_schemas::sql::quote::qualified;
use walbraid_subscriber::database::catalog::Session;

use crate::ddl::schema_change::ChangeApplier;

const EVALUATED: &str = include_str!("former_names.sql");

/// The domains whose default calls a user's routine, or casts text to `regclass` (function 1079).
const UNCERTAIN_DOMAINS: &str = r"
SELECT nspname::text, typname::text FROM pg_type JOIN pg_namespace n ON n.oid = typnamespace
WHERE typtype = 'd' AND typdefaultbin::text ~ ':funcid (1079|\d{5,}) '";

/// Keeps such a domain's default from filling a new column. The table is copied instead.
pub(super) async fn withhold_domain_defaults(
    session: &Session,
    change: &mut SchemaChange,
) -> Result<(), Failure> {
    // The subscriber may not have the domains that the change describes.
    let is_uncertain = |one: &&ChangeSubject| {
        let mut objects = one.objects.iter();
        one.kind == "DOMAIN" && objects.any(|one| one.notes.contains_key(NOT_EVALUATED))
    };
    let described = change.subjects.iter().filter(is_uncertain);
    let mut domains = Vec::from_iter(described.map(|one| qualified(&one.schema, &one.name)));
    let has_domain = |one: &&mut ObjectDescription| one.notes.contains_key("domain");
    let tables = change.subjects.iter_mut().filter(|one| !one.is_new);
    let mut columns = Vec::from_iter(tables.flat_map(|one| &mut one.objects).filter(has_domain));
    if columns.is_empty() {
        return Ok(());
    }
    for row in session.query(UNCERTAIN_DOMAINS, &[]).await? {
        domains.push(qualified(row.try_get(0)?, row.try_get(1)?));
    }
    for domain in domains {
        for column in &mut columns {
            if (column.facts.get("type")).is_some_and(|one| one.starts_with(&domain)) {
                (column.notes).insert(NOT_EVALUATED.to_owned(), "true".to_owned());
            }
        }
    }
    Ok(())
}

impl ChangeApplier<'_> {
    /// Reports such routines, if the change has replaced them or has added a use of them.
    pub(in crate::ddl) async fn report_former_names(&mut self) -> Result<(), Failure> {
        let (map, change) = (&self.context.config.replication.schema_map, self.change);
        if map.is_empty() {
            return Ok(());
        }
        let subjects = change.subjects.iter().filter(|one| changes_code(one));
        let (schemas, names): (Vec<_>, Vec<_>) =
            subjects.map(|one| (&one.schema, &one.name)).unzip();
        if names.is_empty() {
            return Ok(());
        }
        let (sources, targets): (Vec<_>, Vec<_>) = map.pairs().unzip();
        let rows = (self.session)
            .query(EVALUATED, &[&sources, &targets, &schemas, &names])
            .await?;
        for row in rows {
            let (routine, source): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
            let object = ObjectLabel::from(&ObjectId::new(ObjectKind::Routine, routine));
            let reason = format!(
                "its text still names schema {source}, so the generated columns, indexes, \
                 constraints or policies that call it use other objects than on the publisher"
            );
            self.report(&object, &reason).is_compared = false;
        }
        Ok(())
    }
}

/// Whether the subject is a replaced routine, or has an expression that calls one.
fn changes_code(subject: &ChangeSubject) -> bool {
    let is_replaced = subject.kind == "ROUTINE" && !subject.is_new && !subject.is_needed;
    (subject.objects.iter()).any(|one| is_replaced || !one.calls.is_empty())
}
