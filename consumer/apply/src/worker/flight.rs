//! A unit between BEGIN and COMMIT: its row counts, and how long the server was busy with it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::busy_timer::BusyTimer;
use super::missing_rows::SentChanges;
use super::order::OrderedAttempt;
use super::pending::ExpectedReply;
use super::server_error::rerun_request;
use super::summary::{CountedOperation, SourceCommit, Summary};
use crate::change::failure::{Failure, Place};
use crate::change::missing::{Answer, Missing};
use crate::mapping::Mapped;
use crate::resolution::Resolved;
use crate::sql::statement::Expect;
use crate::transaction::unit::{Extension, Unit};

/// The maximum number of missing rows that are logged individually for one unit.
const MISSING_LOGGED_MAX: usize = 20;

#[derive(Debug)]
pub(super) struct UnitInFlight {
    pub(super) attempt: OrderedAttempt,
    pub(super) summary: Summary,
    pub(super) timer: BusyTimer,
    /// Earlier units of the lane may have been running when the unit began.
    pub(super) overlaps: bool,
    /// The lane's count of consecutive lock timeouts when the unit began.
    pub(super) lock_timeouts: u32,
    /// The OIDs of the tables to mark as out of sync, because an UPDATE found no row.
    pub(super) missed_updates: BTreeSet<u32>,
    /// A statement left a row unchanged although it exists, for example because of a trigger. The
    /// row does not count as missing, but the result is final only if the unit ran in order.
    has_kept_row: bool,
    changes: SentChanges,
    /// The referenced tables in which a change has removed a key, which fires foreign key actions
    /// in replica mode. Each is paired with the index of the change's transaction in the unit.
    parents: Vec<(usize, Arc<Mapped>)>,
}

impl UnitInFlight {
    pub(super) fn new(
        run: u64,
        unit: &Arc<Unit>,
        overlaps: bool,
        lock_timeouts: u32,
        now_us: u64,
    ) -> Self {
        Self {
            attempt: OrderedAttempt { run, unit: unit.id },
            summary: Summary {
                transactions: unit.transactions.iter().map(SourceCommit::of).collect(),
                ..Summary::default()
            },
            timer: BusyTimer::start(now_us),
            overlaps,
            lock_timeouts,
            missed_updates: BTreeSet::new(),
            has_kept_row: false,
            changes: SentChanges::new(Arc::clone(unit)),
            parents: Vec::new(),
        }
    }

    pub(super) fn extend(&mut self, extension: &Extension, now_us: u64) {
        let ending = extension.ending.as_ref();
        self.changes.extend(&extension.piece);
        self.timer.resume(now_us);
        if let (Some(source), Some(ending)) = (self.summary.transactions.last_mut(), ending) {
            source.commit_time_us = Some(ending.commit_time_us);
        }
    }

