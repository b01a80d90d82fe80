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

use walbraid_reader::error::Failure;
use walbraid_schemas::StopKind;
use walbraid_schemas::inventory::OmittedRemovals;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::table::Identity;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::extents::PublishedExtents;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::marks::copies::claim_for_copy;
use walbraid_subscriber::store::table_sync::cause::CopyCause;

use self::changes::CopiedChanges;
pub(super) use self::decision::RowVerdict;
use self::decision::{CopyFacts, KeptRows, RowDoubt};
use self::tally::RowComparer;
use super::context::LoaderContext;
use super::load::{TableLoad, delete_rows, has_rows};
use super::own_columns::KEY_AND_COLUMNS;
use super::store::SyncRow;
use crate::table_sync::writers::count_rows;

/// The subject of the mark of a copy that is retried. That mark adds nothing to the copy's cause.
pub(super) const MIGRATED_COLUMNS: &str = "migrated columns";

/// Deletes the publisher's rows from the table, in the open transaction.
pub(super) async fn make_room(
    session: &Session,
    context: &LoaderContext,
    row: &SyncRow,
    load: &TableLoad,
) -> Result<RowVerdict, Failure> {
    let stream = &context.stream.name;
    let replaced = load.plan.select_replaced(row.reason);
    let cause = CopyCause::read(session, row.id).await?;
    let mut marks = claim_for_copy(session, stream, &row.name, load.offered.lsn).await?;
    marks.retain(|mark| mark.kind() != MarkCause::Withheld || mark.subject != MIGRATED_COLUMNS);
    let changes = CopiedChanges::survey(session, row.id, load.offered.lsn).await?;
    let is_counted = match cause.published_rows {
        Some(count) => count_rows(session, &row.name).await? == count,
        None => false,
    };
    let removed = if changes.has_truncate {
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
        if !has_rows(session, &load.plan, replaced).await? {
            return Ok(RowVerdict::REPLACE_ALL);
        }
    }
    let mut facts = CopyFacts {
        published: load.plan.column_names.clone(),
        key: read_key(session, load).await?,
        traceable: changes.list_traceable(&load.plan.column_names),
        changed: cause.name_columns(session, &row.name).await?,
        is_only_values: cause.is_only_values && marks.is_empty(),
        is_counted,
        marks: marks.iter().map(Mark::kind).collect(),
        omitted: OmittedRemovals::None,
    };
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
            let extents = PublishedExtents::read(session, stream).await?;
            facts.omitted = extents.find_omitted(session, &row.name).await?;
        }
        verdict = facts.judge_rows(&tally);
        if matches!(verdict, RowVerdict::Load(kept) if kept.count > 0) {
            if facts.omitted.is_archive() && tally.purged > 0 {
                comparer.restore_purged(&matching, &facts.changed).await?;
            }
            comparer.delete_matched(&matching).await?;
        }
    }
    if verdict == RowVerdict::REPLACE_ALL {
        delete_rows(session, &load.plan, replaced).await?;
    }
    Ok(verdict)
}

/// The publisher's key, or else one of the subscriber. It is empty if neither exists.
async fn read_key(session: &Session, load: &TableLoad) -> Result<Vec<String>, Failure> {
    let parameters = [&load.plan.name as _, &load.plan.column_names as _];
    let Some(local) = session.query(KEY_AND_COLUMNS, &parameters).await?.pop() else {
        let message = "the consumer's role lacks TEMPORARY on the database".to_owned();
        return Err(Failure::definite(StopKind::MissingRight, message));
    };
    let table = &load.offered.definition;
    let key = table.columns.iter().filter(|column| column.key);
    let key = Vec::from_iter(key.map(|column| column.name.clone()));
    if table.identity != Identity::Full && !key.is_empty() {
        return Ok(key);
    }
    Ok(local.try_get::<_, Option<_>>("key")?.unwrap_or_default())
}

/// Logs the rows that a loaded copy has kept, and marks the table if they may be wrong.
pub(super) async fn report(
    session: &Session,
    context: &LoaderContext,
    row: &SyncRow,
    kept: KeptRows,
) -> Result<(), Failure> {
    let count = kept.count;
    if count > 0 {
        tracing::info!(
            event = "table_rows_kept",
            rows = count,
            "the copy of table {} keeps the rows that only the subscriber has",
            row.name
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
    let mark = Mark::with_cause(row.name.clone(), MarkCause::Withheld, reason);
    // An existing mark would keep its reason.
    marks::clear(session, &context.stream.name, &mark).await?;
    marks::insert(session, &context.stream.name, &mark).await
}
