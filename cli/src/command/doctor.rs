//! `walbraid doctor`: prints the reports, and turns the worst finding into the exit code.

use std::process::ExitCode;

use serde_json::{Value, json};
use walbraid_admin::command::doctor::finding::FindingLevel;
use walbraid_admin::command::doctor::{self, DoctorReports};
use walbraid_admin::config::Config;
use walbraid_admin::operator::options::diagnosis::DoctorArgs;
use walbraid_schemas::Stop;

use crate::report::hint::qualify_commands;
use crate::report::output::{self, block};
use crate::report::verdict::NegativeVerdict;

/// Examines the configured servers.
pub(crate) async fn run(config: &Config, options: &DoctorArgs) -> Result<ExitCode, Stop> {
    print(doctor::examine_configured(config, options).await, options)
}

/// Examines one server without a configuration.
pub(crate) async fn run_on(url: &str, options: &DoctorArgs) -> Result<ExitCode, Stop> {
    print(doctor::examine_url(url, options).await?, options)
}

fn print(mut reports: DoctorReports, options: &DoctorArgs) -> Result<ExitCode, Stop> {
    let mut level = None;
    let examined = reports.iter_mut().filter_map(|(_, one)| one.as_mut().ok());
    for finding in examined.flat_map(|report| &mut report.findings) {
        finding.hint = qualify_commands(&finding.hint);
        level = level.max(Some(finding.level));
    }
    let (status, result) = match (
        reports.iter().find_map(|(_, report)| report.as_ref().err()),
        level,
    ) {
        (Some(stop), _) => ("error", Err(stop.clone())),
        (None, Some(FindingLevel::Critical)) => ("critical", Ok(NegativeVerdict::Critical.into())),
        (None, Some(FindingLevel::Warning)) => ("warning", Ok(NegativeVerdict::Warning.into())),
        (None, Some(FindingLevel::Note) | None) => ("ok", Ok(ExitCode::SUCCESS)),
    };
    let mut servers: Vec<Value> = Vec::new();
    for (name, report) in &reports {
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
