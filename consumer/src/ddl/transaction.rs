//! One publisher transaction with schema changes, applied part by part as it arrives.

use std::collections::BTreeSet;
use std::sync::Arc;

use walbraid_apply::transaction::prepared::Wanted;
use walbraid_apply::transaction::unit::{Ending, Transaction};
use walbraid_catalog::{former_name, label_subject};
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{EarlyRows, SchemaChange};
use walbraid_schemas::envelope::fragments::FragmentList;
use walbraid_schemas::envelope::{LinkKind, decode_change};
use walbraid_schemas::sandbox::PINNED_SEARCH_PATH;
use walbraid_schemas::schema_map::OnPublisher;
use walbraid_schemas::{Change, Part, StopKind, Table};
use walbraid_subscriber::local_views::LiftedViews;
use walbraid_subscriber::prepared::store;
use walbraid_subscriber::store::ddl_state::set_last_applied;
use walbraid_subscriber::{conflicts, sequences};

use super::archives::keep_archived_tables;
use super::context::{DdlContext, DdlSession};
use super::enum_labels::replace_former_labels;
use super::index_builds::{defer_attachment, defer_comments, find_awaited};
use super::moves::omit_impossible_moves;
use super::needed_enums::keep_newer_labels;
use super::other_streams::OtherStreams;
use super::reports::{DdlReport, follow_change};
use super::row_code::read_row_path;
use super::row_mapper::{RowBatch, RowMapper};
use super::row_worker::{DdlAttempt, DdlFailure};
use super::schema_change::ChangeApplier;
use super::schema_map::{StreamBoundary, create_public_target, take_extensions, translate_change};
use super::skipped_tables::{admit_renamed, admit_returning, omit_skipped};
use super::table_sync::CopyLedger;
use crate::table_sync::index_builds::read_pending_indexes;

/// Where a transaction ends, for its progress row.
pub(crate) struct LinkEnd {
    /// The id of its lane's row.
    pub(crate) lane_id: i32,
    pub(crate) ending: Ending,
    /// For a prepared transaction: the row id of lane 0, and its entry in the store.
    pub(crate) prepared: Option<(i32, Wanted)>,
}

/// An open transaction. Dropping it closes the session, which rolls it back.
pub(crate) struct DdlTransaction {
    session: DdlSession,
    attempt: DdlAttempt,
    copies: CopyLedger,
    boundary: StreamBoundary,
    others: OtherStreams,
    rows: RowMapper,
    reports: Vec<DdlReport>,
    views: LiftedViews,
    /// The running commands that write rows before their description.
    open_commands: Vec<EarlyRows>,
    /// The beginning of a change that is larger than a record.
    fragment: FragmentList,
    /// The first change, for the log, and the number of changes.
    summary: (String, u64),
}

impl DdlTransaction {
    /// Begins the transaction that `part` commits or belongs to.
    pub(crate) async fn begin(
        mut session: DdlSession,
        context: &DdlContext,
        part: &Part,
        is_rerun: bool,
    ) -> Result<Self, DdlFailure> {
        let transaction = Transaction {
            kind: LinkKind::Transaction,
            xid: part.xid,
            commit_lsn: part.commit_lsn,
            commit_time_us: part.commit_time_us,
            gid: part.gid.as_deref().map(Arc::from),
            origin: None,
            pieces: Vec::new(),
            first_offset: 0,
            ending: None,
        };
        let attempt = DdlAttempt {
            transaction,
            is_rerun,
        };
        session.worker.begin(&session.sql, &attempt).await?;
        session.hold_lanes().await?;
        session.refresh_roles(context).await?;
        Ok(Self {
            copies: CopyLedger::read(&session.sql, &context.config, part.commit_lsn).await?,
            boundary: StreamBoundary::read(&session.sql, context).await?,
            others: OtherStreams::read(&session.sql, context).await?,
            session,
            attempt,
            rows: RowMapper::default(),
            reports: Vec::new(),
            views: LiftedViews::default(),
            open_commands: Vec::new(),
            fragment: FragmentList::default(),
            summary: Default::default(),
        })
    }

