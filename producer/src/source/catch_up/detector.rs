//! Finds a backlog in the walsender's messages, without a query.
//!
//! A backlog is proposed only before a transaction's Begin is passed on, because a transaction
//! must come from one source. So the first messages of a transaction that spans much WAL are held
//! back, until they show whether it is large or was merely open for long.

use std::collections::VecDeque;

use walbraid_decode::Message;
use walbraid_schemas::Lsn;
use walbraid_wire::replication::{ReplicationMessage, XLogData};

use super::plan::{BacklogEstimate, WAL_PER_MESSAGE_MAX, WINDOW_BYTES_MAX, size_small_batch};
use crate::source::walsender::POSTGRES_EPOCH_US;

/// A transaction that is sent this long after its commit is part of a backlog.
const LAG_MIN_US: i64 = 1_000_000;
/// One message is held for each so many bytes that its transaction spans. A wrong guess then costs
/// little more than the walsender has spent on the transaction already.
const SPAN_PER_HELD_MESSAGE: u64 = 8 * WAL_PER_MESSAGE_MAX;
const HELD_BYTES_MAX: usize = 16 << 20;

/// A transaction whose messages are being held back.
struct HeldTransaction {
    first_lsn: Lsn,
    commit_lsn: Lsn,
    bytes: usize,
}

/// Examines the messages of one walsender.
#[derive(Default)]
pub(crate) struct BacklogDetector {
    bytes_min: u64,
    /// The commit at which the current sample began, and the messages since.
    sample_lsn: Lsn,
    sample_messages: u64,
    transaction: Option<HeldTransaction>,
    held: VecDeque<ReplicationMessage>,
    /// The slot is known to be far behind, so one transaction is enough of a sample.
    pub(crate) starts_behind: bool,
    /// No message may be passed on until this has been taken.
    pub(crate) proposal: Option<BacklogEstimate>,
}

impl BacklogDetector {
    /// Detects backlogs of at least `bytes_min`, or none if that is 0.
    pub(crate) fn new(bytes_min: u64) -> Self {
        Self {
            bytes_min,
            ..Self::default()
        }
    }

    /// The next message that is no longer held back. These precede any new message.
    pub(crate) fn release_message(&mut self) -> Option<ReplicationMessage> {
        if self.transaction.is_some() {
            return None;
        }
        self.held.pop_front()
    }

    /// The pgoutput messages that are held back.
    pub(crate) fn peek_messages(&self) -> impl Iterator<Item = &[u8]> {
        self.held.iter().filter_map(|message| match message {
            ReplicationMessage::XLogData(held) => Some(&held.data[..]),
            _ => None,
        })
    }

    /// Returns the message, unless it is held back.
    pub(crate) fn examine_message(
        &mut self,
        message: ReplicationMessage,
    ) -> Option<ReplicationMessage> {
        match &message {
            _ if self.bytes_min == 0 => return Some(message),
            ReplicationMessage::XLogData(data) => {
                self.sample_messages += 1;
                match self.transaction.take() {
                    Some(transaction) => self.examine_change(transaction, data),
                    None if data.data.starts_with(b"B") => self.examine_begin(data),
                    None => {}
                }
            }
            ReplicationMessage::Keepalive(keepalive) if !keepalive.reply_requested => {}
            _ => self.transaction = None,
        }
        if self.transaction.is_none() && self.proposal.is_none() && self.held.is_empty() {
            return Some(message);
        }
        self.held.push_back(message);
        None
    }

    fn examine_begin(&mut self, data: &XLogData) {
        let Ok(Message::Begin {
            commit_lsn,
            commit_time_us,
            ..
        }) = Message::parse(&data.data, Default::default())
        else {
            return;
        };
        let is_sampled = self.sample_messages > self.bytes_min / WAL_PER_MESSAGE_MAX;
        // A Begin that an origin follows has no LSN.
        let span = (!data.start.is_invalid()).then(|| commit_lsn.bytes_since(data.start));
        if self.sample_lsn.is_invalid() {
            (self.sample_lsn, self.sample_messages) = (commit_lsn, 0);
        } else if std::mem::take(&mut self.starts_behind) || is_sampled {
            let sampled = commit_lsn.bytes_since(self.sample_lsn) / self.sample_messages;
            let wal_per_message = if is_sampled { sampled } else { 0 };
            let sent_us = data.server_time_us.saturating_add(POSTGRES_EPOCH_US);
            if wal_per_message <= WAL_PER_MESSAGE_MAX
                && sent_us.saturating_sub(commit_time_us) >= LAG_MIN_US
            {
                // A batch returns nothing until it ends. At the start of a claim the consumer has
                // no work, so a small first batch lets it begin while the next one is decoded.
                let small = size_small_batch(self.bytes_min);
                let starts_small = !is_sampled && span.is_some_and(|span| span < small / 2);
                self.proposal = Some(BacklogEstimate {
                    start_lsn: commit_lsn,
                    wal_per_message,
                    batch_bytes: if starts_small { small } else { 0 },
                    ..BacklogEstimate::default()
                });
            }
            (self.sample_lsn, self.sample_messages) = (commit_lsn, 0);
        }
        if span.is_some_and(|span| (self.bytes_min..WINDOW_BYTES_MAX).contains(&span)) {
            self.transaction = Some(HeldTransaction {
                first_lsn: data.start,
                commit_lsn,
                bytes: 0,
            });
        }
    }

