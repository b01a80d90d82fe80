//! Runs the steps of a plan, and decides what each failure means.
//!
//! A step can fail on rows that are not the publisher's: those of a table that is being copied, or
//! whose rewrite a cast does not reproduce. That table is then emptied, and copied afterwards. If
//! it may have rows of its own, a constraint is postponed, and any other step fails.

use std::collections::BTreeSet;

use tokio_postgres::error::DbError;
use walbraid_apply::change::failure::{FUNCTION_NOT_FOUND, explain_pending_triggers};
use walbraid_catalog::{CommandPlan, CommandStep, ObjectLabel, StepFailure};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::process::shell::shell_word;
use walbraid_schemas::sandbox::{
    SandboxRole, StatementSandbox, may_lack_privilege, with_search_path,
};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::savepoint::{attempt, describe_confined, read_refusal};
use walbraid_subscriber::local_views::{BlockedStatement, may_be_blocked, may_be_misfit};

use super::describe::{quote_table, read_leaves};
use super::schema_change::ChangeApplier;
use super::table_sync::constraints;
use crate::table_sync::writers::{ColumnChoice, find_own_column};

/// A missing table, column, object, function or schema.
const MISSING: [&str; 5] = ["42P01", "42703", "42704", "42883", "3F000"];

/// No cast exists between two types.
const NO_CAST: [&str; 2] = ["42804", "42846"];

/// A string does not have the length of its new type.
const TOO_LONG: [&str; 2] = ["22001", "22026"];

const FOREIGN_KEY_VIOLATION: &str = "23503";

const ROWS_HINT: &str = "The subscriber's rows do not allow it. Correct them, or make the change \
    on the subscriber yourself, with a USING clause that converts them.";

