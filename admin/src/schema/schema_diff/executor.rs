//! Runs planned statements on the subscriber, together with the copy requests that they need.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use walbraid_catalog::{
    CatalogSchema, CopyNeed, MigrationStep, ObjectId, ObjectKind, StepAction, StepTiming,
};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sandbox::{StatementSandbox, may_lack_privilege};
use walbraid_schemas::sql::quote::{identifier, literal};
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::local_views::{BlockedStatement, LiftedViews, may_be_blocked};
use walbraid_subscriber::row_code::list_trusted;
use walbraid_wire::{ENTER_REPLICA_MODE, LEAVE_REPLICA_MODE};

use super::translation::locate_object;
use super::{RefusedObjects, SchemaComparer};
use crate::config::Config;
use crate::servers::session::OrStop;
use crate::servers::write_watch;

/// Statements after which a transaction ends. Far more would overflow the server's lock table.
const BATCH_STEPS: usize = 1000;

/// The lanes queue behind a statement that waits for a lock, so it gives up and is tried again.
const BEGIN: &str = "BEGIN; SET LOCAL lock_timeout = '5s'; SET LOCAL synchronous_commit = on";
const LOCK_ATTEMPTS: u32 = 6;

/// The privilege on schema `$1` that role `$2` lacks, if the session needs and may grant it.
const LACKING_CREATE: &str = "
SELECT format('CREATE ON SCHEMA %I', nspname) FROM pg_namespace
WHERE nspname = $1 AND pg_has_role(nspowner, 'USAGE') AND current_setting('is_superuser') = 'off'
  AND NOT has_schema_privilege(to_regrole($2)::oid, oid, 'CREATE')";

pub(super) const PARTITION_FACTS: &[&str] = &["partition of", "partition bound"];

/// A step, and the subscriber's error.
type StepFailure<'s> = (&'s MigrationStep, tokio_postgres::Error);

/// The new owner of an object in a schema.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct OwnerAssignment<'a> {
    schema: &'a str,
    owner: &'a str,
}

/// Which of the copies that steps call for are requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyPolicy {
    /// None: there is no stream, or the user copies the rows.
    Never,
    /// The first copy of each new table.
    First,
    /// All, but of a new table only if it has rows.
    IfRows,
    /// All. Changes that are on their way may have an earlier shape of a new table.
    Always,
}

/// Runs steps for one stream.
pub struct StepExecutor<'a> {
    pub config: &'a Config,
    pub servers: &'a SchemaComparer,
    pub source: &'a CatalogSchema,
    pub target: &'a CatalogSchema,
    pub policy: CopyPolicy,
    /// Whether a replicated table may be emptied because its values cannot be cast.
    pub may_empty: bool,
}

