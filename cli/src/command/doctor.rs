//! `walbraid doctor`: what holds back vacuum, WAL removal or other sessions, and what that costs.
//!
//! The session is read-only and locks no user table, so the command works on a server that is
//! stuck. Query texts are classified on the server and never fetched: they can contain row values.

mod finding;
mod holders;
mod indexes;
mod server;
mod slots;
mod vacuum;
mod waits;

use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{ConnectOptions, Environment};

use self::finding::FindingLevel;
use self::server::ServerReport;
use crate::args::diagnosis::DoctorArgs;
use crate::config::Config;
use crate::report::output::{self, block};
use crate::report::verdict::NegativeVerdict;

/// How long one server may take, so that a monitoring check always ends.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A server's name in the report, its address, and the stream's slot if it is the publisher.
type ExaminedServer<'a> = (&'a str, &'a ConnectOptions, Option<&'a str>);

/// Examines the configured servers.
pub(crate) async fn run(config: &Config, options: &DoctorArgs) -> Result<ExitCode, Stop> {
    let publisher = &config.producer.publisher;
    let mut targets = Vec::new();
    if config.sides.publisher {
        targets.push(("publisher", &publisher.connect, Some(&*publisher.slot)));
    }
    if config.sides.subscriber {
        targets.push(("subscriber", &config.consumer.subscriber.connect, None));
    }
    examine_all(&targets, options).await
}

/// Examines one server without a configuration.
pub(crate) async fn run_on(url: &str, options: &DoctorArgs) -> Result<ExitCode, Stop> {
    let connect = ConnectOptions::parse(url, &Environment::of_process()).map_err(|error| {
        Stop::new(StopKind::Usage, format!("invalid --url: {error}"))
            .hint("Use the form postgres://user@host:5432/database.")
    })?;
    examine_all(&[("server", &connect, None)], options).await
}

async fn examine(target: ExaminedServer<'_>, options: &DoctorArgs) -> Result<ServerReport, Stop> {
    let (name, connect, slot) = target;
    let report = tokio::time::timeout(TIMEOUT, server::examine(name, connect, slot, options));
    report.await.unwrap_or_else(|_| {
        let message = format!("{name} did not respond within {} s", TIMEOUT.as_secs());
        Err(Stop::new(StopKind::ServerUnreachable, message))
    })
}

async fn examine_all(
    targets: &[ExaminedServer<'_>],
    options: &DoctorArgs,
) -> Result<ExitCode, Stop> {
    let reports = join_all(targets.iter().map(|target| examine(*target, options))).await;
    let findings = reports.iter().flatten().flat_map(|one| &one.findings);
    let (status, result) = match (
        reports.iter().find_map(|report| report.as_ref().err()),
        findings.map(|finding| finding.level).max(),
    ) {
        (Some(stop), _) => ("error", Err(stop.clone())),
        (None, Some(FindingLevel::Critical)) => ("critical", Ok(NegativeVerdict::Critical.into())),
        (None, Some(FindingLevel::Warning)) => ("warning", Ok(NegativeVerdict::Warning.into())),
        (None, Some(FindingLevel::Note) | None) => ("ok", Ok(ExitCode::SUCCESS)),
    };
    let mut servers: Vec<Value> = Vec::new();
    for ((name, ..), report) in targets.iter().zip(&reports) {
        match (report, options.json) {
            (Ok(report), true) => servers.push(json!(report)),
            (Err(stop), true) => servers.push(json!({ "server": name, "error": stop.message })),
            (Ok(report), false) => block(report),
            (Err(stop), false) => block(format_args!("{name}: not examined: {}\n", stop.message)),
        }
    }
    if options.json {
        output::json(&json!({ "status": status, "servers": servers }));
    }
    result
}
