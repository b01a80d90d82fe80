//! Writing a burst: units as messages of the extended protocol, and the answers they make due.
//!
//! Each unit is `BEGIN`, its statements, `progress` (the row that says where it ends, and the
//! origin's setup), `COMMIT`. Progress comes last also because only the last record of a large
//! transaction tells where it ends. Nothing here waits for an answer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use walbraid_apply::batch::Sharing;
use walbraid_apply::binding::{BuildError, Parameters};
use walbraid_apply::coordinator::Commit;
use walbraid_apply::event::Event;
use walbraid_apply::failure::{Failure as UnitFailure, Place};
use walbraid_apply::statement::Statement;
use walbraid_apply::unit::{Ending, Extension, Piece, Unit, UnitId};
use walbraid_apply::uproot;
use walbraid_schemas::envelope::Change;
use walbraid_schemas::notice::StopKind;
use walbraid_wire::{Format, Sender};

use crate::error::Failure;
use crate::subscriber::session::{BEGIN, COMMIT, PROGRESS, commit_time};
use crate::worker::driver::{Worker, Writing};
use crate::worker::flight::{Counts, Flight, Operation, SourceCommit, Step};
use crate::worker::rollback::Mend;
use crate::worker::statement_cache::{Prepared, name_of};

/// Bytes collected before they are sent although the burst goes on.
pub(crate) const BURST_BYTES: usize = 64 * 1024;

impl Worker {
    pub(crate) async fn write_unit(
        &mut self,
        run: u64,
        unit: &Unit,
        commit: Commit,
        singly: bool,
    ) -> Result<(), Failure> {
        self.flights.push_back(Flight {
            unit: unit.id,
            run,
            counts: Counts::default(),
            missing: Vec::new(),
            kept: false,
            uprooted: Vec::new(),
            former: None,
            lock_timeouts: self.config.lock_timeouts.load(Ordering::Relaxed),
            transactions: unit.transactions.iter().map(SourceCommit::of).collect(),
            begun_at: Instant::now(),
            rests_since: None,
            rested: Duration::ZERO,
            busy_us: None,
        });
        self.tell_busy();
        self.unsynced();
        self.counts_first = false;
        self.gathering.clear();
        self.sharing = Sharing::of(unit, singly);
        self.frame(BEGIN, Step::Begin);
        self.begin_to_wait();
        self.prune_unit(unit);
        let mut changes = 0;
        for (transaction, one) in unit.transactions.iter().enumerate() {
            changes = 0;
            for piece in &one.pieces {
                self.write_piece(piece, transaction, &mut changes).await?;
                if self.mending.is_some() {
                    return Ok(());
                }
            }
        }
        self.write_gathered();
        match unit.ending() {
            Some(ending) => self.write_end(unit.id, run, commit, ending),
            None => self.writing = Writing::Open { commit, changes },
        }
        Ok(())
    }

    pub(crate) async fn write_extension(
        &mut self,
        run: u64,
        unit: UnitId,
        extension: Extension,
    ) -> Result<(), Failure> {
        let Writing::Open {
            commit,
            mut changes,
        } = self.writing
        else {
            let message = format!("a piece of unit {} that is not open", unit.0);
            return Err(Failure::definite(StopKind::Internal, message));
        };
        if let Some(flight) = self.flights.back_mut() {
            flight.goes_on(Instant::now());
            if let (Some(source), Some(ending)) =
                (flight.transactions.last_mut(), &extension.ending)
            {
                source.commit_time_us = Some(ending.commit_time_us);
            }
        }
        self.wait_longer();
        self.prune(&extension.piece);
        let size_bytes = extension.piece.size_bytes();
        self.write_piece(&extension.piece, 0, &mut changes).await?;
        self.write_gathered();
        self.tell(Event::Consumed { unit, size_bytes });
        if self.mending.is_some() {
            return Ok(());
        }
        match &extension.ending {
            Some(ending) => self.write_end(unit, run, commit, ending),
            None => self.writing = Writing::Open { commit, changes },
        }
        Ok(())
    }

    fn write_end(&mut self, unit: UnitId, run: u64, commit: Commit, ending: &Ending) {
        match commit {
            Commit::InBurst if self.counts_first => {
                let ending = ending.clone();
                self.writing = Writing::Counting { ending };
            }
            Commit::InBurst => {
                self.writing = Writing::Nothing;
                self.write_commit(ending);
            }
            Commit::WhenCounted => {
                let ending = ending.clone();
                self.writing = Writing::Held { unit, run, ending };
                // A long burst may have been answered already.
                self.count_held();
            }
        }
    }

    /// Where the unit ends, and COMMIT. Both go out together: a unit that waits for its turn, and
    /// may yet be rolled back, has not touched its origin.
    pub(crate) fn write_commit(&mut self, ending: &Ending) {
        if let Some(call) = &ending.store {
            self.write_store_call(call, ending);
        }
        let position = &ending.position;
        let mut bind = self.session.sender.bind_with(PROGRESS, &[Format::Binary]);
        bind.value(&ending.end_lsn.0.to_be_bytes());
        bind.value(&commit_time(ending.commit_time_us));
        bind.value(&position.claim_offset.to_be_bytes());
        match position.options_hash {
            Some(hash) => bind.value(&hash.to_be_bytes()),
            None => bind.null(),
        }
        bind.finish();
        self.session.sender.execute(0);
        self.due.push(Step::Progress);
        self.frame(COMMIT, Step::Commit);
        if self.others_are_busy() {
            // They wait for it to return: its answer must not wait for what is sent behind it.
            self.session.sender.flush_request();
        }
    }

