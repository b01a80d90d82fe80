//! `status --watch` and `status --check`.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use walbraid_schemas::{Stop, StopKind};

use super::lane::LaneReport;
use crate::args::StatusArgs;
use crate::report::output::{clear_screen, line};
use crate::report::time;
use crate::signals::Interrupts;

/// Repeats `report` until a signal arrives or standard output closes. With `--check`, the first
/// failure ends it too.
pub(super) async fn watch(
    options: &StatusArgs,
    interval: Duration,
    report: impl AsyncFn() -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut interrupts = Interrupts::listen()?;
    let repeat = async {
        loop {
            match report().await {
                Err(stop) if options.check || stop.kind == StopKind::NotSetUp => return Err(stop),
                // The report lists the servers that failed.
                _ => {}
            }
            if writeln!(io::stdout()).is_err() {
                return Ok(());
            }
            tokio::time::sleep(interval).await;
        }
    };
    tokio::select! {
        result = repeat => result,
        () = interrupts.next() => Ok(()),
    }
}

/// Starts a repeated text report with the time. On a terminal it replaces the previous report.
pub(super) fn begin_report(options: &StatusArgs) {
    if options.watch.is_some() && !options.json {
        clear_screen();
        line(time::rfc3339(SystemTime::now()));
    }
}

/// With `--check`, fails if a lane needs someone to fix or start a process.
pub(super) fn check(options: &StatusArgs, lanes: &[LaneReport]) -> Result<(), Stop> {
    match lanes
        .iter()
        .find(|lane| matches!(lane.state(), "stopped" | "down"))
    {
        Some(lane) if options.check => {
            let message = format!("lane {} is {}", lane.row.lane, lane.state());
            Err(Stop::new(StopKind::PipelineStopped, message).hint("The report shows the reason."))
        }
        _ => Ok(()),
    }
}
