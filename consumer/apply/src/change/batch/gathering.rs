//! Changes that wait for others like them, so that they can share a statement.
//!
//! Between two changes of one table the order stays: another kind of change ends what was gathered
//! of it. Changes of different tables may trade places where they cannot meet (`Reach`). Nobody
//! sees the difference, since all of it becomes visible with one COMMIT.

use std::collections::VecDeque;
use std::sync::Arc;

use walbraid_schemas::envelope::Change;

use super::waiting::{TABLE_BYTES, WaitingTables};
use super::{
    COPY_ROWS_MIN, Form, JOIN_ROWS_MAX, JOIN_ROWS_MIN, ROW_BYTES_MAX, Rows, Sharing, form_of,
    omit_old_row,
};
use crate::change::binding::{BuildError, Builder};
use crate::change::failure::Place;
use crate::mapping::{Mapped, Target, table_of};
use crate::sql::statement::{Mask, Statement};
use crate::table::relation::RelationKind;

/// Bytes of rows in one statement.
const RUN_BYTES_MAX: usize = 256 * 1024;

/// A join parses each value twice. For a row larger than this, plus [`JOIN_COLUMN_BYTES`] for each
/// column, that costs more than a statement of its own.
const JOIN_ROW_BYTES_MAX: usize = 2 * 1024;
const JOIN_COLUMN_BYTES: usize = 64;

/// The same limit for COPY, which scans each byte for the end of its line and then of its field.
const COPY_ROW_BYTES_MAX: usize = 8 * 1024;

/// The most rows in one COPY of a fold. The server's setup time grows with the square of the rows
/// that it buffers. Partitioned tables are exempt, because each COPY opens their partitions again.
const FOLDED_COPY_ROWS_MAX: usize = 250;

/// A shared scan costs several times as much as the search for one row.
const SCAN_ROWS_MIN: usize = 16;

/// Bytes of all runs that wait.
const WAITING_BYTES_MAX: usize = 2 * 1024 * 1024;

/// Changes of one table that may share a statement, in their order.
#[derive(Debug)]
pub struct Run {
    mapped: Arc<Mapped>,
    form: Form,
    single: Arc<Statement>,
    absent: Mask,
    key: Vec<usize>,
    rows: Rows,
    places: Vec<Place>,
}

impl Run {
    /// Their table.
    pub fn mapped(&self) -> &Arc<Mapped> {
        &self.mapped
    }

    /// What the statement for all of them is.
    pub fn form(&self) -> Form {
        self.form
    }

    /// The rows, their parameters in text form.
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Where each of them stands in the unit.
    pub fn places(&self) -> &[Place] {
        &self.places
    }

    /// The statement for all of them; none if they are too few or too large for it to be cheaper.
    pub fn statement(&self) -> Option<Arc<Statement>> {
        let batch = self.mapped.batch();
        if self.form == Form::Delete && batch.allowed.needs_scan && self.rows.len() >= SCAN_ROWS_MIN
        {
            return Some(batch.delete_by_scan(self.mapped.column_map()));
        }
        let least = match self.form {
            Form::Copy => COPY_ROWS_MIN,
            // The statement for one row would need its locator.
            Form::Delete if batch.allowed.is_keyless => 1,
            Form::Update | Form::Delete => JOIN_ROWS_MIN,
        };
        let columns_bytes = JOIN_COLUMN_BYTES * self.mapped.columns().len();
        let exceeds = |row_bytes: usize| {
            self.rows.size_bytes() > self.rows.len() * (row_bytes + columns_bytes)
        };
        let is_bulky = match self.form {
            Form::Copy => exceeds(COPY_ROW_BYTES_MAX),
            Form::Update => exceeds(JOIN_ROW_BYTES_MAX),
            Form::Delete => false,
        };
        let is_worth_it = self.rows.len() >= least && !is_bulky;
        is_worth_it.then(|| self.mapped.batch_statement(self.form, &self.absent))
    }

    /// The statement that one of them has alone.
    pub fn single(&self) -> &Arc<Statement> {
        &self.single
    }

    pub(crate) fn new(
        form: Form,
        mapped: &Arc<Mapped>,
        single: &Arc<Statement>,
        absent: &Mask,
    ) -> Self {
        Self {
            mapped: Arc::clone(mapped),
            form,
            single: Arc::clone(single),
            absent: absent.clone(),
            key: mapped.batch_key(form, absent),
            rows: Rows::default(),
            places: Vec::new(),
        }
    }