    /// Writes a piece's statements; stops where the session has to be mended.
    async fn write_piece(
        &mut self,
        piece: &Piece,
        transaction: usize,
        changes: &mut usize,
    ) -> Result<(), Failure> {
        if let Some(record) = piece.record() {
            self.write_record(record);
            if self.session.sender.pending_bytes() >= BURST_BYTES {
                self.send().await?;
                self.read_answers()?;
            }
        }
        for change in piece.changes() {
            let place = Place {
                transaction,
                change: *changes,
            };
            self.write_change(change, piece, place);
            if self.mending.is_some() {
                return Ok(());
            }
            *changes += 1;
            if self.session.sender.pending_bytes() >= BURST_BYTES {
                self.send().await?;
                self.read_answers()?;
                if self.mending.is_some() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Writes a change as a statement of its own.
    pub(crate) fn write_single(&mut self, change: &Change, piece: &Piece, place: Place) {
        match self.builder.build(change, piece.targets()) {
            Ok(Some(statement)) => {
                self.write_statement(change, piece, place, &statement);
                self.builder.forget_parameters();
            }
            Ok(None) => {}
            Err(error) => self.cannot_build(error, place),
        }
    }

    /// The unit fails, once what stands before the change is answered.
    pub(crate) fn cannot_build(&mut self, error: BuildError, place: Place) {
        self.mending = Some(Mend::Unit(Box::new(UnitFailure::Build { error, place })));
    }

    /// The COMMIT of a unit whose counts must be right, once they are.
    pub(crate) async fn commit_counted(&mut self) -> Result<(), Failure> {
        if !self.due.is_empty() || self.mending.is_some() {
            return Ok(());
        }
        match std::mem::replace(&mut self.writing, Writing::Nothing) {
            Writing::Counting { ending } => {
                self.write_commit(&ending);
                self.session.sender.flush_request();
                self.send().await
            }
            other => {
                self.writing = other;
                Ok(())
            }
        }
    }

    fn write_statement(
        &mut self,
        change: &Change,
        piece: &Piece,
        place: Place,
        statement: &Arc<Statement>,
    ) {
        let (operation, table) = match change {
            Change::Insert { table, .. } => (Operation::Insert, Some(*table)),
            Change::Update { table, .. } => (Operation::Update, Some(*table)),
            Change::Delete { table, .. } => (Operation::Delete, Some(*table)),
            Change::Truncate { .. } | Change::Message { .. } => (Operation::Truncate, None),
        };
        let target = table.and_then(|table| piece.targets().get(table as usize));
        let mapped = target
            .and_then(|target| target.as_ref().ok())
            .map(Arc::clone);
        if let (Some(locator), Some(mapped)) = (statement.locator(), &mapped) {
            self.write_locator(locator, mapped, place);
        }
        if table.is_none() {
            let sender = &mut self.session.sender;
            // Its text is made for this one use: it is not kept.
            sender.parse("", statement.sql(), statement.parameter_types());
            self.due.push(Step::ParsedUnnamed);
            sender.bind("", &[], self.builder.parameters().values());
        } else {
            self.prepare(statement);
            if let Some(prepared) = self.prepared.get(statement.id()) {
                let sender = &mut self.session.sender;
                let all = self.builder.parameters();
                bind(sender, prepared, statement.parameters(all), all);
            }
        }
        self.session.sender.execute(0);
        let uproots = mapped
            .as_ref()
            .is_some_and(|mapped| uproot::uproots(change, mapped));
        self.due.push(Step::Change {
            place,
            operation,
            expect: statement.expect(),
            statement: Arc::clone(statement),
            mapped,
            uproots,
        });
    }

    /// Has a statement prepared on the session, in this burst if it is not.
    pub(crate) fn prepare(&mut self, statement: &Statement) {
        if self.prepared.get(statement.id()).is_some() {
            return;
        }
        let sender = &mut self.session.sender;
        for id in self.prepared.make_room() {
            sender.close_statement(&name_of(id));
            self.due.push(Step::Closed(id));
        }
        let name = &self.prepared.insert(statement).name;
        sender.parse(name, statement.sql(), statement.parameter_types());
        self.due.push(Step::Parsed(statement.id()));
    }

    /// Runs a prepared statement that takes no parameters.
    pub(crate) fn frame(&mut self, name: &str, step: Step) {
        self.session
            .sender
            .bind(name, &[], std::iter::empty::<Option<&[u8]>>());
        self.session.sender.execute(0);
        self.due.push(step);
    }

    /// Sets something until the transaction ends.
    pub(crate) fn set_local(&mut self, setting: &str, value: u64) {
        let sql = format!("SET LOCAL {setting} = {value}");
        self.write_step((&sql, &[]), &[], Step::Set);
    }

    /// Runs a statement that is not kept; its parameters have these types and come in binary form.
    pub(crate) fn write_step(
        &mut self,
        (sql, types): (&str, &[u32]),
        values: &[&[u8]],
        step: Step,
    ) {
        let sender = &mut self.session.sender;
        sender.parse("", sql, types);
        self.due.push(Step::ParsedUnnamed);
        sender.bind(
            "",
            &[Format::Binary],
            values.iter().map(|value| Some(*value)),
        );
        sender.execute(0);
        self.due.push(step);
    }
}

/// Binds some of `all` parameters. Those that are large go out from where they lie.
pub(crate) fn bind<'a>(
    sender: &mut Sender,
    prepared: &Prepared,
    parameters: impl Iterator<Item = Option<&'a [u8]>>,
    all: &Parameters,
) {
    let mut bind = sender.bind_with(&prepared.name, &prepared.formats);
    for parameter in parameters {
        match parameter.map(|value| (value, all.shared(value))) {
            None => bind.null(),
            Some((value, None)) => bind.value(value),
            Some((_, Some(shared))) => bind.shared(shared.clone()),
        }
    }
    bind.finish();
}
