//! Applies one schema change within its transaction, and finds the tables that need a copy.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_catalog::{CommandPlanner, ObjectLabel, SubscriberRules, former_name};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, PublicationMove, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Lsn, StopKind};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::savepoint::attempt;
use walbraid_subscriber::local_views::LiftedViews;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::deferred;
use walbraid_subscriber::store::table_sync::filled;

use super::context::DdlContext;
use super::describe::{describe_subjects, find_table, has_rows, is_partition, quote_table};
use super::enum_labels::list_new_columns;
use super::other_streams::OtherStreams;
use super::reports::DdlReport;
use super::table_sync::CopyLedger;
use crate::table_sync::writers::sum_rows;

/// Both servers describe objects and sum rows with these settings.
const DDL_SETTINGS: &str =
    "SET LOCAL quote_all_identifiers = on; SET LOCAL TimeZone = UTC; SET LOCAL enable_seqscan = on";

const ROW_SETTINGS: &str = "SET LOCAL quote_all_identifiers = off; \
    SET LOCAL TimeZone TO DEFAULT; SET LOCAL enable_seqscan = off";

/// A command needs one plan for its hierarchy, and one for the rest.
const PLANS_MAX: usize = 4;

/// The work on one schema change.
pub(super) struct ChangeApplier<'a> {
    pub(super) session: &'a Session,
    pub(super) context: &'a DdlContext,
    pub(super) change: &'a SchemaChange,
    pub(super) others: &'a OtherStreams,
    pub(super) commit_lsn: Lsn,
    pub(super) trusted_roles: &'a [String],
    /// The search path for the statements that can run row code.
    pub(super) row_path: String,
    pub(super) copies: &'a mut CopyLedger,
    pub(super) reports: &'a mut Vec<DdlReport>,
    pub(super) views: &'a mut LiftedViews,
    /// The tables that were created before their description came.
    pub(super) provisional: &'a mut BTreeSet<TableName>,
    /// Those of them that have only the rows of this transaction.
    pub(super) private: &'a mut BTreeSet<TableName>,
    /// The tables whose keys differ from those that this change has summed.
    pub(super) with_other_keys: BTreeSet<TableName>,
}

