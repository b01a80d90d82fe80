//! Tells real differences from changes in flight in a two-way stream.
//!
//! Another node's write is a difference until its streams have delivered it to both servers. The
//! rows that differ are therefore compared again after those streams have caught up. A row is
//! cleared only once it was seen to be equal. It is confirmed as different once it has stayed the
//! same on both servers during such a wait.

use std::collections::HashMap;
use std::time::Duration;

use walbraid_schemas::{Stop, StopKind};

use super::align::ServerPair;
use super::compare::RowDifference;
use super::directions::OtherDirections;
use super::outcome::{VerifyOutcome, VerifyStatus};
use super::recheck::{self, BATCH_ROWS};

const PAUSE: Duration = Duration::from_millis(500);
const ROUNDS_MAX: u32 = 60;
/// The search ends after this many consecutive rounds that clear no row.
const IDLE_ROUNDS_MAX: u32 = 10;

/// A round's findings about a table's differences.
#[derive(Clone, Copy, Default)]
struct RecheckOutcome {
    has_cleared: bool,
    /// Some rows differ as they did in the round before.
    has_unchanged: bool,
    has_changed: bool,
}

/// Removes the differences that disappear by themselves. A table fails if it cannot be decided.
pub(super) async fn clear(
    pair: &ServerPair<'_>,
    directions: &OtherDirections,
    tables: &mut [VerifyOutcome],
) -> Result<(), Stop> {
    let is_different = |table: &VerifyOutcome| table.status == VerifyStatus::Different;
    let mut last: Vec<Option<RecheckOutcome>> = vec![None; tables.len()];
    let is_suspect = |table: &VerifyOutcome, last: &Option<RecheckOutcome>| {
        let is_confirmed = directions.are_all_known() && last.is_some_and(|one| !one.has_changed);
        is_different(table) && table.comparison.can_be_rechecked() && !is_confirmed
    };
    if !tables.iter().any(is_different) {
        return Ok(());
    }
    tracing::info!(
        event = "differences_rechecked",
        "checking whether the differences are changes in flight"
    );
    let mut idle_rounds = 0;
    for round in 0..ROUNDS_MAX {
        let has_suspects = tables
            .iter()
            .zip(&last)
            .any(|(one, last)| is_suspect(one, last));
        if idle_rounds == IDLE_ROUNDS_MAX || round > 0 && !has_suspects {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        if let Err(stop) = directions.wait(pair).await {
            for table in tables.iter_mut().filter(|table| is_different(table)) {
                table.fail(stop.clone());
            }
            return Ok(());
        }
        if round == 0 && !matches!(directions, OtherDirections::Unknown) {
            // A table with too many differences to look up is compared again as a whole.
            let is_large = |one: &VerifyOutcome| !one.comparison.can_be_rechecked();
            if tables.iter().any(|one| is_different(one) && is_large(one)) {
                for table in tables
                    .iter_mut()
                    .filter(|one| is_different(one) && is_large(one))
                {
                    table.status = VerifyStatus::Pending;
                }
                super::rounds::compare_pending(pair, tables, None).await?;
                continue;
            }
        }
        idle_rounds += 1;
        pair.align(None).await?;
        for (table, last) in tables.iter_mut().zip(&mut last) {
            if is_suspect(table, last) {
                *last = recheck_table(pair, table).await?;
                if last.is_some_and(|one| one.has_cleared) {
                    idle_rounds = 0;
                }
            }
        }
        pair.end().await?;
    }
    pair.meter.finish();
    for (table, last) in tables.iter_mut().zip(last) {
        let Some(plan) = table.plan.as_ref().filter(|_| is_different(table)) else {
            continue;
        };
        let why = if directions.is_publisher_copying(pair, &plan.name).await? {
            "is being copied to the publisher"
        } else if last.is_some_and(|one| !one.has_unchanged) {
            "differs only in rows that other nodes keep changing"
        } else {
            continue;
        };
        let stop = Stop::new(StopKind::WaitTimedOut, format!("table {} {why}", plan.name));
        table.fail(stop.hint("Verify it again when that has ended."));
    }
    Ok(())
}

/// `None` if the table needs new snapshots.
async fn recheck_table(
    pair: &ServerPair<'_>,
    table: &mut VerifyOutcome,
) -> Result<Option<RecheckOutcome>, Stop> {
    let Some(plan) = &table.plan else {
        return Ok(None);
    };
    let mut remaining: HashMap<i64, Vec<RowDifference>> = HashMap::new();
    for batch in table.comparison.differences.chunks(BATCH_ROWS) {
        let Some(differences) = recheck::rows(pair, plan, batch).await? else {
            return Ok(None);
        };
        for one in differences {
            remaining.entry(one.key_hash).or_default().push(one);
        }
    }
    let (mut found, mut outcome) = (
        std::mem::take(&mut table.comparison),
        RecheckOutcome::default(),
    );
    found.differences.retain_mut(|before| {
        let Some(now) = remaining.get(&before.key_hash) else {
            found.counts[before.kind as usize] -= before.count;
            table.in_flight += before.count;
            outcome.has_cleared = true;
            return false;
        };
        let version = |one: &RowDifference| (one.row_hash, one.places);
        if now.iter().any(|one| version(one) == version(before)) {
            outcome.has_unchanged = true;
        } else {
            outcome.has_changed = true;
            (before.row_hash, before.places) = version(&now[0]);
        }
        true
    });
    table.record(found);
    Ok(Some(outcome))
}
