//! The schema's part of `resync --all`: makes up for the schema changes that the stream has lost.
//!
//! The consumers are suspended, and the publisher is described at a known WAL position. The stream
//! restarts at that position, so no earlier schema change is applied and no later one is missed.
//!
//! No rows in the old shape will arrive, so defaults and drops run at once. The subscriber's rows
//! are stale, so constraints and indexes wait for the copies.

mod labels;
mod limits;
mod renames;

use std::collections::BTreeSet;
use std::time::Duration;

use walbraid_catalog::{
    CopyNeed, DeferredStatement, MigrationPlan, MigrationStep, ObjectId, ObjectKind, StepAction,
};
use walbraid_consumer::table_sync::{clear_deferred, index_builds, restart};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::streams::Stream;

use self::labels::LabelRename;
use self::limits::{ReplicationLimits, WithheldObjects};
use super::migration::{MigrationRound, ROUNDS_MAX, SchemaMigration, deferred_sql, runnable};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::ResyncArgs;
use crate::schema::ddl::catch_up::{SettledComparison, read_last_change};
use crate::schema::ddl::refreshes;
use crate::schema::row_loss::RowLoss;
use crate::schema::schema_diff::{CopyPolicy, SchemaComparer, SchemaComparison, SchemaPosition};
use crate::servers::subscriber::fan_out;
use crate::servers::table_sync::copy_targets::{list, missing};
use crate::stream::recovery::RestoredSchema;
use crate::text::{count_of, printable};

const APPLICATION: &str = "walbraid resync";

/// Attempts to read the limits before a migration outdates the publisher's description.
const DESCRIPTIONS_MAX: usize = 10;

const SETTLING_TIME_MAX: Duration = Duration::from_secs(20);

/// Whether `resync --all` restores the schema. Without replicated DDL it is the user's, and in
/// two-way replication a difference can be this node's own migration.
pub(crate) fn is_wanted(config: &Config) -> bool {
    config.consumer.replication.replicates_ddl && !config.consumer.replication.may_be_two_way()
}

/// Says if a schema that is not restored differs. A failure does not end the command.
pub(crate) async fn report_differences(config: &Config, operator: &dyn Operator) {
    let count = async {
        let mut servers = SchemaComparer::open(config, APPLICATION).await?;
        Ok::<_, Stop>(servers.compare_once(config).await?.differences().len())
    };
    match count.await {
        Ok(0) => {}
        Ok(count) => operator.report(&format!(
            "the subscriber's schema differs in {} and was not changed; see `walbraid schema diff`",
            count_of(count, "object")
        )),
        Err(stop) => operator.report(&format!("the schemas were not compared: {}", stop.message)),
    }
}

/// Gives the subscriber the schema that the lost schema changes would have given it.
pub(crate) struct SchemaRestorer<'a> {
    config: &'a Config,
    options: &'a ResyncArgs,
    stream: &'a Stream,
    operator: &'static dyn Operator,
    migration: SchemaMigration<'a>,
    limits: ReplicationLimits,
    /// Whether the comparison before any change calls for a statement.
    pub(crate) has_work: bool,
    /// The last comparison, without the differences that replication would not have removed.
    comparison: SchemaComparison,
    withheld: WithheldObjects,
    deferred: Vec<MigrationStep>,
}

impl<'a> SchemaRestorer<'a> {
    /// Compares the schemas, and changes nothing.
    pub(crate) async fn open(
        config: &'a Config,
        options: &'a ResyncArgs,
        stream: &'a Stream,
        operator: &'static dyn Operator,
    ) -> Result<Self, Stop> {
        let mut servers = SchemaComparer::open(config, APPLICATION).await?;
        // The limits decide by the real owner whether an object's code is trusted.
        servers.owner_policy = crate::schema::schema_diff::OwnerPolicy::Exact;
        let mut comparison = servers.compare(config).await?;
        let limits = ReplicationLimits::read(config, &servers).await?;
        let withheld = limits.restrict(&mut comparison);
        let has_work = needs_statement(options, &servers, &comparison).await?;
        // A command that ends halfway leaves a copy request with each statement that needs one.
        let mut migration = SchemaMigration::new(config, servers, CopyPolicy::Always);
        (migration.allows_drop, migration.may_empty) = (options.allow_drop, true);
        Ok(Self {
            config,
            options,
            stream,
            operator,
            migration,
            limits,
            has_work,
            comparison,
            withheld,
            deferred: Vec::new(),
        })
    }

    /// Lets a running stream apply the schema changes that are on their way, and compares again.
    pub(crate) async fn await_stream(&mut self) -> Result<(), Stop> {
        let (config, servers) = (self.config, &mut self.migration.servers);
        let earlier = read_last_change(config, &servers.subscriber).await?;
        match SettledComparison::make(config, servers, SETTLING_TIME_MAX).await? {
            Some(settled) => {
                self.comparison = settled.comparison;
                self.withheld = self.limits.restrict(&mut self.comparison);
                self.has_work = needs_statement(self.options, servers, &self.comparison).await?;
            }
            // A stream that follows a long migration will bring its rest too.
            None => self.has_work = read_last_change(config, &servers.subscriber).await? == earlier,
        }
        Ok(())
    }

