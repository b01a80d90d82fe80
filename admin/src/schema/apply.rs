//! `walbraid schema apply`: runs the planned statements, each at its time.
//!
//! The early statements run at once. The late ones run when the subscriber has every row that the
//! publisher had. If no consumer gets there in time, they are stored for the consumer to run.
//! An object that the subscriber refuses is left out, with whatever needs it.

use std::collections::BTreeSet;

use walbraid_catalog::{MigrationPlan, MigrationStep, ObjectKind, StepTiming};
use walbraid_consumer::ddl::{DdlReport, clear_reports};
use walbraid_consumer::table_sync::{self, Reason};
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::{ALTERED, TableName};
use walbraid_subscriber::control::schema::{self, UPGRADE_HINT};
use walbraid_subscriber::control::stream::{self, Stream};
use walbraid_subscriber::out_of_sync::NARROWED;

use super::backlog::StreamBacklog;
use super::replicated::ReplicatedDdl;
use crate::config::Config;
use crate::operator::{Operator, confirm};
use crate::options::SchemaApplyArgs;
use crate::servers::copy_targets::{self, count, list};
use crate::servers::ddl::reports;
use crate::servers::out_of_sync;
use crate::servers::schema::{
    CopyPolicy, RefusedObjects, SchemaComparer, SchemaComparison, StepExecutor,
};
use crate::servers::session::OrStop;

/// Plans after which the remaining differences are reported. Two or three are usual.
const ROUNDS_MAX: usize = 10;

struct SchemaMigration<'a> {
    config: &'a Config,
    options: &'a SchemaApplyArgs,
    operator: &'static dyn Operator,
    servers: SchemaComparer,
    /// `None` if the stream is not set up.
    backlog: Option<StreamBacklog>,
    replicated: ReplicatedDdl,
    copied: BTreeSet<TableName>,
    refused: RefusedObjects,
}

/// Returns whether every difference was removed or left to the consumer.
pub async fn migrate_schema(
    config: &Config,
    options: &SchemaApplyArgs,
    operator: &'static dyn Operator,
) -> Result<bool, Stop> {
    let mut servers = SchemaComparer::open(config, "walbraid schema apply").await?;
    let stream = find_stream(config, &servers).await?;
    let (comparison, replicated) =
        ReplicatedDdl::compare(config, &mut servers, stream.is_some(), options.timeout).await?;
    let backlog = match stream {
        Some(stream) => Some(StreamBacklog::read(config, &servers, &stream, operator).await?),
        None => None,
    };
    let mut migration = SchemaMigration {
        config,
        options,
        operator,
        servers,
        backlog,
        replicated,
        copied: BTreeSet::new(),
        refused: RefusedObjects::default(),
    };
    migration.prepare(&comparison).await?;
    let verdict = migration.migrate(comparison).await?;
    let mut errors = migration.refused.errors.into_iter();
    errors.next().map_or(Ok(verdict), Err)
}

async fn find_stream(config: &Config, servers: &SchemaComparer) -> Result<Option<Stream>, Failure> {
    match schema::version(&servers.subscriber).await? {
        Some(_) => stream::find(&servers.subscriber, &config.stream).await,
        None => Ok(None),
    }
}

fn runnable(plan: &MigrationPlan) -> impl Iterator<Item = &MigrationStep> {
    plan.steps
        .iter()
        .filter(|step| step.timing < StepTiming::Cutover)
}