    /// Applies the changes of the next part. `tables` are the definitions that it refers to.
    pub(crate) async fn apply(
        &mut self,
        context: &DdlContext,
        part: &Part,
        tables: &[Arc<Table>],
        record_bytes: usize,
    ) -> Result<(), DdlFailure> {
        let size_bytes = record_bytes + self.fragment.len();
        let joined = self.join_fragment(part)?;
        let mut rest = joined
            .as_ref()
            .map_or(&part.changes[..], std::slice::from_ref);
        while !rest.is_empty() {
            let mut places = rest.iter().enumerate();
            let next = places.find_map(|(at, one)| Some((at, SchemaChange::read(part, one)?)));
            let end = next.as_ref().map_or(rest.len(), |(at, _)| *at);
            if end > 0 && !self.open_commands.contains(&EarlyRows::Script) {
                let batch = RowBatch {
                    changes: &rest[..end],
                    tables,
                    transaction: &self.attempt.transaction,
                    size_bytes,
                    creates_tables: !self.open_commands.is_empty(),
                };
                let DdlSession {
                    sql,
                    worker,
                    row_path,
                    ..
                } = &mut self.session;
                let piece = self.rows.map_batch(sql, context, &mut self.copies, batch);
                let piece = piece.await?;
                if let Some(error) = piece.mapping_error() {
                    return Err(self.attempt.refuse_mapping(&context.config.stream, error));
                }
                if !piece.changes().is_empty() {
                    let needs_path = row_path != PINNED_SEARCH_PATH;
                    let set_path = |path: &str| format!("SET LOCAL search_path = {path}");
                    if needs_path {
                        sql.batch_execute(&set_path(row_path)).await?;
                    }
                    worker.write(sql, &self.attempt, piece).await?;
                    if needs_path {
                        sql.batch_execute(&set_path(PINNED_SEARCH_PATH)).await?;
                    }
                }
            }
            let Some((_, change)) = next else { break };
            let change = change.map_err(Failure::Definite)?;
            self.apply_published(context, change).await?;
            rest = &rest[end + 1..];
        }
        Ok(())
    }

    fn join_fragment(&mut self, part: &Part) -> Result<Option<Change>, Failure> {
        let Some(fragment) = &part.fragment else {
            return Ok(None);
        };
        self.fragment.push(fragment.bytes.clone());
        let datum = fragment.last.then(|| self.fragment.join());
        let change = datum.map(|datum| decode_change(&datum)).transpose();
        change.map_err(|error| {
            let message = format!("a change at {} cannot be decoded: {error}", part.commit_lsn);
            Failure::definite(StopKind::Undecodable, message)
        })
    }

    /// Applies a schema change as it is in the topic.
    async fn apply_published(
        &mut self,
        context: &DdlContext,
        change: OnPublisher<SchemaChange>,
    ) -> Result<(), DdlFailure> {
        self.rows.forget_mappings();
        if let Some(command) = change.publisher_names().opens {
            self.open_commands.push(command);
            return Ok(());
        }
        if change.publisher_names().closes {
            self.open_commands.pop();
        }
        let replication = &context.config.replication;
        let (extensions, rest) = take_extensions(&self.session.sql, replication, change).await?;
        if let Some(extensions) = extensions {
            self.apply_schema_change(context, extensions).await?;
        }
        let change = translate_change(&self.session.sql, &replication.schema_map, rest).await?;
        self.apply_schema_change(context, change).await?;
        self.summary.1 += 1;
        Ok(())
    }

