//! Postpones the changes that call a function, so that they do not end other tables' batches.
//!
//! A function in a CHECK or a default may read and write any table, but few do. Postponed changes
//! keep their order, and have one statement each. A *proof* on the server then checks that they
//! used none of the unit's other tables, so postponing them did not alter their effect. If the
//! proof or any of their statements fails, the unit is rerun row by row.
//!
//! Invariant: only batches and folds overtake a postponed change. Other statements may fire
//! triggers, and their errors cause no rerun.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

use walbraid_schemas::envelope::Change;

use super::ChangeEncoder;
use crate::change::batch::{ROW_BYTES_MAX, Rows};
use crate::change::failure::Place;
use crate::change::fold::FoldedCounts;
use crate::mapping::{Mapped, Target, table_of};
use crate::sql::batch_form::BatchReach;
use crate::sql::batch_text::access::{check_accesses, note_accesses};
use crate::sql::statement::Statement;
use crate::worker::pending::{ExpectedReply, StatementOutput};
use crate::worker::sink::Sink;

const QUEUE_BYTES_MAX: usize = 1024 * 1024;
/// Postponing stops after this many consecutive changes, as no batch is then worth keeping open.
const SUCCESSIVE_CHANGES_MAX: u32 = 64;
/// A unit writes and checks its postponed changes at most this often. More would gain nothing.
const PROOFS_MAX: u32 = 8;
/// After a statement on a postponed table fails, nothing is postponed for this many large units.
const PAUSE_UNITS: u32 = 256;

static NOTE_ACCESSES: LazyLock<Statement> = LazyLock::new(note_accesses);
static CHECK_ACCESSES: LazyLock<Statement> = LazyLock::new(check_accesses);

#[derive(Debug)]
struct PostponedChange {
    mapped: Arc<Mapped>,
    statement: Arc<Statement>,
    counts: FoldedCounts,
    place: Place,
}

#[derive(Debug, Default)]
pub(in crate::worker) struct PostponedQueue {
    changes: Vec<PostponedChange>,
    /// The parameters of `changes`.
    rows: Rows,
    /// The OIDs of the unit's batched tables. The postponed changes must not use these tables.
    other_tables: BTreeSet<u32>,
    successive_left: u32,
    proofs_left: u32,
    /// The OIDs of the tables that were postponed since the last failure, also in earlier units.
    postponed_tables: BTreeSet<u32>,
    paused_units: u32,
}

impl PostponedQueue {
    pub(super) fn begin(&mut self, is_folded: bool) {
        let is_enabled = is_folded && self.paused_units == 0;
        *self = Self {
            proofs_left: if is_enabled { PROOFS_MAX } else { 0 },
            postponed_tables: std::mem::take(&mut self.postponed_tables),
            paused_units: self.paused_units.saturating_sub(u32::from(is_folded)),
            ..Self::default()
        };
    }

    pub(in crate::worker) fn record_failure(&mut self, relation: u32) {
        if self.postponed_tables.contains(&relation) {
            self.postponed_tables.clear();
            self.paused_units = PAUSE_UNITS;
        }
    }
}

impl ChangeEncoder {
    /// Returns true if it postponed the change. Writes the queue if the change cannot overtake it.
    pub(super) fn postpone(
        &mut self,
        change: &Change,
        targets: &[Target],
        place: Place,
        out: &mut StatementOutput<'_, impl Sink>,
    ) -> bool {
        let is_message = matches!(change, Change::Message { .. });
        if self.postponed.proofs_left == 0 || self.group.is_active() || is_message {
            return false;
        }
        if let Some(mapped) = table_of(change, targets)
            && mapped.skipped_in().is_none()
            && !self.guards.may_guard(mapped)
        {
            if mapped.reach() != BatchReach::Anything {
                self.postponed.other_tables.insert(mapped.relation().oid);
                // Allow postponing: this change ends any batch of a table that calls a function.
                self.postponed.successive_left = SUCCESSIVE_CHANGES_MAX;
                return false;
            }
            if self.enqueue(change, targets, mapped, place).is_some() {
                return true;
            }
        }
        self.write_postponed(out);
        self.postponed.successive_left = 0;
        // Some changes of a table with conflict detection are batched too.
        let batched = table_of(change, targets).filter(|one| one.reach() != BatchReach::Anything);
        self.postponed
            .other_tables
            .extend(batched.map(|one| one.relation().oid));
        false
    }

    fn enqueue(
        &mut self,
        change: &Change,
        targets: &[Target],
        mapped: &Arc<Mapped>,
        place: Place,
    ) -> Option<()> {
        let queue = &mut self.postponed;
        let is_full = queue.successive_left == 0 || queue.rows.size_bytes() >= QUEUE_BYTES_MAX;
        if is_full || !mapped.batch().allowed.postpone {
            return None;
        }
        let mut counts = FoldedCounts::default();
        let (row, count) = match change {
            Change::Insert { new, .. } => (new, &mut counts.inserts),
            Change::Update { new, .. } => (new, &mut counts.updates),
            Change::Delete { old, .. } => (&old.row, &mut counts.deletes),
            Change::Truncate { .. } | Change::Message { .. } => return None,
        };
        *count = 1;
        if row.len() > ROW_BYTES_MAX {
            return None;
        }
        let statement = self.builder.build_text(change, targets).ok()??;
        let parameters = self.builder.parameters();
        if statement.locator().is_some() || parameters.size_bytes() > ROW_BYTES_MAX {
            return None;
        }
        queue.successive_left -= 1;
        queue.postponed_tables.insert(mapped.relation().oid);
        queue.rows.push(parameters);
        queue.changes.push(PostponedChange {
            mapped: Arc::clone(mapped),
            statement,
            counts,
            place,
        });
        Some(())
    }

    /// Writes the postponed changes, and the check that they used no batched table. Overwrites the
    /// builder's parameters.
    pub(super) fn write_postponed(&mut self, out: &mut StatementOutput<'_, impl Sink>) {
        let changes = std::mem::take(&mut self.postponed.changes);
        let Some(first) = changes.first() else {
            return;
        };
        let rows = std::mem::take(&mut self.postponed.rows);
        self.postponed.proofs_left -= 1;
        let oids = Vec::from_iter(self.postponed.other_tables.iter().map(u32::to_string));
        self.builder.forget_parameters();
        self.builder.bind_text(&format!("{{{}}}", oids.join(",")));
        self.write_proof(&NOTE_ACCESSES, first, out);
        for (change, row) in changes.iter().zip(rows.rows()) {
            self.needs_counts |= change.counts.inserts == 0;
            let prepared = self.cache.prepare(&change.statement, out);
            let due = ExpectedReply::Net {
                rows: 1,
                is_checked: false,
                folded: change.counts,
                mapped: Arc::clone(&change.mapped),
            };
            out.expecting(due).text_change(prepared, row, change.place);
        }
        self.write_proof(&CHECK_ACCESSES, first, out);
        self.builder.forget_parameters();
    }

    fn write_proof(
        &mut self,
        statement: &Statement,
        first: &PostponedChange,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        let prepared = self.cache.prepare(statement, out);
        let due = ExpectedReply::Net {
            rows: 0,
            is_checked: true,
            folded: FoldedCounts::default(),
            mapped: Arc::clone(&first.mapped),
        };
        out.expecting(due)
            .change(prepared, self.builder.parameters(), first.place);
    }
}
