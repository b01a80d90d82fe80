//! `walbraid status`: shows the report as text or JSON, repeats it, or serves it as a page.

mod metrics;
mod monitor;
mod sections;
mod serve;
mod text;
mod view;

use walbraid_admin::command::status::read_report;
use walbraid_admin::command::status::verdict::StreamVerdict;
use walbraid_admin::config::Config;
use walbraid_admin::schema::drift::DriftFallback;
use walbraid_admin::schema::schema_map::adopt_stored;
use walbraid_schemas::Stop;

use crate::args::StatusArgs;
use crate::report::hint::qualify_commands;
use crate::report::output::json as print_json;

/// Prints the status once or repeatedly, or serves it.
pub(crate) async fn run(config: &Config, options: &StatusArgs) -> Result<(), Stop> {
    let adopted = Box::pin(adopt_stored(config)).await;
    let config = adopted.as_ref().unwrap_or(config);
    let fallback = DriftFallback::default();
    let print = async || print_report(config, options, &fallback).await;
    match (options.listen, options.watch) {
        (Some(address), _) => serve::run(config, address, options).await,
        (None, Some(interval)) => monitor::watch(options, interval, print).await,
        (None, None) => print().await,
    }
}

/// Prints the status. A configured server that does not answer leaves gaps and fails the command.
async fn print_report(
    config: &Config,
    options: &StatusArgs,
    fallback: &DriftFallback,
) -> Result<(), Stop> {
    let mut report = read_report(config, options.verbose).await?;
    report.lag_limit = options.max_lag.unwrap_or(report.lag_limit);
    report.complete_drift(fallback).await;
    monitor::begin_report(options);
    if options.json {
        print_json(&report.to_json(qualify_commands));
    } else {
        text::print(&report, options.verbose);
    }
    report.away.first().cloned().map_or(Ok(()), Err)?;
    if options.strict {
        monitor::require_health(&StreamVerdict::judge(&report))?;
    }
    if options.check {
        monitor::refuse_interrupted_switch(&report)?;
    }
    monitor::check(options, &report.lanes, report.export.as_ref())
}
