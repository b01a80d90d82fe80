//! Changes that share a statement, inside the burst.
//!
//! A COPY is begun, fed and ended within one call, so a Sync never meets one that is open: the
//! server would take no notice of it (tried). Whatever is sent behind an error, CopyData too, is
//! skipped up to the Sync that mends the session (tried on 14 and 18).
//!
//! What a join (`UPDATE … FROM`, `DELETE … USING`) changed is compared with what it was given
//! before the unit's COMMIT goes out ([`crate::worker::driver::Writing::Counting`]).

use std::sync::Arc;

use walbraid_apply::batch::{Form, Run, copy_row};
use walbraid_apply::failure::Place;
use walbraid_apply::statement::Statement;
use walbraid_apply::unit::Piece;
use walbraid_schemas::envelope::Change;

use crate::worker::driver::Worker;
use crate::worker::flight::{Operation, Step};
use crate::worker::statement_cache::name_of;

/// Bytes of rows in one CopyData.
const COPY_DATA_BYTES: usize = 32 * 1024;

impl Worker {
    /// Lets a change wait for others of its table, or writes it.
    pub(crate) fn write_change(&mut self, change: &Change, piece: &Piece, place: Place) {
        let targets = piece.targets();
        let (sharing, builder) = (self.sharing, &mut self.builder);
        let taken = self
            .gathering
            .take(change, targets, sharing, builder, place);
        self.write_ready();
        match taken {
            Ok(true) => {}
            Ok(false) => self.write_single(change, piece, place),
            Err(error) => self.cannot_build(error, place),
        }
    }

    /// Writes all that waits.
    pub(crate) fn write_gathered(&mut self) {
        self.gathering.end();
        self.write_ready();
    }

    fn write_ready(&mut self) {
        while let Some(run) = self.gathering.next_ready() {
            self.write_run(&run);
        }
    }

    fn write_run(&mut self, run: &Run) {
        match (run.statement(), run.form()) {
            (None, _) => self.write_rows(run),
            (Some(statement), Form::Copy) => self.write_copy(run, &statement),
            (Some(statement), _) => self.write_join(run, &statement),
        }
    }

    /// A statement for each, after all: too few have come.
    fn write_rows(&mut self, run: &Run) {
        let statement = run.single();
        self.prepare(statement);
        let name = name_of(statement.id());
        for (row, place) in run.rows().rows().zip(run.places()) {
            self.session.sender.bind(&name, &[], row);
            self.session.sender.execute(0);
            self.due.push(Step::Change {
                place: *place,
                operation: operation(run.form()),
                expect: statement.expect(),
                statement: Arc::clone(statement),
                mapped: Some(Arc::clone(run.mapped())),
                // Where a foreign key acts there is a trigger, and no batch.
                uproots: false,
            });
        }
    }

    fn write_copy(&mut self, run: &Run, statement: &Statement) {
        self.prepare(statement);
        self.frame(&name_of(statement.id()), shared(run, None));
        let (sender, lines) = (&mut self.session.sender, &mut self.copy_lines);
        lines.clear();
        for row in run.rows().rows() {
            copy_row(row, lines);
            if lines.len() >= COPY_DATA_BYTES {
                sender.copy_data(lines);
                lines.clear();
            }
        }
        if !lines.is_empty() {
            sender.copy_data(lines);
        }
        sender.copy_done();
    }

    fn write_join(&mut self, run: &Run, statement: &Statement) {
        self.prepare(statement);
        let name = name_of(statement.id());
        let mut bind = self.session.sender.bind_with(&name, &[]);
        run.rows().arrays(|append| bind.value_with(append));
        bind.finish();
        self.session.sender.execute(0);
        self.due.push(shared(run, Some(run.rows().len() as u64)));
        self.counts_first = true;
    }
}

/// The answer that a statement for all of a run makes due; `rows` is how many it must change.
fn shared(run: &Run, rows: Option<u64>) -> Step {
    Step::Batch {
        operation: operation(run.form()),
        rows,
        mapped: Arc::clone(run.mapped()),
    }
}

fn operation(form: Form) -> Operation {
    match form {
        Form::Copy => Operation::Insert,
        Form::Update => Operation::Update,
        Form::Delete => Operation::Delete,
    }
}