    /// Records a statement's row count. Fails if the count shows that the unit must be rerun.
    pub(super) fn count(&mut self, due: ExpectedReply, counted: u64) -> Result<(), Box<Failure>> {
        match due {
            ExpectedReply::Control | ExpectedReply::Locate { .. } | ExpectedReply::Commit => {}
            ExpectedReply::Orphan(gid) => self.summary.orphan = (counted > 0).then_some(gid),
            ExpectedReply::Change {
                place,
                operation,
                statement,
                mapped,
                removes_key,
                may_rerun,
            } => {
                if may_rerun && counted == 0 {
                    return Err(Box::new(rerun_request(place)));
                }
                let expect = statement.expect();
                let answer = Answer::new(expect, mapped.as_deref(), counted);
                if let Some(mapped) = mapped.as_ref().filter(|_| removes_key && answer.rows > 0) {
                    self.record_removed_key(mapped, place);
                }
                self.count_change(operation, expect, mapped.as_deref(), place, answer);
            }
            ExpectedReply::Batch {
                operation,
                rows,
                is_checked,
                mapped,
            } => {
                let counted = rows.filter(|_| is_checked).unwrap_or(counted);
                self.summary.counts.add(operation, counted);
                self.summary.counts.batched += counted;
                expect_rows(rows.unwrap_or(counted), counted, &mapped)?;
            }
            ExpectedReply::Net {
                rows,
                is_checked,
                folded,
                mapped,
            } => {
                let counts = &mut self.summary.counts;
                counts.inserts += folded.inserts;
                counts.updates += folded.updates;
                counts.deletes += folded.deletes;
                if folded.is_batched {
                    counts.batched += folded.total();
                }
                if !is_checked {
                    expect_rows(rows, counted, &mapped)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn count_conflict(&mut self, mapped: &Mapped, resolved: Resolved) {
        let relation = format!("{}.{}", mapped.relation().schema, mapped.relation().name);
        let all = &mut self.summary.resolved;
        match all
            .iter_mut()
            .find(|(name, one, _)| *name == relation && *one == resolved)
        {
            Some((.., count)) => *count += 1,
            None => all.push((relation, resolved, 1)),
        }
    }

    /// True if the unit missed a row, left one unchanged or had a conflict, which running in order
    /// might avoid. A change that was applied to another origin's row is exempt: it ends the same.
    pub(super) fn may_depend_on_order(&self) -> bool {
        let mut resolved = self.summary.resolved.iter();
        self.summary.counts.missing() > 0
            || self.has_kept_row
            || resolved.any(|(_, one, _)| !(one.applied && one.conflict.is_other_origin()))
    }

    fn record_removed_key(&mut self, mapped: &Arc<Mapped>, place: Place) {
        let is_known = |(transaction, table): &(usize, Arc<Mapped>)| {
            *transaction == place.transaction && Arc::ptr_eq(table, mapped)
        };
        if !self.parents.iter().any(is_known) {
            self.parents.push((place.transaction, Arc::clone(mapped)));
        }
    }

    /// True if a foreign key action in the same transaction may already have deleted the row, as it
    /// did on the publisher. A row that such an action updated is still found (`sql::condition`).
    fn may_be_cascaded(&self, mapped: &Mapped, place: Place) -> bool {
        let oid = mapped.relation().oid;
        self.parents.iter().any(|(transaction, parent)| {
            *transaction == place.transaction && parent.relation().keys.acts_on.contains(&oid)
        })
    }

    fn count_change(
        &mut self,
        operation: CountedOperation,
        expect: Expect,
        mapped: Option<&Mapped>,
        place: Place,
        answer: Answer,
    ) {
        self.summary.counts.add(operation, answer.rows);
        if answer.rows > 0 || expect == Expect::Anything {
            return;
        }
        if expect == Expect::DeletedRow
            && mapped.is_some_and(|mapped| self.may_be_cascaded(mapped, place))
        {
            return;
        }
        if answer.kept {
            self.has_kept_row = true;
            return;
        }
        match expect {
            Expect::DeletedRow => self.summary.counts.missing_deletes += 1,
            _ => self.summary.counts.missing_updates += 1,
        }
        let is_delete = expect == Expect::DeletedRow;
        if let Some(mapped) = mapped.filter(|mapped| !is_delete && mapped.handling().is_some()) {
            self.missed_updates.insert(mapped.relation().oid);
        }
        let row = mapped.and_then(|mapped| self.changes.describe(is_delete, mapped, place));
        self.summary.missing_rows.extend(row);
        if self.summary.missing.len() < MISSING_LOGGED_MAX
            && let Some(missing) = mapped.and_then(|mapped| Missing::new(expect, mapped))
        {
            self.summary.missing.push((missing, place));
        }
    }
}

fn expect_rows(expected: u64, counted: u64, mapped: &Mapped) -> Result<(), Box<Failure>> {
    if expected == counted {
        return Ok(());
    }
    Err(Box::new(Failure::Batch {
        error: None,
        relation: mapped.relation().sql(),
    }))
}
