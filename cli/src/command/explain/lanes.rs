//! The summary of a stream with several lanes: skew, and dependencies between lanes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};
use walbraid_subscriber::diagnostics::explain::{CrossLaneWait, LaneShare};

use super::{count_of, share};

/// From this skew on, the report names the table that causes it.
const NOTABLE_SKEW: f64 = 1.5;

/// The lanes of a stream.
pub(super) struct LanesSummary<'a>(pub(super) &'a [LaneShare]);

impl LanesSummary<'_> {
    fn total(&self) -> u64 {
        self.0.iter().map(|lane| lane.transactions).sum()
    }

    /// The busiest lane, and its transactions relative to the average.
    fn skew(&self) -> Option<(u32, f64)> {
        let busiest = self.0.iter().rev().max_by_key(|lane| lane.transactions)?;
        let share = share(busiest.transactions, self.total())?;
        Some((busiest.lane, share * self.0.len() as f64))
    }

    /// The table that routes the most transactions to `lane` beyond an even share.
    fn cause_of_skew(&self, lane: u32) -> Option<&str> {
        let mut excess: BTreeMap<&str, f64> = BTreeMap::new();
        for routed in self.0.iter().flat_map(|one| &one.counts.routed) {
            let weight = f64::from(routed.lane == lane) - 1.0 / self.0.len() as f64;
            *excess.entry(&routed.table).or_default() += weight * routed.transactions as f64;
        }
        let largest = excess.into_iter().max_by(|a, b| a.1.total_cmp(&b.1));
        largest
            .filter(|(_, excess)| *excess > 0.0)
            .map(|(table, _)| table)
    }

    /// The dependencies of all lanes together, the costliest first.
    fn waits(&self) -> Vec<CrossLaneWait> {
        let mut totals = BTreeMap::new();
        for wait in self.0.iter().flat_map(|lane| &lane.counts.waits) {
            let add = |total: &mut CrossLaneWait| {
                total.transactions += wait.transactions;
                total.waits += wait.waits;
                total.waited_ms += wait.waited_ms;
            };
            let total = totals.entry((&wait.table, &wait.cause));
            total.and_modify(add).or_insert_with(|| wait.clone());
        }
        let mut waits: Vec<CrossLaneWait> = totals.into_values().collect();
        waits.sort_by_key(|wait| Reverse((wait.waited_ms, wait.transactions)));
        waits
    }

    /// Adds the summary to the JSON report.
    pub(super) fn add_to(&self, report: &mut Value) {
        let skew = self.skew().map(|(lane, ratio)| {
            json!({ "ratio": ratio, "lane": lane, "table": self.cause_of_skew(lane) })
        });
        report["skew"] = json!(skew);
        report["cross_lane_waits"] = waits_json(&self.waits());
        let lanes = report["lanes"].as_array_mut().into_iter().flatten();
        for (value, lane) in lanes.zip(self.0) {
            value["engine"] = json!(lane.engine);
            value["transactions_applied"] = json!(lane.transactions);
            value["share"] = json!(share(lane.transactions, self.total()));
            value["cross_lane_waits"] = waits_json(&lane.counts.waits);
            value["slow_tables"] = json!(lane.counts.slow_tables);
        }
    }

    pub(super) fn text(&self, stream: &str) -> String {
        let total = self.total();
        let mut text = format!(
            "stream {stream}: {} lanes, {total} transactions",
            self.0.len()
        );
        for lane in self.0 {
            text += &format!(
                "\n  lane {:<13}{}",
                lane.lane,
                count_of(lane.transactions, total)
            );
            if lane.engine != lane.lane {
                text += &format!(", applied together with lane {}", lane.engine);
            }
        }
        if let Some((lane, ratio)) = self.skew() {
            text += &format!(
                "\n  {:<18}lane {lane} has {ratio:.2} times the average",
                "skew"
            );
            if let Some(table) = self.cause_of_skew(lane).filter(|_| ratio >= NOTABLE_SKEW) {
                text += &format!(
                    ", mostly from {table}\n      Route this table by a column of its replica \
                     identity with many values: see lanes.key."
                );
            }
        }
        let waits = self.waits();
        text += &format!(
            "\n  {:<18}{}",
            "cross-lane waits",
            waits.iter().map(|one| one.waits).sum::<u64>()
        );
        for wait in &waits {
            let table = wait.table.as_deref().unwrap_or("all tables");
            text += &format!(
                "\n    {table} ({}): {} dependent transactions, {} waits, {} ms\n      {}",
                wait.cause,
                wait.transactions,
                wait.waits,
                wait.waited_ms,
                remedy(&wait.cause)
            );
        }
        text
    }
}

fn waits_json(waits: &[CrossLaneWait]) -> Value {
    let with_remedy = |wait: &CrossLaneWait| {
        let mut value = json!(wait);
        value["remedy"] = json!(remedy(&wait.cause));
        value
    };
    waits.iter().map(with_remedy).collect()
}

fn remedy(cause: &str) -> &'static str {
    match cause {
        "row" => "Several lanes change the same rows. Choose a lanes.key that keeps them together.",
        "unique" => "Several lanes use the same unique values. Route by a column of that index.",
        "foreign_key" => "Route parent and child rows by the same value with lanes.table_keys.",
        "table" => "A key cannot be compared, so all changes to the table are ordered.",
        "forgotten" => "The producer remembers a limited number of keys. Check for a lagging lane.",
        "barrier" => "TRUNCATE and changes of a table's definition wait for all lanes.",
        "floor" => "All lanes must catch up after a barrier or a producer restart.",
        "retry" => "A transaction failed or missed a row, and ran again after all earlier ones.",
        "subscriber_trigger" => {
            "List the table in consumer.parallel_safe if its triggers, policies and functions \
             touch no other row."
        }
        "subscriber_foreign_key" => "Stop enforcing the table's foreign keys in replica mode.",
        "subscriber_index" => "Give the table the same unique indexes and key types on both sides.",
        "subscriber_sequence" => "Publish the column that a subscriber sequence fills, or drop it.",
        _ => "See \"walbraid help partitions dependency-order\".",
    }
}
