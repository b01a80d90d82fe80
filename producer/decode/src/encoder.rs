//! Encodes transaction events as the parts of links.
//!
//! This module defines the contents of a link and of a change. `encoder::rows` serializes rows, and
//! `encoder::run` decides where a part ends.
//!
//! Like a decoder, an encoder serves one replication stream, because it uses the decoder's numbers
//! for table definitions. The caller must register each definition that an [`Event::Relation`]
//! announces ([`Encoder::register`]) before it pushes the next change.
//!
//! Invariant: the parts of a link are emitted in order, and none exceeds `record_bytes_max`. A part
//! is emitted as soon as the next change does not fit, so the encoder holds at most one record and
//! one row.
//!
//! A logical message outside a transaction is a link of its own, which covers `(lsn - 1, lsn]`. The
//! LSN that pgoutput reports for a message is the position *after* its WAL record. If the link
//! ended one byte later, it would pass the start of a commit record that directly follows. A reader
//! of the topic would then treat that transaction as an older one. The server would never resend
//! it, because it skips transactions whose commit record starts below the confirmed position.

pub(crate) mod rows;
pub(crate) mod run;

use bytes::Bytes;
use walbraid_schemas::envelope::LargeChange;
use walbraid_schemas::{
    Change as LogChange, LinkKind, Lsn, OldKind, OldTuple as LogOldTuple, TableRef,
};

use crate::assembler::event::{Begin, Change, ChangeKind, Event, LogicalMessage, Settled};
use crate::decoder::relation::Relation;
use crate::encoder::rows::{RowEncoder, TupleForm};
pub use crate::encoder::run::LinkPart;
use crate::encoder::run::{
    CHANGE_BYTES, INDEX_BYTES, LinkHeader, LinkRun, RegisteredTables, first,
};
use crate::error::Undecodable;
use crate::pgoutput::tuple::{OldTuple, Tuple};

/// The smallest `record_bytes_max`: below it, names alone could fill a record.
pub const RECORD_BYTES_MIN: usize = 16 * 1024;

/// A row of more than so many records is not to be held twice.
const LARGE_RECORDS: usize = 4;

/// Writes the links of one replication stream as parts.
#[derive(Debug)]
pub struct Encoder {
    /// What the events lie in, if that has room for a large row; else empty.
    message: Bytes,
    record_bytes_max: usize,
    tables: RegisteredTables,
    rows: RowEncoder,
    run: Option<LinkRun>,
    has_change_lsns: bool,
}

impl Encoder {
    /// An encoder whose records, framed, are at most `record_bytes_max` long.
    ///
    /// # Panics
    ///
    /// Panics below [`RECORD_BYTES_MIN`]; configuration refuses that before.
    pub fn new(record_bytes_max: usize) -> Self {
        assert!(
            record_bytes_max >= RECORD_BYTES_MIN,
            "record_bytes_max is below its minimum"
        );
        Self {
            message: Bytes::new(),
            record_bytes_max,
            tables: RegisteredTables::default(),
            rows: RowEncoder::default(),
            run: None,
            has_change_lsns: false,
        }
    }

    /// Like [`Encoder::new`], and leaves room in each record for its lane information.
    pub fn for_lanes(record_bytes_max: usize) -> Self {
        let mut encoder = Self::new(record_bytes_max);
        encoder.record_bytes_max -= walbraid_schemas::envelope::lanes::INFO_BYTES_MAX;
        encoder
    }

    /// Chooses whether the parts carry the LSN of each change.
    #[must_use]
    pub fn with_change_lsns(mut self, has_change_lsns: bool) -> Self {
        self.has_change_lsns = has_change_lsns;
        self
    }

    /// Says under which schema the rows of a shape travel.
    pub fn register(&mut self, relation: &Relation, table: TableRef) {
        self.tables.register(relation, table);
    }

    /// Lets large rows of the next events share the memory of the message that they lie in, until
    /// [`Encoder::release`]. Returns how many bytes are held by that.
    pub fn hold(&mut self, message: &Bytes) -> usize {
        if message.len() > self.large_bytes() {
            self.message = message.clone();
        }
        self.message.len()
    }

