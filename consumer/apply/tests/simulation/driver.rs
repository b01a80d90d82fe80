//! Runs the production worker on a model session, as the consumer's driver does on a socket.
//!
//! The send buffer and the socket are tiny, so that writing pauses and sends stall all the time.

use std::sync::Arc;

use walbraid_apply::change::failure::Failure;
use walbraid_apply::protocol::action::Action;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::commit_order::OnMissing;
use walbraid_apply::schedule::scheduler::WorkerId;
use walbraid_apply::transaction::unit::Unit;
use walbraid_apply::worker::{Next, Order, Peers, Settings, Worker};

use crate::random::Random;
use crate::session::{Database, Session};
use crate::sink::ModelSink;

pub struct Driver {
    worker: Worker,
    sink: ModelSink,
    pub session: Session,
    /// A send finishes once the server has at most this many messages left to read.
    socket_capacity: usize,
    has_new_orders: bool,
    is_sending: bool,
    now_us: u64,
    /// What the worker did that a run wants to have covered.
    pub seen: Vec<&'static str>,
}

impl Driver {
    pub fn new(
        id: usize,
        on_missing: OnMissing,
        peers: &Arc<Peers>,
        transaction_us: u64,
        random: &mut Random,
    ) -> Self {
        let mut settings = Settings::new(WorkerId(id), 18, on_missing);
        settings.lock_timeout_ms = [0, 20][random.below(2)];
        settings.statement_timeout_ms = [0, 1_000][random.below(2)];
        Self {
            worker: Worker::new(settings, Arc::clone(peers)),
            sink: ModelSink::new([1, 8, 1_000][random.below(3)], transaction_us),
            session: Session::default(),
            socket_capacity: [2, 20, 1_000][random.below(3)],
            has_new_orders: false,
            is_sending: false,
            now_us: 0,
            seen: Vec::new(),
        }
    }

    pub fn order(&mut self, action: Action) {
        self.has_new_orders = true;
        self.worker.accept(match action {
            Action::Run {
                run,
                unit,
                commit,
                overlap,
                singly,
                examine_until,
                ..
            } => {
                self.sink.units.insert(unit.id, Unit::clone(&unit));
                Order::Run {
                    run,
                    unit,
                    commit,
                    overlap,
                    singly,
                    examine_until,
                }
            }
            Action::Extend {
                run,
                unit,
                extension,
                ..
            } => {
                let open = &mut self.sink.units.get_mut(&unit).unwrap().transactions[0];
                open.pieces.push(Arc::clone(&extension.piece));
                Order::Extend {
                    run,
                    unit,
                    extension,
                }
            }
            Action::Resume { run, .. } => Order::Resume { run },
            Action::Commit { run, .. } => Order::Commit { run },
            Action::Abandon { run, unit, .. } => Order::Abandon { run, unit },
            other => panic!("not an order: {other:?}"),
        });
    }

    /// Units that it was given and has not finished.
    pub fn units(&self) -> usize {
        self.worker.unit_count()
    }

    /// False if neither the worker nor its session has anything to do.
    pub fn can_go_on(&self, waits_for_lock: bool) -> bool {
        let has_news = self.has_new_orders || !self.session.output.is_empty();
        let can_drive = match self.is_stalled() {
            true => has_news && self.worker.may_need_cancel(),
            false => has_news || self.is_sending,
        };
        can_drive || !(waits_for_lock || self.session.input.is_empty())
    }

    /// Gives the worker and its session a turn, and returns the events for the engine.
    pub fn step(&mut self, database: &mut impl Database, random: &mut Random) -> Vec<Event> {
        self.now_us += random.below(50_000) as u64;
        if !random.once_in(4) {
            self.drive(database);
        }
        self.session.step(database, random);
        if random.once_in(2) {
            self.drive(database);
        }
        for event in &self.sink.events {
            if let Event::Failed { failure, .. } = event {
                match **failure {
                    Failure::Build { .. } => panic!("no statement was built: {failure:?}"),
                    Failure::Batch { .. } => self.seen.push("a failed batch"),
                    _ => {}
                }
            }
        }
        std::mem::take(&mut self.sink.events)
    }

    fn is_stalled(&self) -> bool {
        self.session.input.len() > self.socket_capacity
    }

    fn read_replies(&mut self) {
        self.has_new_orders = false;
        while let Some(reply) = self.session.output.pop_front() {
            self.worker
                .reply(reply, self.now_us, &mut self.sink)
                .unwrap();
        }
    }

    fn drive(&mut self, database: &mut impl Database) {
        while !self.is_stalled() {
            self.is_sending = false;
            self.read_replies();
            match self.worker.poll(self.now_us, &mut self.sink).unwrap() {
                Next::Send => {
                    self.is_sending = true;
                    self.session.input.extend(self.sink.buffer.drain(..));
                }
                Next::Cancel => {
                    self.seen.push("a cancel request");
                    self.session.cancel(database);
                }
                Next::Rollback(close) => {
                    self.session.roll_back(&close, database);
                    self.worker.rolled_back(&mut self.sink);
                }
                Next::Sync => {
                    self.seen.push("a drain for a Sync");
                    self.session.sync();
                    self.worker.synced();
                }
                Next::AwaitReply | Next::AwaitOrder { .. } => return,
            }
        }
        if self.worker.may_need_cancel() {
            self.read_replies();
            if self.worker.send_stalled() {
                self.seen.push("a cancel request during a send");
                self.session.cancel(database);
            }
        }
    }
}
