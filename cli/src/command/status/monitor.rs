//! `status --watch`, `status --check` and `status --strict`.

use std::io::{self, Write};
use std::time::{Duration, SystemTime};

use walbraid_admin::command::status::export::ExportReport;
use walbraid_admin::command::status::health::StreamHealth;
use walbraid_admin::command::status::lane::LaneReport;
use walbraid_admin::command::status::report::StreamReport;
use walbraid_admin::command::status::verdict::StreamVerdict;
use walbraid_admin::operator::signals::Interrupts;
use walbraid_admin::text::time;
use walbraid_schemas::{Stop, StopKind};

use crate::args::StatusArgs;
use crate::report::output::{clear_screen, line};

/// Repeats `report` until a signal arrives or standard output closes. With `--check` or
/// `--strict`, the first failure ends it too.
pub(super) async fn watch(
    options: &StatusArgs,
    interval: Duration,
    report: impl AsyncFn() -> Result<(), Stop>,
) -> Result<(), Stop> {
    let mut interrupts = Interrupts::listen()?;
    let ends_on_failure = options.check || options.strict;
    let repeat = async {
        loop {
            match report().await {
                Err(stop) if ends_on_failure || stop.kind == StopKind::NotSetUp => {
                    return Err(stop);
                }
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

/// With `--check`, fails if a lane or the export needs someone to fix or start a process.
pub(super) fn check(
    options: &StatusArgs,
    lanes: &[LaneReport],
    export: Option<&ExportReport>,
) -> Result<(), Stop> {
    let lanes = lanes
        .iter()
        .map(|lane| (format!("lane {}", lane.row.lane), lane.state()));
    let mut parts = lanes.chain(export.map(|export| ("the export".to_owned(), export.state())));
    match parts.find(|(_, state)| state.needs_operator()) {
        Some((part, state)) if options.check => {
            let message = format!("{part} is {state}");
            Err(Stop::new(StopKind::PipelineStopped, message).hint("The report shows the reason."))
        }
        _ => Ok(()),
    }
}

/// Fails if someone must finish a switch.
pub(super) fn refuse_interrupted_switch(report: &StreamReport<'_>) -> Result<(), Stop> {
    if report.switch().is_some_and(|one| one.needs_repetition()) {
        let stop = Stop::new(StopKind::PipelineStopped, "a switch is unfinished");
        return Err(stop.hint("The report shows how to finish it."));
    }
    Ok(())
}

/// Fails unless the verdict is "healthy".
pub(super) fn require_health(verdict: &StreamVerdict) -> Result<(), Stop> {
    let state = match verdict.health() {
        StreamHealth::Healthy => return Ok(()),
        StreamHealth::Unhealthy => "the stream is not healthy",
        StreamHealth::Unknown => "the stream's health is unknown",
    };
    let stop = Stop::new(StopKind::PipelineStopped, state);
    let detail = match verdict.problems.first() {
        Some(first) if first.is_listed => first.title.clone(),
        _ => verdict.explain().unwrap_or_default(),
    };
    Err(stop.detail(detail))
}
