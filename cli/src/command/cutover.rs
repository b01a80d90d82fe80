//! `walbraid cutover`: prints the obstacles and the verdict.

use std::process::ExitCode;

use walbraid_admin::command::cutover::cut_over;
use walbraid_admin::command::cutover::switch::progress::{ClientLocation, SwitchProgress};
use walbraid_admin::command::cutover::switch::switch_clients;
use walbraid_admin::command::verify::outcome::VerifyReport;
use walbraid_admin::config::{Config, StreamServers};
use walbraid_admin::operator::options::diagnosis::{CutoverArgs, VerifyArgs};
use walbraid_schemas::Stop;

use crate::command::verify;
use crate::report::output;
use crate::report::switch::{SwitchReport, choose_operator};

pub(crate) async fn run(config: &Config, options: &CutoverArgs) -> Result<ExitCode, Stop> {
    let show_rows = |rows: &VerifyReport<'_>, verify_options: &VerifyArgs| {
        if !options.json {
            verify::print(rows, verify_options);
        }
    };
    let (operator, mut progress) = (choose_operator(options.json), SwitchProgress::default());
    let outcome = if options.switch && !options.check {
        let switching = switch_clients(config, options, operator, &show_rows, &mut progress);
        Box::pin(switching).await
    } else {
        let (obstacles, outcome) = match cut_over(config, options, operator, &show_rows).await {
            Err(stop) if options.json => (Vec::new(), Err(stop)),
            result => result?,
        };
        progress.obstacles = obstacles;
        outcome
    };
    let report = SwitchReport {
        obstacles: &progress.obstacles,
        accepted: &options.accepted,
        servers: StreamServers::of(config),
        is_rehearsal: options.check,
        outcome,
    };
    if options.json {
        let mut value = report.to_json();
        if options.switch {
            value["switch"] = progress.to_json();
        }
        output::json(&value);
    } else {
        report.print_obstacles();
        report.print_verdict(match (options.switch, options.check, report.is_clear()) {
            (true, false, is_clear) => {
                describe_switch(progress.clients, progress.is_complete, is_clear)
            }
            (true, true, true) => "The rehearsal passed. Run the command without --check.",
            (_, is_rehearsal, is_clear) => describe_verdict(is_rehearsal, is_clear),
        });
    }
    report.conclude()
}

fn describe_switch(
    clients: Option<ClientLocation>,
    is_complete: bool,
    is_clear: bool,
) -> &'static str {
    match clients {
        None if is_complete => "The stream has been replaced already. No command was run.",
        None => {
            "This command did not move the clients. `walbraid status` shows the stream's state."
        }
        Some(ClientLocation::Publisher) => {
            "The clients are on the publisher. Nothing was switched."
        }
        Some(ClientLocation::Paused) => {
            "The clients may be paused. The switch is NOT complete: run the command again."
        }
        Some(ClientLocation::Subscriber) => match (is_complete, is_clear) {
            (true, true) => "The clients are on the subscriber. The switch is complete.",
            (false, true) => {
                "The clients are on the subscriber. To remove the stream, stop its processes and \
                 run the command again."
            }
            (true, false) => "The clients are on the subscriber, but the problems above remain.",
            (false, false) => {
                "The clients are on the subscriber, but the switch is NOT complete. Fix the \
                 cause, and run the command again."
            }
        },
    }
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
    fn a_switch_is_called_complete_only_without_problems() {
        use ClientLocation::{Paused, Publisher, Subscriber};
        for (clients, is_complete, is_clear, part) in [
            (Some(Subscriber), true, true, "The switch is complete."),
            (Some(Subscriber), false, true, "stop its processes"),
            (Some(Subscriber), true, false, "the problems above remain"),
            (Some(Subscriber), false, false, "NOT complete"),
            (Some(Paused), false, false, "may be paused"),
            (Some(Publisher), false, false, "Nothing was switched."),
            (None, true, true, "No command was run."),
            (None, false, false, "did not move the clients"),
        ] {
            let verdict = describe_switch(clients, is_complete, is_clear);
            assert!(verdict.contains(part), "{verdict}");
        }
    }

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