impl StepExecutor<'_> {
    /// Runs the steps in order, and returns the tables that it requested a copy of. Early steps
    /// share a transaction. A late step can take long, so each object has its own.
    pub async fn run(&self, steps: &[MigrationStep]) -> Result<BTreeSet<TableName>, Stop> {
        let mut copied = BTreeSet::new();
        for batch in split_batches(steps) {
            let outcome = self.run_batch(&Vec::from_iter(batch)).await?;
            copied.extend(outcome.map_err(|(step, error)| self.describe_failure(step, error))?);
        }
        Ok(copied)
    }

    /// Like [`Self::run`], but repeats a batch without an object that the subscriber refuses. No
    /// step of that object remains, so a view is not dropped if it cannot be created again.
    pub(crate) async fn run_permitted(
        &self,
        steps: &[MigrationStep],
        refused: &mut RefusedObjects,
    ) -> Result<BTreeSet<TableName>, Stop> {
        let mut copied = BTreeSet::new();
        for batch in split_batches(steps) {
            let mut batch = Vec::from_iter(batch);
            loop {
                batch.retain(|step| !refused.blocks(&step.object));
                match self.run_batch(&batch).await? {
                    Ok(tables) => break copied.extend(tables),
                    Err((step, error)) if concerns_one_object(&error) => {
                        let stop = self.describe_failure(step, error);
                        refused.add(&step.object, stop, self.source, self.target);
                    }
                    Err((step, error)) => return Err(self.describe_failure(step, error)),
                }
            }
        }
        Ok(copied)
    }

    /// Commits the steps together with their copy requests, or rolls back at the step that fails.
    async fn run_batch<'s>(
        &self,
        batch: &[&'s MigrationStep],
    ) -> Result<Result<BTreeSet<TableName>, StepFailure<'s>>, Stop> {
        let subscriber = &self.servers.subscriber;
        let mut copied = BTreeSet::new();
        for step in batch {
            copied.extend(self.tables_to_copy(step).await?);
        }
        let trusted = &self.config.consumer.replication.trusted_roles;
        let trusted = list_trusted(subscriber, trusted)
            .await
            .or_stop("subscriber")?;
        // The steps that the subscriber's own objects may have made fail.
        let (mut blocked, mut attempts) = (Vec::<&MigrationStep>::new(), 1);
        let mut views = 'attempts: loop {
            subscriber.run(BEGIN).await?;
            write_watch::claim_writes(subscriber, &self.config.stream).await?;
            let mut views = LiftedViews::default();
            let may_lift = |step: &MigrationStep| {
                blocked.contains(&step)
                    || is_retype(step)
                    || self.find_losing_parent(step).is_some()
            };
            let (mut parts, mut emptied) = (batch.chunk_by(|_, next| !may_lift(next)), Vec::new());
            let (step, error) = loop {
                let Some(part) = parts.next() else {
                    copied.extend(emptied);
                    break 'attempts views;
                };
                self.lift_obstacles(part[0], blocked.contains(&part[0]), &mut views)
                    .await?;
                match self.try_batch(part, &trusted).await {
                    Ok(tables) => emptied.extend(tables),
                    Err(failure) => break failure,
                }
            };
            let is_lock = [
                SqlState::LOCK_NOT_AVAILABLE,
                SqlState::T_R_DEADLOCK_DETECTED,
            ];
            let is_lock = error.code().is_some_and(|code| is_lock.contains(code));
            let is_open = subscriber.batch_execute("ROLLBACK").await.is_ok();
            let is_blocked = error.as_db_error().is_some_and(may_be_blocked);
            if is_open && is_blocked && !blocked.contains(&step) {
                blocked.push(step);
            } else if is_open && is_lock && attempts < LOCK_ATTEMPTS {
                attempts += 1;
            } else {
                return Ok(Err((step, error)));
            }
        };
        views.restore(subscriber, &trusted).await?;
        for report in views.set_aside(Lsn::INVALID) {
            report.store(subscriber, &self.config.stream).await?;
            tracing::warn!(event = "ddl_reported", "{report}");
        }
        self.request_copies(&copied, batch).await?;
        subscriber.run("COMMIT").await?;
        Ok(Ok(copied))
    }

    /// Takes the subscriber's own objects out of the way of a step: those that it would check again
    /// as the session's role, and if it `is_blocked`, the views and routines that prevent it.
    async fn lift_obstacles(
        &self,
        step: &MigrationStep,
        is_blocked: bool,
        views: &mut LiftedViews,
    ) -> Result<(), Stop> {
        let subscriber = &self.servers.subscriber;
        let Some(object) = (self.target.get(&step.object)).or(self.source.get(&step.object)) else {
            return Ok(());
        };
        let table = object.notes.get("table").unwrap_or(&object.id.name);
        let column = is_retype(step).then(|| object.note("local"));
        if column.is_some() {
            views.lift_rechecked(subscriber, table, column).await?;
        } else if let Some(parent) = self.find_losing_parent(step) {
            views.lift_rechecked(subscriber, parent, None).await?;
        }
        let statement = match step.object.kind {
            _ if !is_blocked => return Ok(()),
            _ if step.action == StepAction::Drop => BlockedStatement::Drop(&step.sql),
            ObjectKind::Column | ObjectKind::Table | ObjectKind::Composite => {
                BlockedStatement::Change { table, column }
            }
            _ => return Ok(()),
        };
        views.lift(subscriber, statement).await?;
        Ok(())
    }

    /// The table from which the step detaches a partition.
    fn find_losing_parent(&self, step: &MigrationStep) -> Option<&str> {
        let old = self.target.get(&step.object);
        old.filter(|_| alters(step, PARTITION_FACTS))?
            .fact("partition of")
    }

    /// Returns the partitions that it had to empty.
    async fn try_batch<'s>(
        &self,
        batch: &[&'s MigrationStep],
        trusted: &[String],
    ) -> Result<Vec<TableName>, StepFailure<'s>> {
        let (subscriber, mut emptied) = (&self.servers.subscriber, Vec::new());
        let (mut queued, mut permitted) = (Vec::new(), BTreeSet::new());
        for &step in batch {
            let failed = |error| (step, error);
            let partitions = self.list_resized_partitions(step);
            let fallbacks = [
                self.restart_sequence(step).await,
                self.on_empty_table(step),
                self.empty_tables(&partitions, &step.sql),
            ];
            if step.object.kind == ObjectKind::Schema {
                permitted.clear();
            }
            let sandbox = step.sandbox.clone().map(|sandbox| StatementSandbox {
                trusted_roles: trusted.to_vec(),
                ..sandbox
            });
            if let Some(sandbox) = &sandbox
                && fallbacks.iter().all(Option::is_none)
            {
                self.run_queued(&mut queued).await?;
                self.run_confined(step, sandbox).await.map_err(failed)?;
                continue;
            }
            let assignment = self.find_assignment(step);
            if let Some(assignment) = assignment.filter(|one| !permitted.contains(one)) {
                self.run_queued(&mut queued).await?;
                let assigned = self.assign_without_create(step, assignment).await;
                if assigned.map_err(failed)? {
                    continue;
                }
                permitted.insert(assignment);
            }
            if fallbacks.iter().all(Option::is_none) {
                queued.push(step);
                continue;
            }
            self.run_queued(&mut queued).await?;
            let sql = sandbox.map_or_else(|| step.sql.clone(), |one| one.wrap(&step.sql));
            let guarded = format!("SAVEPOINT cast_values; {sql}");
            let mut result = subscriber.batch_execute(&guarded).await;
            for fallback in fallbacks.iter().flatten() {
                if result.as_ref().is_err_and(is_value_error) {
                    result = subscriber.batch_execute(fallback).await;
                    emptied.extend(partitions.iter().flat_map(|table| self.replicated(table)));
                }
            }
            result.map_err(failed)?;
        }
        self.run_queued(&mut queued).await?;
        Ok(emptied)
    }

    /// Runs steps in one round trip. Those after a failure find the transaction aborted.
    async fn run_queued<'s>(
        &self,
        queued: &mut Vec<&'s MigrationStep>,
    ) -> Result<(), StepFailure<'s>> {
        let subscriber = &self.servers.subscriber;
        let results = join_all(queued.iter().map(|one| subscriber.batch_execute(&one.sql))).await;
        let mut outcomes = queued.drain(..).zip(results);
        outcomes.try_for_each(|(step, result)| result.map_err(|error| (step, error)))
    }

    /// Runs a step in its sandbox. If a privilege is lacking there, the session's role runs it for
    /// a trusted owner, and installs an extension, whose script is not its owner's code.
    async fn run_confined(
        &self,
        step: &MigrationStep,
        sandbox: &StatementSandbox,
    ) -> Result<(), tokio_postgres::Error> {
        let subscriber = &self.servers.subscriber;
        let confined = format!(
            "SAVEPOINT confined; {}; RELEASE confined",
            sandbox.wrap(&step.sql)
        );
        let Err(error) = subscriber.batch_execute(&confined).await else {
            return Ok(());
        };
        let object = self.source.get(&step.object);
        let mut wholes = object
            .into_iter()
            .flat_map(|one| self.source.list_wholes(one));
        let owner = wholes.find_map(|one| one.fact("owner"));
        let may_bypass = step.object.kind == ObjectKind::Extension
            || owner.is_some_and(|owner| {
                sandbox
                    .trusted_roles
                    .iter()
                    .any(|role| identifier(role) == owner)
            });
        if !may_bypass
            || !error
                .code()
                .is_some_and(|code| may_lack_privilege(code.code()))
        {
            return Err(error);
        }
        let bypass = sandbox.bypass(&step.sql);
        (subscriber.batch_execute(&format!("ROLLBACK TO confined; RELEASE confined; {bypass}")))
            .await
    }

    fn find_assignment(&self, step: &MigrationStep) -> Option<OwnerAssignment<'_>> {
        let is_assignment = alters(step, &["owner"]) && step.object.kind != ObjectKind::Schema;
        let object = self.source.get(&step.object).filter(|_| is_assignment)?;
        Some(OwnerAssignment {
            schema: &object.schema,
            owner: object.fact("owner")?,
        })
    }

    /// A new owner needs CREATE on the schema, unless a superuser assigns it. If it lacks that, it
    /// gets the privilege within the transaction only. Returns whether the step was run so.
    async fn assign_without_create(
        &self,
        step: &MigrationStep,
        OwnerAssignment { schema, owner }: OwnerAssignment<'_>,
    ) -> Result<bool, tokio_postgres::Error> {
        let subscriber = &self.servers.subscriber;
        let rows = subscriber
            .query_typed(
                LACKING_CREATE,
                &[(&schema, Type::TEXT), (&owner, Type::TEXT)],
            )
            .await?;
        let Some(row) = rows.first() else {
            return Ok(false);
        };
        let (privilege, sql): (&str, _) = (row.try_get(0)?, &step.sql);
        let batch = format!("GRANT {privilege} TO {owner}; {sql}; REVOKE {privilege} FROM {owner}");
        subscriber.batch_execute(&batch).await.map(|()| true)
    }

    /// The SQL that empties the step's table and changes the type.
    fn on_empty_table(&self, step: &MigrationStep) -> Option<String> {
        let (Some(sql), Some(CopyNeed::UnknownValues(table))) = (&step.on_empty_table, &step.copy)
        else {
            return None;
        };
        self.empty_tables(&[table], sql)
    }

    /// If the step attaches a partition: that one and the default partition. Either can hold rows
    /// that the publisher has moved to the other.
    pub(crate) fn list_resized_partitions(&self, step: &MigrationStep) -> Vec<&ObjectId> {
        let table = self
            .source
            .get(&step.object)
            .filter(|_| self.may_empty && alters(step, PARTITION_FACTS));
        let Some(parent) = table.and_then(|table| table.fact("partition of")) else {
            return Vec::new();
        };
        let tables = self.source.of_kind(ObjectKind::Table);
        let siblings = tables.filter(|one| one.fact("partition of") == Some(parent));
        siblings
            .filter(|one| one.id == step.object || one.fact("partition bound") == Some("DEFAULT"))
            .map(|one| &one.id)
            .collect()
    }

    /// The SQL that empties the tables and runs `sql`, if a copy may refill all of them. In replica
    /// mode, no foreign key or trigger acts on the DELETE.
    fn empty_tables(&self, tables: &[&ObjectId], sql: &str) -> Option<String> {
        let is_copied = self.policy != CopyPolicy::Never
            && tables.iter().all(|table| {
                let names = self.replicated(table);
                !names.is_empty() && !names.iter().any(|name| self.servers.is_shared(name))
            });
        (self.may_empty && is_copied && !tables.is_empty()).then(|| {
            let deletes = tables
                .iter()
                .map(|table| format!("DELETE FROM {};", table.name));
            format!(
                "ROLLBACK TO cast_values; {ENTER_REPLICA_MODE}; {} {LEAVE_REPLICA_MODE}; {sql}",
                Vec::from_iter(deletes).join(" ")
            )
        })
    }

    /// The SQL that gives a sequence bounds which exclude its present value. It continues from the
    /// publisher's value, if the role can read that, and otherwise from its start.
    async fn restart_sequence(&self, step: &MigrationStep) -> Option<String> {
        let StepAction::Alter(fact) = &step.action else {
            return None;
        };
        let identity = ObjectId::new(ObjectKind::Identity, &step.object.name);
        let name = match (step.object.kind, fact.as_str()) {
            (ObjectKind::Sequence, "definition") => step.object.name.as_str(),
            // An identity's sequence takes the type of its column.
            (ObjectKind::Identity, "definition") | (ObjectKind::Column, "type") => {
                self.source.get(&identity)?.fact("sequence")?
            }
            _ => return None,
        };
        let sql = if step.object.kind == ObjectKind::Column {
            format!("ALTER SEQUENCE IF EXISTS {name} RESTART; {}", step.sql)
        } else {
            format!("{} RESTART", step.sql)
        };
        let located = locate_object(&self.servers.schema_map, name).into_publisher_names();
        let select = format!("SELECT last_value, is_called FROM {located}");
        let state = self.servers.publisher.query_one(&select, &[]).await;
        let advance = state.map_or(String::new(), |row| {
            let (value, is_called): (i64, bool) = (row.get(0), row.get(1));
            format!("SELECT setval({}, '{value}', {is_called})", literal(name))
        });
        Some(format!("ROLLBACK TO cast_values; {sql}; {advance}"))
    }

    fn describe_failure(&self, step: &MigrationStep, error: tokio_postgres::Error) -> Stop {
        let is_value = is_value_error(&error);
        let code = error
            .code()
            .map(|code| code.code().to_owned())
            .unwrap_or_default();
        let mut stop = crate::servers::session::stop("subscriber", &error.into());
        let hint = match code.as_str() {
            _ if is_value && step.on_empty_table.is_some() && !self.may_empty => {
                "Add --allow-drop to empty the table and copy it again, or change the column \
                 yourself."
            }
            _ if is_value && alters(step, PARTITION_FACTS) && !self.may_empty => {
                "Add --allow-drop to empty the partition and the default partition, and copy them \
                 again. Or move the rows yourself."
            }
            _ if is_value => {
                "Correct the rows, resync the table unless it is an archive, or make the change \
                 yourself. Then repeat the command."
            }
            "42501" if step.object.kind == ObjectKind::Extension => {
                "Have an administrator run the statement on the subscriber, and repeat the command."
            }
            "42501" => {
                "Run the statement as the object's owner, and repeat the command. For an \
                 application's role, `walbraid init --owner` prints the grants that avoid this."
            }
            _ => "Fix the cause or make the change yourself, and repeat the command.",
        };
        // The server's text can quote a row's value.
        let cause = match is_value {
            true => format!("the subscriber's rows do not allow it (SQLSTATE {code})"),
            false => std::mem::take(&mut stop.message),
        };
        let detail = stop.detail.take().filter(|_| !is_value);
        let detail = detail
            .map(|detail| format!("{detail} "))
            .unwrap_or_default();
        Stop::new(stop.kind, format!("cannot change {}: {cause}", step.object))
            .detail(format!("{detail}Statement: {};", step.sql))
            .hint(hint)
    }
}