impl ChangeApplier<'_> {
    /// Runs the plan's guards and steps, and keeps its reports.
    pub(super) async fn run_plan(&mut self, plan: &CommandPlan) -> Result<(), Failure> {
        for (query, stop) in &plan.guards {
            if !self.session.query_typed(query, &[]).await?.is_empty() {
                return Err(Failure::Definite(stop.clone()));
            }
        }
        for (object, reason) in &plan.reports {
            self.report(object, reason);
        }
        for (object, reason) in &plan.untrusted_reports {
            let report = self.report(object, reason);
            *report = report.clone().into_untrusted();
        }
        for (object, reason) in &plan.uncompared_reports {
            self.report(&ObjectLabel::of_text(object), reason)
                .is_compared = false;
        }
        for step in &plan.steps {
            if let Some(condition) = &step.condition
                && self.session.query_typed(condition, &[]).await?.is_empty()
            {
                continue;
            }
            self.drop_own_defaults(step).await?;
            if !self.defer_index(step).await? {
                self.run_step(step).await?;
            }
        }
        if !plan.steps.is_empty() {
            constraints::follow_changed_keys(self.session, &self.context.config.stream).await?;
        }
        Ok(())
    }

    async fn run_step(&mut self, step: &CommandStep) -> Result<(), Failure> {
        let (session, stream) = (self.session, &self.context.config.stream);
        let first = step.statements.first().map_or("", String::as_str);
        tracing::debug!(statement = first, "repeating a schema change");
        let refuse_step = |refusal: &DbError| refuse(&step.object.text, first, refusal);
        if let Some(table) = &step.rechecked {
            self.views
                .lift_rechecked(session, table, step.column.as_deref())
                .await?;
        } else if step.failure == StepFailure::Stop
            && step.table.is_none()
            && step.statements.len() == 1
            && step.sandbox.is_none()
        {
            // A savepoint would keep a new enum's later labels from being used in this transaction.
            let Err(error) = session
                .batch_execute(&self.write_statement(step, first))
                .await
            else {
                return Ok(());
            };
            let refusal = read_refusal(error)?;
            return Err(Failure::Definite(refuse_step(&refusal)));
        }
        let mut emptied = BTreeSet::new();
        let refusal = loop {
            let Some(refusal) = self.try_statements(step, !emptied.is_empty()).await? else {
                return Ok(());
            };
            if self.lift_obstacles(step, &refusal).await? {
                continue;
            }
            let code = refusal.code().code();
            let Some(table) = step.table.as_ref().filter(|_| is_about_rows(step, code)) else {
                break refusal;
            };
            if code == FOREIGN_KEY_VIOLATION && self.has_unknown_rows() {
                if let Some(key) = &step.constraint {
                    let (table, addition) = (quote_table(table), step.addition.as_ref());
                    return constraints::postpone_check(session, stream, (&table, key), addition)
                        .await;
                }
                if constraints::postpone_checks(session, stream, table).await? {
                    continue;
                }
            }
            let named = refusal.schema().zip(refusal.table());
            let failing =
                named.map_or(table.clone(), |(schema, name)| TableName::new(schema, name));
            if emptied.insert(failing.clone()) && self.empty_table(&failing, table).await? {
                continue;
            }
            if self.postpone_constraint(step, &failing).await? {
                return Ok(());
            }
            if step.failure == StepFailure::Stop {
                let hint = self.advise_on_rows(&failing, table).await?;
                let stop = refuse_step(&refusal).hint(hint);
                return Err(Failure::Definite(stop));
            }
            break refusal;
        };
        let is_missing = MISSING.contains(&refusal.code().code());
        match step.failure {
            StepFailure::Ignore => {}
            StepFailure::StopIfPresent | StepFailure::ReportIfPresent if is_missing => {}
            StepFailure::Report | StepFailure::ReportIfPresent => {
                let cause = match step.sandbox {
                    Some(_) => describe_confined(&refusal),
                    None => describe_refusal(&refusal),
                };
                self.report(&step.object, &format!("it failed: {cause}"));
            }
            _ => return Err(Failure::Definite(refuse_step(&refusal))),
        }
        Ok(())
    }

    /// Takes the subscriber's own objects out of the way of a step that they have made fail.
    /// Returns whether there were any.
    async fn lift_obstacles(
        &mut self,
        step: &CommandStep,
        refusal: &DbError,
    ) -> Result<bool, Failure> {
        let table = step
            .rechecked
            .clone()
            .or(step.table.as_ref().map(quote_table));
        let column = step.column.as_deref();
        let blocked = match (step.statements.last(), table.as_deref()) {
            (Some(sql), _) if step.is_drop => BlockedStatement::Drop(sql),
            (_, Some(table)) => BlockedStatement::Change { table, column },
            _ => return Ok(false),
        };
        match table.as_deref().zip(column) {
            _ if may_be_blocked(refusal) => self.views.lift(self.session, blocked).await,
            Some((table, column)) if may_be_misfit(refusal) => {
                (self
                    .views
                    .lift_index(self.session, table, column, &step.statements))
                .await
            }
            _ => Ok(false),
        }
    }

    /// The SQL that runs one of the step's statements. One of the apply role can run row code.
    fn write_statement(&self, step: &CommandStep, sql: &str) -> String {
        match (&step.sandbox, &step.role) {
            (Some(sandbox), _) => self.complete_sandbox(sandbox).wrap(sql),
            (None, Some(role)) => {
                format!("SET LOCAL ROLE {role}; {sql}; SET LOCAL role TO DEFAULT")
            }
            (None, None) => with_search_path(&self.row_path, sql),
        }
    }

    fn complete_sandbox(&self, sandbox: &StatementSandbox) -> StatementSandbox {
        let runs_row_code = sandbox.role == SandboxRole::Current && sandbox.home.is_empty();
        StatementSandbox {
            later_path: runs_row_code.then(|| self.row_path.clone()),
            trusted_roles: self.trusted_roles.to_vec(),
            ..sandbox.clone()
        }
    }

    /// The remedies for rows of `failing` that refuse a step on `table`. None empties an archive.
    async fn advise_on_rows(
        &mut self,
        failing: &TableName,
        table: &TableName,
    ) -> Result<String, Failure> {
        if self.has_archived_rows(table).await? {
            return Ok(format!("{ROWS_HINT} See `walbraid help archive`."));
        }
        let target = self.find_target(failing, table);
        let name = shell_word(&target.as_ref().unwrap_or(failing).to_string());
        Ok(format!(
            "{ROWS_HINT} Or run `walbraid resync {name}`, which DELETEs the rows that only the \
             subscriber has."
        ))
    }

    /// The table under whose name the rows of `failing` are published, or else those of `stepped`.
    pub(super) fn find_target(
        &self,
        failing: &TableName,
        stepped: &TableName,
    ) -> Option<TableName> {
        let target = |table: &TableName| find_subject(self.change, table)?.target.clone();
        target(failing).or_else(|| target(stepped))
    }

    /// Tries the step's statements until one works. Returns the most telling refusal otherwise.
    async fn try_statements(
        &mut self,
        step: &CommandStep,
        is_emptied: bool,
    ) -> Result<Option<DbError>, Failure> {
        let last = step.on_empty_table.iter().filter(|_| is_emptied);
        let mut telling: Option<DbError> = None;
        for sql in step.statements.iter().chain(last) {
            let mut refusal = attempt(self.session, &self.write_statement(step, sql)).await?;
            if (refusal.as_ref()).is_some_and(|one| may_lack_privilege(one.code().code()))
                && let Some((sandbox, next)) = step.sandbox.as_ref().zip(step.bypass.as_ref())
            {
                let bypass = self
                    .complete_sandbox(sandbox)
                    .bypass(&format!("{sql}\n; {next}"));
                refusal = attempt(self.session, &bypass).await?;
            }
            let Some(refusal) = refusal else {
                return Ok(None);
            };
            if TOO_LONG.contains(&refusal.code().code()) && !self.may_cut_values(step).await? {
                return Ok(Some(refusal));
            }
            telling = telling
                .filter(|one| !NO_CAST.contains(&one.code().code()))
                .or(Some(refusal));
        }
        Ok(telling)
    }

    /// An explicit cast cuts a value that is too long, which only a copy can undo.
    async fn may_cut_values(&mut self, step: &CommandStep) -> Result<bool, Failure> {
        if let Some(table) = &step.table
            && self.copies.is_archive(self.session, table).await?
        {
            return Ok(false);
        }
        let subjects = self.change.subjects.iter();
        let rewritten = subjects.filter(|one| one.checksum.is_some());
        for table in BTreeSet::from_iter(rewritten.flat_map(|one| &one.target)) {
            if !self.context.config.replication.may_be_two_way()
                && !self.may_lose_rows(table).await?
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn has_unknown_rows(&self) -> bool {
        self.copies.has_unready()
            || self
                .change
                .subjects
                .iter()
                .any(|one| one.checksum.is_some())
    }

    /// Empties `table` and has it copied, if its rows need not be the publisher's. `stepped` is the
    /// table that the step names.
    pub(super) async fn empty_table(
        &mut self,
        table: &TableName,
        stepped: &TableName,
    ) -> Result<bool, Failure> {
        let (session, change) = (self.session, self.change);
        let subject = |name: &TableName| find_subject(change, name);
        let root = subject(stepped).and_then(|one| {
            (one.target.clone()).filter(|target| one.is_partitioned || target != stepped)
        });
        let (mut published, mut may_differ) = (BTreeSet::new(), false);
        for leaf in read_leaves(session, table).await? {
            let found = subject(&leaf);
            if let Some(columns) = found.and_then(|one| one.checksum.as_ref()?.all_columns.as_ref())
                && find_own_column(session, &leaf, ColumnChoice::Except(columns))
                    .await?
                    .is_some()
            {
                return Ok(false);
            }
            may_differ |= found.is_some_and(|one| one.checksum.is_some() || one.is_unlogged);
            published.extend(match found {
                Some(subject) => subject.target.clone(),
                None => root.clone().or(Some(leaf)),
            });
        }
        may_differ |= subject(stepped).is_some_and(|one| one.checksum.is_some());
        for name in &published {
            may_differ |= self.copies.is_unready(name);
            if !self.copies.may_replace(session, name).await? {
                return Ok(false);
            }
        }
        // No copy refills an unlogged table.
        if !may_differ || published.is_empty() && self.copies.is_archive(session, table).await? {
            return Ok(false);
        }
        for name in &published {
            if !self.may_lose_rows(name).await? {
                return Ok(false);
            }
        }
        for name in &published {
            self.copy_values(name, "its rows did not allow a schema change")
                .await?;
        }
        // An index build would still evaluate its expressions on deleted rows.
        let name = quote_table(table);
        if attempt(session, &format!("TRUNCATE {name}"))
            .await?
            .is_some()
        {
            session
                .batch_execute(&format!("DELETE FROM {name}"))
                .await?;
        }
        Ok(true)
    }
}

fn find_subject<'a>(change: &'a SchemaChange, table: &TableName) -> Option<&'a ChangeSubject> {
    let mut tables = change.subjects.iter().filter(|one| one.is_table());
    tables.find(|one| one.table_name() == *table)
}

