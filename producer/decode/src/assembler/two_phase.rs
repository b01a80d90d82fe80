//! Prepared transactions: links of their own at PREPARE, and at what became of them.
//!
//! An end is always a link, whether its PREPARE came or not: what is a link to one reader of the
//! slot must be one to the next, or the chain breaks. Whether it came is told with the end, by
//! where it ended. There are three cases in which it did not:
//!
//! - It came to an earlier reader of the slot, and is in the log.
//! - The transaction only locked rows, and has no changes at all. From 18 on its PREPARE comes
//!   without its begin; before, nothing comes but what became of it.
//! - It was prepared before the slot decoded at PREPARE, and is rolled back.
//!
//! The reader of the log tells the first from the others: it has what was prepared, or there was
//! nothing.
//!
//! A transaction that was prepared before the slot decoded at PREPARE, and is committed, comes as a
//! whole just before its COMMIT PREPARED: it is kept, and both together are a plain transaction
//! ([`LatePrepare`]).
//!
//! A transaction may have come in blocks without its PREPARE, which was sent to an earlier reader
//! of the slot; what was kept of it goes when its end comes.

use std::collections::HashSet;

use walbraid_schemas::{LinkKind, Lsn};

use super::{Assembler, AssemblerState, matches_begin};
use crate::assembler::event::{Begin, Commit, Event, Events, Sealed, Settled};
use crate::assembler::streams::MessageDoubts;
use crate::decoder::relations::CurrentRelations;
use crate::error::Undecodable;
use crate::pgoutput::message::{Framing, Message, Prepare};

/// A transaction that was prepared before the slot decoded at PREPARE.
#[derive(Debug)]
pub(super) struct LatePrepare {
    pub(super) begin: Begin,
    pub(super) subtransactions: Vec<u32>,
    pub(super) doubts: MessageDoubts,
    /// The relations as they stood at its begin.
    pub(super) relations: CurrentRelations,
    pub(super) framing: Framing,
}