    fn examine_change(&mut self, mut transaction: HeldTransaction, data: &XLogData) {
        transaction.bytes += data.data.len();
        if data.data.starts_with(b"C") || transaction.bytes > HELD_BYTES_MAX {
            return;
        }
        let span = transaction.commit_lsn.bytes_since(transaction.first_lsn);
        let (messages, read) = (
            self.held.len() as u64,
            data.start.bytes_since(transaction.first_lsn),
        );
        if messages <= span / SPAN_PER_HELD_MESSAGE || read == 0 {
            self.transaction = Some(transaction);
        } else if read / messages <= WAL_PER_MESSAGE_MAX {
            self.proposal = Some(BacklogEstimate {
                start_lsn: transaction.first_lsn,
                needed_lsn: transaction.commit_lsn,
                wal_per_message: read / messages,
                batch_bytes: span + 1,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A transaction whose rows are `step` bytes apart, sent `lag_us` after its commit.
    fn transaction(
        first: u64,
        rows: u64,
        step: u64,
        commit: u64,
        lag_us: i64,
    ) -> Vec<ReplicationMessage> {
        let message = |lsn, data: &[u8]| {
            ReplicationMessage::XLogData(XLogData {
                start: Lsn(lsn),
                end: Lsn(lsn),
                server_time_us: lag_us,
                data: data.to_vec().into(),
            })
        };
        let begin = [b"B", &commit.to_be_bytes()[..], &[0; 8], &[1; 4]].concat();
        let mut all = vec![message(first, &begin)];
        all.extend((0..rows).map(|row| message(first + row * step, b"I")));
        all.push(message(commit, b"C"));
        all
    }

    /// Declines each proposal, and checks that it precedes a Begin and that nothing is lost.
    fn count_proposals(messages: &[ReplicationMessage]) -> usize {
        let (mut detector, mut passed, mut count) = (BacklogDetector::new(1 << 20), Vec::new(), 0);
        for message in messages {
            passed.extend(detector.examine_message(message.clone()));
            if detector.proposal.take().is_some() {
                let next = &messages[passed.len()];
                assert!(matches!(next, ReplicationMessage::XLogData(one) if one.data[0] == b'B'));
                count += 1;
            }
            passed.extend(std::iter::from_fn(|| detector.release_message()));
        }
        assert_eq!(passed, messages);
        count
    }

    #[test]
    fn a_claim_starts_with_a_small_batch_unless_its_next_transaction_is_large() {
        const START: u64 = 1 << 24;
        let sizes = [100, 1 << 18].map(|span| {
            let mut detector = BacklogDetector::new(1 << 20);
            detector.starts_behind = true;
            let first = transaction(START, 1, 0, START + 99, LAG_MIN_US);
            let second = transaction(START + 200, 1, 0, START + 200 + span, LAG_MIN_US);
            for message in first.into_iter().chain(second.into_iter().take(1)) {
                detector.examine_message(message);
            }
            detector.proposal.map(|estimate| estimate.batch_bytes)
        });
        assert_eq!(sizes, [Some(1 << 18), Some(0)]);
    }

    #[test]
    fn only_many_late_messages_or_a_dense_transaction_are_a_backlog() {
        const START: u64 = 1 << 24;
        let small = |step: u64, lag_us| {
            let starts = (0..200).map(|number| START + number * step);
            Vec::from_iter(starts.flat_map(|first| transaction(first, 1, 0, first + 99, lag_us)))
        };
        let wide = |rows, step| transaction(START, rows, step, 2 * START, 0);
        let cases = [
            small(200, 0),
            small(200, LAG_MIN_US),
            small(9000, LAG_MIN_US),
            wide(5, 100),
            wide(2000, 100),
            wide(2000, 8000),
        ];
        assert_eq!(cases.map(|case| count_proposals(&case)), [0, 1, 0, 0, 1, 0]);
    }
}
