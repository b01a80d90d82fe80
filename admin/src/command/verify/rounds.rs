//! Compares the pending tables, and again those that were truncated or rewritten meanwhile.

use std::cell::OnceCell;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, timeout_at};
use walbraid_consumer::table_sync::OtherWriters;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::scrubs;
use walbraid_subscriber::store::scrubs::tables::DifferenceCounts;
use walbraid_subscriber::store::table_sync::read_unready_progress;

use super::align::ServerPair;
use super::compare;
use super::outcome::{VerifyOutcome, VerifyStatus};
use super::plan::ComparisonPlan;
use super::tolerance::RowTolerance;

/// How often a table is compared again because it was truncated or rewritten meanwhile.
const ROUNDS_MAX: u32 = 10;

/// The tiny tables whose queries are sent together, so that neither server waits for the other.
const PIPELINED_MAX: usize = 16;

/// The time for all optional tables together.
const OPTIONAL_TIME_MAX: Duration = Duration::from_secs(2);

/// No server reads a larger table in that time, so it is not begun. This is 1 GiB on each side.
const OPTIONAL_PAGES_MAX: u64 = 2 * 131_072;

/// Runs the first pass of an optional table. Returns `None` if it does not end by the deadline.
async fn sum_until(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    deadline: Instant,
) -> Option<Result<compare::BucketSums, Stop>> {
    if Instant::now() >= deadline || plan.pages > OPTIONAL_PAGES_MAX {
        return None;
    }
    let sums = compare::sum_sides(pair, plan);
    timeout_at(deadline, sums).await.ok()
}

/// Returns the LSN of the last comparison. `aligned` is the LSN of snapshots that are open already.
pub(super) async fn compare_pending(
    pair: &ServerPair<'_>,
    tables: &mut [VerifyOutcome],
    mut aligned: Option<Lsn>,
) -> Result<Lsn, Stop> {
    let mut lsn = Lsn::INVALID;
    let config = pair.config;
    let writers =
        OtherWriters::read(&pair.control, &config.stream, &config.consumer.replication).await?;
    let deadline = OnceCell::new();
    for round in 1..=ROUNDS_MAX {
        let mut pending = Vec::from_iter(
            tables
                .iter_mut()
                .filter(|one| one.status == VerifyStatus::Pending),
        );
        if pending.is_empty() && aligned.is_none() {
            break;
        }
        // The optional tables come last, from the smallest on.
        pending.sort_by_key(|one| Some(one.plan.as_ref().filter(|_| one.is_optional)?.pages));
        pair.meter.expect(
            pending
                .iter()
                .filter_map(|one| Some(one.plan.as_ref()?.pages))
                .sum(),
        );
        lsn = match aligned.take() {
            Some(lsn) => lsn,
            None => pair.align(None).await?,
        };
        let compared_at = scrubs::read_clock(pair.subscriber.main()).await?;
        let copies = read_unready_progress(pair.subscriber.main(), &config.stream).await?;
        let round = ComparisonRound {
            pair,
            writers: &writers,
            deadline: &deadline,
            unready: copies.into_iter().map(|copy| copy.table).collect(),
            compared_at,
            is_last: round == ROUNDS_MAX,
        };
        let is_tiny = |one: &mut &mut VerifyOutcome| {
            !one.is_optional && one.plan.as_ref().is_some_and(ComparisonPlan::is_tiny)
        };
        stream::iter(pending.extract_if(.., is_tiny))
            .map(Ok)
            .try_for_each_concurrent(PIPELINED_MAX, |table| round.compare_table(table))
            .await?;
        for table in pending {
            round.compare_table(table).await?;
        }
        pair.end().await?;
    }
    pair.meter.finish();
    Ok(lsn)
}

/// The comparison of tables under one pair of snapshots.
struct ComparisonRound<'a> {
    pair: &'a ServerPair<'a>,
    writers: &'a OtherWriters,
    /// The end of the time for optional tables, from the first one on.
    deadline: &'a OnceCell<Instant>,
    unready: Vec<TableName>,
    compared_at: SystemTime,
    is_last: bool,
}

impl ComparisonRound<'_> {
    /// Fails only if a server is lost. The table stays pending if it needs new snapshots.
    async fn compare_table(&self, table: &mut VerifyOutcome) -> Result<(), Stop> {
        let pair = self.pair;
        let Some(plan @ ComparisonPlan { name, .. }) = &table.plan else {
            return Ok(());
        };
        let busy = |why: &str| {
            Stop::new(StopKind::WaitTimedOut, format!("table {name} {why}"))
                .hint("Run walbraid wait, and then verify it again.")
        };
        let sums = if self.unready.contains(name) {
            Some(Err(busy("is still being copied")))
        } else if table.is_optional {
            let deadline = self
                .deadline
                .get_or_init(|| Instant::now() + OPTIONAL_TIME_MAX);
            sum_until(pair, plan, *deadline).await
        } else {
            Some(compare::sum_sides(pair, plan).await)
        };
        let Some(sums) = sums else {
            table.status = VerifyStatus::Postponed;
            return Ok(());
        };
        match async { compare::table(pair, plan, sums?).await }.await {
            Ok(Some(comparison)) => {
                let mut counts = comparison.count_differences();
                // --ignore-extra does not count these rows.
                if comparison.rows[1] > comparison.rows[0] {
                    counts = counts.combine(DifferenceCounts::EXTRA, i64::max);
                }
                table.is_as_intended = counts == DifferenceCounts::NONE
                    || RowTolerance::find_inherent(pair, plan, self.writers)
                        .await
                        .limits
                        .contains(counts);
                table.compared_at = Some(self.compared_at);
                table.record(comparison);
            }
            // No earlier result stands for a table that has been rewritten.
            Ok(None) if !self.is_last => table.is_optional = false,
            Ok(None) => table.fail(busy("was truncated or rewritten during every attempt")),
            Err(stop) if stop.kind == StopKind::ServerUnreachable => return Err(stop),
            Err(stop) => table.fail(stop),
        }
        Ok(())
    }
}