    async fn apply_schema_change(
        &mut self,
        context: &DdlContext,
        mut change: SchemaChange,
    ) -> Result<(), DdlFailure> {
        let sql = &self.session.sql;
        omit_skipped(&mut change, &context.config.replication);
        let is_first = self.summary.1 == 0 && !self.rows.has_rows();
        (self.boundary)
            .confine((sql, context), &mut self.copies, &mut change, is_first)
            .await?;
        self.others.lock_subjects(sql, &change).await?;
        Box::pin(self.copies.prepare_tables(sql, &change)).await?;
        keep_archived_tables(sql, context, &mut self.copies, &mut change).await?;
        create_public_target(sql, &context.config.replication, &change).await?;
        omit_impossible_moves(sql, &mut change).await?;
        admit_renamed(sql, &mut change, &context.config.replication).await?;
        admit_returning(sql, &mut change, context).await?;
        let mut pending = read_pending_indexes(sql, &context.config.stream).await?;
        defer_attachment(sql, &mut change, &mut pending).await?;
        defer_comments(sql, &mut change, &mut pending).await?;
        let awaited = find_awaited(&change, &pending);
        if !awaited.is_empty() {
            return Err(DdlFailure::AwaitsIndexes(awaited));
        }
        for subject in &change.subjects {
            let is_written =
                former_name(subject).is_some_and(|one| self.rows.written.contains(&one));
            if is_written || subject.checksum.is_some() {
                self.rows.written.insert(subject.table_name());
            }
            // An older snapshot may lack a backfill that a new constraint relies on.
            if let Some(target) = &subject.target
                && !subject.is_needed
                && self.rows.parked.contains(target)
            {
                self.copies.restart(target);
            }
        }
        if self.summary.0.is_empty() {
            let subject = change.subjects.last().map(label_subject);
            let subject = subject.map(|label| format!(" ({label})"));
            self.summary.0 = format!("{}{}", change.tag, subject.unwrap_or_default());
        }
        replace_former_labels(sql, &mut change).await?;
        keep_newer_labels(sql, &mut change).await?;
        (self.boundary)
            .protect_common_objects((sql, context), &mut self.copies, &mut change)
            .await?;
        let earlier = self.reports.len();
        let mut applier = ChangeApplier {
            session: &self.session.sql,
            context,
            change: &change,
            others: &self.others,
            commit_lsn: self.attempt.transaction.commit_lsn,
            trusted_roles: &self.session.rules.trusted_roles,
            row_path: self.session.row_path.clone(),
            copies: &mut self.copies,
            reports: &mut self.reports,
            views: &mut self.views,
            provisional: &mut self.rows.provisional,
            private: &mut self.rows.private,
            with_other_keys: BTreeSet::new(),
        };
        applier.end_builds(&pending).await?;
        applier.apply(&self.session.rules).await?;
        let mut described = change.subjects.iter().flat_map(|one| &one.objects);
        if self.session.row_path != PINNED_SEARCH_PATH || described.any(|one| !one.calls.is_empty())
        {
            let path = read_row_path(sql, &self.session.rules.trusted_roles, false).await?;
            self.session.has_other_row_path |= path != self.session.row_path;
            self.session.row_path = path;
        }
        let stream = &context.config.stream;
        Ok(follow_change(sql, stream, &change, &mut self.reports, earlier).await?)
    }

    /// Commits with the progress row, and returns the session.
    pub(crate) async fn commit(
        mut self,
        context: &DdlContext,
        end: LinkEnd,
    ) -> Result<DdlSession, DdlFailure> {
        let (sql, stream) = (&self.session.sql, &context.config.stream);
        let Transaction {
            xid, commit_lsn, ..
        } = self.attempt.transaction;
        if context.config.replication.replicates_sequences {
            sequences::raise_after_migration(sql, self.rows.written).await?;
        }
        conflicts::track_changed_tables(sql, &context.config.replication).await?;
        self.reports.extend(self.views.set_aside(commit_lsn));
        for report in &self.reports {
            report.store(sql, stream).await?;
        }
        let copies = self.copies.store(sql).await?;
        set_last_applied(sql, stream, commit_lsn).await?;
        if let Some((lane_id, wanted)) = &end.prepared {
            store::mark_applied(sql, *lane_id, wanted, &end.ending).await?;
        }
        let worker = &mut self.session.worker;
        worker
            .commit(sql, &self.attempt, end.lane_id, end.ending)
            .await?;
        let (first, changes) = self.summary;
        context.metrics.changes.inc_by(changes);
        context.metrics.reports.inc_by(self.reports.len() as u64);
        context.metrics.copies.inc_by(copies);
        tracing::info!(
            event = "ddl_applied",
            xid,
            changes,
            first,
            "applied schema changes"
        );
        for report in &self.reports {
            tracing::info!(event = "ddl_reported", "{report}");
        }
        Ok(self.session)
    }
}
