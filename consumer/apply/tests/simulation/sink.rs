//! The worker's sink in the simulation: it turns statements into messages for a model session.
//!
//! The model does not parse SQL. It looks up the change that the worker names for each statement.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use walbraid_apply::change::batch::Run;
use walbraid_apply::change::failure::Place;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::sql::parameters::{Parameters, Values};
use walbraid_apply::sql::statement::Statement;
use walbraid_apply::transaction::store_call::StoreCall;
use walbraid_apply::transaction::unit::{Ending, Piece, Unit, UnitId};
use walbraid_apply::worker::{Prepared, Sink, StoreRequest, Summary};
use walbraid_schemas::envelope::Change;

/// One change of a statement.
pub struct Write {
    pub xid: u32,
    pub place: Place,
    pub piece: Arc<Piece>,
    index: usize,
}

impl Write {
    pub fn change(&self) -> &Change {
        &self.piece.changes()[self.index]
    }
}

pub enum Message {
    Parse(String),
    Close(String),
    Bind(String),
    Flush,
    Begin(Unit),
    /// A statement without effect on the model.
    Other,
    /// The changes that remain, and the rows counted so far.
    Changes(VecDeque<Write>, u64),
    Record(Bytes),
    StoreCall(StoreCall),
    Progress(Ending),
    Commit,
}

#[derive(Default)]
pub struct ModelSink {
    /// The units that were ordered, with the pieces that have arrived since.
    pub units: BTreeMap<UnitId, Unit>,
    pub buffer: Vec<Message>,
    pub events: Vec<Event>,
    capacity: usize,
    /// The server time that each transaction is reported to take.
    transaction_us: u64,
    applied_transactions: u64,
    current: Option<UnitId>,
}

impl ModelSink {
    pub fn new(capacity: usize, transaction_us: u64) -> Self {
        Self {
            capacity,
            transaction_us,
            ..Self::default()
        }
    }

    fn write_at(&self, place: Place) -> Write {
        let transaction = &self.units[&self.current.unwrap()].transactions[place.transaction];
        let mut index = place.change;
        for piece in &transaction.pieces {
            if index < piece.changes().len() {
                let (xid, piece) = (transaction.xid, Arc::clone(piece));
                return Write {
                    xid,
                    place,
                    piece,
                    index,
                };
            }
            index -= piece.changes().len();
        }
        panic!("no change at {place:?}");
    }

    fn bind(&mut self, prepared: Prepared<'_>) {
        self.buffer.push(Message::Bind(prepared.name.to_owned()));
    }

    fn execute(&mut self, places: &[Place]) {
        let writes = places.iter().map(|place| self.write_at(*place)).collect();
        self.buffer.push(Message::Changes(writes, 0));
    }
}

impl Sink for ModelSink {
    fn begin(&mut self, unit: UnitId) {
        self.current = Some(unit);
        self.buffer.push(Message::Begin(self.units[&unit].clone()));
    }

    fn set_timeout(&mut self, _: &'static str, _: u64) {
        self.buffer.push(Message::Other);
    }

    fn force_custom_plans(&mut self) {
        self.buffer.push(Message::Other);
    }

    fn locate<'a>(
        &mut self,
        prepared: Prepared<'_>,
        values: impl Iterator<Item = Option<&'a [u8]>>,
        _: &'a Parameters,
    ) {
        assert_eq!(values.count(), prepared.statement.parameter_types().len());
        self.bind(prepared);
        self.buffer.push(Message::Other);
    }

    fn change(&mut self, prepared: Prepared<'_>, all: &Parameters, place: Place) {
        assert!(all.len() >= prepared.statement.parameter_types().len());
        self.bind(prepared);
        self.execute(&[place]);
    }

    fn text_change(&mut self, prepared: Prepared<'_>, values: Values<'_>, place: Place) {
        assert_eq!(values.count(), prepared.statement.parameter_types().len());
        self.bind(prepared);
        self.execute(&[place]);
    }

    fn truncate(&mut self, _: &Statement, place: Place) {
        self.execute(&[place]);
    }

    fn batch(&mut self, prepared: Prepared<'_>, run: &Run) {
        self.bind(prepared);
        self.execute(run.places());
    }

    fn store(&mut self, request: StoreRequest<'_>) {
        self.buffer.push(match request {
            StoreRequest::AddRecord(record) => Message::Record(record.record.clone()),
            StoreRequest::Finish(call, _) => Message::StoreCall(call.clone()),
            StoreRequest::RollbackOrphan(..) | StoreRequest::AcknowledgeBefore(..) => {
                Message::Other
            }
        });
    }

    fn progress(&mut self, ending: &Ending) {
        self.buffer.push(Message::Progress(ending.clone()));
    }

    fn commit(&mut self) {
        self.buffer.push(Message::Commit);
    }

    fn parse(&mut self, prepared: Prepared<'_>) {
        self.buffer.push(Message::Parse(prepared.name.to_owned()));
    }

    fn close(&mut self, name: &str) {
        self.buffer.push(Message::Close(name.to_owned()));
    }

    fn flush(&mut self) {
        self.buffer.push(Message::Flush);
    }

    fn is_full(&self) -> bool {
        self.buffer.len() >= self.capacity
    }

    fn event(&mut self, mut event: Event) {
        // Each run chooses how slow its subscriber is, so that the pool both grows and shrinks.
        if let Event::Committed { busy_us, .. } = &mut event {
            *busy_us = self.transaction_us * self.applied_transactions;
        }
        self.events.push(event);
    }

    fn applied(&mut self, summary: &Summary) {
        self.applied_transactions = summary.transactions.len() as u64;
    }
}
