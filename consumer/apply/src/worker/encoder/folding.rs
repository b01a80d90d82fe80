//! Merges each row's changes into one net change. A *fold* is one table's unwritten net changes.
//!
//! Invariant: the folds and batches that are held back at one time may be written in any order.

use std::sync::Arc;

use walbraid_schemas::envelope::Change;

use super::ChangeEncoder;
use super::fallback::TableFallback;
use crate::change::batch::waiting::{TABLE_BYTES, WaitingTables};
use crate::change::failure::{Failure, Place};
use crate::change::fold::{FoldedCounts, NetRun, TableFold};
use crate::mapping::{Mapped, Target, table_of};
use crate::sql::count_check::{ExpectedCount, check_no_reader};
use crate::worker::pending::{ExpectedReply, StatementOutput};
use crate::worker::sink::Sink;

/// Merged changes are all written once they total this size, which bounds the sink's growth.
const BYTES_MAX: usize = 2 * 1024 * 1024;

#[derive(Debug, Default)]
pub(in crate::worker) struct Folding {
    is_enabled: bool,
    has_checked_readers: bool,
    tables: WaitingTables<TableFold>,
    bytes: usize,
    /// Set if a net change could not be written. The unit must then rerun row by row.
    pub(in crate::worker) failure: Option<Box<Failure>>,
}

impl Folding {
    pub(in crate::worker) fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            ..Self::default()
        }
    }
}

impl ChangeEncoder {
    /// Merges the change into its table's unwritten net changes, and returns true. If it cannot, it
    /// writes the net changes that must precede the change, and returns false.
    pub(super) fn fold(
        &mut self,
        change: &Change,
        targets: &[Target],
        fallback: Option<TableFallback>,
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> bool {
        if !self.folding.is_enabled || matches!(change, Change::Message { .. }) {
            return false;
        }
        let Some(mapped) = table_of(change, targets) else {
            self.write_folds(None, out);
            return false;
        };
        if self.folding.bytes >= BYTES_MAX {
            self.write_folds(None, out);
        }
        let is_known = self.folding.tables.get_mut(mapped).is_some();
        let is_guarded = self.guards.may_guard(mapped);
        let can_guard = || self.group.is_active() && self.guards.can_fold(mapped);
        if !mapped.batch().allowed.fold
            || mapped.has_reader()
            || fallback == Some(TableFallback::Unfolded)
            || is_guarded && !is_known && !can_guard()
        {
            self.write_folds(Some(&**mapped), out);
            return false;
        }
        if !is_known {
            self.gathering.make_way(change, targets);
            self.write_ready(out);
            self.write_folds(Some(&**mapped), out);
            let keeps_updates = fallback == Some(TableFallback::Ordered);
            let fold = TableFold::new(mapped, keeps_updates, is_guarded);
            self.folding.tables.insert(mapped, fold);
            self.folding.bytes += TABLE_BYTES;
        }
        let fold = self.folding.tables.get_mut(mapped);
        let added = fold.and_then(|fold| fold.add(change, place));
        match added {
            Some(bytes) => self.folding.bytes += bytes,
            None => self.write_folds(Some(&**mapped), out),
        }
        added.is_some()
    }

    /// Writes the merged changes that must precede a change of table `before`, or all if `None`.
    pub(super) fn write_folds(
        &mut self,
        before: Option<&Mapped>,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        for fold in self.folding.tables.take_before(before) {
            self.folding.bytes -= TABLE_BYTES;
            self.write_fold(fold, out);
        }
        if before.is_none() {
            self.folding.bytes = 0;
        }
    }

    /// Writes, once for each unit, a statement that fails if a slot decodes the database's changes.
    pub(in crate::worker) fn check_readers(
        &mut self,
        mapped: &Arc<Mapped>,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        if let Some(condition) = &mapped.reader_condition
            && !std::mem::replace(&mut self.folding.has_checked_readers, true)
        {
            let reply = ExpectedReply::Net {
                rows: 0,
                is_checked: true,
                folded: FoldedCounts::default(),
                mapped: Arc::clone(mapped),
            };
            out.expecting(reply)
                .execute_once(&check_no_reader(condition));
        }
    }

    fn write_fold(&mut self, fold: TableFold, out: &mut StatementOutput<'_, impl Sink>) {
        let (mapped, mut folded) = (Arc::clone(&fold.mapped), fold.folded);
        let Some(runs) = fold.into_runs(&mut self.builder, &self.guards.sources) else {
            let relation = mapped.relation().sql();
            self.folding.failure = Some(Box::new(Failure::Batch {
                error: None,
                relation,
            }));
            return;
        };
        self.check_readers(&mapped, out);
        let statements = runs.iter().map(NetRun::statement_count);
        folded.is_batched = statements.sum::<u64>() < folded.total();
        for NetRun {
            run,
            expects_no_rows,
            guarded,
        } in runs
        {
            self.check_waiters(out);
            if let Some(statement) =
                guarded.and_then(|verb| self.guards.fold_statement(&mapped, verb))
            {
                let prepared = self.cache.prepare(&statement, out);
                let reply = ExpectedReply::Net {
                    rows: run.rows().len() as u64,
                    is_checked: true,
                    folded: std::mem::take(&mut folded),
                    mapped: Arc::clone(&mapped),
                };
                out.expecting(reply).batch(prepared, &run);
                continue;
            }
            if expects_no_rows {
                self.await_local_commits(out);
            }
            let batch = run.statement();
            let expected = match batch {
                _ if expects_no_rows => ExpectedCount::Zero,
                Some(_) => ExpectedCount::Array,
                None => ExpectedCount::One,
            };
            let map = mapped.column_map();
            let (statement, is_checked) =
                if expects_no_rows && batch.is_some() && map.checks_plans() {
                    (mapped.batch().check_absence(map), true)
                } else {
                    self.choose_check(batch.as_ref().unwrap_or(run.single()), run.form(), expected)
                };
            let prepared = self.cache.prepare(statement, out);
            let mut reply = |rows: usize| ExpectedReply::Net {
                rows: if expects_no_rows { 0 } else { rows as u64 },
                is_checked,
                folded: std::mem::take(&mut folded),
                mapped: Arc::clone(&mapped),
            };
            if batch.is_some() {
                out.expecting(reply(run.rows().len())).batch(prepared, &run);
                continue;
            }
            for (row, &place) in run.rows().rows().zip(run.places()) {
                out.expecting(reply(1)).text_change(prepared, row, place);
            }
        }
    }
}
