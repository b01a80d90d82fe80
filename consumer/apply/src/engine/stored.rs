//! COMMIT PREPARED whose transaction is read from the store.
//!
//! The store is asked once the PREPARE is committed there: at once if this engine did not see it,
//! or saw it commit. Units before the COMMIT PREPARED go on meanwhile; records behind it are held,
//! since the lane has one order.
//!
//! A store that does not know the transaction is not believed at once: the session that asked may
//! have seen a subscriber that had just lost its newest commits, of which nobody has told yet. So
//! the lane is taken over, which finds out what is durable, and what was lost is read from the log
//! again. If the store still does not know it, the lane stops behind all that stands before. But a
//! PREPARE that was read again and committed may be lost again with the next crash: that is another
//! doubt, and the lane is taken over for it as for the first.
//!
//! One whose writer saw no PREPARE is another matter. The log has no gap, so a PREPARE with changes
//! would be in it, and its unit in the store: what the store does not know had none, and an empty
//! unit takes its place. It needs no taking over. Should the store have forgotten with a crash, the
//! sessions of the workers are gone too: the unit cannot commit, and the log is read again.

use std::sync::Arc;

use walbraid_schemas::RECREATE_STREAM;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::{Remedy, Stop, StopKind};

use super::held::{HeldInput, LogEnd};
use super::{Engine, EnginePhase};
use crate::change::failure::locate;
use crate::protocol::action::{Action, Report, TakeOver};
use crate::protocol::event::Stored;
use crate::transaction::buffer::Buffered;
use crate::transaction::unit::Unit;

/// A COMMIT PREPARED whose transaction the store did not know.
#[derive(Debug)]
pub(super) struct MissingPrepare {
    gid: Arc<str>,
    commit_lsn: Lsn,
}

impl Engine {
    /// Asks for the prepared transaction that is awaited, if it can be there.
    pub(super) fn ask_store(&mut self, actions: &mut Vec<Action>) {
        let Some(gid) = self.buffer.wants() else {
            return;
        };
        if self.window.prepares(&gid) || self.pending.prepares(&gid) {
            return;
        }
        actions.extend(self.buffer.ask().map(Action::ReadPrepared));
    }

    /// Takes in what the store has.
    pub(super) fn stored(
        &mut self,
        now_ms: u64,
        read: u64,
        stored: Stored,
        actions: &mut Vec<Action>,
    ) {
        if !self.buffer.awaits_read(read) || self.log_end.is_some() {
            return;
        }
        match stored {
            Stored::Record { record, last } => {
                self.pending.lanes.register(&record);
                let mut buffered = std::mem::take(&mut self.buffered);
                self.buffer.stored(*record, last, &mut buffered);
                self.came(now_ms, buffered, actions);
            }
            Stored::Unknown(found) => {
                if !self.nothing_prepared(now_ms, actions) {
                    self.in_doubt(&found, actions);
                }
            }
            Stored::Torn(found) => self.in_doubt(&found, actions),
            Stored::Unusable(stop) => {
                self.log_end.get_or_insert(LogEnd::Stop(stop));
            }
        }
    }

    /// Takes in what came of the transaction that was awaited.
    fn came(&mut self, now_ms: u64, mut buffered: Vec<Buffered>, actions: &mut Vec<Action>) {
        for step in buffered.drain(..) {
            self.take_in(step, actions);
        }
        self.buffered = buffered;
        self.go_on(now_ms, actions);
    }

    /// Takes what the store does not know for a transaction without changes, if it may be one.
    fn nothing_prepared(&mut self, now_ms: u64, actions: &mut Vec<Action>) -> bool {
        let report = self.buffer.awaited().map(|one| Report::NothingPrepared {
            gid: one.gid.as_deref().unwrap_or_default().to_owned(),
            xid: one.xid,
            commit_lsn: one.commit_lsn,
        });
        let mut buffered = std::mem::take(&mut self.buffered);
        if !self.buffer.nothing(&mut buffered) {
            self.buffered = buffered;
            return false;
        }
        actions.extend(report.map(Action::Report));
        self.came(now_ms, buffered, actions);
        true
    }

    /// Takes in what was held, as far as nothing is awaited.
    fn go_on(&mut self, now_ms: u64, actions: &mut Vec<Action>) {
        while self.phase == EnginePhase::Applying
            && !self.buffer.awaits()
            && let Some(held) = self.held.pop()
        {
            match held {
                HeldInput::Record(record) => self.record(now_ms, *record, actions),
                HeldInput::End(end) => self.end_log(end),
            }
        }
    }

    /// A unit committed: what it keeps in the store is there, whatever was in doubt before.
    pub(super) fn prepared(&mut self, unit: &Unit) {
        let prepares = |doubt: &mut MissingPrepare| {
            let mut transactions = unit.transactions.iter();
            transactions.any(|one| one.prepares(&doubt.gid))
        };
        self.doubt.take_if(prepares);
    }

    fn in_doubt(&mut self, found: &str, actions: &mut Vec<Action>) {
        let Some(transaction) = self.buffer.awaited() else {
            return;
        };
        let gid = transaction.gid.clone().unwrap_or_default();
        let commit_lsn = transaction.commit_lsn;
        let before = self.doubt.as_ref();
        if before.is_none_or(|doubt| doubt.commit_lsn != commit_lsn) {
            self.doubt = Some(MissingPrepare { gid, commit_lsn });
            self.take_over(TakeOver::StoreInDoubt, actions);
            return;
        }
        let message = format!("COMMIT PREPARED {gid:?} whose PREPARE TRANSACTION was never seen");
        let stop = Stop::new(StopKind::Prepared, message)
            .detail(found)
            .hint(format!(
                "The store was modified externally, or the topic no longer contains the PREPARE. \
             {RECREATE_STREAM}"
            ));
        let mut located = locate(stop, &self.config.stream, transaction);
        located.facts.remedy = Remedy::RecreateStream;
        let stop = self.note_stop(located);
        self.log_end.get_or_insert(LogEnd::Stop(stop));
    }
}
