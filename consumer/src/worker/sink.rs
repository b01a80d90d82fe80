//! Encodes a worker's statements as extended-protocol messages in the session's send buffer.
//!
//! A COPY is started, fed and ended in one call, so a Sync never arrives during one; the server
//! would ignore it. After an error the server skips everything up to the Sync, including CopyData.

use walbraid_apply::change::batch::{Form, Run, copy_row};
use walbraid_apply::change::failure::Place;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::sql::parameters::{Parameters, Values};
use walbraid_apply::sql::statement::Statement;
use walbraid_apply::transaction::unit::{Ending, Unit, UnitId};
use walbraid_apply::worker::{MissingRow, Prepared, Sink, StoreRequest, Summary};
use walbraid_reader::log::lane_progress::LaneProgressMap;
use walbraid_schemas::chain::Position;
use walbraid_schemas::lsn::Lsn;
use walbraid_subscriber::database::session::{
    BEGIN, COMMIT, MERGED_PROGRESS, PROGRESS, PRUNE, WriterSession, commit_time,
};
use walbraid_subscriber::prepared::statements::StoreStatements;
use walbraid_wire::Format;

use crate::worker::driver::WorkerRole;
use crate::worker::parked::ParkedRange;
use crate::worker::reporter::WorkerReporter;

/// The send buffer counts as full at this size, and is sent even in the middle of a unit.
const BURST_BYTES: usize = 64 * 1024;

const COPY_DATA_BYTES: usize = 32 * 1024;

const UNNAMED: &str = "";

pub(super) struct SessionSink {
    pub(super) session: WriterSession,
    pub(super) reporter: WorkerReporter,
    lane_id: i32,
    /// The progress of each lane. `None` if the stream has one lane, which is read without a merge.
    ledger: Option<LaneProgressMap>,
    /// Set while parked changes are applied.
    parked: Option<ParkedRange>,
    /// Scratch space, kept to avoid an allocation for each statement.
    copy_lines: Vec<u8>,
    formats: Vec<Format>,
}

impl SessionSink {
    pub(super) fn new(session: WriterSession, reporter: WorkerReporter, lane_id: i32) -> Self {
        Self {
            session,
            reporter,
            lane_id,
            ledger: None,
            parked: None,
            copy_lines: Vec::new(),
            formats: Vec::new(),
        }
    }

    pub(super) fn with_ledger(self, ledger: Option<LaneProgressMap>) -> Self {
        Self { ledger, ..self }
    }

    fn merged_progress(&mut self, ending: &Ending, rows: &[(i32, Position)]) {
        use Format::{Binary, Text};
        let formats = [Binary, Binary, Text, Text, Text, Text];
        let mut bind = self.session.sender.bind_with(MERGED_PROGRESS, &formats);
        bind.value(&ending.end_lsn.0.to_be_bytes());
        bind.value(&commit_time(ending.commit_time_us));
        let mut array = |column: fn(&(i32, Position)) -> String| {
            let values: Vec<String> = rows.iter().map(column).collect();
            bind.value(format!("{{{}}}", values.join(",")).as_bytes());
        };
        array(|(lane_id, _)| lane_id.to_string());
        array(|(_, position)| position.end_lsn.to_string());
        array(|(_, position)| position.claim_offset.to_string());
        array(|(_, position)| match position.options_hash {
            Some(hash) => hash.to_string(),
            None => "NULL".to_owned(),
        });
        bind.finish();
        self.session.sender.execute(0);
    }

    fn execute(&mut self, name: &str) {
        self.session.sender.bind_with(name, &[]).finish();
        self.session.sender.execute(0);
    }

    fn execute_once(&mut self, sql: &str) {
        self.session.sender.parse(UNNAMED, sql, &[]);
        self.execute(UNNAMED);
    }

    /// Executes a statement with `values`, a subset of `all`. Large values are not copied.
    fn execute_with<'a>(
        &mut self,
        prepared: Prepared<'_>,
        values: impl Iterator<Item = Option<&'a [u8]>>,
        all: &Parameters,
    ) {
        self.formats.clear();
        let binary = prepared.statement.binary();
        if binary.contains(&true) {
            self.formats
                .extend(binary.iter().map(|binary| match binary {
                    true => Format::Binary,
                    false => Format::Text,
                }));
        }
        let mut bind = self.session.sender.bind_with(prepared.name, &self.formats);
        for value in values {
            match value.map(|value| (value, all.shared(value))) {
                None => bind.null(),
                Some((value, None)) => bind.value(value),
                Some((_, Some(shared))) => bind.shared(shared.clone()),
            }
        }
        bind.finish();
        self.session.sender.execute(0);
    }

    fn copy(&mut self, name: &str, run: &Run) {
        self.execute(name);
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

    fn join(&mut self, name: &str, run: &Run) {
        let mut bind = self.session.sender.bind_with(name, &[]);
        run.rows().arrays(|append| bind.value_with(append));
        bind.finish();
        self.session.sender.execute(0);
    }
}