    /// Whether a join, or a statement of a fold, may take another row.
    pub(crate) fn has_room(&self) -> bool {
        let limit = if self.form == Form::Copy {
            let is_routed = self.mapped.relation().kind == RelationKind::Partitioned;
            (!is_routed).then_some(FOLDED_COPY_ROWS_MAX)
        } else {
            self.mapped.batch().allowed.pruned_rows_max
        };
        self.rows.len() < limit.unwrap_or(JOIN_ROWS_MAX)
    }

    /// Appends the row that was built last. The caller knows that its key is new.
    pub(crate) fn push(&mut self, builder: &Builder, place: Place) {
        self.rows.push(builder.parameters());
        self.places.push(place);
    }

    /// Takes the row that was built last, if it fits in.
    fn take(&mut self, form: Form, single: &Statement, builder: &Builder, place: Place) -> bool {
        let is_alike = self.form == form && self.single.id() == single.id();
        let is_full = self.rows.size_bytes() >= RUN_BYTES_MAX;
        let is_taken = is_alike
            && !is_full
            && match form {
                Form::Copy => {
                    self.rows.push(builder.parameters());
                    true
                }
                Form::Update | Form::Delete => {
                    self.has_room() && self.rows.add(builder.parameters(), &self.key)
                }
            };
        if is_taken {
            self.places.push(place);
        }
        is_taken
    }
}

/// Whether a row is not even to be written as text to find out that it does not fit.
fn is_large(change: &Change) -> bool {
    let row = match change {
        Change::Insert { new, .. } | Change::Update { new, .. } => new,
        Change::Delete { old, .. } => &old.row,
        Change::Truncate { .. } | Change::Message { .. } => return false,
    };
    row.len() > 2 * ROW_BYTES_MAX
}

/// Changes of one target transaction on their way to their statements.
#[derive(Debug, Default)]
pub struct Gathering {
    waiting: WaitingTables<Run>,
    waiting_bytes: usize,
    ready: VecDeque<Run>,
}

impl Gathering {
    /// Forgets everything.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Lets a change wait for others of its table. Returns false if it has to be written alone.
    /// Either way what is ready has to be written first ([`Self::next_ready`]).
    ///
    /// Fails where no statement can be made of the change; then all that waited is ready.
    pub fn take(
        &mut self,
        change: &Change,
        targets: &[Target],
        sharing: Sharing,
        builder: &mut Builder,
        place: Place,
    ) -> Result<bool, BuildError> {
        let shortened = omit_old_row(change, targets, sharing);
        let change = shortened.as_ref().unwrap_or(change);
        let form = form_of(change, targets, sharing).filter(|_| !is_large(change));
        let Some((form, mapped)) = form else {
            self.make_way(change, targets);
            return Ok(false);
        };
        let single = match builder.build_text(change, targets) {
            Ok(single) => single,
            Err(error) => {
                self.end();
                return Err(error);
            }
        };
        let fits = builder.parameters().size_bytes() <= ROW_BYTES_MAX;
        let is_whole = form != Form::Copy || builder.absent().is_empty();
        let Some(single) = single.filter(|_| fits && is_whole) else {
            self.make_way(change, targets);
            return Ok(false);
        };
        if self.waiting_bytes >= WAITING_BYTES_MAX {
            self.end();
        }
        let own = self.waiting.get_mut(mapped);
        if !own.is_some_and(|run| run.take(form, &single, builder, place)) {
            // The table has no run, or one that is of another kind, is full, or has the same key.
            self.release(Some(&**mapped));
            let mut run = Run::new(form, mapped, &single, builder.absent());
            if !run.take(form, &single, builder, place) {
                return Ok(false);
            }
            self.waiting.insert(mapped, run);
            self.waiting_bytes += TABLE_BYTES;
        }
        self.waiting_bytes += builder.parameters().encoded().len();
        Ok(true)
    }

    /// Nothing waits any longer.
    pub fn end(&mut self) {
        self.release(None);
    }

    /// The next statement to be written.
    pub fn next_ready(&mut self) -> Option<Run> {
        self.ready.pop_front()
    }

    /// What has to stand before a change that does not wait is ready.
    pub(crate) fn make_way(&mut self, change: &Change, targets: &[Target]) {
        if matches!(change, Change::Message { .. }) {
            return;
        }
        self.release(table_of(change, targets).map(|mapped| &**mapped));
    }

    fn release(&mut self, before: Option<&Mapped>) {
        for run in self.waiting.take_before(before) {
            self.waiting_bytes -= TABLE_BYTES + run.rows.size_bytes();
            self.ready.push_back(run);
        }
    }
}