fn is_about_rows(step: &CommandStep, code: &str) -> bool {
    code.starts_with("22")
        || code.starts_with("23")
        || step.on_empty_table.is_some() && NO_CAST.contains(&code)
}

/// The server's message, unless it can quote a row's value.
pub(super) fn describe_refusal(refusal: &DbError) -> String {
    let code = refusal.code().code();
    let is_safe = ["0A", "2B", "3F", "42", "55", "58"].contains(&&code[..2]);
    // Inside a function, the parser's complaint about a call has only a name and types.
    let is_missing_call = code == "42883" && refusal.routine() == Some("ParseFuncOrColumn");
    if is_missing_call
        || is_safe && refusal.where_().is_none()
        || code.starts_with("23") && code != "23000"
    {
        format!("{} (SQLSTATE {code})", refusal.message())
    } else {
        format!("the subscriber refused it with SQLSTATE {code}")
    }
}

/// The sentence that names the objects in a statement's way. Other details, and any that a function
/// raises, can quote a row's value.
fn describe_dependents(refusal: &DbError) -> Option<String> {
    let detail = refusal
        .detail()
        .filter(|_| may_be_blocked(refusal) && refusal.where_().is_none())?;
    let objects = detail.trim_end_matches('.').replace('\n', "; ");
    Some(format!("The subscriber reports: {objects}. "))
}

pub(super) fn refuse(object: &str, statement: &str, refusal: &DbError) -> Stop {
    let remedy = match refusal.code().code() {
        "42501" => "The apply role must own the object, and may need CREATE on its schema.",
        code if code.starts_with("22") || code.starts_with("23") || NO_CAST.contains(&code) => {
            "The subscriber's rows do not allow it."
        }
        _ => "`walbraid schema diff` shows what else differs.",
    };
    let code = refusal.code().code();
    let is_missing_in_function = refusal.where_().is_some() && MISSING.contains(&code);
    let known =
        explain_pending_triggers(code).or(is_missing_in_function.then_some(FUNCTION_NOT_FOUND));
    let hint = known.map_or_else(
        || format!("Fix the cause or make the change on the subscriber yourself. {remedy}"),
        str::to_owned,
    );
    let cause = match refusal.schema() {
        Some("walbraid") => describe_confined(refusal),
        _ => describe_refusal(refusal),
    };
    let message = format!("cannot change {object}: {cause}");
    let dependents = describe_dependents(refusal).unwrap_or_default();
    Stop::new(StopKind::SubscriberShape, message)
        .detail(format!("{dependents}Statement: {statement};"))
        .hint(hint)
}
