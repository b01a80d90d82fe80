//! Finds the rows of one table that differ between the two snapshots.
//!
//! The first pass sums row hashes into buckets, by key. Only for buckets that differ does a second
//! pass fetch one hash for each row, a bounded number at a time.

use std::collections::HashMap;

use tokio_postgres::Row;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::scrubs::tables::DifferenceCounts;

use super::align::ServerPair;
use super::plan::{ComparedColumn, ComparisonPlan};
use super::scan::{HashQuery, scan_rows};

/// Rows of both servers whose hashes are in memory at once, at 32 bytes each.
const BATCH_ROWS: i64 = 500_000;
/// The search of a table stops after this many differences, or after this many further scans.
pub(super) const DIFFERENCES_MAX: usize = 100_000;
const BATCHES_MAX: usize = 20;
/// Rows whose hashes both servers compute in one query, to see whether they agree.
const PROBED_ROWS: usize = 5_000;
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
    /// Reads the columns `tableoid` and `place`, which is `tidsend(ctid)`.
    fn of(row: &Row) -> Self {
        let [a, b, c, d, e, f] = row.get::<_, &[u8]>("place").try_into().unwrap_or([0; 6]);
        Self {
            table: row.get("tableoid"),
            page: u32::from_be_bytes([a, b, c, d]),
            item: u16::from_be_bytes([e, f]),
        }
    }

    pub(super) fn ctid(self) -> String {
        format!("({},{})", self.page, self.item)
    }

    /// The condition for the rows at `places`, which are in one table.
    fn select(places: &[Self]) -> String {
        let ctids = Vec::from_iter(places.iter().map(|one| format!("\"{}\"", one.ctid())));
        let table = places.first().map_or(0, |one| one.table);
        format!(
            "tableoid = {table} AND ctid = ANY ('{{{}}}')",
            ctids.join(",")
        )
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
    /// The rows in `range` whose hashes meet `condition`.
    pub(super) async fn read(
        pair: &ServerPair<'_>,
        plan: &ComparisonPlan,
        side: usize,
        range: Option<&str>,
        condition: String,
    ) -> Result<Vec<Self>, Stop> {
        let (key, row) = (plan.key_hash(side), plan.row_hash(side));
        let (sign, narrowable) = (["", "-"][side], plan.narrowable(side));
        let query = HashQuery {
            outputs: format!(
                "tableoid, tidsend(min(ctid)) AS place, {key} AS key_hash, {row} AS row_hash,
                 {sign}count(*)::int4 AS count, {narrowable} AS narrowable"
            ),
            condition,
            groups: "1, 3, 4, 6",
        };
        let mut groups = Vec::new();
        // A row with a value that the subscriber cannot store gets a hash that no row there has.
        let add = |row: &Row| {
            groups.push(Self {
                place: RowLocation::of(row),
                key_hash: row.get("key_hash"),
                row_hash: row.get::<_, i64>("row_hash") ^ i64::from(plan.is_narrowed(row)),
                count: row.get("count"),
            });
        };
        scan_rows(pair, plan, side, range, &query, add).await?;
        Ok(groups)
    }
}

/// How far the search for a table's differences goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SearchDepth {
    /// Until the table is known to differ.
    First,
    /// Until there are enough for a report or a repair.
    Listed,
    /// All are counted, and the first [`DIFFERENCES_MAX`] of each kind are listed.
    All,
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
    fn add_difference(&mut self, difference: RowDifference, depth: SearchDepth) {
        let count = &mut self.counts[difference.kind as usize];
        let earlier = match depth {
            SearchDepth::All => *count as usize,
            SearchDepth::First | SearchDepth::Listed => self.differences.len(),
        };
        *count += difference.count;
        if earlier < DIFFERENCES_MAX {
            self.differences.push(difference);
        }
    }

    /// Whether the search can end after this many scans.
    fn is_enough(&self, depth: SearchDepth, batches: usize) -> bool {
        match depth {
            // An extra row may be one that the publisher only prints differently.
            SearchDepth::First => self.counts[1..] != [0, 0],
            SearchDepth::Listed if batches < BATCHES_MAX => {
                self.differences.len() >= DIFFERENCES_MAX
            }
            SearchDepth::Listed => !self.differences.is_empty(),
            SearchDepth::All => false,
        }
    }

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

/// The number of rows in a bucket, and the sum of their hashes.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct BucketSum {
    rows: i64,
    hash: i64,
}

/// One server's sums for the rows in `range`.
pub(super) async fn sum_buckets(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    side: usize,
    range: Option<&str>,
    buckets: usize,
) -> Result<Vec<BucketSum>, Stop> {
    let mut sums = vec![BucketSum::default(); buckets];
    let (bucket, hash) = (plan.bucket(side, buckets - 1), plan.row_hash(side));
    let query = HashQuery {
        outputs: format!(
            "{bucket} AS bucket, count(*), concat(sum({hash})) AS hash, {} AS narrowable",
            plan.narrowable(side)
        ),
        condition: "true".to_owned(),
        groups: "1, 4",
    };
    let add = |row: &Row| {
        let sum = &mut sums[row.get::<_, i64>("bucket") as usize];
        let hash = row.get::<_, &str>("hash").parse::<i128>().unwrap_or(0) as i64;
        sum.rows += row.get::<_, i64>("count");
        // The bucket must differ even if the subscriber has the converted value.
        sum.hash = (sum.hash.wrapping_add(hash)).wrapping_add(plan.is_narrowed(row).into());
    };
    scan_rows(pair, plan, side, range, &query, add).await?;
    Ok(sums)
}