impl SchemaMigration<'_> {
    fn executor<'a>(&'a self, comparison: &'a SchemaComparison) -> StepExecutor<'a> {
        StepExecutor {
            config: self.config,
            servers: &self.servers,
            source: &comparison.source,
            policy: match &self.backlog {
                None => CopyPolicy::Never,
                Some(backlog) if backlog.is_empty => CopyPolicy::IfRows,
                Some(_) => CopyPolicy::Always,
            },
            may_empty: self.options.allow_drop,
        }
    }

    /// Shows the plan, asks for confirmation, and makes the stream ready for the statements.
    async fn prepare(&mut self, comparison: &SchemaComparison) -> Result<(), Stop> {
        let plan = comparison.plan(self.options.allow_drop);
        self.servers.require_roles(&plan.roles).await?;
        let schemas = [&comparison.source, &comparison.target];
        let misfits = self
            .backlog
            .as_ref()
            .map(|backlog| backlog.misfits(schemas));
        let mut misfits = misfits.unwrap_or_default();
        misfits.extend(self.repairable(comparison, &plan).await?);
        let mut copied = BTreeSet::from_iter(misfits.iter().cloned());
        for step in runnable(&plan) {
            copied.extend(self.executor(comparison).tables_to_copy(step).await?);
        }
        let (statements, copied) = (runnable(&plan).count(), Vec::from_iter(copied));
        copy_targets::require_readable(&self.servers.publisher, &copied).await?;
        runnable(&plan).for_each(|step| self.operator.show_statement(&step.sql));
        let mut consequence = "This runs the statements above on the subscriber.".to_owned();
        if !copied.is_empty() {
            let (number, names) = (count(copied.len()), list(&copied));
            consequence += &format!(" A new copy replaces all rows of {number}: {names}.");
        }
        if statements > 0 || !copied.is_empty() {
            self.replicated.warn_of_pending();
            confirm(
                self.operator,
                "schema apply",
                &consequence,
                self.options.yes,
            )
            .await?;
            self.refuse_overtaken().await?;
        }
        if self.backlog.is_none() {
            return Ok(());
        }
        let (subscriber, stream) = (&self.servers.subscriber, &self.config.stream);
        let upgraded = schema::install(subscriber).await;
        upgraded.map_err(|failure| failure.into_stop().hint(UPGRADE_HINT))?;
        if !copied.is_empty() {
            copy_targets::create_side_topics(self.config).await?;
        }
        // The plan includes whatever these statements have yet to do.
        table_sync::clear_deferred(subscriber, stream).await?;
        self.copied.extend(misfits);
        Ok(())
    }

    async fn refuse_overtaken(&self) -> Result<(), Stop> {
        let subscriber = &self.servers.subscriber;
        (self.replicated.refuse_overtaken(self.config, subscriber)).await
    }

    /// The marked tables that a copy makes equal once the plan has run: those whose values a
    /// migration has changed, and those that lost digits in a column that the plan changes.
    async fn repairable(
        &self,
        comparison: &SchemaComparison,
        plan: &MigrationPlan,
    ) -> Result<Vec<TableName>, Stop> {
        if self.backlog.is_none() {
            return Ok(Vec::new());
        }
        let (source, executor) = (&comparison.source, self.executor(comparison));
        let retyped = runnable(plan).filter_map(|step| {
            let column = source.get(&step.object)?;
            let was = comparison.target.get(&step.object)?;
            let is_retyped = column.fact("type") != was.fact("type");
            let table = column.parent.as_ref().filter(|_| is_retyped)?;
            Some((executor.replicated(table), column.note("unquoted")))
        });
        let retyped = Vec::from_iter(retyped);
        let mut found = out_of_sync::read(self.config, &self.servers.subscriber).await?;
        found.retain(|mark| match mark.cause.as_str() {
            ALTERED => self.servers.published.tables.contains(&mark.table),
            NARROWED => retyped
                .iter()
                .any(|(tables, column)| *column == mark.subject && tables.contains(&mark.table)),
            _ => false,
        });
        Ok(found.into_iter().map(|mark| mark.table).collect())
    }

    async fn migrate(&mut self, mut comparison: SchemaComparison) -> Result<bool, Stop> {
        let mut misfits = Vec::from_iter(self.copied.iter().cloned());
        let (mut previous, mut has_waited) = (Vec::new(), false);
        for _ in 0..ROUNDS_MAX {
            let plan = comparison.plan(self.options.allow_drop);
            let is_early = |step: &MigrationStep| step.timing < StepTiming::Late;
            let permitted = runnable(&plan).filter(|step| !self.refused.blocks(&step.object));
            let (early, late): (Vec<_>, Vec<_>) = permitted.cloned().partition(is_early);
            let steps = if early.is_empty() || early == previous {
                self.request_copies(&std::mem::take(&mut misfits)).await?;
                if late.is_empty() || late == previous {
                    break;
                } else if !std::mem::replace(&mut has_waited, true) && !self.await_rows().await? {
                    // The stream may bring the same statements, or have stopped at one of them.
                    if self.replicated.may_be_pending() {
                        break;
                    }
                    self.refuse_overtaken().await?;
                    self.defer(&late).await?;
                    return self.conclude(&comparison, &late).await;
                }
                late
            } else {
                early
            };
            self.refuse_overtaken().await?;
            let mut refused = std::mem::take(&mut self.refused);
            let executor = self.executor(&comparison);
            let copied = executor
                .run_permitted(&steps, &comparison.target, &mut refused)
                .await?;
            self.refused = refused;
            self.copied.extend(copied);
            previous = steps;
            comparison = self.servers.compare(self.config).await?;
        }
        self.conclude(&comparison, &[]).await
    }

    async fn request_copies(&self, tables: &[TableName]) -> Result<(), Stop> {
        if tables.is_empty() {
            return Ok(());
        }
        let (subscriber, stream) = (&self.servers.subscriber, &self.config.stream);
        Ok(table_sync::request(subscriber, stream, tables, Reason::Resync).await?)
    }

    /// Whether the subscriber has the publisher's rows, or gets them in time.
    async fn await_rows(&self) -> Result<bool, Stop> {
        match &self.backlog {
            Some(backlog) if !backlog.is_empty || !self.copied.is_empty() => {
                let timeout = self.options.timeout;
                backlog.await_end(self.config, &self.servers, timeout).await
            }
            _ => Ok(true),
        }
    }

    async fn defer(&self, steps: &[MigrationStep]) -> Result<(), Stop> {
        let Some(backlog) = &self.backlog else {
            return Ok(());
        };
        let sql = |step: &MigrationStep| match step.object.kind {
            ObjectKind::Routine => format!("SET LOCAL check_function_bodies = off; {}", step.sql),
            _ => step.sql.clone(),
        };
        let statements = Vec::from_iter(steps.iter().map(sql));
        let (subscriber, stream) = (&self.servers.subscriber, &self.config.stream);
        let durable = subscriber
            .batch_execute("SET synchronous_commit = on")
            .await;
        durable.or_stop("subscriber")?;
        Ok(table_sync::defer_until(subscriber, stream, backlog.end, &statements).await?)
    }

    /// Reports what is copied, deferred and left, and deletes the reports that are settled.
    async fn conclude(
        &self,
        comparison: &SchemaComparison,
        deferred: &[MigrationStep],
    ) -> Result<bool, Stop> {
        let plan = comparison.plan(self.options.allow_drop);
        let mut left = Vec::from_iter(
            plan.left
                .iter()
                .map(|(object, why)| format!("{object}. {why}")),
        );
        let deferred_sql = BTreeSet::from_iter(deferred.iter().map(|step| &step.sql));
        for step in plan
            .steps
            .iter()
            .filter(|step| !deferred_sql.contains(&step.sql))
        {
            if let Some(reason) = self.refused.reason(&step.object) {
                left.push(format!("{}. {reason}", step.object));
                continue;
            }
            let why = match step.timing {
                StepTiming::Cutover => "It would fire on replicated rows. At the cutover, run",
                StepTiming::Late if self.replicated.may_be_pending() => {
                    "The stream may still bring it. If the consumer has stopped at it, run"
                }
                _ => "This had no effect; run it as the owner",
            };
            left.push(format!("{}. {why}: {};", step.object, step.sql));
        }
        if !self.copied.is_empty() {
            let copied = Vec::from_iter(&self.copied);
            self.operator.report(&format!(
                "-- requested a copy of {}: {}",
                count(copied.len()),
                list(&copied)
            ));
        }
        if !deferred.is_empty() {
            self.operator.report(&format!(
                "-- statements left to the consumer, which runs them once the rows have arrived: \
                 {}. Start it if it has exited; `walbraid wait` returns when it is done.",
                deferred.len()
            ));
        }
        let mut printed = BTreeSet::new();
        for text in left.iter().filter(|text| printed.insert(*text)) {
            self.operator.report(&format!("-- left: {text}"));
        }
        let is_equal = left.is_empty() && deferred.is_empty();
        let is_obsolete = |report: &DdlReport| {
            reports::is_settled(report, is_equal) || self.options.forget_reports
        };
        let (obsolete, mut open): (Vec<_>, Vec<_>) =
            (self.replicated.reports.iter().cloned()).partition(is_obsolete);
        clear_reports(&self.servers.subscriber, &self.config.stream, &obsolete).await?;
        if !obsolete.is_empty() {
            self.operator
                .report(&format!("-- reports deleted: {}", obsolete.len()));
        }
        open.retain(|report| !report.is_compared);
        for line in reports::describe(&open, "-- ") {
            self.operator.report(&line);
        }
        if !left.is_empty() {
            self.operator.report("-- The schemas still differ.");
            return Ok(false);
        } else if is_equal {
            self.operator
                .report(&format!("-- {}", super::describe_equality(&open)));
        }
        Ok(true)
    }
}
