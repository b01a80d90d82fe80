//! `walbraid cutover`: prints the obstacles and the verdict.

use std::process::ExitCode;

use walbraid_admin::config::Config;
use walbraid_admin::cutover::cut_over;
use walbraid_admin::options::diagnosis::{CutoverArgs, VerifyArgs};
use walbraid_admin::verify::outcome::VerifyReport;
use walbraid_schemas::Stop;

use crate::command::verify;
use crate::report::output::{self, line};
use crate::report::switch::{SwitchReport, choose_operator};

pub(crate) async fn run(config: &Config, options: &CutoverArgs) -> Result<ExitCode, Stop> {
    let show_rows = |rows: &VerifyReport<'_>, verify_options: &VerifyArgs| {
        if !options.json {
            verify::print(rows, verify_options);
        }
    };
    let (obstacles, outcome) =
        match cut_over(config, options, choose_operator(options.json), &show_rows).await {
            Err(stop) if options.json => (Vec::new(), Err(stop)),
            result => result?,
        };
    let report = SwitchReport {
        obstacles: &obstacles,
        accepted: &options.accepted,
        is_rehearsal: options.check,
        outcome,
    };
    if options.json {
        output::json(&report.to_json());
    } else {
        report.print_obstacles();
        line(describe_verdict(options.check, report.is_clear()));
    }
    report.conclude()
}

fn describe_verdict(is_rehearsal: bool, is_clear: bool) -> &'static str {
    match (is_rehearsal, is_clear) {
        (true, true) => "The rehearsal passed. Stop the writes, and run cutover without --check.",
        (true, false) => "The rehearsal failed. Nothing was changed.",
        (false, true) => {
            "It is safe to switch to the subscriber. Do not write to the publisher again."
        }
        (false, false) => "It is NOT safe to switch.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clear_cutover_is_called_safe() {
        for (is_rehearsal, is_clear, start) in [
            (false, true, "It is safe to switch to the subscriber."),
            (false, false, "It is NOT safe to switch."),
            (true, true, "The rehearsal passed."),
            (true, false, "The rehearsal failed. Nothing was changed."),
        ] {
            let verdict = describe_verdict(is_rehearsal, is_clear);
            assert!(verdict.starts_with(start), "{verdict}");
        }
    }
}