impl ChangeApplier<'_> {
    pub(super) async fn apply(mut self, rules: &SubscriberRules) -> Result<(), Failure> {
        let (session, change) = (self.session, self.change);
        for command in change.reports.iter().filter(|one| !one.is_described) {
            let report = DdlReport::of_command(&change.tag, command, self.commit_lsn);
            self.reports
                .extend(Some(report).filter(|one| !one.is_refresh()));
        }
        if let Some(cause) = &change.loss {
            self.mark_all(cause).await?;
        }
        if change.subjects.is_empty() && change.list_access().is_empty() {
            return self.follow_refreshes().await;
        }
        session.batch_execute(DDL_SETTINGS).await?;
        self.protect_shared_tables().await?;
        self.run_deferred().await?;
        let merged = self.others.list_merged(session, change).await?;
        for (table, stream) in &merged {
            self.copies.note_writer(table, stream);
        }
        let merged = Vec::from_iter(merged.into_keys());
        let mut planner = CommandPlanner::new(change, rules).with_merged_tables(&merged);
        self.examine_calls(&mut planner).await?;
        let mut former_roots = BTreeMap::new();
        for subject in &change.subjects {
            if let Some(root) = self.follow_names(subject).await? {
                former_roots.insert(subject.table_name(), root);
            }
        }
        let access = self.prepare_access(&planner).await?;
        self.run_plan(&planner.plan_names()).await?;
        if change.subjects.iter().any(|one| !one.drops.is_empty()) {
            deferred::delete_stale_validations(session, &self.context.config.stream).await?;
        }
        let mut created = BTreeSet::new();
        if change.subjects.iter().any(|one| !one.objects.is_empty()) {
            self.rebuild_inherited_checks().await?;
            created = self.apply_objects(&planner).await?;
        }
        self.refuse_new_row_code(&planner).await?;
        self.apply_access(&planner, access).await?;
        self.report_former_names().await?;
        self.follow_labels().await?;
        self.copy_new_users().await?;
        for (partition, root) in &former_roots {
            self.copy_rows(root, Some(partition), "one of its partitions left it")
                .await?;
        }
        for subject in change.subjects.iter().filter(|one| one.is_table()) {
            let is_created = created.contains(&subject.table_name());
            // From now on, the other streams must not truncate or drop a merged table.
            if is_created || merged.contains(&subject.table_name()) {
                // A copy may replace its rows, unless it has other writers.
                let table = quote_table(&subject.table_name());
                filled::add_created(session, &self.context.config.stream, &table).await?;
            }
            self.provisional.remove(&subject.table_name());
            self.check_rows(subject, is_created).await?;
            if self.private.remove(&subject.table_name()) {
                self.note_published_rows(&subject.table_name()).await?;
            }
        }
        for subject in &change.subjects {
            if let Some(target) = &subject.target {
                self.note_subject(subject, target).await?;
            }
        }
        // A later change can rename what their definitions use.
        self.views.restore(session, self.trusted_roles).await?;
        self.follow_refreshes().await?;
        Ok(session.batch_execute(ROW_SETTINGS).await?)
    }

    pub(super) fn report(&mut self, object: &ObjectLabel, reason: &str) -> &mut DdlReport {
        let report = DdlReport::new(&self.change.tag, &object.text, reason, self.commit_lsn);
        self.reports.push(report.with_name(object.name.as_ref()));
        self.reports.last_mut().expect("a report was just added")
    }

    /// Any table may have missed a rewrite or a swap.
    async fn mark_all(&mut self, cause: &str) -> Result<(), Failure> {
        self.report(&ObjectLabel::of_text("unknown objects"), cause);
        let stream = &self.context.config.stream;
        let tables = marks::published_tables(self.session, stream).await?;
        for table in BTreeSet::from_iter(tables.unwrap_or_default()) {
            // The last inventory can still list a table that has just been dropped.
            if !self.context.config.excludes(&table)
                && find_table(self.session, &table).await?.is_some()
            {
                let reason = format!("it may have missed a schema change, because {cause}");
                self.copies
                    .mark(Mark::with_cause(table, MarkCause::Interrupted, reason));
            }
        }
        Ok(())
    }

    /// Moves the copies and marks of a renamed or dropped subject. Returns the table that loses a
    /// partition whose rows the subscriber does not keep in a partition of that name.
    async fn follow_names(
        &mut self,
        subject: &ChangeSubject,
    ) -> Result<Option<TableName>, Failure> {
        let (name, former) = (subject.table_name(), former_name(subject));
        match (subject.kind.as_str(), &former) {
            ("SCHEMA", Some(former)) => self.copies.rename_schema(&former.name, &subject.name),
            ("TABLE", Some(former)) if *former != name => self.copies.rename_table(former, &name),
            // Values that were copied or parked have the former labels or attributes.
            ("TYPE", None) if !subject.is_new && !subject.is_needed && !subject.is_dropped() => {
                let is_enum = subject.objects.iter().any(|one| one.kind == "enum");
                if !is_enum {
                    self.copies.restart_all();
                }
            }
            _ => {}
        }
        if !subject.is_table() {
            return Ok(None);
        }
        let was_unready = (subject.former_target.iter()).any(|one| self.copies.is_unready(one));
        if subject.is_dropped() {
            self.copies.forget(&name);
        } else if subject.former_target == subject.target {
            return Ok(None);
        } else if was_unready
            && let Some(target) = &subject.target
            && let Some(source) = &subject.former_target
        {
            let removed = self.may_lose_rows(source).await?.then_some(&name);
            self.copy_rows(
                target,
                removed,
                "it took over rows that were still being copied",
            )
            .await?;
        }
        let Some(root) = subject.former_target.clone().filter(|one| *one != name) else {
            if subject.former_target.is_some() && !subject.is_dropped() {
                if subject.moves == Some(PublicationMove::Leaves) {
                    self.copies.note_left(&name);
                }
                self.copies.forget(&name);
            }
            return Ok(None);
        };
        let local = former.as_ref().unwrap_or(&name);
        let is_repeated = is_partition(self.session, local, &root).await?;
        let needs_copy = was_unready || !is_repeated && !subject.is_partitioned;
        Ok(needs_copy.then_some(root))
    }

    /// Creates and alters the described objects. Returns the tables that it created.
    async fn apply_objects(
        &mut self,
        planner: &CommandPlanner<'_>,
    ) -> Result<BTreeSet<TableName>, Failure> {
        let (session, change, related) = (self.session, self.change, planner.related_tables());
        for _ in 0..PLANS_MAX {
            let target = describe_subjects(session, change, &related).await?;
            let plan = planner.plan_objects(target, self.provisional);
            let plan = plan.map_err(Failure::Definite)?;
            self.protect_from_casts(&plan).await?;
            let has_zone = change.zone != "UTC" && !plan.steps.is_empty();
            if has_zone {
                // If the subscriber lacks the zone, a checksum shows the difference.
                let zone = quote::literal(&change.zone);
                attempt(session, &format!("SET LOCAL TimeZone = {zone}")).await?;
            }
            self.run_plan(&plan).await?;
            if has_zone {
                session.batch_execute(DDL_SETTINGS).await?;
            }
            self.provisional.extend(plan.created);
            for subject in &change.subjects {
                let (name, mut steps) = (subject.table_name(), plan.steps.iter());
                let is_retyped = steps
                    .any(|one| one.on_empty_table.is_some() && one.table.as_ref() == Some(&name));
                match &subject.target {
                    Some(target) if plan.copies.contains(&name) => {
                        self.copy_values(target, "the values of a column are unknown")
                            .await?;
                    }
                    Some(target) if is_retyped => drop(self.copies.restart(target)),
                    _ => {}
                }
            }
            if !plan.has_more {
                return Ok(self.provisional.clone());
            }
        }
        let message = format!("{} does not change the subscriber as planned", change.tag);
        Err(Failure::definite(StopKind::SubscriberShape, message))
    }

    /// Has a table copied whose rows may not be the publisher's after the command.
    async fn check_rows(
        &mut self,
        subject: &ChangeSubject,
        is_created: bool,
    ) -> Result<(), Failure> {
        let (session, name) = (self.session, subject.table_name());
        let Some(target) = subject.target.as_ref().filter(|_| !subject.is_dropped()) else {
            return self.mark_unpublished(subject).await;
        };
        if changes_columns(subject) {
            self.copies.restart(target);
        }
        // The rows that a partition brings along may be the subscriber's own.
        if !subject.is_new
            && subject.former_target != subject.target
            && let Some(cause) = self.copies.read_cause(session, target).await?
        {
            cause.published_versions = None;
        }
        let was_skipped =
            former_name(subject).is_some_and(|one| self.context.config.excludes(&one));
        if subject.moves == Some(PublicationMove::Joins) || was_skipped {
            if *target != name || !has_rows(session, target).await? {
                return self.copy_rows(target, None, "it became published").await;
            }
            // The loader finds out whether the subscriber's rows may be replaced.
            let reason = "on the publisher, it may have had rows when it became published";
            self.copies
                .mark(Mark::with_cause(name, MarkCause::Added, reason));
        } else if !subject.is_new && subject.former_target != subject.target {
            let has_moved = *target == name || is_partition(session, &name, target).await?;
            if self.copies.restart(target) || is_created || !has_moved && !subject.is_partitioned {
                self.copy_rows(target, None, "its partitions changed")
                    .await?;
            }
        } else if let Some(checksum) = &subject.checksum
            && (self.copies.restart(target)
                || checksum.sum.is_none()
                || sum_rows(session, &name, &checksum.columns).await? != checksum.sum)
        {
            let reason = "no cast reproduces its rewrite";
            self.mark_unchecked_casts(subject).await?;
            // A partition's rewrite hides an unpublished TRUNCATE that came just before it.
            if checksum.was_unlogged
                || *target != name && !self.copies.is_archive(session, target).await?
            {
                self.copy_rows(target, None, reason).await?;
            } else {
                self.copy_values(target, reason).await?;
            }
            self.withdraw_numbers(subject, target).await?;
        }
        Ok(())
    }

    /// Marks a table that the subscriber keeps, although its changes no longer arrive.
    async fn mark_unpublished(&mut self, subject: &ChangeSubject) -> Result<(), Failure> {
        let is_delisted = self.change.tag.ends_with("PUBLICATION") || !subject.renames.is_empty();
        let name = subject.table_name();
        if subject.moves == Some(PublicationMove::Leaves)
            && is_delisted
            && subject.former_target.as_ref() == Some(&name)
            && let Some(relation) = find_table(self.session, &name).await?
        {
            let reason = "on the publisher, it was removed from the publication";
            self.copies
                .mark(Mark::with_cause(name, MarkCause::Removed, reason).until_removed(relation));
        }
        Ok(())
    }
}

/// Whether rows from before the command have other columns than those after it.
fn changes_columns(subject: &ChangeSubject) -> bool {
    list_new_columns(subject).next().is_some()
        || subject.drops.iter().any(|one| one.kind == "COLUMN")
        || subject.renames.iter().any(|one| one.kind == "COLUMN")
}
