//! Writes a unit's calls to the store of prepared transactions. They run in the unit's transaction.
//!
//! The publisher reuses a gid only after the earlier transaction has ended. So a PREPARE removes
//! what the store still has under its gid: an unapplied transaction, or the row that says that one
//! was applied. That row is deleted last, because the deletion locks it until COMMIT.
//!
//! No call commits twice: the lane's progress commits with it, and a restart continues after that.

use std::sync::Arc;

use super::pending::{ExpectedReply, StatementOutput};
use super::sink::{Sink, StoreRequest};
use crate::transaction::store_call::{StoreAct, StoredRecord};
use crate::transaction::unit::Ending;

#[derive(Debug)]
pub(super) struct StoreWriter {
    pub(super) statement_timeout_ms: u64,
}

impl StoreWriter {
    pub(super) fn add(&self, record: &StoredRecord, out: &mut StatementOutput<'_, impl Sink>) {
        if record.number == 0 {
            let request = StoreRequest::RollbackOrphan(&record.gid, record.prepare_lsn);
            self.remove(request, ExpectedReply::Orphan(Arc::clone(&record.gid)), out);
        }
        out.expecting(ExpectedReply::Control)
            .store(StoreRequest::AddRecord(record));
    }

    pub(super) fn finish(&self, ending: &Ending, out: &mut StatementOutput<'_, impl Sink>) {
        let Some(call) = &ending.store else { return };
        let request = StoreRequest::Finish(call, ending);
        match call.act {
            StoreAct::Prepare { prepare_lsn, .. } => {
                let acknowledge = StoreRequest::AcknowledgeBefore(&call.gid, prepare_lsn);
                out.expecting(ExpectedReply::Control).store(acknowledge);
                out.expecting(ExpectedReply::Control).store(request);
            }
            StoreAct::Commit | StoreAct::Rollback { .. } => {
                self.remove(request, ExpectedReply::Control, out);
            }
        }
    }

    /// Writes a call that deletes all records of a transaction. It runs without a statement
    /// timeout; otherwise a large transaction would be applied and rolled back for ever.
    fn remove(
        &self,
        request: StoreRequest<'_>,
        reply: ExpectedReply,
        out: &mut StatementOutput<'_, impl Sink>,
    ) {
        const SETTING: &str = "statement_timeout";
        let limit_ms = self.statement_timeout_ms;
        if limit_ms == 0 {
            return out.expecting(reply).store(request);
        }
        out.expecting(ExpectedReply::Control)
            .set_timeout(SETTING, 0);
        out.expecting(reply).store(request);
        out.expecting(ExpectedReply::Control)
            .set_timeout(SETTING, limit_ms);
    }
}