fn is_retype(step: &MigrationStep) -> bool {
    step.object.kind == ObjectKind::Column && alters(step, &["type"])
}

pub(super) fn alters(step: &MigrationStep, facts: &[&str]) -> bool {
    matches!(&step.action, StepAction::Alter(fact) if facts.contains(&fact.as_str()))
}

fn split_batches(mut steps: &[MigrationStep]) -> impl Iterator<Item = &[MigrationStep]> {
    std::iter::from_fn(move || {
        let timing = steps.first()?.timing;
        let mut confined = 0;
        let ends_batch = |(place, pair): (usize, &[MigrationStep])| {
            // A sandbox leaves the locks of about ten objects.
            confined += usize::from(pair[0].sandbox.is_some());
            let is_full = place + 10 * confined >= BATCH_STEPS || timing == StepTiming::Late;
            pair[1].timing != timing || is_full && pair[0].object != pair[1].object
        };
        let length = steps.windows(2).enumerate().position(ends_batch);
        steps.split_off(..length.map_or(steps.len(), |place| place + 1))
    })
}

/// Whether the role, or this server, cannot make the change at all. An object that could not be
/// dropped for such a reason also prevents changes to what it uses.
fn concerns_one_object(error: &tokio_postgres::Error) -> bool {
    let codes = [
        SqlState::INSUFFICIENT_PRIVILEGE,
        SqlState::FEATURE_NOT_SUPPORTED,
        SqlState::UNDEFINED_FILE,
        SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
    ];
    error.code().is_some_and(|code| codes.contains(code))
}

/// Whether a statement failed on a value or a constraint.
fn is_value_error(error: &tokio_postgres::Error) -> bool {
    error
        .code()
        .is_some_and(|code| matches!(&code.code()[..2], "22" | "23"))
}
