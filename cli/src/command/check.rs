//! Prints the result of `check`: the verdict, then errors, warnings and the checks that passed.
//!
//! Before `setup`, the text counts missing tables as work to do instead of as errors. They still
//! fail the check, because only `--create-schema` creates them and nothing says that it is used.

use std::process::ExitCode;

use serde_json::{Value, json};
use walbraid_admin::command::check;
use walbraid_admin::config::Config;
use walbraid_admin::servers::subscriber::SetUp;
use walbraid_admin::servers::table_sync::copy_targets;
use walbraid_admin::text::count_of;
use walbraid_schemas::error::finding::{CheckId, Finding, Standing};
use walbraid_schemas::{Stop, StopKind};

use crate::args::CheckArgs;
use crate::report::finding;
use crate::report::hint::advice;
use crate::report::output::{self, REPORT_LINES_MAX, block, line};

const CREATE_SCHEMA: &str = "`walbraid setup --create-schema`";

/// The exit code is that of the first error.
pub(crate) async fn run(config: &Config, options: &CheckArgs) -> Result<ExitCode, Stop> {
    let (findings, set_up) = check::examine(config).await;
    let code = findings.iter().find_map(Finding::stop).map(Stop::exit_code);
    print(findings, set_up, options);
    Ok(code.map_or(ExitCode::SUCCESS, ExitCode::from))
}

fn print(mut findings: Vec<Finding>, set_up: SetUp, options: &CheckArgs) {
    let is_before_setup = matches!(set_up, SetUp::No | SetUp::Begun);
    let is_to_create =
        |one: &Finding| is_before_setup && one.check == Some(CheckId::TableExistence);
    for finding in findings.iter_mut().filter(|one| is_to_create(one)) {
        if let Standing::Error(stop) = &mut finding.standing {
            stop.hint = Some(format!(
                "Run {CREATE_SCHEMA}, or list the table in consumer.exclude_tables."
            ));
        }
    }
    if options.json {
        return output::json(&json!({
            "errors": count(&findings, "error"),
            "warnings": count(&findings, "warning"),
            "set_up": matches!(set_up, SetUp::Yes | SetUp::Otherwise),
            "findings": Value::from_iter(findings.iter().map(finding::json)),
        }));
    }
    let (to_create, mut others): (Vec<_>, Vec<_>) = findings.into_iter().partition(is_to_create);
    line(describe_verdict(&others, to_create.len(), is_before_setup));
    if !to_create.is_empty() {
        advice(format_args!(
            "missing  subscriber: {}; run {CREATE_SCHEMA}",
            copy_targets::count(to_create.len())
        ));
    }
    if options.verbose {
        let groups = to_create.iter().filter_map(|one| one.group.as_ref());
        groups.for_each(|group| line(format_args!("         {}", group.object)));
    }
    let first = others.iter().find_map(Finding::stop);
    let lacks_privileges = first.is_some_and(|stop| stop.kind == StopKind::MissingRight);
    others.sort_by_key(|finding| match finding.standing {
        // A membership in the owner makes the grants on single tables needless.
        Standing::Error(_) if lacks_privileges && finding.subject == check::DDL_PRIVILEGES => 0,
        Standing::Error(_) => 1,
        Standing::Warning(_) => 2,
        Standing::Good(_) => 3,
    });
    if output::is_unabridged(options.verbose) {
        let entries = finding::entries(&others, options.verbose);
        return entries.iter().for_each(block);
    }
    let is_good = |one: &Finding| matches!(one.standing, Standing::Good(_));
    let (passed, problems): (Vec<_>, Vec<_>) = others.into_iter().partition(is_good);
    let mut entries = finding::entries(&problems, false);
    if count(&problems, "error") == 0 {
        // The verdict, the missing tables and the checks that passed have a line each.
        entries = finding::abridge(entries, REPORT_LINES_MAX - 3);
    }
    entries.iter().for_each(block);
    if !passed.is_empty() {
        let checks = count_of(passed.len(), "check");
        line(format_args!("ok       {checks}; --verbose lists all"));
    }
}

fn count(findings: &[Finding], level: &str) -> usize {
    findings.iter().filter(|one| one.level() == level).count()
}

fn describe_verdict(findings: &[Finding], to_create: usize, is_before_setup: bool) -> String {
    let [errors, warnings] =
        ["error", "warning"].map(|level| count_of(finding::count_printed(findings, level), level));
    let tables = copy_targets::count(to_create);
    match (count(findings, "error"), to_create) {
        (0, 0) if is_before_setup => format!("ready for setup: {errors}, {warnings}"),
        (0, 0) => format!("passed: {errors}, {warnings}"),
        (0, _) => format!("not set up: {tables} to create; otherwise {errors}, {warnings}"),
        (_, 0) => format!("failed: {errors}, {warnings}"),
        (_, _) => format!("failed: {errors}, {warnings}, {tables} to create"),
    }
}