impl Sink for SessionSink {
    fn begin(&mut self, _: UnitId) {
        self.execute(BEGIN);
    }

    fn begin_unit(&mut self, unit: &Unit) {
        let is_replay = self.reporter.role == WorkerRole::Replay;
        self.parked = is_replay.then(|| ParkedRange::of(unit));
        self.begin(unit.id);
    }

    fn set_timeout(&mut self, setting: &'static str, value_ms: u64) {
        self.execute_once(&format!("SET LOCAL {setting} = {value_ms}"));
    }

    fn force_custom_plans(&mut self) {
        self.execute(PRUNE);
    }

    fn locate<'a>(
        &mut self,
        prepared: Prepared<'_>,
        values: impl Iterator<Item = Option<&'a [u8]>>,
        all: &'a Parameters,
    ) {
        self.execute_with(prepared, values, all);
    }

    fn change(&mut self, prepared: Prepared<'_>, all: &Parameters, _: Place) {
        self.execute_with(prepared, prepared.statement.parameters(all), all);
    }

    fn text_change(&mut self, prepared: Prepared<'_>, values: Values<'_>, _: Place) {
        self.session.sender.bind(prepared.name, &[], values);
        self.session.sender.execute(0);
    }

    fn truncate(&mut self, statement: &Statement, _: Place) {
        self.execute_once(statement.sql());
    }

    fn batch(&mut self, prepared: Prepared<'_>, run: &Run) {
        match run.form() {
            Form::Copy => self.copy(prepared.name, run),
            Form::Update | Form::Delete => self.join(prepared.name, run),
        }
    }

    fn store(&mut self, request: StoreRequest<'_>) {
        let query = StoreStatements::new(self.lane_id, &self.session.encoding).request(request);
        query.write(&mut self.session.sender);
    }

    fn progress(&mut self, ending: &Ending) {
        if let Some(parked) = self.parked {
            return parked.delete(&mut self.session, ending);
        }
        let ledger = self.ledger.as_ref();
        let rows = ledger.map(|ledger| ledger.progress_rows(ending.last_offset));
        let (lane_id, position) = match rows.as_deref() {
            None => (None, &ending.position),
            Some([(id, position)]) if position.end_lsn == ending.end_lsn => (Some(*id), position),
            Some(rows) => return self.merged_progress(ending, rows),
        };
        let mut bind = self.session.sender.bind_with(PROGRESS, &[Format::Binary]);
        bind.value(&ending.end_lsn.0.to_be_bytes());
        bind.value(&commit_time(ending.commit_time_us));
        bind.value(&position.claim_offset.to_be_bytes());
        match position.options_hash {
            Some(hash) => bind.value(&hash.to_be_bytes()),
            None => bind.null(),
        }
        if let Some(lane_id) = lane_id {
            bind.value(&lane_id.to_be_bytes());
        }
        bind.finish();
        self.session.sender.execute(0);
    }

    fn commit(&mut self) {
        self.execute(COMMIT);
    }

    fn parse(
        &mut self,
        Prepared {
            name, statement, ..
        }: Prepared<'_>,
    ) {
        let sender = &mut self.session.sender;
        sender.parse(name, statement.sql(), statement.parameter_types());
    }

    fn close(&mut self, name: &str) {
        self.session.sender.close_statement(name);
    }

    fn flush(&mut self) {
        self.session.sender.flush_request();
    }

    fn is_full(&self) -> bool {
        self.session.sender.pending_bytes() >= BURST_BYTES
    }

    fn unresolved(&mut self, row: &MissingRow) {
        let inbox = &self.reporter.conflicts.inbox;
        inbox.unresolved(row.commit_lsn, row.conflict, row.record.clone());
    }

    fn feedback(&mut self, commit_lsn: Lsn, content: &[u8]) {
        self.reporter.conflicts.inbox.feedback(commit_lsn, content);
    }

    fn event(&mut self, event: Event) {
        self.reporter.event(event);
    }

    fn applied(&mut self, summary: &Summary) {
        self.reporter.applied(summary);
    }
}
