//! The state that an epoch shares with its side session. Every queue is bounded.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_postgres::Client;
use walbraid_apply::resolution::ConflictType;
use walbraid_apply::worker::MissingRow;
use walbraid_reader::error::Failure;
use walbraid_schemas::lsn::Lsn;

use super::feedback::Message;
use super::records;

/// Beyond this, missing rows are only counted until the side session has caught up.
const MISSING_BYTES_MAX: usize = 4 << 20;

/// The length of the other queues.
const QUEUED_MAX: usize = 64;

#[derive(Default)]
struct InboxQueues {
    /// Records as JSON, separated by commas.
    missing: String,
    /// Conflicts that failed an attempt. One is recorded only if its transaction stops the stream.
    unresolved: VecDeque<(Lsn, ConflictType, String)>,
    feedback: Vec<(Lsn, Message)>,
    refuses_groups: bool,
}

/// A shared handle to the queues.
#[derive(Clone, Default)]
pub struct ConflictInbox(Arc<Mutex<InboxQueues>>);

impl ConflictInbox {
    fn lock(&self) -> MutexGuard<'_, InboxQueues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a row that a committed unit did not find.
    pub fn missing(&self, row: &MissingRow) {
        let missing = &mut self.lock().missing;
        if missing.len() < MISSING_BYTES_MAX {
            missing.extend([if missing.is_empty() { "" } else { "," }, &row.record]);
        }
    }

    /// Remembers the conflict on which an attempt of a transaction failed.
    pub fn unresolved(&self, commit_lsn: Lsn, conflict: ConflictType, record: String) {
        let unresolved = &mut self.lock().unresolved;
        unresolved.push_front((commit_lsn, conflict, record));
        unresolved.truncate(QUEUED_MAX);
    }

    /// Queues a feedback message. Nodes repeat these, so one may be dropped.
    pub fn feedback(&self, commit_lsn: Lsn, content: &[u8]) {
        let feedback = &mut self.lock().feedback;
        if feedback.len() < QUEUED_MAX {
            feedback.extend(Message::parse(content).map(|message| (commit_lsn, message)));
        }
    }

    /// Records the queued missing rows, for a caller that has no [`super::ConflictRecorder`].
    pub async fn record_missing(&self, client: &Client) -> Result<(), Failure> {
        let missing = self.take_missing();
        if missing.is_empty() {
            return Ok(());
        }
        records::insert(client, &missing, "skipped").await
    }

    /// Whether the stream compares commit times, and the side session last saw another stream.
    pub fn refuses_groups(&self) -> bool {
        self.lock().refuses_groups
    }

    pub(super) fn set_refuses_groups(&self, refuses_groups: bool) {
        self.lock().refuses_groups = refuses_groups;
    }

    pub(super) fn take_missing(&self) -> String {
        std::mem::take(&mut self.lock().missing)
    }

    pub(super) fn take_unresolved(&self, commit_lsn: Lsn) -> Option<(ConflictType, String)> {
        let mut unresolved = std::mem::take(&mut self.lock().unresolved).into_iter();
        let (_, conflict, record) = unresolved.find(|(lsn, ..)| *lsn == commit_lsn)?;
        Some((conflict, record))
    }

    pub(super) fn has_feedback(&self) -> bool {
        !self.lock().feedback.is_empty()
    }

    /// Takes the feedback that was committed below `reached`.
    pub(super) fn take_feedback(&self, reached: Lsn) -> Vec<Message> {
        let feedback = &mut self.lock().feedback;
        let due = feedback.extract_if(.., |(lsn, _)| *lsn < reached);
        due.map(|(_, message)| message).collect()
    }
}
