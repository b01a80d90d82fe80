//! Detects a head that waits for a lock of a later unit.
//!
//! A later unit keeps its locks until it commits, and it commits after the head. If the head needs
//! such a lock, both wait forever. PostgreSQL sees no deadlock, because the later unit waits for
//! the engine. So if the head is slow while later units run, the engine asks the subscriber for its
//! lock waits. The pauses between queries grow, because each locks all partitions of the server's
//! lock table. If no answer comes, the later units that hold locks are rolled back, once per head.

use super::CommitCoordinator;
use crate::engine::entry::UnitEntry;
use crate::protocol::action::Action;
use crate::transaction::state::State;
use crate::transaction::unit::{Unit, UnitId};

/// How long the head may run before the first query. A group of transactions takes longer.
const FIRST_PAUSE_MS: u64 = 10;
const FIRST_GROUP_PAUSE_MS: u64 = 100;
/// The pause between queries doubles up to this.
const PAUSE_MAX_MS: u64 = 200;
/// How long an answer may take before the later units are rolled back.
const ANSWER_TIMEOUT_MS: u64 = 3_000;

#[derive(Debug, Default)]
pub(in crate::engine) struct BlockedHeadTimer {
    watched: Option<WatchedHead>,
}

#[derive(Debug)]
struct WatchedHead {
    unit: UnitId,
    query_at_ms: u64,
    pause_ms: u64,
    /// When the oldest unanswered query was sent.
    unanswered_since_ms: Option<u64>,
    has_timed_out: bool,
}

impl BlockedHeadTimer {
    /// When the next query is due.
    pub(in crate::engine) fn until_ms(&self) -> Option<u64> {
        self.watched.as_ref().map(|watched| watched.query_at_ms)
    }

    pub(in crate::engine) fn note_answer(&mut self) {
        if let Some(watched) = &mut self.watched {
            watched.unanswered_since_ms = None;
        }
    }

    fn poll(&mut self, head: &Unit, now_ms: u64, actions: &mut Vec<Action>) -> bool {
        let unit = head.id;
        let pause_ms = match head.transactions.len() {
            1 => FIRST_PAUSE_MS,
            _ => FIRST_GROUP_PAUSE_MS,
        };
        let watched = self.watched.take_if(|watched| watched.unit == unit);
        let watched = self.watched.insert(watched.unwrap_or(WatchedHead {
            unit,
            query_at_ms: now_ms + pause_ms,
            pause_ms,
            unanswered_since_ms: None,
            has_timed_out: false,
        }));
        if now_ms < watched.query_at_ms {
            return false;
        }
        watched.pause_ms = (watched.pause_ms * 2).min(PAUSE_MAX_MS);
        watched.query_at_ms = now_ms + watched.pause_ms;
        actions.push(Action::AskBlocked);
        let since_ms = *watched.unanswered_since_ms.get_or_insert(now_ms);
        now_ms >= since_ms + ANSWER_TIMEOUT_MS
            && !std::mem::replace(&mut watched.has_timed_out, true)
    }
}

impl CommitCoordinator {
    /// Asks for the lock waits if a query is due. Returns true if the answer has timed out, and the
    /// later units must be rolled back.
    pub(in crate::engine) fn watch_head(&mut self, now_ms: u64, actions: &mut Vec<Action>) -> bool {
        let has_lock_holder = self.iter().skip(1).any(UnitEntry::awaits_turn);
        let head = self.units.front().filter(|head| may_wait_for_lock(head));
        let Some(head) = head.filter(|_| has_lock_holder) else {
            self.blocked_head_timer.watched = None;
            return false;
        };
        self.blocked_head_timer.poll(&head.unit, now_ms, actions)
    }
}

/// A statement can wait for a lock, and so can COMMIT, which checks deferred constraints.
fn may_wait_for_lock(head: &UnitEntry) -> bool {
    head.attempt
        .is_some_and(|attempt| head.state == State::Running || attempt.commit_sent)
}
