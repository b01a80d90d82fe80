//! The shares of one workload, from the lanes of `explain --json`, and their limits.

use serde_json::Value;

/// The limit for the serial transactions, and for the retried units.
const CEILING_PERCENT: f64 = 5.0;
/// A transaction that was not analyzed cannot be serial, so too many would hide the share.
const ANALYZED_FLOOR_PERCENT: f64 = 95.0;
/// The least serial share of the control.
const CONTROL_FLOOR_PERCENT: f64 = 95.0;

pub(super) struct WorkloadShares {
    transactions: u64,
    analyzed_percent: f64,
    /// Of the analyzed transactions. It includes those that ran alone.
    serial_percent: f64,
    /// Of the analyzed transactions, those whose unit waited for an earlier one.
    waited_percent: f64,
    /// Of the units.
    retried_percent: f64,
    /// With the default settings, the transactions that a single worker applied without analysis.
    one_worker_percent: f64,
    /// One line for each cause of serial transactions.
    causes: Vec<String>,
}

impl WorkloadShares {
    /// `parallel` had a fixed number of workers, and `default` had `auto`.
    pub(super) fn from_lanes(parallel: &Value, default: &Value) -> Self {
        let counts = &parallel["transactions"];
        let default_counts = &default["transactions"];
        Self {
            transactions: counts["total"].as_u64().unwrap(),
            analyzed_percent: compute_percent(&counts["looked_at"], &counts["total"]),
            serial_percent: compute_percent(&counts["serial"], &counts["looked_at"]),
            waited_percent: compute_percent(&counts["CONFLICT"], &counts["looked_at"]),
            retried_percent: compute_percent(&parallel["reruns"]["total"], &parallel["units"]),
            one_worker_percent: compute_percent(
                &default_counts["in_order"],
                &default_counts["total"],
            ),
            causes: list_causes(parallel),
        }
    }

    pub(super) fn is_within_limits(&self, is_control: bool) -> bool {
        let is_serial_share_expected = if is_control {
            self.serial_percent >= CONTROL_FLOOR_PERCENT
        } else {
            self.serial_percent < CEILING_PERCENT
        };
        is_serial_share_expected
            && self.analyzed_percent >= ANALYZED_FLOOR_PERCENT
            && self.retried_percent < CEILING_PERCENT
    }

    pub(super) fn print_row(&self, name: &str) {
        println!(
            "{name:<10}{:>12}{:>9.1} %{:>7.2} %{:>7.1} %{:>7.2} %{:>18.1} %",
            self.transactions,
            self.analyzed_percent,
            self.serial_percent,
            self.waited_percent,
            self.retried_percent,
            self.one_worker_percent
        );
        for cause in &self.causes {
            println!("    {cause}");
        }
    }
}

pub(super) fn print_header(workers: u32) {
    println!("A backlog on {workers} workers; the last column is for the default, \"auto\".");
    println!(
        "{:<10}{:>12}{:>11}{:>9}{:>9}{:>9}{:>20}",
        "workload", "transactions", "analyzed", "serial", "waited", "retried", "left on one worker"
    );
}

pub(super) fn print_verdict(missed: &[&str]) {
    let limits = format!(
        "under {CEILING_PERCENT} % serial or retried, at least {ANALYZED_FLOOR_PERCENT} % \
         analyzed; the control \"trigger\" at least {CONTROL_FLOOR_PERCENT} % serial"
    );
    if missed.is_empty() {
        println!("all tables are equal, and every workload is within its limits ({limits})");
    } else {
        println!("outside their limits ({limits}): {}", missed.join(", "));
    }
}

/// Without a `whole`, the result is NaN, which is within no limit.
fn compute_percent(part: &Value, whole: &Value) -> f64 {
    100.0 * part.as_f64().unwrap() / whole.as_f64().unwrap()
}

fn list_causes(lane: &Value) -> Vec<String> {
    let owners = lane["tables"].as_array().unwrap().iter().chain([lane]);
    let causes = owners.flat_map(|owner| owner["serial"].as_array().unwrap());
    let describe = |cause: &Value| {
        let reason = cause["reason"].as_str().unwrap();
        let key = cause["key"].as_str().unwrap();
        format!("{} serial: {reason} {key}", cause["transactions"])
    };
    causes.map(describe).collect()
}
