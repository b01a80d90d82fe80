//! `walbraid schema apply`: runs the planned statements, each at its time.
//!
//! The early statements run at once. The late ones run when the subscriber has every row that the
//! publisher had. If no consumer gets there in time, they are stored for the consumer to run.

use std::collections::BTreeSet;

use walbraid_catalog::{MigrationPlan, MigrationStep, ObjectKind};
use walbraid_consumer::ddl::{DdlReport, clear_reports};
use walbraid_consumer::table_sync;
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::store::marks::build_migrated_sql;
use walbraid_subscriber::store::streams::{self, Stream};

use super::backlog::StreamBacklog;
use super::migration::{MigrationRound, ROUNDS_MAX, SchemaMigration, deferred_sql, runnable};
use super::replicated::ReplicatedDdl;
use crate::config::Config;
use crate::operator::options::SchemaApplyArgs;
use crate::operator::{Operator, confirm};
use crate::schema::ddl::reports;
use crate::schema::ddl::{refreshes, row_code};
use crate::schema::row_loss::RowLoss;
use crate::schema::schema_diff::{
    CopyPolicy, OwnerPolicy, PARTLY_EQUAL, SchemaComparer, SchemaComparison,
};
use crate::schema::writers;
use crate::servers::published::locate_tables;
use crate::servers::subscriber::{delay, marks};
use crate::servers::table_sync::copy_targets::{self, count, list};
use crate::stream::lifecycle::{self, StreamCommand};

struct ApplyCommand<'a> {
    config: &'a Config,
    options: &'a SchemaApplyArgs,
    operator: &'static dyn Operator,
    migration: SchemaMigration<'a>,
    /// `None` if the stream is not set up.
    backlog: Option<StreamBacklog>,
    replicated: ReplicatedDdl,
}

/// Returns whether every difference was removed or left to the consumer.
pub async fn migrate_schema(
    config: &Config,
    options: &SchemaApplyArgs,
    operator: &'static dyn Operator,
) -> Result<bool, Stop> {
    let mut servers = SchemaComparer::open(config, "walbraid schema apply").await?;
    servers.owner_policy = OwnerPolicy::Substitute;
    let stream = find_stream(config, &servers).await?;
    if stream.is_some() {
        let reason = "It would bring the publisher's changes early, including a mistaken one.";
        delay::refuse_delayed(config, "change the schema of", reason)?;
    }
    lifecycle::admit(config, &servers.subscriber, StreamCommand::ApplySchema).await?;
    let (comparison, replicated) =
        ReplicatedDdl::compare(config, &mut servers, stream.is_some(), options.timeout).await?;
    let backlog = match stream {
        Some(stream) => Some(StreamBacklog::read(config, &servers, &stream, operator).await?),
        None => None,
    };
    let policy = match &backlog {
        None => CopyPolicy::Never,
        Some(backlog) if backlog.is_empty => CopyPolicy::IfRows,
        Some(_) => CopyPolicy::Always,
    };
    let mut migration = SchemaMigration::new(config, servers, policy);
    (migration.allows_drop, migration.may_empty) = (options.allow_drop, options.allow_drop);
    let mut command = ApplyCommand {
        config,
        options,
        operator,
        migration,
        backlog,
        replicated,
    };
    command.confirm_forgetting().await?;
    command.prepare(&comparison).await?;
    let verdict = command.migrate(comparison).await?;
    let mut errors = command.migration.refused.errors.into_iter();
    errors.next().map_or(Ok(verdict), Err)
}

async fn find_stream(config: &Config, servers: &SchemaComparer) -> Result<Option<Stream>, Failure> {
    let found = streams::find_if_installed(&servers.subscriber, &config.stream).await?;
    Ok(found.and_then(|(stream, is_ready)| is_ready.then_some(stream)))
}