    /// Ends [`Encoder::hold`].
    pub fn release(&mut self) {
        if !self.message.is_empty() {
            self.message = Bytes::new();
        }
    }

    fn large_bytes(&self) -> usize {
        LARGE_RECORDS * self.record_bytes_max
    }

    /// Takes the next event; parts that are complete are appended to `out`.
    pub fn push(&mut self, event: Event<'_>, out: &mut Vec<LinkPart>) -> Result<(), Undecodable> {
        match event {
            Event::Begin(begin) => {
                let head = transaction_head(begin);
                let mut run = LinkRun::new(head, self.record_bytes_max, &mut self.tables);
                if self.has_change_lsns {
                    run.carry_change_lsns();
                }
                self.run = Some(run);
                Ok(())
            }
            Event::Change(change) => {
                let mut run = self.run.take().ok_or(Undecodable::NoTransaction)?;
                self.change(&mut run, change, out)?;
                self.run = Some(run);
                Ok(())
            }
            Event::Commit(commit) => {
                let run = self.run.take().ok_or(Undecodable::NoTransaction)?;
                run.finish(commit.end_lsn, out);
                Ok(())
            }
            Event::Message(message) => {
                let head = message_head(&message);
                let mut run = LinkRun::new(head, self.record_bytes_max, &mut self.tables);
                self.message(&mut run, &message, out)?;
                run.finish(message.lsn, out);
                Ok(())
            }
            Event::Settled(settled) => {
                let end_lsn = settled.end_lsn;
                let head = settled_head(settled);
                let run = LinkRun::new(head, self.record_bytes_max, &mut self.tables);
                run.finish(end_lsn, out);
                Ok(())
            }
            Event::Relation(_) | Event::Empty(_) => Ok(()),
            Event::Keep(_) | Event::Cut { .. } | Event::Drop { .. } | Event::Sealed(_) => {
                Err(Undecodable::NotForEncoder)
            }
        }
    }

    fn change(
        &mut self,
        run: &mut LinkRun,
        change: Change<'_>,
        out: &mut Vec<LinkPart>,
    ) -> Result<(), Undecodable> {
        let lsn = change.lsn;
        let Some(change) = self.large(run, change, out)? else {
            return Ok(());
        };
        let tables = &mut self.tables;
        match change.kind {
            ChangeKind::Insert { relation, new } => {
                let new = self.rows.write(lsn, &relation, new, TupleForm::Inserted)?;
                let size = CHANGE_BYTES + new.len();
                let make = |index: &[u32]| LogChange::Insert {
                    table: first(index),
                    new,
                };
                run.add(lsn, &[relation], size, tables, make, out)
            }
            ChangeKind::Update { relation, old, new } => {
                let old = old.map(|old| old_tuple(&mut self.rows, lsn, &relation, old));
                let old = old.transpose()?;
                let new = self.rows.write(lsn, &relation, new, TupleForm::Whole)?;
                let old_bytes = old.as_ref().map_or(0, |old| old.row.len());
                let size = CHANGE_BYTES + old_bytes + new.len();
                let make = |index: &[u32]| LogChange::Update {
                    table: first(index),
                    old,
                    new,
                };
                run.add(lsn, &[relation], size, tables, make, out)
            }
            ChangeKind::Delete { relation, old } => {
                let old = old_tuple(&mut self.rows, lsn, &relation, old)?;
                let size = CHANGE_BYTES + old.row.len();
                let make = |index: &[u32]| LogChange::Delete {
                    table: first(index),
                    old,
                };
                run.add(lsn, &[relation], size, tables, make, out)
            }
            ChangeKind::Truncate {
                relations,
                cascade,
                restart_identity,
            } => {
                let size = CHANGE_BYTES + relations.len() * INDEX_BYTES;
                let make = |indexes: &[u32]| LogChange::Truncate {
                    tables: indexes.to_vec(),
                    cascade,
                    restart_identity,
                };
                run.add(lsn, &relations, size, tables, make, out)
            }
            ChangeKind::Message(message) => self.message(run, &message, out),
        }
    }

