//! Chooses the next range of a table's keys, and compares it under the open snapshots.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::store::scrubs::tables::{DifferenceCounts, ScrubPosition};

use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::{self, on_both};
use crate::command::verify::plan::{ComparedColumn, ComparisonPlan};
use crate::command::verify::recheck;
use crate::command::verify::sample::{RowBounds, choose_fraction};

/// The differing rows of each kind that are looked up again by their keys.
const LOOKUPS_MAX: usize = 100;
const PAGE_BYTES: f64 = 8192.0;

/// A key that an index orders on both servers.
pub(super) struct OrderedKey<'a> {
    plan: &'a ComparisonPlan,
    columns: Vec<&'a ComparedColumn>,
    types: Vec<&'a str>,
}

/// The rows after a position.
pub(super) struct KeyRange {
    pub(super) condition: String,
    /// `None` if the range is the last.
    pub(super) last_key: Option<Vec<String>>,
}

impl<'a> OrderedKey<'a> {
    pub(super) fn find(plan: &'a ComparisonPlan) -> Option<Self> {
        let mut columns = Vec::from_iter(plan.key());
        columns.sort_by_key(|column| column.key_place);
        let types = columns
            .iter()
            .map(|column| column.key_place.and(column.search_type.as_deref()));
        let types = types.collect::<Option<_>>()?;
        plan.has_key.then_some(Self {
            plan,
            columns,
            types,
        })
    }

    /// The next range, with at most `rows` rows on each server. A position in another key is reset.
    pub(super) async fn choose_range(
        &self,
        pair: &ServerPair<'_>,
        position: &mut ScrubPosition,
        rows: i64,
    ) -> Result<KeyRange, Stop> {
        let typed = self.columns.iter().zip(&self.types);
        let key_columns =
            Vec::from_iter(typed.map(|(column, kind)| format!("{} {kind}", column.sql())));
        if position.last_key.is_empty() || position.key_columns != key_columns {
            let highest = pair
                .publisher
                .query(&self.select_key(0, "true", "DESC", 0, "true"))
                .await?;
            let end_key = highest
                .first()
                .map(|row| row.get("key"))
                .unwrap_or_default();
            *position = ScrubPosition {
                key_columns,
                end_key,
                ..ScrubPosition::default()
            };
        }
        let after = self.compare_key(">", &position.last_key);
        // A table that grows faster than it is compared would never be finished.
        let is_new = self.compare_key(">", &position.end_key);
        let mut range = KeyRange {
            condition: after.clone(),
            last_key: None,
        };
        for side in 0..2 {
            let select = self.select_key(side, &range.condition, "", rows - 1, &is_new);
            if let Some(row) = pair.sides()[side].query(&select).await?.first() {
                let key: Vec<String> = row.get("key");
                range.condition = format!("{after} AND {}", self.compare_key("<=", &key));
                range.last_key = (!row.get::<_, bool>("is_new")).then_some(key);
            }
        }
        Ok(range)
    }

    fn select_key(
        &self,
        side: usize,
        condition: &str,
        direction: &str,
        offset: i64,
        is_new: &str,
    ) -> String {
        let texts = self.join_columns(ComparedColumn::text);
        let names = self.join_columns(ComparedColumn::sql);
        let order = self.join_columns(|column| format!("{} {direction}", column.sql()));
        format!(
            "SELECT ARRAY[{texts}]::text[] AS key, {is_new} AS is_new
             FROM (SELECT {names} FROM {} WHERE {condition}
                   ORDER BY {order} OFFSET {offset} LIMIT 1) t",
            self.plan.relations[side]
        )
    }

    fn join_columns(&self, write: impl Fn(&ComparedColumn) -> String) -> String {
        Vec::from_iter(self.columns.iter().map(|column| write(column))).join(", ")
    }

    /// The condition holds for all rows if `key` is empty.
    fn compare_key(&self, operator: &str, key: &[String]) -> String {
        if key.is_empty() {
            return "true".to_owned();
        }
        let typed = key.iter().zip(&self.types);
        let values =
            Vec::from_iter(typed.map(|(value, kind)| format!("{}::{kind}", quote::literal(value))));
        format!(
            "({}) {operator} ({})",
            self.join_columns(ComparedColumn::sql),
            values.join(", ")
        )
    }
}

/// Whether both servers have the same rows in the plan's range. They are read one after the other,
/// so that the scrub takes at most one core even if they share a host.
pub(super) async fn is_equal(pair: &ServerPair<'_>, plan: &ComparisonPlan) -> Result<bool, Stop> {
    let published = compare::sum_buckets(pair, plan, 0, 1).await?;
    Ok(published == compare::sum_buckets(pair, plan, 1, 1).await?)
}

/// The differences in a range of keys. `None` if a row only lies in another range, because the
/// servers order the keys differently.
pub(super) async fn count_differences(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<Option<DifferenceCounts>, Stop> {
    let mut found = compare::find_differences(pair, plan).await?;
    let mut counts = [0; 3];
    found.differences.retain(|one| {
        counts[one.kind as usize] += 1;
        counts[one.kind as usize] <= LOOKUPS_MAX
    });
    compare::read_keys(pair, plan, &mut found.differences).await?;
    let remaining = recheck::rows(pair, plan, &found.differences)
        .await?
        .unwrap_or_default();
    Ok((remaining.len() >= found.differences.len()).then(|| found.count_differences()))
}

/// The difference that samples of both tables prove.
pub(super) async fn compare_sizes(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<DifferenceCounts, Stop> {
    let bounds = on_both(async |side| {
        let fraction = choose_fraction(plan.side_pages[side] as f64 * PAGE_BYTES);
        let rows = plan.sample_rows(side, &format!("TABLESAMPLE SYSTEM ({})", fraction * 100.0));
        let counts = pair.sides()[side]
            .query(&format!("SELECT count(*)::float8 AS seen {rows}"))
            .await?;
        Ok(RowBounds::of_sample(counts[0].get("seen"), fraction))
    })
    .await?;
    let has_extra = bounds[0].is_below(&bounds[1]);
    let lacks_rows = bounds[1].is_below(&bounds[0]);
    Ok(DifferenceCounts([has_extra.into(), 0, lacks_rows.into()]))
}
