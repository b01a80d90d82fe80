//! `walbraid schema`: lists or removes the differences between the two schemas.

mod apply;
mod backlog;

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::{Value, json};
use walbraid_catalog::{CopyNeed, Difference, MigrationPlan, ObjectId, StepTiming};
use walbraid_schemas::Stop;

use crate::args::schema::{SchemaCommand, SchemaDiffArgs};
use crate::config::Config;
use crate::report::output::{block, json as print_json, line, statement};
use crate::report::verdict::NegativeVerdict;
use crate::servers::schema::SchemaComparer;

pub(crate) async fn run(config: &Config, command: &SchemaCommand) -> Result<ExitCode, Stop> {
    match command {
        SchemaCommand::Diff(options) => diff(config, options).await,
        SchemaCommand::Apply(options) => apply::run(config, options).await,
    }
}

async fn diff(config: &Config, options: &SchemaDiffArgs) -> Result<ExitCode, Stop> {
    let mut comparer = SchemaComparer::open(config, "walbraid schema diff").await?;
    let comparison = comparer.compare(config).await?;
    let differences = comparison.differences();
    if options.sql {
        // A possible rename is never guessed, so then nothing is dropped.
        let may_be_rename = |one: &Difference| !one.possible_renames.is_empty();
        print_sql(&comparison.plan(!differences.iter().any(may_be_rename)));
    } else if options.json {
        print_json(&to_json(&differences, &comparison.plan(true)));
    } else {
        differences.iter().for_each(line);
        match differences.len() {
            0 => line("The schemas are equal."),
            count => line(format_args!(
                "The subscriber differs in {count} object{}. `walbraid schema apply` changes it, \
                 and --sql prints the statements.",
                if count == 1 { "" } else { "s" }
            )),
        }
    }
    Ok(match differences.is_empty() {
        true => ExitCode::SUCCESS,
        false => NegativeVerdict::Different.into(),
    })
}

fn comment(text: &str) {
    line(format_args!("-- {text}"));
}

fn print_sql(plan: &MigrationPlan) {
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
        statement(&step.sql);
        if let Some(CopyNeed::UnknownValues(table) | CopyNeed::UnlessNull(table, _)) = &step.copy {
            comment(&format!(
                "The existing rows need `walbraid resync {}`.",
                table.label()
            ));
        }
    }
    for (object, remedy) in &plan.left {
        comment(&format!("No statement for {object}. {remedy}"));
    }
}

fn to_json(differences: &[Difference], plan: &MigrationPlan) -> Value {
    let mut statements: BTreeMap<&ObjectId, Vec<&str>> = BTreeMap::new();
    for step in &plan.steps {
        statements.entry(&step.object).or_default().push(&step.sql);
    }
    let describe = |one: &Difference| {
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
    })
}
