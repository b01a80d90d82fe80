//! The server's side of a session: PostgreSQL's extended protocol in front of a model database.
//!
//! Replies are held back until a Flush or an error, everything after an error is skipped, and a
//! statement must be prepared exactly once before it is used.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use walbraid_apply::change::failure::ServerFailure;
use walbraid_apply::transaction::store_call::StoreCall;
use walbraid_apply::transaction::unit::{Ending, Unit, UnitId};
use walbraid_apply::worker::{Reply, ServerError};

use crate::random::Random;
use crate::sink::{Message, Write};

/// Why a statement has not completed.
pub enum Halt {
    /// It is still running, or waits for a lock.
    Running,
    /// It failed with this SQLSTATE.
    Error(&'static str),
}

/// What a session's statements act on.
pub trait Database {
    fn begin(&mut self) {}

    /// Continues a change. Returns whether it found its row.
    fn change(&mut self, write: &Write, random: &mut Random) -> Result<bool, Halt>;

    /// Continues a COMMIT. Returns false if the transaction was rolled back without an error.
    fn commit(&mut self, block: &Block, random: &mut Random) -> Result<bool, Halt>;

    fn roll_back(&mut self) {}
}

/// What an open transaction has executed.
pub struct Block {
    pub unit: Unit,
    pub writes: Vec<Write>,
    pub records: Vec<Bytes>,
    pub progress: Option<Ending>,
    call: Option<StoreCall>,
}

#[derive(Default)]
pub struct Session {
    pub input: VecDeque<Message>,
    pub output: VecDeque<Reply>,
    unflushed: VecDeque<Reply>,
    prepared: BTreeSet<String>,
    block: Option<Block>,
    is_skipping: bool,
}

impl Session {
    /// The unit whose transaction is open.
    pub fn unit(&self) -> Option<UnitId> {
        self.block.as_ref().map(|block| block.unit.id)
    }

    /// Executes messages until a change or a COMMIT has taken a step.
    pub fn step(&mut self, database: &mut impl Database, random: &mut Random) {
        if self.is_skipping {
            self.input.clear();
        }
        while let Some(mut message) = self.input.pop_front() {
            match self.execute(&mut message, database, random) {
                Ok(reply) => self.unflushed.extend(reply),
                Err(Halt::Running) => return self.input.push_front(message),
                Err(Halt::Error(sqlstate)) => return self.fail(sqlstate, database),
            }
            let flush_follows = matches!(self.input.front(), Some(Message::Flush));
            match message {
                Message::Changes(..) if !flush_follows => return,
                // The run checks the tables after every commit.
                Message::Commit => return,
                _ => {}
            }
        }
    }

    fn execute(
        &mut self,
        message: &mut Message,
        database: &mut impl Database,
        random: &mut Random,
    ) -> Result<Option<Reply>, Halt> {
        match message {
            Message::Parse(name) => assert!(self.prepared.insert(name.clone()), "{name} exists"),
            Message::Close(name) => assert!(self.prepared.remove(name), "{name} is unknown"),
            Message::Bind(name) => assert!(self.prepared.contains(name), "{name} is unknown"),
            Message::Flush => self.output.append(&mut self.unflushed),
            Message::Begin(unit) => {
                assert!(self.block.is_none(), "BEGIN inside a transaction");
                database.begin();
                self.block = Some(Block {
                    unit: unit.clone(),
                    writes: Vec::new(),
                    records: Vec::new(),
                    progress: None,
                    call: None,
                });
                return Ok(Some(Reply::Completed(0)));
            }
            _ => return self.execute_in_block(message, database, random).map(Some),
        }
        Ok(None)
    }

    fn execute_in_block(
        &mut self,
        message: &mut Message,
        database: &mut impl Database,
        random: &mut Random,
    ) -> Result<Reply, Halt> {
        let block = self.block.as_mut().expect("no transaction is open");
        match message {
            Message::Changes(writes, rows) => {
                while let Some(write) = writes.front() {
                    *rows += u64::from(database.change(write, random)?);
                    block.writes.extend(writes.pop_front());
                }
                return Ok(Reply::Completed(*rows));
            }
            Message::Record(record) => block.records.push(record.clone()),
            Message::StoreCall(call) => block.call = Some(call.clone()),
            Message::Progress(ending) => {
                assert_eq!(block.call.as_ref(), ending.store.as_deref());
                block.progress = Some(ending.clone());
            }
            Message::Commit => {
                let committed = database.commit(block, random)?;
                self.block = None;
                if committed {
                    return Ok(Reply::Committed);
                }
                // The session is broken: it sends this reply and executes nothing more.
                self.is_skipping = true;
                self.output.append(&mut self.unflushed);
                self.output.push_back(Reply::Completed(0));
                return Err(Halt::Running);
            }
            _ => {}
        }
        Ok(Reply::Completed(0))
    }

    /// Fails the running statement, which releases the transaction's locks at once.
    pub fn fail(&mut self, sqlstate: &str, database: &mut impl Database) {
        let fields = ServerFailure {
            sqlstate: sqlstate.to_owned(),
            message: "the server's words".to_owned(),
            ..ServerFailure::default()
        };
        self.output.append(&mut self.unflushed);
        let error = ServerError::new(fields, None);
        self.output.push_back(Reply::Error(Box::new(error)));
        self.is_skipping = true;
        self.end(database);
    }

    /// A cancel request has no effect on an idle session.
    pub fn cancel(&mut self, database: &mut impl Database) {
        let is_running = self.input.iter().any(|one| !matches!(one, Message::Flush));
        if is_running && !self.is_skipping {
            self.fail("57014", database);
        }
    }

    /// Sync, which is allowed only after an error or when no reply is due.
    pub fn sync(&mut self) {
        let is_idle = self
            .input
            .drain(..)
            .all(|one| matches!(one, Message::Flush));
        assert!(is_idle || self.is_skipping, "Sync behind a statement");
        assert!(self.unflushed.is_empty() && self.output.is_empty());
    }

    pub fn roll_back(&mut self, close: &[String], database: &mut impl Database) {
        self.sync();
        self.is_skipping = false;
        self.end(database);
        self.prepared.retain(|name| !close.contains(name));
    }

    fn end(&mut self, database: &mut impl Database) {
        if self.block.take().is_some() {
            database.roll_back();
        }
    }
}