impl Assembler {
    pub(super) fn two_phase<'a>(
        &mut self,
        lsn: Lsn,
        message: &Message<'_>,
    ) -> Result<Events<'a>, Undecodable> {
        match *message {
            Message::BeginPrepare(prepare) => self.begin_prepare(lsn, &prepare),
            Message::Prepare(prepare) => self.prepare(lsn, &prepare),
            Message::StreamPrepare(prepare) => {
                self.stream_prepare(lsn, begin(&prepare), prepare.end_lsn)
            }
            Message::CommitPrepared {
                commit_lsn,
                end_lsn,
                commit_time_us,
                xid,
                gid,
            } => self.commit_prepared(
                lsn,
                Settled {
                    kind: LinkKind::CommitPrepared,
                    xid,
                    gid: gid.to_owned(),
                    commit_lsn,
                    end_lsn,
                    commit_time_us,
                    prepare_end_lsn: Lsn(0),
                },
            ),
            Message::RollbackPrepared {
                rollback_end_lsn,
                rollback_time_us,
                xid,
                gid,
                ..
            } => self.settled(
                lsn,
                "Rollback Prepared",
                Settled {
                    kind: LinkKind::RollbackPrepared,
                    xid,
                    gid: gid.to_owned(),
                    // Inside of the rollback's record, whose start is not sent.
                    commit_lsn: Lsn(rollback_end_lsn.0.saturating_sub(1)),
                    end_lsn: rollback_end_lsn,
                    commit_time_us: rollback_time_us,
                    prepare_end_lsn: Lsn(0),
                },
            ),
            _ => Ok(Events::default()),
        }
    }

    fn begin_prepare<'a>(
        &mut self,
        lsn: Lsn,
        prepare: &Prepare<'_>,
    ) -> Result<Events<'a>, Undecodable> {
        self.idle(lsn, "Begin Prepare")?;
        let begin = begin(prepare);
        self.state = match begin.commit_lsn < self.confirmed {
            true => AssemblerState::Late(LatePrepare {
                begin,
                subtransactions: Vec::new(),
                doubts: MessageDoubts::default(),
                relations: self.decoder.relations().clone(),
                framing: Framing::default(),
            }),
            false => AssemblerState::Begun(begin),
        };
        Ok(Events::default())
    }

    fn prepare<'a>(&mut self, lsn: Lsn, prepare: &Prepare<'_>) -> Result<Events<'a>, Undecodable> {
        let (first, begun) = match std::mem::replace(&mut self.state, AssemblerState::Idle) {
            AssemblerState::Begun(begun) if begun.gid.is_some() => {
                (Some(Event::Begin(begun.clone())), begun)
            }
            AssemblerState::Open(begun) if begun.gid.is_some() => (None, begun),
            AssemblerState::Late(late) => {
                same(lsn, &late.begin, prepare)?;
                self.state = AssemblerState::Prepared(late);
                return Ok(Events::default());
            }
            // It has no changes.
            AssemblerState::Idle if prepare.prepare_lsn >= self.confirmed => {
                let begun = begin(prepare);
                (Some(Event::Begin(begun.clone())), begun)
            }
            _ => {
                return Err(Undecodable::OutOfOrder {
                    lsn,
                    kind: "Prepare",
                    state: "no transaction to be prepared is open",
                });
            }
        };
        same(lsn, &begun, prepare)?;
        let end_lsn = prepare.end_lsn;
        self.prepared.insert(prepare.xid, end_lsn);
        Ok(Events::two(first, Event::Commit(Commit { end_lsn })))
    }

    fn commit_prepared<'a>(
        &mut self,
        lsn: Lsn,
        settled: Settled,
    ) -> Result<Events<'a>, Undecodable> {
        if let AssemblerState::Prepared(late) = &self.state {
            let of_late = late.begin.xid == settled.xid
                && late.begin.gid.as_deref() == Some(settled.gid.as_str());
            if of_late {
                return self.join(lsn, settled);
            }
        }
        self.settled(lsn, "Commit Prepared", settled)
    }

    /// The end of a prepared transaction.
    fn settled<'a>(
        &mut self,
        lsn: Lsn,
        kind: &'static str,
        mut settled: Settled,
    ) -> Result<Events<'a>, Undecodable> {
        self.idle(lsn, kind)?;
        let xid = settled.xid;
        if settled.end_lsn <= settled.commit_lsn {
            let field = "the order of commit LSN and end LSN";
            return Err(Undecodable::CommitMismatch { lsn, xid, field });
        }
        settled.prepare_end_lsn = self.prepared.remove(&xid).unwrap_or_default();
        let drop = self.streams.forget(xid).then_some(Event::Drop { xid });
        Ok(Events::two(drop, Event::Settled(settled)))
    }

    /// A PREPARE that came late and its COMMIT PREPARED are a plain transaction.
    fn join<'a>(&mut self, lsn: Lsn, settled: Settled) -> Result<Events<'a>, Undecodable> {
        let AssemblerState::Prepared(late) =
            std::mem::replace(&mut self.state, AssemblerState::Idle)
        else {
            return self.settled(lsn, "Commit Prepared", settled);
        };
        let begin = Begin {
            kind: LinkKind::Transaction,
            commit_lsn: settled.commit_lsn,
            commit_time_us: settled.commit_time_us,
            gid: None,
            ..late.begin
        };
        let (end_lsn, time) = (settled.end_lsn, settled.commit_time_us);
        matches_begin(lsn, &begin, settled.commit_lsn, end_lsn, time)?;
        Ok(Events::one(Event::Sealed(Box::new(Sealed {
            xid: begin.xid,
            begin,
            end: Commit { end_lsn },
            subtransactions: late.subtransactions,
            rolled_back: HashSet::new(),
            doubts: late.doubts,
            relations: late.relations,
            framing: late.framing,
            begun: false,
        }))))
    }
}

fn begin(prepare: &Prepare<'_>) -> Begin {
    Begin {
        kind: LinkKind::Prepare,
        xid: prepare.xid,
        commit_lsn: prepare.prepare_lsn,
        commit_time_us: prepare.prepare_time_us,
        gid: Some(prepare.gid.to_owned()),
        origin: None,
    }
}

/// Begin Prepare and Prepare must say the same.
fn same(lsn: Lsn, begun: &Begin, prepare: &Prepare<'_>) -> Result<(), Undecodable> {
    let xid = begun.xid;
    let mismatch = |field| Err(Undecodable::CommitMismatch { lsn, xid, field });
    if begun.gid.as_deref() != Some(prepare.gid) {
        return mismatch("the gid");
    }
    if begun.xid != prepare.xid {
        return mismatch("the xid");
    }
    let (prepare_lsn, time) = (prepare.prepare_lsn, prepare.prepare_time_us);
    matches_begin(lsn, begun, prepare_lsn, prepare.end_lsn, time)
}
