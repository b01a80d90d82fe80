//! Deletes the rows that an automatic copy replaces, and keeps all others.
//!
//! A row may go if the copy has it, or if the publisher has removed it: by a parked change
//! (`changes`), or with its partition or table (`removed`). `tally` counts the other rows, and
//! `decision` says whether the copy can be loaded beside them. The caller holds a lock that keeps
//! other writers out, and rolls back unless the verdict is to load.

mod changes;
mod decision;
mod removed;
mod tally;
mod writer;

use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::inventory::{OmittedRemovals, TableName};
use walbraid_schemas::sql::quote;
use walbraid_schemas::table::Identity;
use walbraid_schemas::{Lsn, StopKind, Table};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::extents::PublishedExtents;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::marks::copies::claim_for_copy;
use walbraid_subscriber::store::parked;
use walbraid_subscriber::store::table_sync::cause::CopyCause;

use self::changes::CopiedChanges;
pub(super) use self::decision::RowVerdict;
use self::decision::{CopyFacts, KeptRows, RowDoubt};
use self::tally::RowComparer;
use self::writer::ChangeWriter;
use super::job::StepContext;
use super::load::{TableLoad, delete_rows, has_rows};
use super::own_columns::KEY_AND_COLUMNS;
use crate::table_sync::writers::sum_versions;

/// The subject of the mark of a copy that is retried. That mark adds nothing to the copy's cause.
pub(super) const MIGRATED_COLUMNS: &str = "migrated columns";

/// Deletes the publisher's rows from the table, in the open transaction.
pub(super) async fn make_room(
    step: StepContext<'_>,
    load: &TableLoad,
) -> Result<RowVerdict, Failure> {
    let (session, row) = (step.session, step.row);
    let stream = &step.loader.stream.name;
    let replaced = load.plan.select_replaced(row.reason);
    let cause = CopyCause::read(session, row.id).await?;
    let mut marks = claim_for_copy(session, stream, &row.name, load.offered.lsn).await?;
    marks.retain(|mark| mark.kind() != MarkCause::Withheld || mark.subject != MIGRATED_COLUMNS);
    if cause.published_versions.is_some()
        && cause.published_versions == sum_versions(session, &row.name).await?
        && !read_omitted(session, stream, &row.name).await?.is_archive()
    {
        delete_rows(session, &load.plan, replaced).await?;
        return Ok(RowVerdict::REPLACE_ALL);
    }
    let changes = CopiedChanges::survey(session, row.id, load.offered.lsn).await?;
    let removed = if changes.has_truncate() {
        Some("true".to_owned())
    } else {
        removed::select_rows(session, stream, &row.name, &cause, &marks).await?
    };
    if let Some(removed) = removed {
        delete_rows(
            session,
            &load.plan,
            &format!("({replaced}) AND ({removed})"),
        )
        .await?;
        if !has_rows(session, &load.plan, replaced).await?
            && !read_omitted(session, stream, &row.name).await?.is_archive()
        {
            return Ok(RowVerdict::REPLACE_ALL);
        }
    }
    let table = &load.offered.definition;
    let mut facts = read_facts(session, &row.name, table, &cause, &changes).await?;
    facts.is_only_values &= marks.is_empty();
    facts.marks = marks.iter().map(Mark::kind).collect();
    let comparer = RowComparer {
        session,
        row,
        load,
        changes: &changes,
    };
    let mut verdict = RowVerdict::Withhold;
    if let Some(matching) = facts.plan_loose_match()
        && comparer.tally_rows(&matching).await?.is_covered()
    {
        verdict = RowVerdict::REPLACE_ALL;
    } else if let Some(matching) = facts.plan_exact_match() {
        let tally = comparer.tally_rows(&matching).await?;
        // The inventory can be large, and most copies do not need it.
        if !tally.is_covered() || facts.marks.contains(&MarkCause::Replaced) {
            facts.omitted = read_omitted(session, stream, &row.name).await?;
        }
        verdict = facts.judge_rows(&tally);
        if matches!(verdict, RowVerdict::Load(kept) if kept.count > 0) {
            if facts.omitted.is_archive() && tally.purged > 0 {
                // A change from before a rename has that column under another name.
                let mut cast = facts
                    .published
                    .iter()
                    .filter(|one| facts.changed.cast.contains(one));
                if !cast.all(|name| changes.has_column(name)) {
                    return Ok(RowVerdict::Withhold);
                }
                comparer.restore_purged(&matching).await?;
            }
            comparer.delete_matched(&matching).await?;
        }
    }
    if verdict == RowVerdict::REPLACE_ALL {
        delete_rows(session, &load.plan, replaced).await?;
    }
    Ok(verdict)
}

