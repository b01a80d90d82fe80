//! Reduces a schema change to the tables that the consumer applies.

use walbraid_catalog::{former_name, omit_tables};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{DescriptionReason, PublicationMove, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::work_table::is_work_table;
use walbraid_subscriber::config::ReplicationSettings;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::{self, Mark};

use super::context::DdlContext;
use super::describe::find_table;
use crate::table_sync::writers::written_by;

/// A row if schema `$1` has a relation named `$3`, and schema `$2` exists and has none.
const CAN_MOVE: &str = "
SELECT FROM pg_namespace source, pg_namespace target
WHERE source.nspname = $1 AND target.nspname = $2
    AND EXISTS (SELECT FROM pg_class WHERE relname = $3 AND relnamespace = source.oid)
    AND NOT EXISTS (SELECT FROM pg_class WHERE relname = $3 AND relnamespace = target.oid)";

/// The schemas in which pg_repack and pg_reorg keep their work objects.
const WORK_SCHEMAS: [&str; 2] = ["repack", "reorg"];

pub(super) fn omit_skipped(change: &mut SchemaChange, replication: &ReplicationSettings) {
    omit_tables(change, |TableName { schema, name, .. }| {
        replication.excludes(schema, name) || replication.skips_work_table(schema, name)
    });
    change
        .subjects
        .retain(|subject| subject.is_table() || !WORK_SCHEMAS.contains(&subject.schema.as_str()));
}

/// A renamed table is described whole. If the subscriber lacks it, because its former name was
/// skipped, it joins the stream now. Otherwise the description is not needed.
pub(super) async fn admit_renamed(
    session: &Session,
    change: &mut SchemaChange,
    replication: &ReplicationSettings,
) -> Result<(), Failure> {
    let mut is_plain_rename = false;
    for subject in &mut change.subjects {
        let former = former_name(subject).filter(|_| subject.is_table() && subject.moves.is_none());
        let Some(former) = former else { continue };
        let was_skipped = replication.excludes(&former.schema, &former.name)
            || is_work_table(&former.schema, &former.name);
        if was_skipped
            && !subject.objects.is_empty()
            && find_table(session, &former).await?.is_none()
        {
            subject.moves = Some(PublicationMove::Joins);
            subject.former_target = None;
            subject.renames.clear();
        } else if subject.former_target == subject.target {
            (subject.objects).retain(|one| one.reason != DescriptionReason::Needed);
            is_plain_rename = true;
        }
    }
    if is_plain_rename {
        change.subjects.retain(|subject| !subject.is_needed);
    }
    Ok(())
}

/// A table that left the stream stays on the subscriber. If it returns by a move into a published
/// schema, the move is repeated, so that its views and foreign keys follow it.
pub(super) async fn admit_returning(
    session: &Session,
    change: &mut SchemaChange,
    context: &DdlContext,
) -> Result<(), Failure> {
    let stream = &context.config.stream;
    for subject in &mut change.subjects {
        let Some(rename) = subject.joining_rename.take() else {
            continue;
        };
        let Some(schema) = rename.schema.as_deref() else {
            continue;
        };
        let former = TableName::new(schema, rename.from.as_str());
        if context.config.excludes(&former) {
            continue;
        }
        let found = session
            .query(CAN_MOVE, &[&former.schema, &subject.schema, &former.name])
            .await?;
        if found.is_empty() {
            continue;
        }
        let marks = marks::read(session, stream).await?;
        let has_left = |mark: &Mark| mark.table == former && mark.kind() == MarkCause::Removed;
        let is_marked = marks.iter().any(has_left);
        if is_marked
            || (written_by(session, stream).await?).is_some_and(|all| all.contains(&former))
        {
            subject.renames.push(rename);
        }
    }
    Ok(())
}
