//! Compares rows that differed again, under newer snapshots.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;

use super::align::ServerPair;
use super::compare::{self, RowDifference, RowGroup};
use super::plan::ComparisonPlan;

/// Rows for each query, and for each transaction of a repair.
pub(super) const BATCH_ROWS: usize = 2_000;

/// The present differences among the keys of `batch`, or `None` if the table needs new snapshots.
pub(super) async fn rows(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    batch: &[RowDifference],
) -> Result<Option<Vec<RowDifference>>, Stop> {
    let hashes = Vec::from_iter(batch.iter().map(|one| one.key_hash.to_string())).join(",");
    let range = select_keys(plan, batch);
    let entries = compare::on_both(async |side| {
        let by_hash = format!("{} = ANY ('{{{hashes}}}'::int8[])", plan.key_hash(side));
        RowGroup::read(pair, plan, side, Some(&range), by_hash).await
    });
    let entries = entries.await?.concat();
    let differences = compare::differences(entries, pair.options.ignore_extra);
    Ok((!compare::was_rewritten(pair, plan).await?).then_some(differences))
}

/// A condition that lets an index find the rows of `batch`, where the key's type allows it.
fn select_keys(plan: &ComparisonPlan, batch: &[RowDifference]) -> String {
    let columns = plan
        .key()
        .enumerate()
        .filter(|(_, one)| plan.has_key && one.search_type.is_some());
    let columns = Vec::from_iter(columns);
    let tuple = |row: &RowDifference| {
        let values = columns.iter().map(|(at, column)| {
            let value = quote::literal(row.key.get(*at)?.as_ref()?);
            Some(format!("{value}::{}", column.search_type.as_ref()?))
        });
        Some(values.collect::<Option<Vec<_>>>()?.join(", "))
    };
    match batch.iter().map(tuple).collect::<Option<Vec<_>>>() {
        Some(tuples) if !columns.is_empty() => {
            let names = Vec::from_iter(columns.iter().map(|(_, one)| one.sql())).join(", ");
            format!("({names}) IN (VALUES ({}))", tuples.join("), ("))
        }
        _ => "true".to_owned(),
    }
}
