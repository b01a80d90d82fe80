//! `walbraid schema`: lists or removes the differences between the two schemas.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::{Value, json};
use walbraid_admin::command::schema::{apply, describe_equality};
use walbraid_admin::config::Config;
use walbraid_admin::schema::ddl::pending::{PENDING_HINT, PendingProbe};
use walbraid_admin::schema::ddl::reports;
use walbraid_admin::schema::schema_diff::{CopyPolicy, PARTLY_EQUAL, SchemaComparer, StepExecutor};
use walbraid_admin::servers::table_sync::copy_progress::CopyProgress;
use walbraid_catalog::{CopyNeed, MigrationPlan, ObjectId, SchemaDifference, StepTiming};
use walbraid_consumer::ddl::DdlReport;
use walbraid_schemas::Stop;
use walbraid_schemas::process::shell::shell_word;
use walbraid_schemas::sandbox::{PINNED_SEARCH_PATH, StatementSandbox};
use walbraid_schemas::sql::quote;
use walbraid_subscriber::store::marks;

use crate::args::schema::{SchemaCommand, SchemaDiffArgs};
use crate::report::hint::advice;
use crate::report::output::{block, json as print_json, line, statement};
use crate::report::terminal::PlanTerminal;
use crate::report::verdict::NegativeVerdict;

const APPLY_HINT: &str = "`walbraid schema apply` changes it, and --sql prints the statements.";

pub(crate) async fn run(config: &Config, command: &SchemaCommand) -> Result<ExitCode, Stop> {
    let is_settled = match command {
        SchemaCommand::Diff(options) => diff(config, options).await,
        SchemaCommand::Apply(options) => {
            let terminal = PlanTerminal::open(options.yes, options.verbose);
            apply::migrate_schema(config, options, terminal).await
        }
    };
    Ok(if is_settled? {
        ExitCode::SUCCESS
    } else {
        NegativeVerdict::Different.into()
    })
}

/// Prints the differences, and returns whether there are none.
async fn diff(config: &Config, options: &SchemaDiffArgs) -> Result<bool, Stop> {
    let mut comparer = SchemaComparer::open(config, "walbraid schema diff").await?;
    let mut reports = reports::read(config, &comparer.subscriber).await?;
    let probe = PendingProbe::start(config, &comparer.subscriber).await;
    let comparison = comparer.compare_once(config).await?;
    let differences = comparison.differences();
    let uncompared = comparer.list_uncompared(&comparison).await?;
    let untranslated = comparison.list_untranslated();
    reports.retain(|report| !reports::is_settled(report, differences.is_empty()));
    let sessions = (&comparer.publisher, &comparer.subscriber);
    let work = Box::pin(probe.finish(config, sessions, !differences.is_empty())).await;
    let explained = differences.iter().filter(|one| work.explains(one)).count();
    let pending = (explained > 0).then(|| work.describe(explained));
    let note = (pending.as_ref()).map(|text| format!("Pending: {text}. {PENDING_HINT}"));
    if options.sql {
        note.iter().for_each(|text| comment(text));
        // A possible rename is never guessed, so then nothing is dropped.
        let may_be_rename = |one: &SchemaDifference| !one.possible_renames.is_empty();
        let plan = comparison.plan(!differences.iter().any(may_be_rename));
        let executor = StepExecutor {
            config,
            servers: &comparer,
            source: &comparison.source,
            target: &comparison.target,
            policy: CopyPolicy::IfRows,
            may_empty: false,
        };
        print_sql(&plan, &executor).await?;
        uncompared.iter().for_each(|one| comment(&one.to_string()));
        reports.retain(|report| !report.is_compared);
        reports::describe(&reports, "-- ").iter().for_each(line);
    } else if options.json {
        let mut report = to_json(&differences, &comparison.plan(true), &reports);
        let objects = uncompared.iter();
        report["not_compared"] = objects
            .map(|one| json!({"name": one.name, "missing": one.is_missing}))
            .collect();
        let objects = untranslated.iter();
        report["not_translated"] = objects
            .map(|one| {
                let (kind, name) = (one.object.kind.name(), one.object.label());
                json!({"kind": kind, "name": name, "reason": one.reason, "hint": one.hint})
            })
            .collect();
        report["pending"] = json!(pending);
        print_json(&report);
    } else {
        if config.consumer.replication.replicates_ddl {
            let progress = CopyProgress::read(&comparer.subscriber, &config.stream).await?;
            for index in &progress.indexes {
                advice(format_args!(
                    "The {index}. `walbraid wait` returns when it is done."
                ));
            }
        }
        note.iter().for_each(advice);
        differences.iter().for_each(line);
        untranslated.iter().for_each(line);
        uncompared.iter().for_each(line);
        reports::describe(&reports, "").iter().for_each(line);
        match differences.len() - explained {
            0 if explained > 0 => {}
            0 if reports.is_empty() && !uncompared.is_empty() => line(PARTLY_EQUAL),
            0 => line(describe_equality(&reports)),
            count => advice(format_args!(
                "The subscriber differs in {count} object{}. {}",
                if count == 1 { "" } else { "s" },
                comparison
                    .find_translation_remedy(differences.iter().filter(|one| !work.explains(one)))
                    .unwrap_or(APPLY_HINT)
            )),
        }
    }
    Ok(differences.is_empty())
}

