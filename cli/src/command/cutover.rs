//! `walbraid cutover`: prints the obstacles and the verdict.

use std::process::ExitCode;

use walbraid_admin::command::cutover::cut_over;
use walbraid_admin::command::cutover::rows::RowEvidence;
use walbraid_admin::command::cutover::switch::progress::{ClientLocation, SwitchProgress};
use walbraid_admin::command::verify::outcome::VerifyReport;
use walbraid_admin::config::{Config, StreamServers};
use walbraid_admin::operator::options::diagnosis::{CutoverArgs, VerifyArgs};
use walbraid_schemas::Stop;

use crate::command::verify;
use crate::report::hint::advice;
use crate::report::output;
use crate::report::switch::{SwitchReport, choose_operator};

const CONTINUATION: &str = "note      if this was only a test, see `walbraid help \
    verify-and-cutover undo-a-cutover`. `--check` tests without ending the stream.";

pub(crate) async fn run(config: &Config, options: &CutoverArgs) -> Result<ExitCode, Stop> {
    let show_rows = |rows: &VerifyReport<'_>, verify_options: &VerifyArgs| {
        if !options.json {
            verify::print(rows, verify_options);
        }
    };
    let (operator, mut progress) = (choose_operator(options.json), SwitchProgress::default());
    let outcome = Box::pin(cut_over(
        config,
        options,
        operator,
        &show_rows,
        &mut progress,
    ))
    .await;
    let report = SwitchReport {
        obstacles: &progress.obstacles,
        accepted: &options.accepted,
        servers: StreamServers::of(config),
        is_rehearsal: options.check,
        outcome,
    };
    if options.json {
        let mut value = report.to_json();
        value["rows"] = progress.rows.to_json();
        if options.switch {
            value["switch"] = progress.to_json();
        }
        output::json(&value);
    } else {
        report.print_obstacles();
        let is_clear = report.is_clear();
        let mut verdict = if options.check {
            describe_rehearsal(options.switch, is_clear)
        } else if options.switch {
            describe_switch(progress.clients, progress.is_complete, is_clear)
        } else {
            describe_cutover(progress.clients, progress.is_complete, is_clear)
        }
        .to_owned();
        if let Some(sentence) = progress.rows.describe().filter(|_| is_clear) {
            verdict = format!("{verdict} {sentence}");
        }
        let is_first_run = progress.rows != RowEvidence::Unknown;
        let is_plain = !options.check && !options.switch && options.reverse.is_none();
        if is_clear && is_plain && is_first_run {
            advice(CONTINUATION);
        }
        report.print_verdict(&verdict);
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

/// The verdict of a cutover without `--switch`.
fn describe_cutover(
    clients: Option<ClientLocation>,
    is_complete: bool,
    is_clear: bool,
) -> &'static str {
    match clients {
        _ if is_clear && is_complete => {
            "It is safe to switch to the subscriber. Do not write to the publisher again."
        }
        _ if is_clear => {
            "It is safe to switch to the subscriber. Do not write to the publisher again. To \
             remove the stream, stop its processes and run the command again."
        }
        None | Some(ClientLocation::Publisher) => "It is NOT safe to switch.",
        Some(ClientLocation::Paused) => {
            "It is NOT safe to switch. The publisher may be closed to writes: repeat the command."
        }
        Some(ClientLocation::Subscriber) if is_complete => {
            "The stream has ended, so only the subscriber may take writes. The problems above \
             remain."
        }
        Some(ClientLocation::Subscriber) => {
            "The stream has ended, but the cutover is NOT complete. Fix the cause, and run the \
             command again. Do not write to the publisher."
        }
    }
}

fn describe_rehearsal(is_switch: bool, is_clear: bool) -> &'static str {
    if !is_clear {
        "The rehearsal failed. Nothing was changed."
    } else if is_switch {
        "The rehearsal passed. Run the command without --check."
    } else {
        "The rehearsal passed. Stop the writes, and run cutover without --check."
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
        use ClientLocation::{Paused, Publisher, Subscriber};
        for (clients, is_complete, is_clear, part) in [
            (Some(Subscriber), true, true, "It is safe to switch"),
            (None, true, true, "It is safe to switch"),
            (Some(Subscriber), false, true, "stop its processes"),
            (Some(Subscriber), true, false, "problems above remain"),
            (Some(Subscriber), false, false, "NOT complete"),
            (Some(Paused), false, false, "may be closed"),
            (Some(Publisher), false, false, "NOT safe"),
            (None, false, false, "NOT safe"),
        ] {
            let verdict = describe_cutover(clients, is_complete, is_clear);
            assert!(verdict.contains(part), "{verdict}");
            assert_eq!(verdict.starts_with("It is safe"), is_clear, "{verdict}");
        }
        for is_switch in [false, true] {
            assert!(describe_rehearsal(is_switch, true).starts_with("The rehearsal passed."));
            assert!(describe_rehearsal(is_switch, false).starts_with("The rehearsal failed."));
        }
    }
}
