//! Finds the rows of one table that differ between the two snapshots.
//!
//! The first pass sums row hashes into buckets, by key. Only for buckets that differ does a second
//! pass fetch one hash for each row, a bounded number at a time.

use std::collections::HashMap;

use tokio_postgres::Row;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::scrubs::tables::DifferenceCounts;

use super::align::ServerPair;
use super::plan::ComparisonPlan;

/// Rows of both servers whose hashes are in memory at once, at 32 bytes each.
const BATCH_ROWS: i64 = 500_000;
/// The search of a table stops after this many differences, or after this many further scans.
const DIFFERENCES_MAX: usize = 100_000;
const BATCHES_MAX: usize = 20;
const RECHECKED_ROWS_MAX: i64 = 20_000;
/// Characters shown of each value of a row without a key.
const VALUE_CHARS_MAX: usize = 80;

/// In the order in which repairs must be made to free unique values first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DifferenceKind {
    Extra,
    Changed,
    Missing,
}

impl DifferenceKind {
    pub fn name(self) -> &'static str {
        ["extra", "changed", "missing"][self as usize]
    }
}

/// A row's `tableoid` and `ctid`, valid under the snapshot.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowLocation {
    pub table: u32,
    page: u32,
    item: u16,
}

impl RowLocation {
    /// Reads the first two columns: `tableoid` and `tidsend(ctid)`.
    fn of(row: &Row) -> Self {
        let [a, b, c, d, e, f] = row.get::<_, &[u8]>(1).try_into().unwrap_or([0; 6]);
        Self {
            table: row.get(0),
            page: u32::from_be_bytes([a, b, c, d]),
            item: u16::from_be_bytes([e, f]),
        }
    }

    pub(super) fn ctid(self) -> String {
        format!("({},{})", self.page, self.item)
    }
}

/// Identical rows of one server. The count is negative for the subscriber's.
#[derive(Clone, Copy)]
pub(super) struct RowGroup {
    key_hash: i64,
    row_hash: i64,
    count: i32,
    place: RowLocation,
}

impl RowGroup {
    /// The query for the rows that meet `condition`.
    pub(super) fn select(plan: &ComparisonPlan, side: usize, condition: &str) -> String {
        let (key, row, rows) = (plan.key_hash(side), plan.row_hash(side), plan.rows(side));
        let (sign, narrowable) = (["", "-"][side], plan.narrowable(side));
        format!(
            "SELECT tableoid, tidsend(min(ctid)), {key}, {row}, {sign}count(*)::int4, {narrowable}
             {rows} AND {condition} GROUP BY 1, 3, 4, 6"
        )
    }

    /// A row with a value that the subscriber cannot store gets a hash that no row there has.
    pub(super) fn of(plan: &ComparisonPlan, row: &Row) -> Self {
        Self {
            place: RowLocation::of(row),
            key_hash: row.get(2),
            row_hash: row.get::<_, i64>(3) ^ i64::from(plan.is_narrowed(row, 5)),
            count: row.get(4),
        }
    }
}

pub struct RowDifference {
    pub kind: DifferenceKind,
    pub count: i64,
    pub(super) key_hash: i64,
    pub(super) row_hash: i64,
    /// Where the row is on each server that has it.
    pub places: [RowLocation; 2],
    pub key: Vec<Option<String>>,
}

#[derive(Default)]
pub struct TableComparison {
    pub rows: [i64; 2],
    /// Rows by [`DifferenceKind`].
    pub counts: [i64; 3],
    /// Those that are needed for the report or the repair.
    pub differences: Vec<RowDifference>,
    /// The search stopped early.
    pub is_partial: bool,
}

impl TableComparison {
    /// A search that stopped early has no limit for the kinds that it found.
    pub(super) fn count_differences(&self) -> DifferenceCounts {
        let factor = if self.is_partial { i64::MAX } else { 1 };
        DifferenceCounts(self.counts.map(|count| count.saturating_mul(factor)))
    }

    /// Whether all differences are known, and are few enough to be compared repeatedly.
    pub(super) fn can_be_rechecked(&self) -> bool {
        !self.is_partial && self.counts.iter().sum::<i64>() <= RECHECKED_ROWS_MAX
    }
}