impl ApplyCommand<'_> {
    /// The report of an object that was set aside is the only record of its definition.
    async fn confirm_forgetting(&self) -> Result<(), Stop> {
        let reports = self
            .replicated
            .reports
            .iter()
            .filter(|one| one.is_set_aside());
        let objects = Vec::from_iter(reports.map(|one| &one.object));
        if objects.is_empty() || !self.options.forget_reports {
            return Ok(());
        }
        let consequence = format!(
            "This DELETES the saved SQL for {}, which `walbraid status --verbose` prints.",
            list(&objects)
        );
        confirm(
            self.operator,
            "--forget-reports",
            &consequence,
            self.options.yes,
        )
        .await
    }

    /// Shows the plan, asks for confirmation, and makes the stream ready for the statements.
    async fn prepare(&mut self, comparison: &SchemaComparison) -> Result<(), Stop> {
        let plan = comparison.plan(self.options.allow_drop);
        self.migration.servers.require_roles(&plan.roles).await?;
        self.refuse_untrusted_code(comparison, &plan).await?;
        let schemas = [&comparison.source, &comparison.target];
        let misfits = self
            .backlog
            .as_ref()
            .map(|backlog| backlog.misfits(schemas));
        let mut misfits = misfits.unwrap_or_default();
        misfits.extend(self.repairable(comparison, &plan).await?);
        let mut copied = BTreeSet::from_iter(misfits.iter().cloned());
        for step in runnable(&plan) {
            copied.extend(
                self.migration
                    .executor(comparison)
                    .tables_to_copy(step)
                    .await?,
            );
        }
        let (statements, copied) = (runnable(&plan).count(), Vec::from_iter(copied));
        self.require_copyable(&copied).await?;
        runnable(&plan).for_each(|step| self.operator.show_statement(&step.sql));
        if statements > 0 || !copied.is_empty() {
            self.confirm_plan(comparison, &plan, &copied).await?;
            self.refuse_overtaken().await?;
        }
        if self.backlog.is_none() {
            return Ok(());
        }
        let (subscriber, stream) = (&self.migration.servers.subscriber, &self.config.stream);
        if !copied.is_empty() {
            copy_targets::create_side_topics(self.config).await?;
        }
        // The plan includes whatever these statements have yet to do.
        table_sync::clear_deferred(subscriber, stream).await?;
        self.migration.copied.extend(misfits);
        Ok(())
    }

    async fn refuse_untrusted_code(
        &self,
        comparison: &SchemaComparison,
        plan: &MigrationPlan,
    ) -> Result<(), Stop> {
        let (config, servers) = (self.config, &self.migration.servers);
        let mut found =
            row_code::find_untrusted(config, &servers.publisher, &servers.subscriber).await?;
        row_code::retain_planned(config, &mut found, plan, &comparison.source);
        row_code::refuse(config, &found).map_or(Ok(()), Err)
    }

    /// Says which rows and values the plan and its copies remove, and asks for confirmation.
    async fn confirm_plan(
        &self,
        comparison: &SchemaComparison,
        plan: &MigrationPlan,
        copied: &[TableName],
    ) -> Result<(), Stop> {
        let mut replaced = copied.to_vec();
        replaced.retain(|table| !self.migration.servers.is_archive(table));
        let mut consequence = "This runs the statements above on the subscriber.".to_owned();
        if !replaced.is_empty() {
            let number = count(replaced.len());
            consequence += &format!(
                " A new copy replaces all rows of {number}: {}.",
                list(&replaced)
            );
        }
        // An attachment that fails empties these partitions, and has their tables copied too.
        let executor = self.migration.executor(comparison);
        let resized = runnable(plan).flat_map(|step| executor.list_resized_partitions(step));
        let resized = resized.flat_map(|partition| executor.replicated(partition));
        replaced.extend(resized.filter(|table| !executor.servers.is_archive(table)));
        replaced.sort();
        replaced.dedup();
        let mut loss = RowLoss::open(self.config).await?;
        loss.examine_plan(&executor, plan).await?;
        loss.examine_copies(&replaced).await?;
        for warning in loss.into_warnings() {
            consequence += &format!(" {warning}");
            if self.options.yes {
                self.operator.report(&format!("-- {warning}"));
            }
        }
        self.replicated.warn_of_pending();
        confirm(
            self.operator,
            "schema apply",
            &consequence,
            self.options.yes,
        )
        .await
    }

    async fn require_copyable(&self, tables: &[TableName]) -> Result<(), Stop> {
        let (publisher, subscriber) = {
            let servers = &self.migration.servers;
            (&servers.publisher, &servers.subscriber)
        };
        copy_targets::require_readable(publisher, &locate_tables(self.config, tables)).await?;
        let shared = writers::find_shared(self.config, Some(publisher), subscriber, tables).await?;
        shared.first().map_or(Ok(()), |table| {
            Err(writers::refuse_shared("migrate and copy", table).hint(
                "Run the statements of `walbraid schema diff --sql` yourself. Then restore the \
                 publisher's values with `walbraid verify --repair --ignore-extra`.",
            ))
        })
    }

    async fn refuse_overtaken(&self) -> Result<(), Stop> {
        let subscriber = &self.migration.servers.subscriber;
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
        let (source, executor) = (&comparison.source, self.migration.executor(comparison));
        let retyped = runnable(plan).filter_map(|step| {
            let column = source.get(&step.object)?;
            let was = comparison.target.get(&step.object)?;
            let is_retyped = column.fact("type") != was.fact("type");
            let table = column.parent.as_ref().filter(|_| is_retyped)?;
            Some((executor.replicated(table), column.note("unquoted")))
        });
        let retyped = Vec::from_iter(retyped);
        let mut found = marks::read(self.config, &self.migration.servers.subscriber).await?;
        found.retain(|mark| match mark.kind() {
            MarkCause::Altered => self
                .migration
                .servers
                .published
                .tables
                .contains(&mark.table),
            MarkCause::Narrowed => retyped
                .iter()
                .any(|(tables, column)| *column == mark.subject && tables.contains(&mark.table)),
            _ => false,
        });
        let mut tables = Vec::from_iter(found.into_iter().map(|mark| mark.table));
        // An unseen command can have replaced an attribute of a row type, and left its definition.
        let reports = reports::read(self.config, &self.migration.servers.subscriber).await?;
        let unseen = reports.iter().filter(|one| one.is_unseen());
        for (schema, name) in unseen.filter_map(|one| one.subject()?.find_row_type()) {
            let label = format!("{schema}.{name}");
            let types = source
                .of_kind(ObjectKind::Composite)
                .chain(source.of_kind(ObjectKind::Table));
            for named in types.filter(|one| one.id.label() == label) {
                tables.extend(executor.list_replicated_holders(&named.id));
            }
        }
        Ok(tables)
    }

    async fn migrate(&mut self, mut comparison: SchemaComparison) -> Result<bool, Stop> {
        let mut misfits = self.migration.copied.clone();
        let mut has_waited = false;
        for _ in 0..ROUNDS_MAX {
            let steps = match self.migration.plan_round(&comparison) {
                MigrationRound::Early(early) => early,
                MigrationRound::Late(late) => {
                    let executor = self.migration.executor(&comparison);
                    executor.copy_tables(&std::mem::take(&mut misfits)).await?;
                    if !self.migration.may_have_effect(&late) {
                        break;
                    } else if !std::mem::replace(&mut has_waited, true)
                        && !self.await_rows().await?
                    {
                        // The stream may bring the same statements, or have stopped at one of them.
                        if self.replicated.may_be_pending() {
                            break;
                        }
                        self.refuse_overtaken().await?;
                        self.defer(&comparison, &late).await?;
                        return self.conclude(&comparison, &late).await;
                    }
                    late
                }
            };
            self.refuse_overtaken().await?;
            self.migration.run_round(steps, &comparison).await?;
            comparison = self.migration.servers.compare(self.config).await?;
        }
        self.conclude(&comparison, &[]).await
    }

    /// Whether the subscriber has the publisher's rows, or gets them in time.
    async fn await_rows(&self) -> Result<bool, Stop> {
        match &self.backlog {
            Some(backlog) if !backlog.is_empty || !self.migration.copied.is_empty() => {
                let timeout = self.options.timeout;
                backlog
                    .await_end(self.config, &self.migration.servers, timeout)
                    .await
            }
            _ => Ok(true),
        }
    }

    /// A statement that needs a copy marks its table in the same transaction.
    async fn defer(
        &self,
        comparison: &SchemaComparison,
        steps: &[MigrationStep],
    ) -> Result<(), Stop> {
        let Some(backlog) = &self.backlog else {
            return Ok(());
        };
        let (subscriber, stream) = (&self.migration.servers.subscriber, &self.config.stream);
        let mut statements = Vec::new();
        for step in steps {
            let mut sql = deferred_sql(step);
            for table in self
                .migration
                .executor(comparison)
                .tables_to_copy(step)
                .await?
            {
                sql += &format!("; {}", build_migrated_sql(stream, &table));
            }
            statements.push(sql);
        }
        subscriber.run("SET synchronous_commit = on").await?;
        Ok(table_sync::defer_until(subscriber, stream, backlog.end, &statements).await?)
    }

    /// Reports what is copied, deferred and left, and deletes the reports that are settled.
    async fn conclude(
        &self,
        comparison: &SchemaComparison,
        deferred: &[MigrationStep],
    ) -> Result<bool, Stop> {
        let why_late = "The stream may still bring it. If the consumer has stopped at it, run";
        let why_late = self.replicated.may_be_pending().then_some(why_late);
        let left = self.migration.list_left(comparison, deferred, why_late);
        if !self.migration.copied.is_empty() {
            let copied = Vec::from_iter(&self.migration.copied);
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
        for text in &left {
            self.operator.report(&format!("-- left: {text}"));
        }
        let subscriber = &self.migration.servers.subscriber;
        let views = refreshes::request_missing(self.config, subscriber, comparison).await?;
        if views > 0 {
            (self.operator).report(&format!(
                "-- materialized views that the consumer fills: {views}"
            ));
        }
        let is_equal = left.is_empty() && deferred.is_empty();
        let is_obsolete = |report: &DdlReport| {
            let is_settled = reports::is_settled(report, is_equal) || self.options.forget_reports;
            is_settled && !report.is_refresh()
        };
        let (obsolete, mut open): (Vec<_>, Vec<_>) =
            (self.replicated.reports.iter().cloned()).partition(is_obsolete);
        clear_reports(
            &self.migration.servers.subscriber,
            &self.config.stream,
            &obsolete,
        )
        .await?;
        if !obsolete.is_empty() {
            self.operator
                .report(&format!("-- reports deleted: {}", obsolete.len()));
        }
        open.retain(|report| !report.is_compared);
        for line in reports::describe(&open, "-- ") {
            self.operator.report(&line);
        }
        let uncompared = self.migration.servers.list_uncompared(comparison).await?;
        for object in &uncompared {
            self.operator.report(&format!("-- {object}"));
        }
        if !left.is_empty() {
            self.operator.report("-- The schemas still differ.");
            return Ok(false);
        } else if is_equal {
            let verdict = if open.is_empty() && !uncompared.is_empty() {
                PARTLY_EQUAL
            } else {
                super::describe_equality(&open)
            };
            self.operator.report(&format!("-- {verdict}"));
        }
        Ok(true)
    }
}
