//! Writes a unit's changes as statements: one for each change, or one for a batch of changes.

mod fallback;
mod folding;
mod group;
mod guarded;
mod postponing;

use std::sync::Arc;

use walbraid_schemas::envelope::Change;

use self::fallback::{Fallbacks, TableFallback};
use self::folding::Folding;
use self::group::GroupGuard;
use self::guarded::Guards;
use self::postponing::PostponedQueue;
use super::pending::{ExpectedReply, StatementOutput};
use super::settings::Settings;
use super::sink::Sink;
use super::statement_cache::StatementCache;
use super::summary::CountedOperation;
use crate::change::batch::{Form, Gathering, Run, Sharing};
use crate::change::binding::{BuildError, Builder};
use crate::change::failure::Place;
use crate::change::referenced_key::uproots;
use crate::mapping::{Target, table_of};
use crate::schedule::commit_order::Commit;
use crate::sql::count_check::ExpectedCount;
use crate::sql::missed_update::note_table;
use crate::sql::statement::Statement;
use crate::transaction::unit::Unit;

#[derive(Debug)]
pub(super) struct ChangeEncoder {
    builder: Builder,
    cache: StatementCache,
    gathering: Gathering,
    sharing: Sharing,
    needs_counts: bool,
    /// Waiting for the row counts before COMMIT costs little: the unit waits anyway, or is large.
    may_await_counts: bool,
    /// A round trip to the subscriber costs more than checking the row counts in SQL.
    pub(super) is_distant: bool,
    /// The unit's batches fail on a wrong row count, so COMMIT need not wait for their counts.
    checks_in_sql: bool,
    pub(super) guards: Guards,
    group: GroupGuard,
    pub(super) folding: Folding,
    pub(super) fallbacks: Fallbacks,
    pub(super) postponed: PostponedQueue,
}

