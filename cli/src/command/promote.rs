//! `walbraid promote`: prints the obstacles, how complete the subscriber is, and the verdict.

use std::process::ExitCode;

use serde_json::json;
use walbraid_admin::command::cutover::is_clear;
use walbraid_admin::command::cutover::switch::progress::{ClientLocation, SwitchProgress};
use walbraid_admin::command::cutover::switch::{redirect_promoted, require_switch_command};
use walbraid_admin::command::promote::{PromotionReport, find_first_lost, promote};
use walbraid_admin::config::{Config, StreamServers};
use walbraid_admin::operator::options::promotion::PromoteArgs;
use walbraid_admin::text::time::rfc3339;
use walbraid_schemas::Stop;
use walbraid_subscriber::store::promotions::AppliedHistory;

use crate::report::hint::advice;
use crate::report::output;
use crate::report::switch::{SwitchReport, choose_operator};

pub(crate) async fn run(config: &Config, options: &PromoteArgs) -> Result<ExitCode, Stop> {
    let (mut found, mut progress) = (PromotionReport::default(), SwitchProgress::default());
    let outcome = promote_and_redirect(config, options, &mut found, &mut progress).await;
    let report = SwitchReport {
        obstacles: &found.obstacles,
        accepted: &options.accepted,
        servers: StreamServers::of(config),
        is_rehearsal: options.check,
        outcome,
    };
    let history = found.history.as_ref();
    if options.json {
        let mut value = report.to_json();
        value["complete_lsn"] = json!(history.map(|one| one.complete_lsn));
        value["complete_time"] = json!(history.and_then(|one| one.complete_time).map(rfc3339));
        value["transactions_beyond"] = json!(history.and_then(|one| one.transactions_beyond));
        if options.switch {
            value["switch"] = progress.to_json();
        }
        output::json(&value);
    } else {
        report.print_obstacles();
        history.into_iter().for_each(print_history);
        report.print_verdict(match progress.clients {
            Some(ClientLocation::Paused) => {
                "The subscriber is promoted, but the clients may NOT have moved to it."
            }
            _ => describe_verdict(options.check, report.is_clear()),
        });
    }
    report.conclude()
}

async fn promote_and_redirect(
    config: &Config,
    options: &PromoteArgs,
    found: &mut PromotionReport,
    progress: &mut SwitchProgress,
) -> Result<(), Stop> {
    let operator = choose_operator(options.json);
    if options.switch {
        require_switch_command(config)?;
    }
    promote(config, options, operator, found).await?;
    if options.switch && !options.check && is_clear(&found.obstacles, &options.accepted, &Ok(())) {
        Box::pin(redirect_promoted(config, options, operator, progress)).await?;
    }
    Ok(())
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
