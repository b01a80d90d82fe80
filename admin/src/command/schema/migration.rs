//! Runs the planned statements in rounds, for `schema apply` and `resync --all`.
//!
//! A statement can change more than its object, so the caller compares the schemas again after each
//! round. An object that the subscriber refuses is left out, with whatever needs it.

use std::collections::BTreeSet;

use walbraid_catalog::{MigrationPlan, MigrationStep, ObjectId, ObjectKind, StepTiming};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::sequences;

use crate::config::Config;
use crate::schema::schema_diff::{
    CopyPolicy, RefusedObjects, SchemaComparer, SchemaComparison, StepExecutor,
};

/// Plans after which the remaining differences are reported. Two or three are usual.
pub(super) const ROUNDS_MAX: usize = 10;

/// The statements of the next round.
pub(super) enum MigrationRound {
    /// They let the subscriber accept more.
    Early(Vec<MigrationStep>),
    /// No early statement is left that has an effect. These restrict and drop; there may be none.
    Late(Vec<MigrationStep>),
}

/// One command's changes to the subscriber's schema.
pub(super) struct SchemaMigration<'a> {
    config: &'a Config,
    pub(super) servers: SchemaComparer,
    pub(super) policy: CopyPolicy,
    pub(super) allows_drop: bool,
    /// Whether a table may be emptied because its values cannot be cast.
    pub(super) may_empty: bool,
    pub(super) copied: BTreeSet<TableName>,
    pub(super) refused: RefusedObjects,
    /// The statements of the last round.
    previous: Vec<MigrationStep>,
}

pub(super) fn runnable(plan: &MigrationPlan) -> impl Iterator<Item = &MigrationStep> {
    plan.steps
        .iter()
        .filter(|step| step.timing < StepTiming::Cutover)
}

/// The SQL of a step that the consumer runs.
pub(super) fn deferred_sql(step: &MigrationStep) -> String {
    match step.object.kind {
        ObjectKind::Routine => format!("SET LOCAL check_function_bodies = off; {}", step.confine()),
        _ => step.confine(),
    }
}

impl<'a> SchemaMigration<'a> {
    pub(super) fn new(config: &'a Config, servers: SchemaComparer, policy: CopyPolicy) -> Self {
        Self {
            config,
            servers,
            policy,
            allows_drop: false,
            may_empty: false,
            copied: BTreeSet::new(),
            refused: RefusedObjects::default(),
            previous: Vec::new(),
        }
    }

    pub(super) fn executor<'e>(&'e self, comparison: &'e SchemaComparison) -> StepExecutor<'e> {
        StepExecutor {
            config: self.config,
            servers: &self.servers,
            source: &comparison.source,
            target: &comparison.target,
            policy: self.policy,
            may_empty: self.may_empty,
        }
    }

    pub(super) fn plan_round(&self, comparison: &SchemaComparison) -> MigrationRound {
        let plan = comparison.plan(self.allows_drop);
        let is_early = |step: &MigrationStep| step.timing < StepTiming::Late;
        let permitted = runnable(&plan).filter(|step| !self.refused.blocks(&step.object));
        let (early, late): (Vec<_>, Vec<_>) = permitted.cloned().partition(is_early);
        if self.may_have_effect(&early) {
            MigrationRound::Early(early)
        } else {
            MigrationRound::Late(late)
        }
    }

    /// False if there are no steps, or if they are planned again although they have just run.
    pub(super) fn may_have_effect(&self, steps: &[MigrationStep]) -> bool {
        let previous = self.previous.iter().map(|step| &step.sql);
        !steps.is_empty() && !steps.iter().map(|step| &step.sql).eq(previous)
    }

    pub(super) async fn run_round(
        &mut self,
        steps: Vec<MigrationStep>,
        comparison: &SchemaComparison,
    ) -> Result<(), Stop> {
        let mut refused = std::mem::take(&mut self.refused);
        let executor = self.executor(comparison);
        let copied = executor.run_permitted(&steps, &mut refused).await?;
        self.refused = refused;
        self.copied.extend(copied);
        self.raise_sequences(&steps, comparison).await?;
        self.previous = steps;
        Ok(())
    }

    /// A new or redefined sequence does not know the rows that were applied before.
    async fn raise_sequences(
        &self,
        steps: &[MigrationStep],
        comparison: &SchemaComparison,
    ) -> Result<(), Stop> {
        use ObjectKind::{Default, Identity, Sequence, Table};
        if !self.config.consumer.replication.replicates_sequences {
            return Ok(());
        }
        let changed = BTreeSet::from_iter(steps.iter().map(|step| &step.object));
        let is_changed = |id: &ObjectId| changed.contains(id) && !self.refused.blocks(id);
        let mut tables = BTreeSet::new();
        for object in comparison.source.objects.values() {
            let mut sequences = object.needs.iter().filter(|id| id.kind == Sequence);
            let is_affected = match object.id.kind {
                Identity | Sequence => is_changed(&object.id),
                Default => sequences.any(|id| is_changed(id) || is_changed(&object.id)),
                _ => false,
            };
            if is_affected {
                let table = comparison
                    .source
                    .get(&ObjectId::new(Table, object.note("table")));
                tables.extend(table.and_then(|table| table.table_name()));
            }
        }
        let tables = Vec::from_iter(tables);
        Ok(sequences::raise_past_rows(&self.servers.subscriber, &tables).await?)
    }

    /// One line for each difference that is neither removed nor `deferred`. `why_late` explains a
    /// late statement that was not run.
    pub(super) fn list_left(
        &self,
        comparison: &SchemaComparison,
        deferred: &[MigrationStep],
        why_late: Option<&str>,
    ) -> Vec<String> {
        let plan = comparison.plan(self.allows_drop);
        let left = plan.left.iter();
        let mut left = Vec::from_iter(left.map(|(object, why)| format!("{object}. {why}")));
        let deferred = BTreeSet::from_iter(deferred.iter().map(|step| &step.sql));
        for step in plan.steps.iter().filter(|one| !deferred.contains(&one.sql)) {
            if let Some(reason) = self.refused.reason(&step.object) {
                left.push(format!("{}. {reason}", step.object));
                continue;
            }
            let why = match (step.timing, why_late) {
                (StepTiming::Cutover, _) => "It would fire on replicated rows. At the cutover, run",
                (StepTiming::Late, Some(why)) => why,
                _ => "This had no effect; run it as the owner",
            };
            left.push(format!("{}. {why}: {};", step.object, step.sql));
        }
        let mut seen = BTreeSet::new();
        left.retain(|text| seen.insert(text.clone()));
        left
    }
}
