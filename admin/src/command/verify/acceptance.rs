//! Finds the differences that `mark-synced` accepts, and decides whether later ones are those.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::timeout;
use walbraid_consumer::table_sync::OtherWriters;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::inspect::PublishedOutline;
use walbraid_subscriber::store::scrubs::tables::{AcceptedDifferences, DifferenceCounts};
use walbraid_subscriber::store::table_sync::read_unready_progress;

use super::align::ServerPair;
use super::compare::{self, DIFFERENCES_MAX, RowDifference, SearchDepth, TableComparison};
use super::planner::TablePlanner;
use super::tolerance::RowTolerance;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::VerifyArgs;
use crate::servers::published::read_applied_outlines;

const ALIGNMENT_TIME_MAX: Duration = Duration::from_secs(60);
/// A stopped stream can be compared at once, or not at all.
const STOPPED_TIME_MAX: Duration = Duration::from_secs(5);

/// The present differences of those `tables` that the stream carries, or why they are unknown.
pub async fn find_present(
    config: &Config,
    tables: &HashSet<TableName>,
    operator: &'static dyn Operator,
) -> Result<HashMap<TableName, Result<AcceptedDifferences, Stop>>, Stop> {
    let options = VerifyArgs::with_timeout(ALIGNMENT_TIME_MAX);
    let pair = ServerPair::connect(config, "walbraid verify", &options, Some(operator)).await?;
    let mut published = read_applied_outlines(config, &pair.source).await?;
    published.retain(|one| tables.contains(&one.name));
    let mut found = HashMap::new();
    if published.is_empty() {
        return Ok(found);
    }
    let aligning = Box::pin(pair.align(None));
    match pair.read_standstill().await? {
        None => aligning.await?,
        Some(cause) => {
            let aligned = timeout(STOPPED_TIME_MAX, aligning).await;
            aligned.map_err(|_| Stop::new(StopKind::PipelineStopped, cause))??
        }
    };
    let planner = TablePlanner::prepare(&pair, [&pair.source, &pair.control]).await?;
    let replication = &config.consumer.replication;
    let writers = OtherWriters::read(&pair.control, &config.stream, replication).await?;
    let copies = read_unready_progress(pair.subscriber.main(), &config.stream).await?;
    for table in published {
        let accepted = if copies.iter().any(|copy| copy.table == table.name) {
            Err(Stop::new(StopKind::WaitTimedOut, "it is being copied"))
        } else {
            Box::pin(compare_table(&pair, &planner, &table, &writers)).await
        };
        found.insert(table.name, accepted);
    }
    pair.meter.finish();
    pair.end().await?;
    Ok(found)
}

async fn compare_table(
    pair: &ServerPair<'_>,
    planner: &TablePlanner<'_>,
    table: &PublishedOutline,
    writers: &OtherWriters,
) -> Result<AcceptedDifferences, Stop> {
    let planned = planner.plan_table(table).await?.unwrap_or_default();
    let Some(plan) = planned.plan else {
        return planned.error.map_or(Ok(AcceptedDifferences::NONE), Err);
    };
    let limits = RowTolerance::find_possible(pair, &plan, writers)
        .await?
        .limits;
    if limits == DifferenceCounts::ALL {
        return Ok(AcceptedDifferences::NONE);
    }
    pair.meter.expect(plan.pages);
    let found = compare::find_differences(pair, &plan, SearchDepth::All).await?;
    if compare::was_rewritten(pair, &plan).await? {
        return Err(Stop::new(
            StopKind::WaitTimedOut,
            "it was rewritten meanwhile",
        ));
    }
    Ok(accept_differences(&found, limits))
}

/// Accepts the differences in `found`, except the kinds that `limits` tolerates anyway.
fn accept_differences(found: &TableComparison, limits: DifferenceCounts) -> AcceptedDifferences {
    let beyond = |count, limit| if limit > 0 { 0 } else { count };
    let counts = DifferenceCounts(found.counts).combine(limits, beyond);
    let are_listed = counts.0.iter().sum::<i64>() <= DIFFERENCES_MAX as i64;
    AcceptedDifferences {
        counts,
        rows: are_listed.then(|| list_identities(found, limits).collect()),
    }
}

/// Whether each difference in `found` is within the `limits`, or in one of the accepted `rows`.
pub(super) fn are_accepted(
    found: &TableComparison,
    limits: DifferenceCounts,
    rows: Vec<i64>,
) -> bool {
    let rows = HashSet::<i64>::from_iter(rows);
    list_identities(found, limits).all(|identity| rows.contains(&identity))
}

/// A number for the key and the kind of each difference that is not within the `limits`.
fn list_identities(found: &TableComparison, limits: DifferenceCounts) -> impl Iterator<Item = i64> {
    let is_beyond = move |one: &&RowDifference| limits.0[one.kind as usize] == 0;
    let beyond = found.differences.iter().filter(is_beyond);
    beyond.map(|one| one.key_hash ^ one.kind as i64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::verify::compare::DifferenceKind::{self, Changed, Extra, Missing};

    fn build(rows: &[(DifferenceKind, i64)]) -> TableComparison {
        let mut found = TableComparison::default();
        for &(kind, key) in rows {
            found.counts[kind as usize] += 1;
            found.differences.push(RowDifference {
                kind,
                count: 1,
                key_hash: key << 8,
                row_hash: 0,
                places: Default::default(),
                key: Vec::new(),
            });
        }
        found
    }

    #[test]
    fn only_the_same_difference_of_the_same_row_is_accepted() {
        let (none, extra) = (DifferenceCounts::NONE, DifferenceCounts::EXTRA);
        let then = build(&[(Changed, 1), (Extra, 2)]);
        for (case, limits, now, expected) in [
            ("the same", none, &[(Changed, 1), (Extra, 2)][..], true),
            ("fewer", none, &[(Extra, 2)], true),
            ("another row", none, &[(Changed, 3)], false),
            ("the row is lost", none, &[(Missing, 1)], false),
            ("another extra row", none, &[(Extra, 3)], false),
            ("an archive grows", extra, &[(Changed, 1), (Extra, 3)], true),
            ("an archive loses a row", extra, &[(Missing, 3)], false),
        ] {
            let rows = accept_differences(&then, limits).rows.unwrap();
            assert_eq!(are_accepted(&build(now), limits, rows), expected, "{case}");
        }
    }

    #[test]
    fn too_many_differences_are_accepted_by_their_number_unless_they_are_intended() {
        let mut found = build(&[(Changed, 1)]);
        found.counts[Extra as usize] = 200_000;
        let plain = accept_differences(&found, DifferenceCounts::NONE);
        assert_eq!((plain.counts.0, plain.rows), ([200_000, 1, 0], None));
        let archive = accept_differences(&found, DifferenceCounts::EXTRA);
        assert_eq!(
            (archive.counts.0, archive.rows.unwrap().len()),
            ([0, 1, 0], 1)
        );
    }
}
