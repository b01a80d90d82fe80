//! Writes the changes that need conflict detection, and stores those of a skipped transaction.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, LazyLock};

use walbraid_schemas::envelope::Change;
use walbraid_schemas::lsn::Lsn;

use super::ChangeEncoder;
use crate::change::binding::BuildError;
use crate::change::failure::Place;
use crate::change::fold::TransactionSource;
use crate::change::json;
use crate::change::key_effect::KeyEffect;
use crate::mapping::{Mapped, Target, target};
use crate::resolution::{FEEDBACK_PREFIX, Handling};
use crate::sql::missed_update::note_joined;
use crate::sql::statement::guarded::group::{can_guard_folds, guarded_fold};
use crate::sql::statement::guarded::{
    ChangeVerb, GuardedShape, TableShape, check_inserts, guarded, guarded_truncate, store_skipped,
};
use crate::sql::statement::{Expect, Statement, StatementText};
use crate::transaction::unit::Unit;
use crate::worker::pending::{ExpectedReply, StatementOutput};
use crate::worker::sink::Sink;
use crate::worker::summary::CountedOperation;

/// Each cache of generated statements is emptied when it reaches this size.
const STATEMENTS_MAX: usize = 2_500;

/// After a conflict forced a rerun, this many units resolve conflicts at once, without a rerun.
const CAUTIOUS_UNITS: u32 = 1_000;

/// After an INSERT seems to force a rerun, this many units check each INSERT, not all at their end.
const ROW_CHECK_UNITS: u32 = 10_000;

static STORE_SKIPPED: LazyLock<Statement> = LazyLock::new(store_skipped);
static NOTE_JOINED: LazyLock<Statement> = LazyLock::new(note_joined);

#[derive(Debug, Default)]
pub(in crate::worker) struct Guards {
    statements: HashMap<(u64, GuardedShape), Arc<Statement>>,
    folds: HashMap<(u64, ChangeVerb), Arc<Statement>>,
    pub(super) sources: Vec<TransactionSource>,
    /// The OIDs of the tables that the unit marked out of sync, for changes older than the stream.
    joined_tables: HashSet<u32>,
    /// Up to this commit LSN, changes that can violate a unique index get conflict detection.
    pub(in crate::worker) examine_until: Lsn,
    examines: bool,
    /// The statements that check a unit's INSERTs at its end, by the tables that they cover.
    checks: HashMap<Vec<TableShape>, Statement>,
    /// The number of units until a conflict of an UPDATE or DELETE may again force a rerun.
    cautious_lookup_units: u32,
    /// The number of units until a conflict of an INSERT may again force a rerun.
    cautious_units: u32,
    /// The number of units until INSERTs may again be checked for conflicts at the unit's end.
    row_check_units: u32,
    /// The unit's INSERTs detect no conflicts themselves; one statement checks them at its end.
    defers_check: bool,
    /// The tables with plain INSERTs that the statement at the unit's end must check.
    unchecked: Vec<Arc<Mapped>>,
}

impl Guards {
    pub(in crate::worker) fn begin(&mut self, unit: &Unit) {
        let transactions = unit.transactions.iter();
        self.joined_tables.clear();
        self.sources.clear();
        self.sources
            .extend(transactions.map(|one| (one.xid, one.commit_lsn, one.commit_time_us)));
        self.examines = self
            .sources
            .first()
            .is_some_and(|(_, lsn, _)| *lsn <= self.examine_until);
        // Blame a first rerun on an UPDATE or DELETE, and a second one soon after on an INSERT.
        let suspects_insert =
            self.examines && (self.cautious_lookup_units > 0 || self.row_check_units > 0);
        for (units, restarts, full) in [
            (
                &mut self.cautious_lookup_units,
                self.examines,
                CAUTIOUS_UNITS,
            ),
            (&mut self.cautious_units, suspects_insert, CAUTIOUS_UNITS),
            (&mut self.row_check_units, suspects_insert, ROW_CHECK_UNITS),
        ] {
            *units = if restarts {
                full
            } else {
                units.saturating_sub(1)
            };
        }
        // An open unit is too large to risk a rerun at its end.
        self.defers_check = !self.examines
            && self.row_check_units == 0
            && self.sources.len() == 1
            && !unit.is_open();
        self.unchecked.clear();
    }

    /// Whether a conflict of this change reruns the unit instead of being resolved in place.
    fn is_optimistic(&self, verb: ChangeVerb, handling: &Handling) -> bool {
        match verb {
            ChangeVerb::Insert => !self.examines && self.cautious_units == 0,
            ChangeVerb::Update | ChangeVerb::Delete => {
                handling.guards_inserts && self.defers_check && self.cautious_lookup_units == 0
            }
        }
    }