/// Runs `work` for both sides. Neither is canceled, so that each releases its locks.
pub(super) async fn on_both<T>(
    work: impl AsyncFn(usize) -> Result<T, Stop>,
) -> Result<[T; 2], Stop> {
    let (publisher, subscriber) = tokio::join!(work(0), work(1));
    Ok([publisher?, subscriber?])
}

pub(super) async fn was_rewritten(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<bool, Stop> {
    let sides = on_both(async |side| pair.sides()[side].was_rewritten(plan.oids[side]).await);
    Ok(sides.await?.contains(&true))
}

/// For one server, the number of rows and the sum of their hashes in each bucket.
pub(super) async fn sum_buckets(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    side: usize,
    buckets: usize,
) -> Result<Vec<(i64, i64)>, Stop> {
    let mut sums = vec![(0_i64, 0_i64); buckets];
    let (bucket, hash) = (plan.bucket(side, buckets - 1), plan.row_hash(side));
    let (rows, narrowable) = (plan.rows(side), plan.narrowable(side));
    let query = |range: &str| {
        format!(
            "SELECT {bucket}, count(*), concat(sum({hash})), {narrowable}
             {rows} AND {range} GROUP BY 1, 4"
        )
    };
    let add = |row: &Row| {
        let (count, sum) = &mut sums[row.get::<_, i64>(0) as usize];
        *count += row.get::<_, i64>(1);
        *sum = sum.wrapping_add(row.get::<_, &str>(2).parse::<i128>().unwrap_or(0) as i64);
        // The bucket must differ even if the subscriber has the converted value.
        *sum = sum.wrapping_add(plan.is_narrowed(row, 3).into());
    };
    pair.sides()[side]
        .scan(plan, side, &pair.meter, query, add)
        .await?;
    Ok(sums)
}

/// The result of the first pass: that of [`sum_buckets`] for each server.
pub(super) struct BucketSums([Vec<(i64, i64)>; 2]);

pub(super) async fn sum_sides(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<BucketSums, Stop> {
    let buckets = (plan.pages / 256).clamp(256, 65_536).next_power_of_two() as usize;
    let sums = on_both(async |side| sum_buckets(pair, plan, side, buckets).await);
    sums.await.map(BucketSums)
}

/// Finds the rows that differ, ordered by kind, but does not read their keys.
pub(super) async fn find_differences(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<TableComparison, Stop> {
    search_buckets(pair, plan, sum_sides(pair, plan).await?).await
}

/// The second pass.
async fn search_buckets(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    BucketSums(sums): BucketSums,
) -> Result<TableComparison, Stop> {
    let buckets = sums[0].len();
    let mut found = TableComparison {
        rows: sums
            .each_ref()
            .map(|sums| sums.iter().map(|sum| sum.0).sum()),
        ..TableComparison::default()
    };
    let mut unequal = Vec::from_iter((0..buckets).filter(|at| sums[0][*at] != sums[1][*at]));
    let mut batches = 0;
    while !unequal.is_empty() && !found.is_partial {
        let (mut batch, mut rows) = (Vec::new(), 0);
        while rows < BATCH_ROWS
            && let Some(bucket) = unequal.pop()
        {
            rows += sums[0][bucket].0 + sums[1][bucket].0;
            batch.push(bucket.to_string());
        }
        pair.meter.expect(plan.pages);
        let entries = on_both(async |side| {
            let (bucket, batch) = (plan.bucket(side, buckets - 1), batch.join(","));
            let wanted = format!("{bucket} = ANY ('{{{batch}}}'::int8[])");
            let query =
                |range: &str| RowGroup::select(plan, side, &format!("{wanted} AND {range}"));
            let mut entries = Vec::new();
            let add = |row: &Row| entries.push(RowGroup::of(plan, row));
            pair.sides()[side]
                .scan(plan, side, &pair.meter, query, add)
                .await?;
            Ok(entries)
        });
        let entries = entries.await?.concat();
        for difference in differences(entries, pair.options.ignore_extra) {
            found.counts[difference.kind as usize] += difference.count;
            if found.differences.len() < DIFFERENCES_MAX {
                found.differences.push(difference);
            }
        }
        batches += 1;
        let enough = if batches < BATCHES_MAX {
            DIFFERENCES_MAX
        } else {
            1
        };
        found.is_partial = !unequal.is_empty() && found.differences.len() >= enough;
    }
    found.differences.sort_by_key(|one| (one.kind, one.places));
    Ok(found)
}

/// Returns `None` if the table needs new snapshots.
pub(super) async fn table(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    sums: BucketSums,
) -> Result<Option<TableComparison>, Stop> {
    let mut found = search_buckets(pair, plan, sums).await?;
    let listed = found.differences.len().min(pair.options.max_keys);
    let is_rechecked = pair.may_be_two_way() && found.can_be_rechecked();
    if !pair.options.repair && !is_rechecked {
        found.differences.truncate(listed);
        found.differences.shrink_to_fit();
    }
    let named = if plan.has_key || is_rechecked {
        found.differences.len()
    } else {
        listed
    };
    read_keys(pair, plan, &mut found.differences[..named]).await?;
    Ok((!was_rewritten(pair, plan).await?).then_some(found))
}

/// Cancels equal rows, and pairs up what remains of each key.
pub(super) fn differences(mut entries: Vec<RowGroup>, ignore_extra: bool) -> Vec<RowDifference> {
    entries.sort_unstable_by_key(|entry| (entry.key_hash, entry.row_hash, entry.count));
    let mut found: Vec<RowDifference> = Vec::new();
    for same in entries.chunk_by(|a, b| (a.key_hash, a.row_hash) == (b.key_hash, b.row_hash)) {
        let surplus: i64 = same.iter().map(|entry| i64::from(entry.count)).sum();
        if surplus == 0 {
            continue;
        }
        let (kind, side) = if surplus > 0 {
            (DifferenceKind::Missing, 0)
        } else {
            (DifferenceKind::Extra, 1)
        };
        let RowGroup {
            key_hash, row_hash, ..
        } = same[0];
        let (count, places) = (surplus.abs(), [same[same.len() - 1].place, same[0].place]);
        let opposite = [DifferenceKind::Extra, DifferenceKind::Missing][side];
        match found.last_mut() {
            Some(last)
                if (last.key_hash, last.kind, last.count, count) == (key_hash, opposite, 1, 1) =>
            {
                (last.kind, last.places[side]) = (DifferenceKind::Changed, places[side]);
            }
            _ => found.push(RowDifference {
                kind,
                count,
                key_hash,
                row_hash,
                places,
                key: Vec::new(),
            }),
        }
    }
    found.retain(|one| !ignore_extra || one.kind != DifferenceKind::Extra);
    found
}

pub(super) async fn read_keys(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    differences: &mut [RowDifference],
) -> Result<(), Stop> {
    let values = plan.key().map(|column| match plan.has_key {
        true => column.text(),
        false => format!("left({}, {VALUE_CHARS_MAX})", column.text()),
    });
    let values = Vec::from_iter(values).join(", ");
    let side_of = |one: &RowDifference| usize::from(one.kind == DifferenceKind::Extra);
    let source = |one: &RowDifference| (side_of(one), one.places[side_of(one)].table);
    for group in differences.chunk_by_mut(|a, b| source(a) == source(b)) {
        let (side, table) = source(&group[0]);
        let ctids = Vec::from_iter(
            group
                .iter()
                .map(|one| format!("\"{}\"", one.places[side].ctid())),
        );
        let select = format!(
            "SELECT tableoid, tidsend(ctid), ARRAY[{values}]::text[] FROM {}
             WHERE tableoid = {table} AND ctid = ANY ('{{{}}}')",
            plan.relations[side],
            ctids.join(",")
        );
        let rows = pair.sides()[side].query(&select).await?;
        let rows: HashMap<RowLocation, &Row> =
            rows.iter().map(|row| (RowLocation::of(row), row)).collect();
        for one in group {
            one.key = rows
                .get(&one.places[side])
                .map(|row| row.get(2))
                .unwrap_or_default();
        }
    }
    Ok(())
}