    /// Writes a change of large rows. Any other is given back.
    fn large<'a>(
        &mut self,
        run: &mut LinkRun,
        change: Change<'a>,
        out: &mut Vec<LinkPart>,
    ) -> Result<Option<Change<'a>>, Undecodable> {
        if self.message.is_empty() || change.kind.rows_bytes() <= self.large_bytes() {
            return Ok(Some(change));
        }
        let (lsn, message) = (change.lsn, &self.message);
        let mut write = |relation: &Relation, tuple: Tuple<'_>, form| {
            self.rows.write_sharing(lsn, relation, tuple, form, message)
        };
        let (relation, change) = match change.kind {
            ChangeKind::Insert { relation, new } => {
                let new = write(&relation, new, TupleForm::Inserted)?;
                (relation, LargeChange::Insert(new))
            }
            ChangeKind::Update { relation, old, new } => {
                let old = match old.map(form_of) {
                    Some((kind, tuple, form)) => Some((kind, write(&relation, tuple, form)?)),
                    None => None,
                };
                let new = write(&relation, new, TupleForm::Whole)?;
                (relation, LargeChange::Update(old, new))
            }
            ChangeKind::Delete { relation, old } => {
                let (kind, tuple, form) = form_of(old);
                let old = write(&relation, tuple, form)?;
                (relation, LargeChange::Delete(kind, old))
            }
            kind => return Ok(Some(Change { lsn, kind })),
        };
        run.add_large(lsn, relation, &mut self.tables, change, out)?;
        Ok(None)
    }

    fn message(
        &mut self,
        run: &mut LinkRun,
        message: &LogicalMessage<'_>,
        out: &mut Vec<LinkPart>,
    ) -> Result<(), Undecodable> {
        let size = CHANGE_BYTES + message.prefix.len() + message.content.len();
        let make = |_: &[u32]| LogChange::Message {
            prefix: message.prefix.to_owned(),
            content: Bytes::copy_from_slice(message.content),
            lsn: message.lsn,
            transactional: message.transactional,
        };
        run.add(message.lsn, &[], size, &mut self.tables, make, out)
    }
}

fn form_of(old: OldTuple<'_>) -> (OldKind, Tuple<'_>, TupleForm) {
    match old {
        OldTuple::Key(tuple) => (OldKind::Key, tuple, TupleForm::Key),
        OldTuple::Full(tuple) => (OldKind::Full, tuple, TupleForm::Whole),
    }
}

fn old_tuple(
    rows: &mut RowEncoder,
    lsn: Lsn,
    relation: &Relation,
    old: OldTuple<'_>,
) -> Result<LogOldTuple, Undecodable> {
    let (kind, tuple, form) = form_of(old);
    Ok(LogOldTuple {
        kind,
        row: rows.write(lsn, relation, tuple, form)?,
    })
}

fn transaction_head(begin: Begin) -> LinkHeader {
    LinkHeader {
        kind: begin.kind,
        xid: begin.xid,
        commit_lsn: begin.commit_lsn,
        commit_time_us: begin.commit_time_us,
        prepare_end_lsn: Lsn(0),
        gid: begin.gid,
        origin: begin.origin,
    }
}

fn settled_head(settled: Settled) -> LinkHeader {
    LinkHeader {
        kind: settled.kind,
        xid: settled.xid,
        commit_lsn: settled.commit_lsn,
        commit_time_us: settled.commit_time_us,
        prepare_end_lsn: settled.prepare_end_lsn,
        gid: Some(settled.gid),
        origin: None,
    }
}

fn message_head(message: &LogicalMessage<'_>) -> LinkHeader {
    LinkHeader {
        kind: LinkKind::Message,
        xid: 0,
        // Inside of the message's record, where no commit record can start.
        commit_lsn: Lsn(message.lsn.0.saturating_sub(1)),
        commit_time_us: 0,
        prepare_end_lsn: Lsn(0),
        gid: None,
        origin: None,
    }
}