/// The fate of a table's parked changes before a migration.
pub(crate) enum ParkedOutcome {
    Empty,
    /// They were applied and deleted, so the copy must start again.
    Applied,
    /// The copy will replace all rows, or the changes cannot be applied safely.
    Left,
}

/// Applies all parked changes of the automatic copy `id`, or none. The table must be locked.
pub(crate) async fn apply_parked(
    session: &Session,
    id: i32,
    table: &TableName,
    cause: &CopyCause,
) -> Result<ParkedOutcome, Failure> {
    let end = Lsn(u64::MAX);
    if cause.published_versions.is_some() || cause.has_earlier_shapes {
        return Ok(ParkedOutcome::Left);
    }
    let changes = CopiedChanges::survey(session, id, end).await?;
    let Some(definition) = changes.find_definition() else {
        return Ok(ParkedOutcome::Empty);
    };
    session.batch_execute("SAVEPOINT parked").await?;
    let written = async {
        let facts = read_facts(session, table, definition, cause, &changes).await?;
        let Some(matching) = facts.plan_change_match(changes.has_old_rows()) else {
            return Ok(false);
        };
        let writer = ChangeWriter::open(session, table, &matching).await?;
        // A row that was converted in another way is not found, and would stay as a duplicate.
        Ok(writer.write_changes(&changes).await? || !facts.is_any_cast(&matching.identity))
    };
    let (ending, outcome) = match Box::pin(written).await {
        Ok(true) => {
            parked::delete_below(session, id, end).await?;
            ("RELEASE parked", ParkedOutcome::Applied)
        }
        Ok(false) | Err(Failure::Definite(_)) => {
            ("ROLLBACK TO parked; RELEASE parked", ParkedOutcome::Left)
        }
        Err(failure) => return Err(failure),
    };
    session.batch_execute(ending).await?;
    Ok(outcome)
}

async fn read_omitted(
    session: &Session,
    stream: &str,
    table: &TableName,
) -> Result<OmittedRemovals, Failure> {
    let extents = PublishedExtents::read(session, stream).await?;
    extents.find_omitted(session, table).await
}

/// The facts without marks. The key is the publisher's, or else one of the subscriber.
async fn read_facts(
    session: &Session,
    name: &TableName,
    table: &Table,
    cause: &CopyCause,
    changes: &CopiedChanges,
) -> Result<CopyFacts, Failure> {
    let quoted = quote::qualified(&name.schema, &name.name);
    let published = Vec::from_iter(table.columns.iter().map(|column| column.name.clone()));
    let Some(local) = session
        .query(KEY_AND_COLUMNS, &[&quoted, &published])
        .await?
        .pop()
    else {
        let message = "the consumer's role lacks TEMPORARY on the database".to_owned();
        return Err(Failure::definite(StopKind::MissingRight, message));
    };
    let key = table.columns.iter().filter(|column| column.key);
    let mut key = Vec::from_iter(key.map(|column| column.name.clone()));
    if table.identity == Identity::Full || key.is_empty() {
        key = local.try_get::<_, Option<_>>("key")?.unwrap_or_default();
    }
    Ok(CopyFacts {
        key,
        traceable: changes.list_traceable(&published),
        published,
        changed: cause.name_columns(session, name).await?,
        is_only_values: cause.is_only_values,
        ..CopyFacts::default()
    })
}

/// Logs the rows that a loaded copy has kept, and marks the table if they may be wrong.
pub(super) async fn report(step: StepContext<'_>, kept: KeptRows) -> Result<(), Failure> {
    let count = kept.count;
    if count > 0 {
        tracing::info!(
            event = "table_rows_kept",
            rows = count,
            "the copy of table {} keeps the rows that only the subscriber has",
            step.row.name
        );
    }
    let doubt = match kept.doubt {
        None => return Ok(()),
        Some(RowDoubt::MissedDeletes) => "they are local rows, or their DELETE was not published",
        Some(RowDoubt::EarlierMark) => {
            "an earlier mark, such as one for a cast, still holds for them"
        }
        Some(RowDoubt::OtherConversion) => {
            "a migration has converted the publisher's values in another way than theirs"
        }
    };
    let reason = format!("a copy has kept {count} of its rows, which the publisher lacks; {doubt}");
    let mark = Mark::with_cause(step.row.name.clone(), MarkCause::Withheld, reason);
    marks::replace(step.session, &step.loader.stream.name, &mark).await
}
