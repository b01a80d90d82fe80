//! Chooses the next range of a table's keys, and compares it under the open snapshots.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::store::scrubs::tables::ScrubPosition;

use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::{self, SearchDepth, TableComparison};
use crate::command::verify::plan::{ComparedColumn, ComparisonPlan};
use crate::command::verify::recheck;

/// The differing rows of each kind that are looked up again by their keys.
const LOOKUPS_MAX: usize = 100;
/// The pages of a sample, and the keys that are followed from the first row of each.
const SAMPLE_PAGES: f64 = 8.0;
const SAMPLE_KEYS: i64 = 40;
/// The most pages, on average, over which a clustered table spreads the keys for one page.
const SPREAD_MAX: f64 = 2.0;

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

    /// Whether ranges would visit each page about once, as a sample of each server's pages shows.
    pub(super) async fn is_clustered(&self, pair: &ServerPair<'_>) -> Result<bool, Stop> {
        // The aliases keep the key's names from meeting the query's own.
        let aliases = Vec::from_iter((0..self.columns.len()).map(|at| format!("k{at}")));
        let first = Vec::from_iter(aliases.iter().map(|one| format!("s.{one}"))).join(", ");
        let own = self.join_columns(|column| format!("r.{}", column.sql()));
        let aliases = aliases.join(", ");
        let page = "tableoid || split_part(ctid::text, ',', 1)";
        for (side, relation) in self.plan.relations.iter().enumerate() {
            let percent = (100.0 * SAMPLE_PAGES / self.plan.side_pages[side] as f64).min(100.0);
            let select = format!(
                "SELECT avg(1 + (n.pages - 1) * s.rows / nullif(n.rows, 0)::float8) AS spread
                 FROM (SELECT DISTINCT ON (page) *, count(*) OVER (PARTITION BY page) AS rows
                       FROM (SELECT {page}, {own} FROM {relation} r
                             TABLESAMPLE SYSTEM ({percent}) REPEATABLE (1)) t (page, {aliases})
                       ORDER BY page, {aliases}) s,
                 LATERAL (SELECT count(DISTINCT page) AS pages, count(*) AS rows
                          FROM (SELECT {page} FROM {relation} r WHERE ({own}) >= ({first})
                                ORDER BY {own} LIMIT least(s.rows, {SAMPLE_KEYS})) t (page)) n"
            );
            let rows = pair.sides()[side].query(&select).await?;
            let spread: Option<f64> = rows[0].get("spread");
            if spread.is_none_or(|spread| spread > SPREAD_MAX) {
                return Ok(false);
            }
        }
        Ok(true)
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
    let sum = |side| compare::sum_buckets(pair, plan, side, plan.range.as_deref(), 1);
    Ok(sum(0).await? == sum(1).await?)
}

/// The differences in a range of keys. `None` if a row only lies in another range, because the
/// servers order the keys differently.
pub(super) async fn find_differences(
    pair: &ServerPair<'_>,
    plan: &ComparisonPlan,
) -> Result<Option<TableComparison>, Stop> {
    let mut found = compare::find_differences(pair, plan, SearchDepth::All).await?;
    for same in found
        .differences
        .chunk_by_mut(|one, other| one.kind == other.kind)
    {
        let length = same.len().min(LOOKUPS_MAX);
        let first = &mut same[..length];
        compare::read_keys(pair, plan, first).await?;
        if recheck::rows(pair, plan, first)
            .await?
            .unwrap_or_default()
            .len()
            < length
        {
            return Ok(None);
        }
    }
    Ok(Some(found))
}