impl ChangeEncoder {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            builder: Builder::new(settings.truncate_cascade).for_version(settings.server_major),
            cache: StatementCache::default(),
            gathering: Gathering::default(),
            sharing: Sharing::default(),
            needs_counts: false,
            may_await_counts: false,
            is_distant: false,
            checks_in_sql: false,
            guards: Guards::default(),
            group: GroupGuard::default(),
            folding: Folding::default(),
            fallbacks: Fallbacks::default(),
            postponed: PostponedQueue::default(),
        }
    }

    pub(super) fn begin(&mut self, sharing: Sharing, unit: &Unit, commit: Commit) {
        self.folding = Folding::new(sharing.folds(unit));
        self.postponed.begin(sharing.folds(unit));
        if sharing == Sharing::All {
            self.fallbacks.count_large_unit();
        }
        self.gathering.clear();
        self.sharing = sharing;
        self.needs_counts = false;
        self.checks_in_sql = self.is_distant && sharing.folds(unit) && commit == Commit::InBurst;
        self.may_await_counts =
            sharing == Sharing::All && !self.checks_in_sql || commit == Commit::WhenCounted;
    }

    /// True if the row counts of the unit's UPDATEs and DELETEs must be read before COMMIT.
    pub(super) fn needs_counts(&self) -> bool {
        self.needs_counts
    }

    /// Writes the statement that marks a table as out of sync, because an UPDATE found no row.
    pub(super) fn write_missed_update(oid: u32, out: &mut StatementOutput<'_, impl Sink>) {
        out.expecting(ExpectedReply::Control)
            .execute_once(&note_table(oid));
    }

    pub(super) fn forget(&mut self, id: u64) -> String {
        self.cache.forget(id)
    }

    pub(super) fn write(
        &mut self,
        change: &Change,
        targets: &[Target],
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> Result<(), BuildError> {
        let mapped = table_of(change, targets);
        if let Some(mapped) = mapped {
            self.mark_if_older_than_stream(mapped, place, out);
        }
        if self.postpone(change, targets, place, out) {
            return Ok(());
        }
        let fallback = mapped.and_then(|mapped| self.fallbacks.get(mapped.relation().oid));
        if self.fold(change, targets, fallback, place, out) {
            return Ok(());
        }
        self.count_unfolded_change(out);
        if self.write_guarded(change, targets, place, out)? {
            return Ok(());
        }
        let sharing = match (self.sharing, fallback) {
            (Sharing::All, Some(TableFallback::Unfolded)) => Sharing::Inserts,
            (sharing, _) => sharing,
        };
        let is_held = self
            .gathering
            .take(change, targets, sharing, &mut self.builder, place);
        self.write_ready(out);
        if !is_held? {
            self.write_single(change, targets, place, out)?;
        }
        Ok(())
    }

    pub(super) fn write_held(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        self.write_postponed(out);
        self.write_folds(None, out);
        self.gathering.end();
        self.write_ready(out);
    }

    fn write_single(
        &mut self,
        change: &Change,
        targets: &[Target],
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> Result<(), BuildError> {
        if !matches!(change, Change::Message { .. }) {
            self.write_postponed(out);
        }
        let Some(statement) = self.builder.build(change, targets)? else {
            return Ok(());
        };
        let operation = match change {
            Change::Insert { .. } => CountedOperation::Insert,
            Change::Update { .. } => CountedOperation::Update,
            Change::Delete { .. } => CountedOperation::Delete,
            Change::Truncate { .. } | Change::Message { .. } => CountedOperation::Truncate,
        };
        let mapped = table_of(change, targets);
        let all = self.builder.parameters();
        if let (Some(locator), Some(mapped)) = (statement.locator(), mapped) {
            let prepared = self.cache.prepare(locator.statement(), out);
            let reply = ExpectedReply::Locate {
                place,
                statement: Arc::clone(locator.statement()),
                mapped: Arc::clone(mapped),
            };
            out.expecting(reply)
                .locate(prepared, locator.parameters(all), all);
        }
        let reply = ExpectedReply::Change {
            place,
            operation,
            statement: Arc::clone(&statement),
            mapped: mapped.cloned(),
            removes_key: mapped.is_some_and(|mapped| uproots(change, mapped)),
            may_rerun: false,
        };
        if operation == CountedOperation::Truncate {
            out.expecting(reply).truncate(&statement, place);
        } else {
            // A missed UPDATE marks its table out of sync. Only conflict handling names the stream.
            let marked = mapped.filter(|mapped| {
                operation == CountedOperation::Update && mapped.handling().is_some()
            });
            let noting = marked
                .filter(|_| !self.may_await_counts)
                .and_then(|mapped| statement.noting_form(mapped.column_map()));
            self.needs_counts |= marked.is_some() && noting.is_none();
            let prepared = self.cache.prepare(noting.unwrap_or(&statement), out);
            out.expecting(reply).change(prepared, all, place);
        }
        self.builder.forget_parameters();
        Ok(())
    }

    fn write_ready(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        while let Some(run) = self.gathering.next_ready() {
            let Some(statement) = run.statement() else {
                self.write_rows(&run, out);
                continue;
            };
            let is_join = run.form() != Form::Copy;
            let (statement, is_checked) =
                self.choose_check(&statement, run.form(), ExpectedCount::Array);
            let prepared = self.cache.prepare(statement, out);
            let reply = ExpectedReply::Batch {
                operation: operation(run.form()),
                rows: is_join.then(|| run.rows().len() as u64),
                is_checked,
                mapped: Arc::clone(run.mapped()),
            };
            out.expecting(reply).batch(prepared, &run);
        }
    }

    /// Returns the form of `statement` to send, and whether that form checks its own row count.
    fn choose_check<'a>(
        &mut self,
        statement: &'a Statement,
        form: Form,
        expected: ExpectedCount,
    ) -> (&'a Statement, bool) {
        // Only UPDATE and DELETE need a check: INSERT and COPY write all their rows or fail.
        if form != Form::Copy && self.checks_in_sql {
            return (statement.checking_form(expected), true);
        }
        self.needs_counts |= form != Form::Copy;
        (statement, false)
    }

    /// Writes one statement for each row of `run`, which has too few rows to be worth a batch.
    fn write_rows(&mut self, run: &Run, out: &mut StatementOutput<'_, impl Sink>) {
        self.write_postponed(out);
        let is_marked = run.form() == Form::Update && run.mapped().handling().is_some();
        let noting = (is_marked && self.checks_in_sql)
            .then(|| run.single().noting_form(run.mapped().column_map()))
            .flatten();
        self.needs_counts |= is_marked && noting.is_none();
        let prepared = self.cache.prepare(noting.unwrap_or(run.single()), out);
        for (row, &place) in run.rows().rows().zip(run.places()) {
            let reply = ExpectedReply::Change {
                place,
                operation: operation(run.form()),
                statement: Arc::clone(run.single()),
                mapped: Some(Arc::clone(run.mapped())),
                // A table that fires foreign key actions has a trigger, so it is never batched.
                removes_key: false,
                may_rerun: false,
            };
            out.expecting(reply).text_change(prepared, row, place);
        }
    }
}

fn operation(form: Form) -> CountedOperation {
    match form {
        Form::Copy => CountedOperation::Insert,
        Form::Update => CountedOperation::Update,
        Form::Delete => CountedOperation::Delete,
    }
}
