//! `walbraid cutover`: prints the obstacles and the verdict.

use std::process::ExitCode;

use walbraid_admin::config::Config;
use walbraid_admin::cutover::{cut_over, is_clear};
use walbraid_admin::options::diagnosis::CutoverArgs;
use walbraid_schemas::Stop;

use crate::command::verify;
use crate::report::hint::advice;
use crate::report::output::line;
use crate::report::terminal::Terminal;
use crate::report::verdict::NegativeVerdict;

pub(crate) async fn run(config: &Config, options: &CutoverArgs) -> Result<ExitCode, Stop> {
    let (obstacles, outcome) = cut_over(config, options, &Terminal, &verify::print).await?;
    for obstacle in &obstacles {
        advice(obstacle.describe(&options.accepted));
    }
    let is_clear = is_clear(&obstacles, &options.accepted, &outcome);
    line(describe_verdict(options.check, is_clear));
    outcome.map(|()| match is_clear {
        true => ExitCode::SUCCESS,
        false => NegativeVerdict::Unsafe.into(),
    })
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