    /// A description for the confirmation.
    pub(crate) fn consequence(&self) -> &'static str {
        if self.options.allow_drop {
            "The subscriber gets the publisher's schema, and what only it has is dropped."
        } else {
            "The subscriber gets the publisher's schema. Dropping an object needs another \
             confirmation, or --allow-drop."
        }
    }

    /// Adds what the statements remove without another confirmation.
    pub(crate) async fn examine_plan(&self, loss: &mut RowLoss<'_>) -> Result<(), Stop> {
        let plan = self.comparison.plan(self.options.allow_drop);
        loss.examine_plan(&self.migration.executor(&self.comparison), &plan)
            .await
    }

    /// Changes the schema. The recovery must have been announced.
    pub(crate) async fn restore(&mut self) -> Result<RestoredSchema, Stop> {
        let lsn = self.describe_publisher().await?;
        self.ask_to_drop().await?;
        let plan = self.comparison.plan(self.migration.allows_drop);
        self.require_essentials(&plan)?;
        self.migration.servers.require_roles(&plan.roles).await?;
        // The plan includes whatever these statements have yet to do.
        let (subscriber, stream) = (&self.migration.servers.subscriber, &self.config.stream);
        index_builds::cancel_all(subscriber, stream).await?;
        clear_deferred(subscriber, stream).await?;
        if self.migration.allows_drop {
            for rename in LabelRename::find_all(&self.comparison) {
                let sql = rename.to_sql();
                self.operator.show_statement(&sql);
                subscriber.run(&sql).await?;
            }
        }
        self.compare_again().await?;
        let plan = self.comparison.plan(self.migration.allows_drop);
        runnable(&plan).for_each(|step| self.operator.show_statement(&step.sql));
        self.migrate().await?;
        self.require_essentials(&self.comparison.plan(self.migration.allows_drop))?;
        let subscriber = &self.migration.servers.subscriber;
        refreshes::request_missing(self.config, subscriber, &self.comparison).await?;
        let describe = |step: &MigrationStep| {
            let mut statement = DeferredStatement::new(step, &self.comparison.source);
            statement.sql = deferred_sql(step);
            (None, statement)
        };
        Ok(RestoredSchema {
            lsn,
            tables: self.migration.servers.published.tables.clone(),
            deferred: self.deferred.iter().map(describe).collect(),
        })
    }

    /// Follows renames and compares the schemas. Returns a WAL position at which the publisher had
    /// that schema.
    async fn describe_publisher(&mut self) -> Result<Lsn, Stop> {
        let (config, servers) = (self.config, &mut self.migration.servers);
        restart::suspend(&servers.subscriber, &config.stream).await?;
        servers.refresh(config).await?;
        renames::follow(config, servers, self.stream, self.operator).await?;
        for _ in 0..DESCRIPTIONS_MAX {
            let position = servers.pin_publisher(config, self.operator).await?;
            fan_out::refuse_prepared_ddl(&servers.publisher).await?;
            self.limits = ReplicationLimits::read(config, servers).await?;
            // The limits must agree with the description.
            if position.confirm(&servers.publisher).await?.is_some() {
                self.compare_again().await?;
                return Ok(position.lsn);
            }
        }
        Err(SchemaPosition::refuse_changing_schema())
    }

    /// A lost DROP cannot be told from an object that the user created on the subscriber.
    async fn ask_to_drop(&mut self) -> Result<(), Stop> {
        if self.options.yes || self.options.allow_drop {
            return Ok(());
        }
        let [mut dropped, anyway] = [true, false].map(|allows_drop| {
            let steps = self.comparison.plan(allows_drop).steps.into_iter();
            let drops = steps.filter(|step| step.action == StepAction::Drop);
            BTreeSet::from_iter(drops.map(|step| step.object))
        });
        dropped.retain(|object| !anyway.contains(object));
        let labels = LabelRename::find_all(&self.comparison);
        if !dropped.is_empty() || !labels.is_empty() {
            let lines = dropped.iter().map(ToString::to_string);
            let lines = lines.chain(labels.iter().map(LabelRename::describe));
            let mut loss = RowLoss::open(self.config).await?;
            let executor = self.migration.executor(&self.comparison);
            loss.examine_plan(&executor, &self.comparison.plan(true))
                .await?;
            let lines = lines.chain(loss.into_warnings());
            let lines = String::from_iter(lines.map(|one| format!("\n  {}", printable(&one))));
            let question =
                format!("These objects exist only on the subscriber:{lines}\nDrop them?");
            self.migration.allows_drop = self.operator.ask(question).await == Some(true);
        }
        Ok(())
    }

    async fn migrate(&mut self) -> Result<(), Stop> {
        for _ in 0..ROUNDS_MAX {
            let mut steps = match self.migration.plan_round(&self.comparison) {
                MigrationRound::Early(early) => early,
                MigrationRound::Late(mut late) => {
                    let first_waiting = late.iter().position(may_need_rows);
                    let waiting = late.split_off(first_waiting.unwrap_or(late.len()));
                    if !self.migration.may_have_effect(&late) {
                        self.deferred = waiting;
                        break;
                    }
                    late
                }
            };
            // Every table is copied, and by now the publisher may lack the column.
            for step in &mut steps {
                if let Some(CopyNeed::UnlessNull(table, _)) = &step.copy {
                    step.copy = Some(CopyNeed::UnknownValues(table.clone()));
                }
            }
            self.migration.run_round(steps, &self.comparison).await?;
            self.compare_again().await?;
        }
        Ok(())
    }

    async fn compare_again(&mut self) -> Result<(), Stop> {
        self.comparison = self.migration.servers.compare(self.config).await?;
        self.withheld = self.limits.restrict(&mut self.comparison);
        Ok(())
    }

    /// Fails if an object is left out without which a copy would fail, or show rows to a reader
    /// that the publisher hides.
    fn require_essentials(&self, plan: &MigrationPlan) -> Result<(), Stop> {
        let (comparison, refused) = (&self.comparison, &self.migration.refused);
        let executor = self.migration.executor(comparison);
        let is_essential = |id: &ObjectId| {
            let Some(object) = comparison.source.get(id) else {
                return id.kind == ObjectKind::Policy;
            };
            let table = object.parent.as_ref().unwrap_or(id);
            let is_missing = comparison.target.get(id).is_none();
            let holds_rows = matches!(id.kind, ObjectKind::Table | ObjectKind::Column);
            id.kind == ObjectKind::Policy
                || holds_rows && is_missing && !executor.replicated(table).is_empty()
        };
        let untrusted = "It is or needs code of an owner that is not in \"ddl.trusted_roles\". Add \
                         the owner there, or create the object with `walbraid schema apply`.";
        let withheld = self.withheld.essential.iter().map(|id| (id, untrusted));
        let left = plan.left.iter().filter(|(id, _)| is_essential(id));
        let refusals = (plan.steps.iter())
            .filter(|step| is_essential(&step.object) || may_hide_rows(step))
            .filter_map(|step| Some((&step.object, refused.reason(&step.object)?)));
        let mut all = withheld
            .chain(left.map(|(id, why)| (id, why.as_str())))
            .chain(refusals);
        all.next().map_or(Ok(()), |(object, why)| {
            Err(Stop::new(
                StopKind::SubscriberShape,
                format!("cannot restore {object}"),
            )
            .hint(why))
        })
    }

    /// Reports what is deferred and left. Returns false if a difference is left that neither the
    /// user nor the settings have chosen, and fails if the subscriber has refused a statement.
    pub(crate) fn conclude(self) -> Result<bool, Stop> {
        let (comparison, operator) = (&self.comparison, self.operator);
        if !self.deferred.is_empty() {
            operator.report(&format!(
                "the consumer runs the last {} after the copy",
                count_of(self.deferred.len(), "statement")
            ));
        }
        let left = self.migration.list_left(comparison, &self.deferred, None);
        for text in &left {
            operator.report(&format!("left: {text}"));
        }
        if !self.withheld.all.is_empty() {
            operator.report(&format!(
                "left, because replicated DDL would only report them: the grants, owner or code \
                 of {}",
                list(&Vec::from_iter(&self.withheld.all))
            ));
        }
        if !left.is_empty() || !self.withheld.all.is_empty() {
            operator.report(
                "the schemas still differ; see `walbraid schema diff` and `walbraid schema apply`",
            );
        }
        let plan = comparison.plan(self.migration.allows_drop);
        let is_deferred = |step: &MigrationStep| self.deferred.contains(step);
        let is_restored = runnable(&plan).all(is_deferred) && comparison.plan(true).left.is_empty();
        let mut errors = self.migration.refused.errors.into_iter();
        errors.next().map_or(Ok(is_restored), Err)
    }
}

async fn needs_statement(
    options: &ResyncArgs,
    servers: &SchemaComparer,
    comparison: &SchemaComparison,
) -> Result<bool, Stop> {
    let may_drop = options.allow_drop || !options.yes;
    let missing = missing(&servers.subscriber, &servers.published.tables).await?;
    Ok(runnable(&comparison.plan(may_drop)).next().is_some() || !missing.is_empty())
}

fn may_hide_rows(step: &MigrationStep) -> bool {
    match &step.action {
        StepAction::Alter(fact) => ["row security", "forced row security"].contains(&fact.as_str()),
        action => *action == StepAction::Revoke,
    }
}

/// Whether a late step may examine rows, or depend on one that does. The others come first.
fn may_need_rows(step: &MigrationStep) -> bool {
    let is_default = step.object.kind == ObjectKind::Default
        || matches!(&step.action, StepAction::Alter(fact) if fact == "default");
    step.action != StepAction::Drop && !is_default
}
