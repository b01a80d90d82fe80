//! `shapes`: walbraid, configured by `init`, against PostgreSQL's own tools on application tables.
//!
//! Each shape's row is printed when it is measured. A shape that fails does not end the run.

pub(crate) mod contest;
mod report;
pub(crate) mod workload;

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use walbraid_tests::stack::Stack;
use walbraid_tests::stock::StockBed;

use self::contest::ShapeContest;
use self::report::ShapeReport;
use self::workload::{ShapeKind, ShapeWorkload, list_workloads};

/// Runs the comma-separated `names`. Returns whether all passed, or `None` if a name is unknown.
pub(crate) async fn run(names: &str, rounds: u32) -> Option<bool> {
    let all = list_workloads();
    let selected: Vec<&ShapeWorkload> = if names == "all" {
        all.iter().collect()
    } else {
        let found = names
            .split(',')
            .map(|name| all.iter().find(|workload| workload.name == name));
        found.collect::<Option<Vec<_>>>()?
    };
    report::print_header(rounds);
    let mut failed = Vec::new();
    for workload in selected {
        // The harness reports a failure by a panic, and cleans up while that unwinds.
        let measuring = AssertUnwindSafe(Box::pin(measure_shape(workload, rounds)));
        match measuring.catch_unwind().await {
            Ok(report) => {
                report.print_row(workload);
                if !report.list_misses(workload).is_empty() {
                    failed.push(workload.name);
                }
            }
            Err(_) => {
                println!("{:<14} FAILED with the error above", workload.name);
                failed.push(workload.name);
            }
        }
    }
    if failed.is_empty() {
        println!("all tables are equal, and every shape is within its limits");
    } else {
        println!("failed or outside their limits: {}", failed.join(", "));
    }
    Some(failed.is_empty())
}

async fn measure_shape(workload: &ShapeWorkload, rounds: u32) -> ShapeReport {
    let shared = Stack::shared().await;
    let stock = if workload.kind == ShapeKind::Pgvector {
        Some(StockBed::with_pgvector().await)
    } else {
        None
    };
    let stack = stock.as_ref().map_or(&shared, |stock| &stock.bed.stack);
    let rounds_per_contest = if workload.is_repeatable() { rounds } else { 1 };
    let mut report = ShapeReport::default();
    for first in (0..rounds).step_by(rounds_per_contest as usize) {
        let mut contest = ShapeContest::prepare(stack, workload).await;
        for round in first..first + rounds_per_contest {
            contest.run_round(round, &mut report).await;
        }
        if workload.kind == ShapeKind::Running {
            contest.finish_turns().await;
        }
        contest.compare_tables().await;
        report.peak_megabytes = report.peak_megabytes.max(contest.peak_megabytes);
    }
    report
}
