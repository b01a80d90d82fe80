//! Reduces a schema change to the tables that the consumer applies.

use walbraid_catalog::{former_name, omit_tables};
use walbraid_reader::config::{Options, is_skipped_work_table, is_work_table};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{DescriptionReason, PublicationMove, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::catalog::Session;

use super::describe::find_table;

/// The schemas in which pg_repack and pg_reorg keep their work objects.
const WORK_SCHEMAS: [&str; 2] = ["repack", "reorg"];

pub(super) fn omit_skipped(change: &mut SchemaChange, options: &Options) {
    omit_tables(change, |TableName { schema, name, .. }| {
        options.excludes(schema, name) || is_skipped_work_table(options, schema, name)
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
    options: &Options,
) -> Result<(), Failure> {
    let mut is_plain_rename = false;
    for subject in &mut change.subjects {
        let former = former_name(subject).filter(|_| subject.is_table() && subject.moves.is_none());
        let Some(former) = former else { continue };
        let was_skipped = options.excludes(&former.schema, &former.name)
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
