//! Reads the changes of a COMMIT PREPARED from the store, if the buffer no longer has them.
//!
//! The store is asked only after the unit of the PREPARE has committed. Earlier units continue
//! meanwhile. Later records are held, because the lane has one order.
//!
//! If the store lacks the transaction, the subscriber may just have lost its newest commits in a
//! crash that no session has reported yet. So the engine first takes the lane over, which finds the
//! durable progress and reads the lost transactions again. If the store still lacks it, the lane
//! stops after all earlier units have committed. But if the PREPARE was stored again meanwhile, a
//! second crash may have lost it, so another takeover is allowed.
//!
//! The exception is a COMMIT PREPARED whose producer saw no PREPARE. The topic has no gap, so a
//! PREPARE with changes would have reached the store. The transaction therefore had no changes, and
//! an empty unit takes its place without a takeover. If a crash did empty the store, it also ended
//! the workers' sessions: that unit cannot commit, and the topic is read again.

use std::sync::Arc;

use walbraid_schemas::RECREATE_STREAM;
use walbraid_schemas::error::{Remedy, Stop, StopKind};
use walbraid_schemas::lsn::Lsn;

use super::Engine;
use super::intake::{HeldInput, LogEnd};
use crate::change::failure::locate;
use crate::protocol::action::{Action, Report, TakeOver};
use crate::protocol::event::Stored;
use crate::transaction::unit::Unit;

/// A COMMIT PREPARED whose transaction was not in the store.
#[derive(Debug)]
pub(super) struct MissingPrepare {
    gid: Arc<str>,
    commit_lsn: Lsn,
}

impl Engine {
    /// Asks the store for a waiting COMMIT PREPARED's changes, unless its PREPARE is uncommitted.
    pub(super) fn request_prepared(&mut self, actions: &mut Vec<Action>) {
        if let Some(gid) = self.buffer.wants()
            && !self.window.prepares(&gid)
            && !self.coordinator.iter().any(|one| prepares(&one.unit, &gid))
        {
            actions.extend(self.buffer.ask().map(Action::ReadPrepared));
        }
    }

    /// Handles one answer from the store.
    pub(super) fn take_stored(
        &mut self,
        now_ms: u64,
        read: u64,
        stored: Stored,
        actions: &mut Vec<Action>,
    ) {
        if !self.buffer.awaits_read(read) || self.intake.log_end.is_some() {
            return;
        }
        match stored {
            Stored::Record { record, last } => {
                self.lanes.register_stored_tables(&record);
                self.buffer.stored(*record, last, &mut self.intake.buffered);
            }
            Stored::Unknown(_) if self.accept_empty_prepare(actions) => {}
            Stored::Unknown(detail) | Stored::Torn(detail) => {
                return self.report_missing_prepare(&detail, actions);
            }
            Stored::Unusable(stop) => {
                self.intake.log_end = Some(LogEnd::Stop(stop));
                return;
            }
        }
        self.fill_window(actions);
        while self.is_applying()
            && !self.buffer.awaits()
            && let Some(input) = self.intake.take_held()
        {
            match input {
                HeldInput::Record(record) => self.buffer_record(now_ms, *record, actions),
                HeldInput::End(end) => self.end_log(end),
            }
        }
    }

    /// Treats the waiting COMMIT PREPARED as empty. Returns false if it must have had changes.
    fn accept_empty_prepare(&mut self, actions: &mut Vec<Action>) -> bool {
        let report = self.buffer.awaited().map(|one| Report::NothingPrepared {
            gid: one.gid.as_deref().unwrap_or_default().to_owned(),
            xid: one.xid,
            commit_lsn: one.commit_lsn,
        });
        let is_empty = self.buffer.nothing(&mut self.intake.buffered);
        actions.extend(report.filter(|_| is_empty).map(Action::Report));
        is_empty
    }

    /// Allows another takeover instead of a stop, if this unit stored the missing PREPARE again.
    pub(super) fn forget_missing_prepare(&mut self, committed: &Unit) {
        let missing = &mut self.intake.missing_prepare;
        missing.take_if(|missing| prepares(committed, &missing.gid));
    }

    /// Requests a takeover if the store lacks a transaction, and stops the lane the second time.
    fn report_missing_prepare(&mut self, detail: &str, actions: &mut Vec<Action>) {
        let Some(transaction) = self.buffer.awaited() else {
            return;
        };
        let gid = transaction.gid.clone().unwrap_or_default();
        let commit_lsn = transaction.commit_lsn;
        let before = self.intake.missing_prepare.as_ref();
        if before.is_none_or(|missing| missing.commit_lsn != commit_lsn) {
            self.intake.missing_prepare = Some(MissingPrepare { gid, commit_lsn });
            return self.take_over(TakeOver::StoreInDoubt, actions);
        }
        let message = format!("COMMIT PREPARED {gid:?} whose PREPARE TRANSACTION was never seen");
        let stop = Stop::new(StopKind::Prepared, message)
            .detail(detail)
            .hint(format!(
                "The store was modified externally, or the topic no longer contains the PREPARE. \
             {RECREATE_STREAM}"
            ));
        let stop =
            locate(stop, &self.config.stream, transaction).with_remedy(Remedy::RecreateStream);
        self.intake.log_end = Some(LogEnd::Stop(stop));
    }
}

fn prepares(unit: &Unit, gid: &str) -> bool {
    unit.transactions.iter().any(|one| one.prepares(gid))
}
