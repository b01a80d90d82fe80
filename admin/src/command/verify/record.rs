//! Stores the result of `verify`: it marks and unmarks tables, and notes the comparison's time.

use std::time::SystemTime;

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::marks::{self, Mark, MarkSnapshot};
use walbraid_subscriber::store::scrubs::tables::{self, AcceptedDifferences, DifferenceCounts};
use walbraid_subscriber::store::scrubs::{self, OmittedTable};

use super::align::ServerPair;
use super::outcome::{VerifyOutcome, VerifyStatus};
use crate::servers::subscriber::marks::read as read_with_pending;

/// The mark of a table whose rows differ.
pub(super) fn build_mark(table: &TableName, finder: &str) -> Mark {
    let reason = format!("{finder} found that its rows differ from the publisher's");
    Mark::with_cause(table.clone(), MarkCause::Different, reason)
}

/// Marks the tables that differ, unless another mark explains that. In a two-way stream, a
/// difference can be a change in flight.
pub(super) async fn mark_different(
    pair: &ServerPair<'_>,
    outcomes: &mut [VerifyOutcome],
    lsn: Lsn,
) -> Result<(), Stop> {
    let is_new = |one: &VerifyOutcome| one.status == VerifyStatus::Different && !one.is_as_intended;
    if pair.may_be_two_way() || pair.is_in_doubt.get() || !outcomes.iter().any(is_new) {
        return Ok(());
    }
    let sql = &pair.control;
    let stream = &pair.config.stream;
    let mut marks = match read_with_pending(pair.config, sql).await {
        Ok(marks) => marks,
        // A lock on the publisher must not cost the result.
        Err(_) => marks::read(sql, stream).await?,
    };
    marks.retain(|mark| !mark.kind().awaits_comparison());
    for outcome in outcomes.iter_mut().filter(|one| is_new(one)) {
        if let Some(plan) = &outcome.plan
            && marks.iter().all(|mark| mark.table != plan.name)
        {
            sql.run("BEGIN; SET LOCAL synchronous_commit = local")
                .await?;
            tables::restart_table(sql, stream, &plan.name, &AcceptedDifferences::NONE).await?;
            marks::insert(sql, stream, &build_mark(&plan.name, "verify").seen_at(lsn)).await?;
            sql.run("COMMIT").await?;
            outcome.is_marked = true;
        }
    }
    Ok(())
}

/// Clears the marks that the comparison has refuted. `earlier` was read before it.
pub(super) async fn clear_marks(
    pair: &ServerPair<'_>,
    outcomes: &mut [VerifyOutcome],
    earlier: &MarkSnapshot,
) -> Result<(), Stop> {
    let sql = &pair.control;
    let stream = &pair.config.stream;
    let mut marks = marks::read(sql, stream).await?;
    marks.retain(|mark| mark.kind().awaits_comparison());
    let mut records = tables::read(sql, stream).await?;
    records.retain(|_, one| one.accepted != DifferenceCounts::NONE);
    for outcome in outcomes {
        let Some(plan) = &outcome.plan else {
            continue;
        };
        // Extra rows can be what a mark is about.
        if outcome.status == VerifyStatus::Equal && !pair.options.ignore_extra {
            outcome.is_unmarked = earlier.clear(sql, &plan.name).await?;
        }
        if !outcome.is_as_intended || outcome.comparison.is_partial {
            continue;
        }
        let own = Vec::from_iter(marks.iter().filter(|mark| mark.table == plan.name));
        if !own.is_empty() || outcome.is_unmarked || records.contains_key(&plan.oids[1]) {
            tables::restart_table(sql, stream, &plan.name, &AcceptedDifferences::NONE).await?;
        }
        // A later mark may be about damage after the snapshot.
        let compared_at = outcome.compared_at;
        for mark in own
            .into_iter()
            .filter(|mark| Some(mark.since) < compared_at)
        {
            marks::clear(sql, stream, mark).await?;
            outcome.is_unmarked = true;
        }
    }
    Ok(())
}

/// Stores the time of a comparison of the whole stream.
pub(super) async fn store_time(
    pair: &ServerPair<'_>,
    outcomes: &[VerifyOutcome],
    started_at: SystemTime,
) -> Result<(), Stop> {
    let skipped = outcomes
        .iter()
        .filter(|one| one.status == VerifyStatus::Skipped);
    let omitted = Vec::from_iter(skipped.map(|one| OmittedTable {
        table: one.name.clone(),
        reason: "its publication omits some changes".to_owned(),
    }));
    if pair.options.tables.is_empty()
        && omitted.len() < outcomes.len()
        && outcomes.iter().all(|one| one.status != VerifyStatus::Error)
    {
        scrubs::store_coverage(
            &pair.control,
            &pair.config.stream,
            Some(started_at),
            &omitted,
        )
        .await?;
    }
    Ok(())
}