fn comment(text: &str) {
    advice(format_args!("-- {text}"));
}

async fn print_sql(plan: &MigrationPlan, executor: &StepExecutor<'_>) -> Result<(), Stop> {
    if plan
        .steps
        .iter()
        .any(|step| step.timing < StepTiming::Cutover)
    {
        block("SET search_path = pg_catalog;\nSET check_function_bodies = off;");
    }
    let mut is_late = false;
    for step in &plan.steps {
        match step.timing {
            StepTiming::Cutover => {
                comment(&format!(
                    "Only after the last replicated change: {};",
                    step.sql
                ));
                continue;
            }
            StepTiming::Late if !std::mem::replace(&mut is_late, true) => {
                comment("Run the rest once `walbraid wait` has returned.");
            }
            _ => {}
        }
        let path = step
            .sandbox
            .as_ref()
            .map(StatementSandbox::write_search_path);
        match path.filter(|path| path != PINNED_SEARCH_PATH) {
            Some(path) => {
                statement(&format!("SET search_path = {path}"));
                statement(&step.sql);
                statement("SET search_path = pg_catalog");
            }
            None => statement(&step.sql),
        }
        // The rows of a new table arrive through the stream.
        if !matches!(step.copy, Some(CopyNeed::NewTable(_))) {
            for table in executor.tables_to_copy(step).await? {
                let name = shell_word(&quote::readable(&table.schema, &table.name));
                comment(&format!("The existing rows need `walbraid resync {name}`."));
                statement(&marks::build_migrated_sql(&executor.config.stream, &table));
            }
        }
    }
    for (object, remedy) in &plan.left {
        comment(&format!("No statement for {object}. {remedy}"));
    }
    Ok(())
}

fn to_json(differences: &[SchemaDifference], plan: &MigrationPlan, reports: &[DdlReport]) -> Value {
    let mut statements: BTreeMap<&ObjectId, Vec<&str>> = BTreeMap::new();
    for step in &plan.steps {
        statements.entry(&step.object).or_default().push(&step.sql);
    }
    let describe = |one: &SchemaDifference| {
        let facts = one.facts.iter().map(|(fact, publisher, subscriber)| {
            json!({"name": fact, "publisher": publisher, "subscriber": subscriber})
        });
        json!({
            "kind": one.object.kind.name(),
            "name": one.object.label(),
            "difference": one.kind.name(),
            "message": one.to_string(),
            "facts": Vec::from_iter(facts),
            "possible_renames": Vec::from_iter(one.possible_renames.iter().map(ObjectId::label)),
            "sql": statements.get(&one.object).cloned().unwrap_or_default(),
        })
    };
    json!({
        "equal": differences.is_empty(),
        "differences": Vec::from_iter(differences.iter().map(describe)),
        "ddl_reports": reports::to_json(reports),
    })
}
