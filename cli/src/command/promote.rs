//! `walbraid promote`: prints the obstacles, how complete the subscriber is, and the verdict.

use std::process::ExitCode;

use serde_json::json;
use walbraid_admin::config::Config;
use walbraid_admin::options::promotion::PromoteArgs;
use walbraid_admin::promote::{PromotionReport, find_first_lost, promote};
use walbraid_admin::text::time::rfc3339;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::promotions::AppliedHistory;

use crate::report::hint::advice;
use crate::report::output::{self, line};
use crate::report::switch::{SwitchReport, choose_operator};

pub(crate) async fn run(config: &Config, options: &PromoteArgs) -> Result<ExitCode, Stop> {
    let mut found = PromotionReport::default();
    let outcome = promote(config, options, choose_operator(options.json), &mut found).await;
    let report = SwitchReport {
        obstacles: &found.obstacles,
        accepted: &options.accepted,
        is_rehearsal: options.check,
        outcome,
    };
    let history = found.history.as_ref();
    if options.json {
        let mut value = report.to_json();
        value["complete_lsn"] = json!(history.map(|one| one.complete_lsn));
        value["complete_time"] = json!(history.and_then(|one| one.complete_time).map(rfc3339));
        value["transactions_beyond"] = json!(history.and_then(|one| one.transactions_beyond));
        output::json(&value);
    } else {
        report.print_obstacles();
        history.into_iter().for_each(print_history);
        line(describe_verdict(options.check, report.is_clear()));
    }
    report.conclude()
}

fn print_history(history: &AppliedHistory) {
    let time = history
        .complete_time
        .map(|time| format!(" ({})", rfc3339(time)));
    advice(format!(
        "The subscriber is complete up to the commit that ends at LSN {}{}. `walbraid tail --lsn \
         {}` shows the later transactions that reach the topic.",
        history.complete_lsn,
        time.unwrap_or_default(),
        find_first_lost(history)
    ));
}

fn describe_verdict(is_rehearsal: bool, is_clear: bool) -> &'static str {
    match (is_rehearsal, is_clear) {
        (true, true) => "The rehearsal passed. Nothing was changed.",
        (true, false) => "The rehearsal failed. Nothing was changed.",
        (false, true) => {
            "It is safe to write to the subscriber. Do not write to the publisher again."
        }
        (false, false) => "It is NOT safe to write to the subscriber.",
    }
}
