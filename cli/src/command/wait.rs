//! `walbraid wait`: until the subscriber has flushed a WAL position of the publisher, and the
//! export has committed it.
//!
//! `subscriber` and `export` do the waiting. This module shows its progress and its result.

mod copies;
mod export;
mod progress_meter;
mod subscriber;

use std::io::IsTerminal;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::reason::Reason;
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop, StopKind};

use self::export::ExportWait;
use self::progress_meter::ProgressMeter;
use crate::args;
use crate::config::Config;
use crate::report::bar::TerminalBar;
use crate::report::output::{count_of, line};
use crate::servers::copy_progress::CopyProgress;
use crate::servers::copy_targets::count;
use crate::servers::out_of_sync;
use crate::servers::session::{self, OrStop};

const APPLICATION: &str = "walbraid wait";
/// How often the end of the log is looked at for the last words of a producer.
const LOG_POLL_MS: u64 = 3_000;
/// How long a stop from before the call may stand until a process started again clears it. Kafka
/// alone may take 3 s of it: `group.initial.rebalance.delay.ms`.
const OLD_STOP_MS: u64 = 10_000;

/// The copies and deferred statements that a successful wait has seen.
pub(crate) struct CopyOutcome {
    /// Some were unfinished during the wait.
    was_awaited: bool,
    failed_statements: usize,
}

/// Runs the command and says what was reached.
pub(crate) async fn run(config: &Config, options: &args::WaitArgs) -> Result<(), Stop> {
    let deadline = options.timeout.map(|timeout| Instant::now() + timeout);
    let mut lsn = options.lsn;
    if config.lone_export().is_none() {
        let (reached, copies) = wait(config, options.lsn, options.timeout).await?;
        let marked = out_of_sync::warn(config, options.lsn.is_none()).await;
        print_for_scripts("flushed", reached);
        line(describe_success(reached, &copies, marked));
        lsn = Some(reached);
    }
    if let Some(export) = &config.export {
        let lsn = match lsn {
            Some(lsn) => lsn,
            None => publisher_lsn(config).await?,
        };
        let waiting = ExportWait::new(config, export, lsn, options.lsn.is_none());
        let caveat = match Box::pin(waiting.run(deadline)).await? {
            0 => String::new(),
            marked => format!(", but the events of {} may be incomplete", count(marked)),
        };
        print_for_scripts("exported", lsn);
        line(format_args!(
            "The export has caught up to LSN {lsn}{caveat}."
        ));
    }
    Ok(())
}

/// Prints the line from which scripts read the LSN, as `wait` has no JSON form.
fn print_for_scripts(label: &str, lsn: Lsn) {
    if !std::io::stdout().is_terminal() {
        line(format_args!("{label} {lsn}"));
    }
}

/// The closing sentence. It mentions what is wrong although the wait has succeeded.
fn describe_success(lsn: Lsn, copies: &CopyOutcome, marked: usize) -> String {
    let mut caveats = Vec::new();
    match marked {
        0 => {}
        1 => caveats.push("1 table is out of sync".to_owned()),
        _ => caveats.push(format!("{marked} tables are out of sync")),
    }
    if let failed @ 1.. = copies.failed_statements {
        caveats.push(count_of(failed, "index or constraint statement") + " failed");
    }
    let rest = if !caveats.is_empty() {
        format!(", but {}", caveats.join(" and "))
    } else if copies.was_awaited {
        ", and all table copies and index builds are finished".to_owned()
    } else {
        String::new()
    };
    format!("The subscriber has caught up to LSN {lsn}{rest}.")
}

/// Waits until every lane has flushed `lsn` (default: where the publisher's WAL is now).
pub(crate) async fn wait(
    config: &Config,
    lsn: Option<Lsn>,
    timeout: Option<Duration>,
) -> Result<(Lsn, CopyOutcome), Stop> {
    let (mut meter, bar) = (ProgressMeter::default(), TerminalBar::new("wait"));
    let mut show = |progress: &CopyProgress| {
        let (percent, message) = meter.update(progress);
        if meter.has_seen_work() {
            bar.show(percent, 100, &message);
        }
    };
    let (lsn, copies) = Box::pin(subscriber::catch_up(config, lsn, timeout, &mut show)).await?;
    for failure in copies.failed_statements() {
        bar.suspend(|| tracing::warn!(event = "table_copy_failed", "{failure}"));
    }
    let outcome = CopyOutcome {
        was_awaited: meter.has_seen_work(),
        failed_statements: copies.failed_statements().count(),
    };
    Ok((lsn, outcome))
}

/// The WAL position after everything that the publisher has committed so far.
async fn publisher_lsn(config: &Config) -> Result<Lsn, Stop> {
    let publisher = session::primary(config, APPLICATION).await?;
    inspect::committed_lsn(&publisher)
        .await
        .or_stop("publisher")
}

/// That the pipeline stopped, with the stop's own message in DETAIL and what helps it in HINT.
fn because(message: String, reason: Reason) -> Stop {
    let parts = [Some(reason.message), reason.detail];
    let parts: Vec<String> = parts
        .into_iter()
        .flatten()
        .filter(|part| !part.is_empty())
        .collect();
    Stop {
        kind: StopKind::PipelineStopped,
        message,
        detail: (!parts.is_empty()).then(|| parts.join("\n")),
        hint: reason.hint,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closing_sentence_does_not_hide_what_is_wrong() {
        let check = |was_awaited, failed_statements, marked, rest: &str| {
            let copies = CopyOutcome {
                was_awaited,
                failed_statements,
            };
            let expected = format!("The subscriber has caught up to LSN 0/10{rest}");
            assert_eq!(describe_success(Lsn(16), &copies, marked), expected);
        };
        check(false, 0, 0, ".");
        check(
            true,
            0,
            0,
            ", and all table copies and index builds are finished.",
        );
        check(true, 0, 1, ", but 1 table is out of sync.");
        let both = ", but 2 tables are out of sync and 1 index or constraint statement failed.";
        check(true, 1, 2, both);
    }

    #[test]
    fn a_stop_is_told_with_what_helps_it() {
        let check = |reason: &str, detail: Option<&str>, hint: Option<&str>| {
            let stop = because("stopped".to_owned(), Reason::parse(reason));
            assert_eq!(
                (stop.detail.as_deref(), stop.hint.as_deref()),
                (detail, hint)
            );
        };
        check("", None, None);
        check("null value", Some("null value"), None);
        check(
            "null value\nDETAIL:  So.\nHINT:  Do.",
            Some("null value\nSo."),
            Some("Do."),
        );
    }
}