    pub(in crate::worker) fn may_guard(&self, mapped: &Mapped) -> bool {
        mapped.handling().is_some_and(|handling| {
            self.examines || handling.guards_inserts || handling.guards_lookups
        })
    }

    /// Whether merged changes of this table can be written with conflict detection. That uses a
    /// join, which needs a key and locks each partition, so the table must not have many.
    pub(super) fn can_fold(&self, mapped: &Mapped) -> bool {
        let can_guard = |handling| can_guard_folds(mapped.column_map(), handling);
        !self.examines
            && !mapped.batch().allowed.is_keyless
            && !mapped.relation().hindrances.many_partitions
            && mapped.handling().is_some_and(can_guard)
    }

    /// The conflict-detecting statement for merged changes. `None` without conflict handling.
    pub(super) fn fold_statement(
        &mut self,
        mapped: &Mapped,
        verb: ChangeVerb,
    ) -> Option<Arc<Statement>> {
        let handling = mapped.handling()?;
        if self.folds.len() >= STATEMENTS_MAX {
            self.folds.clear();
        }
        let build = || Arc::new(guarded_fold(mapped.column_map(), handling, verb));
        let statement = self.folds.entry((mapped.id(), verb)).or_insert_with(build);
        Some(Arc::clone(statement))
    }

    fn source(&self, place: Place) -> TransactionSource {
        self.sources
            .get(place.transaction)
            .copied()
            .unwrap_or_default()
    }
}

impl ChangeEncoder {
    /// Marks the table as out of sync if the change committed before its stream was set up. That
    /// time is known only if the stream compares commit times, and another one had run before it.
    pub(super) fn mark_if_older_than_stream(
        &mut self,
        mapped: &Mapped,
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        let joined_us = mapped.handling().and_then(|handling| handling.joined_us);
        let is_older = joined_us.is_some_and(|joined_us| self.guards.source(place).2 < joined_us);
        let oid = mapped.relation().oid;
        if !is_older || mapped.is_parking() || !self.guards.joined_tables.insert(oid) {
            return;
        }
        self.builder.forget_parameters();
        self.builder.bind_text(&oid.to_string());
        let prepared = self.cache.prepare(&NOTE_JOINED, out);
        out.expecting(ExpectedReply::Control)
            .change(prepared, self.builder.parameters(), place);
        self.builder.forget_parameters();
    }