/// The result of the first pass: that of [`sum_buckets`] for each server.
pub(super) struct BucketSums([Vec<BucketSum>; 2]);

pub(super) async fn sum_sides(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<BucketSums, Stop> {
    let buckets = match plan.is_tiny() {
        true => 1,
        false => (plan.pages / 256).clamp(256, 65_536).next_power_of_two() as usize,
    };
    let range = plan.range.as_deref();
    let sums = on_both(async |side| sum_buckets(pair, plan, side, range, buckets).await);
    sums.await.map(BucketSums)
}

/// Finds the rows that differ, ordered by kind, but does not read their keys.
pub(super) async fn find_differences(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    depth: SearchDepth,
) -> Result<TableComparison, Stop> {
    search_buckets(pair, plan, sum_sides(pair, plan).await?, depth).await
}

/// The second pass. It begins again if the table turns out to need relaying.
async fn search_buckets(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    BucketSums(sums): BucketSums,
    depth: SearchDepth,
) -> Result<TableComparison, Stop> {
    let buckets = sums[0].len();
    let rows: [i64; 2] = (sums.each_ref()).map(|sums| sums.iter().map(|sum| sum.rows).sum());
    let mut found = TableComparison {
        rows,
        ..TableComparison::default()
    };
    if depth == SearchDepth::First && rows[0] != rows[1] {
        found.counts = [rows[1] - rows[0], 0, rows[0] - rows[1]].map(|count| count.max(0));
        found.is_partial = true;
    }
    let mut unequal = Vec::from_iter((0..buckets).filter(|at| sums[0][*at] != sums[1][*at]));
    let mut batches = 0;
    while !unequal.is_empty() && !found.is_partial {
        let (mut batch, mut batch_rows) = (Vec::new(), 0);
        while batch_rows < BATCH_ROWS
            && let Some(bucket) = unequal.pop()
        {
            batch_rows += sums[0][bucket].rows + sums[1][bucket].rows;
            batch.push(bucket.to_string());
        }
        pair.meter.expect(plan.pages);
        let entries = on_both(async |side| {
            let (bucket, batch) = (plan.bucket(side, buckets - 1), batch.join(","));
            let wanted = format!("{bucket} = ANY ('{{{batch}}}'::int8[])");
            RowGroup::read(pair, plan, side, plan.range.as_deref(), wanted).await
        });
        let earlier = found.differences.len();
        for difference in differences(entries.await?.concat(), pair.options.ignore_extra) {
            found.add_difference(difference, depth);
        }
        if rows[1] > 0 && turn_on_relay(pair, plan, &found.differences[earlier..]).await? {
            pair.meter.expect(plan.pages);
            return Box::pin(find_differences(pair, plan, depth)).await;
        }
        batches += 1;
        found.is_partial = !unequal.is_empty() && found.is_enough(depth, batches);
    }
    found.differences.sort_by_key(|one| (one.kind, one.places));
    Ok(found)
}

/// Makes the table relayed if the subscriber hashes one of these rows of the publisher differently.
/// Returns whether it has done so.
async fn turn_on_relay(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    differences: &[RowDifference],
) -> Result<bool, Stop> {
    if plan.is_relayed.get() || !plan.columns.iter().any(ComparedColumn::is_printed) {
        return Ok(false);
    }
    let published = differences
        .iter()
        .filter(|one| one.kind != DifferenceKind::Extra);
    let mut places = Vec::from_iter(published.map(|one| one.places[0]));
    places.sort_unstable();
    let by_table = places.chunk_by(|one, other| one.table == other.table);
    for places in by_table.flat_map(|places| places.chunks(PROBED_ROWS)) {
        let range = RowLocation::select(places);
        let own = sum_buckets(pair, plan, 0, Some(&range), 1).await?;
        plan.is_relayed.set(true);
        let relayed = sum_buckets(pair, plan, 0, Some(&range), 1).await;
        if relayed.as_ref().is_ok_and(|relayed| *relayed != own) {
            return Ok(true);
        }
        plan.is_relayed.set(false);
        // A value that the subscriber refuses is a real difference.
        if let Err(stop) = relayed
            && stop.kind != StopKind::SubscriberShape
        {
            return Err(stop);
        }
    }
    Ok(false)
}

/// Returns `None` if the table needs new snapshots.
pub(super) async fn table(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
    sums: BucketSums,
) -> Result<Option<TableComparison>, Stop> {
    let mut found = search_buckets(pair, plan, sums, SearchDepth::Listed).await?;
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
    // One query sees a rewritten table either as it was, or as empty.
    let is_one_query = plan.is_tiny() && plan.is_partitioned == [false; 2];
    let is_whole = is_one_query && found.counts == [0; 3] && found.rows[0] > 0;
    Ok((is_whole || !was_rewritten(pair, plan).await?).then_some(found))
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
        let side = side_of(&group[0]);
        let places = Vec::from_iter(group.iter().map(|one| one.places[side]));
        let select = format!(
            "SELECT tableoid, tidsend(ctid) AS place, ARRAY[{values}]::text[] AS key
             FROM {} WHERE {}",
            plan.relations[side],
            RowLocation::select(&places)
        );
        let rows = pair.sides()[side].query(&select).await?;
        let rows: HashMap<RowLocation, &Row> =
            rows.iter().map(|row| (RowLocation::of(row), row)).collect();
        for one in group {
            one.key = rows
                .get(&one.places[side])
                .map(|row| row.get("key"))
                .unwrap_or_default();
        }
    }
    Ok(())
}