    /// Returns true if it has handled the change, and false if a plain statement is enough.
    pub(super) fn write_guarded(
        &mut self,
        change: &Change,
        targets: &[Target],
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> Result<bool, BuildError> {
        let (verb, table, old, new) = match change {
            Change::Insert { table, new } => (ChangeVerb::Insert, table, None, Some(new)),
            Change::Update { table, old, new } => {
                (ChangeVerb::Update, table, old.as_ref(), Some(new))
            }
            Change::Delete { table, old } => (ChangeVerb::Delete, table, Some(old), None),
            Change::Truncate { tables, .. } => {
                return Ok(self.write_truncate(change, tables, targets, place, out));
            }
            Change::Message {
                prefix, content, ..
            } => {
                if prefix == FEEDBACK_PREFIX {
                    out.sink.feedback(self.guards.source(place).1, content);
                }
                return Ok(false);
            }
        };
        let Some(mapped) = target(targets, *table) else {
            return Ok(false);
        };
        let Some(handling) = mapped.handling() else {
            return Ok(self.write_skipped(change, mapped, targets, place, out));
        };
        let is_guarded = match verb {
            ChangeVerb::Insert => handling.guards_inserts,
            ChangeVerb::Update | ChangeVerb::Delete => handling.guards_lookups,
        };
        if !is_guarded && !self.guards.examines {
            return Ok(false);
        }
        if verb == ChangeVerb::Insert && self.guards.defers_check {
            let unchecked = &mut self.guards.unchecked;
            if !unchecked.iter().any(|other| other.id() == mapped.id()) {
                unchecked.push(Arc::clone(mapped));
            }
            return Ok(false);
        }
        let old = old.map(|old| &old.row);
        let KeyEffect {
            changes_key,
            may_collide,
        } = KeyEffect::of(mapped, handling, verb, old, new);
        if !is_guarded && !may_collide {
            return Ok(false);
        }
        if self.group.is_active() {
            // Merged changes that must come first are already written, so only batches remain.
            self.gathering.make_way(change, targets);
            self.write_ready(out);
        } else {
            self.write_held(out);
        }
        // Build the plain statement too, so that the same changes fail as without detection.
        self.builder.build(change, targets)?;
        let shape = GuardedShape {
            verb,
            absent: self.builder.bind_rows(mapped, handling, old, new)?,
            may_collide,
            is_optimistic: self.guards.is_optimistic(verb, handling),
            is_counted: self.may_await_counts && verb != ChangeVerb::Insert,
            is_direct: changes_key
                || verb == ChangeVerb::Update && may_collide && self.guards.examines,
        };
        let statements = &mut self.guards.statements;
        if statements.len() >= STATEMENTS_MAX {
            statements.clear();
        }
        let statement = statements
            .entry((mapped.id(), shape))
            .or_insert_with_key(|(_, shape)| {
                Arc::new(guarded(mapped.column_map(), handling, shape))
            })
            .clone();
        let operation = match verb {
            ChangeVerb::Insert => CountedOperation::Insert,
            ChangeVerb::Update => CountedOperation::Update,
            ChangeVerb::Delete => CountedOperation::Delete,
        };
        self.execute(&statement, operation, mapped, place, out);
        Ok(true)
    }

    /// Writes the deferred check of the unit's INSERTs. Call it after all INSERTs are written.
    pub(in crate::worker) fn write_insert_check(
        &mut self,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        let unchecked = &self.guards.unchecked;
        let Some(handling) = unchecked.first().and_then(|mapped| mapped.handling()) else {
            return;
        };
        let mut tables = Vec::from_iter(unchecked.iter().map(|one| TableShape::of(one.relation())));
        tables.sort_unstable();
        let place = Place {
            transaction: 0,
            change: 0,
        };
        let (xid, commit_lsn, commit_time_us) = self.guards.source(place);
        self.builder.forget_parameters();
        self.builder.bind_source(xid, commit_lsn, commit_time_us);
        let checks = &mut self.guards.checks;
        if checks.len() >= STATEMENTS_MAX {
            checks.clear();
        }
        let check: &Statement = checks
            .entry(tables)
            .or_insert_with_key(|tables| check_inserts(handling, tables));
        let prepared = self.cache.prepare(check, out);
        out.expecting(ExpectedReply::Control)
            .change(prepared, self.builder.parameters(), place);
        self.builder.forget_parameters();
        self.guards.unchecked.clear();
    }

    fn write_truncate(
        &mut self,
        change: &Change,
        tables: &[u32],
        targets: &[Target],
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> bool {
        let tables: Option<Vec<_>> = tables.iter().map(|table| target(targets, *table)).collect();
        let tables = tables.unwrap_or_default();
        for mapped in &tables {
            self.mark_if_older_than_stream(mapped, place, out);
        }
        for sql in tables.iter().filter_map(|mapped| mapped.truncate_guard()) {
            self.write_held(out);
            let guard = Statement::new(StatementText::new(sql), Expect::Anything);
            out.expecting(ExpectedReply::Control).execute_once(&guard);
        }
        let mut handlings = tables.iter().filter_map(|mapped| mapped.handling());
        if !handlings.any(|handling| handling.rules.is_convergent()) {
            let first = tables.first();
            return first.is_some_and(|one| self.write_skipped(change, one, targets, place, out));
        }
        self.write_held(out);
        self.builder.forget_parameters();
        for mapped in tables.into_iter().filter(|mapped| !mapped.is_parking()) {
            let statement = Arc::new(guarded_truncate(mapped.column_map(), mapped.handling()));
            self.execute(&statement, CountedOperation::Truncate, mapped, place, out);
        }
        true
    }

    /// Saves a skipped transaction's change in `walbraid.skipped_changes`. False if not skipped.
    fn write_skipped(
        &mut self,
        change: &Change,
        mapped: &Mapped,
        targets: &[Target],
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> bool {
        let Some(stream) = mapped.skipped_in() else {
            return false;
        };
        self.builder.forget_parameters();
        self.builder.bind_text(stream);
        self.builder
            .bind_text(&self.guards.source(place).1.to_string());
        self.builder
            .bind_text(&json::whole(change, mapped, targets));
        let prepared = self.cache.prepare(&STORE_SKIPPED, out);
        out.expecting(ExpectedReply::Control)
            .change(prepared, self.builder.parameters(), place);
        self.builder.forget_parameters();
        true
    }

    /// Writes a conflict-detecting statement. The caller must have bound the row's parameters.
    fn execute(
        &mut self,
        statement: &Arc<Statement>,
        operation: CountedOperation,
        mapped: &Arc<Mapped>,
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        let (xid, commit_lsn, commit_time_us) = self.guards.source(place);
        self.builder.bind_source(xid, commit_lsn, commit_time_us);
        let may_rerun = statement.expect() != Expect::Anything;
        self.needs_counts |= may_rerun;
        let reply = ExpectedReply::Change {
            place,
            operation,
            statement: Arc::clone(statement),
            mapped: Some(Arc::clone(mapped)),
            removes_key: false,
            may_rerun,
        };
        let prepared = self.cache.prepare(statement, out);
        out.expecting(reply)
            .change(prepared, self.builder.parameters(), place);
        self.builder.forget_parameters();
    }
}
