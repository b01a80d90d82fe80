//! Decides whether a batch is faster than the walsender, and where it ends.

use std::time::Duration;

use walbraid_schemas::Lsn;

/// The most WAL that one call reads. It bounds the call's time and its temporary file.
pub(super) const WINDOW_BYTES_MAX: u64 = 1 << 30;
/// Batches grow up to this size, unless the WAL that they read again requires more.
const GROWN_BYTES_MAX: u64 = 256 << 20;
const GROWTH: u64 = 4;
/// Reading this much WAL again costs about as much as the walsender's sending of one message.
pub(super) const WAL_PER_MESSAGE_MAX: u64 = 2048;

/// So much WAL without a message is taken for other work, such as a VACUUM.
const GAP_BYTES_MIN: u64 = 256 << 10;
/// Large values leave gaps too, but their messages are about as large as their WAL.
const WAL_PER_SENT_BYTE_MIN: u64 = 8;

/// A batch saves at least this many times its decoding time, compared with the walsender.
const SAVING_PER_DECODING_TIME: u32 = 2;

/// Whether the walsender would have been faster than a batch whose records waited `kafka_delay` for
/// round trips. The walsender decodes during that wait, but the next batch only starts after it.
pub(crate) fn is_limited_by_kafka(kafka_delay: Duration, decoding_time: Duration) -> bool {
    kafka_delay > decoding_time * SAVING_PER_DECODING_TIME
}

/// The smallest batch between leaving the walsender and returning to it, if `bytes_min` is the
/// smallest backlog for which the producer leaves it. One step of growth leads to `bytes_min`.
pub(super) fn size_small_batch(bytes_min: u64) -> u64 {
    bytes_min.div_ceil(GROWTH)
}

/// The WAL that a call can read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotWindow {
    pub restart_lsn: Lsn,
    pub end_lsn: Lsn,
}

/// Measures the long stretches of a batch's WAL that have no message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchGaps {
    start_lsn: Lsn,
    highest_lsn: Lsn,
    gap_bytes: u64,
    sent_bytes: u64,
}

impl BatchGaps {
    pub(super) fn new(start_lsn: Lsn) -> Self {
        Self {
            start_lsn,
            highest_lsn: start_lsn,
            gap_bytes: 0,
            sent_bytes: 0,
        }
    }

    pub(super) fn note_message(&mut self, lsn: Lsn, bytes: usize) {
        let distance = lsn.bytes_since(self.highest_lsn);
        if distance >= GAP_BYTES_MIN {
            self.gap_bytes += distance;
        }
        self.highest_lsn = self.highest_lsn.max(lsn);
        self.sent_bytes += bytes as u64;
    }

    /// Whether the batch consisted mostly of other work, and so says nothing of the WAL after it.
    pub(crate) fn is_mostly_unpublished(mut self, end_lsn: Lsn) -> bool {
        self.note_message(end_lsn, 0);
        let size = end_lsn.bytes_since(self.start_lsn);
        self.gap_bytes > size / 2 && self.sent_bytes * WAL_PER_SENT_BYTE_MIN <= size
    }
}

/// An estimate of the unsent WAL, from which the next batch is planned.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct BacklogEstimate {
    /// The LSN of the first unsent change.
    pub start_lsn: Lsn,
    /// A batch is useless unless it ends after this LSN.
    pub(crate) needed_lsn: Lsn,
    /// 0 if it is not known.
    pub(crate) wal_per_message: u64,
    /// The preferred size of the next batch; 0 if there is no preference.
    pub(crate) batch_bytes: u64,
}

impl BacklogEstimate {
    /// Whether over a quarter of a large transaction precedes `position`. A batch spills that part.
    pub(crate) fn would_spill(self, position: Lsn) -> bool {
        position.bytes_since(self.start_lsn) > self.needed_lsn.bytes_since(self.start_lsn) / 4
    }

    /// Where the next batch ends, or `None` if the walsender is faster.
    pub(crate) fn plan_batch(self, window: SlotWindow, bytes_min: u64) -> Option<Lsn> {
        let reread = self.start_lsn.bytes_since(window.restart_lsn);
        let backlog = window.end_lsn.bytes_since(self.start_lsn);
        // A large transaction's commit may lie beyond the window.
        if self.batch_bytes == WINDOW_BYTES_MAX && reread + backlog > WINDOW_BYTES_MAX {
            return None;
        }
        let wanted = self.batch_bytes.max(bytes_min).max(2 * reread);
        // A small rest would not be worth a batch of its own.
        let is_last = backlog <= 2 * wanted + reread;
        let size = if is_last { backlog } else { wanted };
        let size = size.min(WINDOW_BYTES_MAX.saturating_sub(reread));
        let end_lsn = Lsn(self.start_lsn.0 + size);
        let is_dense =
            (size + reread).saturating_mul(self.wal_per_message) <= size * WAL_PER_MESSAGE_MAX;
        // The last batch pays for reading again only once. It may therefore follow an
        // earlier backlog of its own size, which a starting walsender would read again too.
        let size_min = bytes_min.max(if size == backlog { reread / 2 } else { reread });
        (is_dense && size >= size_min && end_lsn > self.needed_lsn).then_some(end_lsn)
    }

    /// Like [`Self::plan_batch`], after the walsender has ended. The switch is paid for by then, so
    /// a batch with a preferred size may be smaller than `bytes_min`.
    pub(crate) fn plan_next_batch(self, window: SlotWindow, bytes_min: u64) -> Option<Lsn> {
        match self.batch_bytes {
            0 => self.plan_batch(window, bytes_min),
            _ => self.plan_batch(window, size_small_batch(bytes_min)),
        }
    }

    /// The estimate for reading the rest of the backlog in one batch, whatever its density. Several
    /// batches would each read the unpublished WAL again, and could end in a large transaction.
    pub(crate) fn cover_rest(self) -> Self {
        Self {
            wal_per_message: 0,
            batch_bytes: WINDOW_BYTES_MAX,
            ..self
        }
    }

    /// The estimate after a batch that had `messages` up to `end_lsn`, and whose complete
    /// transactions reach `position`.
    pub(crate) fn follow_batch(self, end_lsn: Lsn, messages: u64, position: Lsn) -> Self {
        let size = end_lsn.bytes_since(self.start_lsn);
        let unfinished = end_lsn.bytes_since(position);
        Self {
            start_lsn: position,
            needed_lsn: Lsn(end_lsn.0 + unfinished),
            wal_per_message: size.checked_div(messages).unwrap_or(u64::MAX),
            // Every batch that ends within a large transaction decodes it for nothing.
            batch_bytes: if unfinished > size / 2 {
                WINDOW_BYTES_MAX
            } else {
                (size * GROWTH).min(GROWN_BYTES_MAX)
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    fn plan(estimate: BacklogEstimate, restart: u64, end: u64) -> Option<u64> {
        let window = SlotWindow {
            restart_lsn: Lsn(restart * MB),
            end_lsn: Lsn(end * MB),
        };
        estimate.plan_batch(window, 8 * MB).map(|lsn| lsn.0 / MB)
    }

    #[test]
    fn a_batch_is_planned_only_where_it_saves_time() {
        // The start, the end of the WAL, the WAL for each message, and the end of the batch.
        for (start, end, wal_per_message, expected) in [
            (0, 7, 100, None),
            (0, 12, 100, Some(12)),
            (0, 500, 0, Some(8)),
            (0, 500, 3000, None),
            (100, 140, 100, None),
            (100, 190, 100, Some(190)),
            (100, 190, 1500, None),
            (100, 5000, 100, Some(300)),
            (100, 5000, 1500, None),
            (500, 5000, 100, Some(1024)),
            (600, 5000, 100, None),
        ] {
            let estimate = BacklogEstimate {
                start_lsn: Lsn(start * MB),
                wal_per_message,
                ..Default::default()
            };
            assert_eq!(plan(estimate, 0, end), expected, "{estimate:?}");
        }
    }

    #[test]
    fn a_run_may_start_and_end_with_a_small_batch() {
        // The start, the preferred size, the end of the WAL, and the end of the batch.
        for (start, preferred, end, expected) in [
            (0, 0, 500, Some(8)),
            (0, 2, 500, Some(2)),
            (0, 2, 9, Some(2)),
            (2, 8, 9, Some(9)),
            (2, 8, 3, None),
        ] {
            let estimate = BacklogEstimate {
                start_lsn: Lsn(start * MB),
                batch_bytes: preferred * MB,
                ..Default::default()
            };
            let window = SlotWindow {
                restart_lsn: Lsn(0),
                end_lsn: Lsn(end * MB),
            };
            let planned = estimate.plan_next_batch(window, 8 * MB);
            assert_eq!(planned.map(|lsn| lsn.0 / MB), expected, "{estimate:?}");
        }
    }

    #[test]
    fn a_transaction_that_the_walsender_has_followed_would_spill() {
        let large = BacklogEstimate {
            start_lsn: Lsn(100),
            needed_lsn: Lsn(200),
            ..Default::default()
        };
        assert_eq!(
            [50, 125, 126].map(|lsn| large.would_spill(Lsn(lsn))),
            [false, false, true]
        );
    }

    #[test]
    fn batches_grow_and_give_up_on_a_transaction_that_does_not_fit() {
        let first = BacklogEstimate::default();
        let after =
            |messages, position| first.follow_batch(Lsn(8 * MB), messages, Lsn(position * MB));
        assert_eq!(plan(after(MB, 8), 8, 5000), Some(40));
        assert_eq!(plan(after(0, 8), 8, 5000), None);
        assert_eq!(plan(after(MB, 0), 0, 5000), None);
        assert_eq!(plan(after(MB, 0), 0, 400), Some(400));
        let again = after(MB, 0).follow_batch(Lsn(400 * MB), 8 * MB, Lsn(0));
        assert_eq!(plan(again, 0, 700), None);
    }

    #[test]
    fn unpublished_wal_is_followed_by_one_batch_for_the_rest() {
        // The messages, the WAL for each, and their size.
        for (messages, step, bytes, expected) in [
            (0, 0, 0, true),
            (2000, 200, 100, true),
            (8, MB, 100, true),
            (8, MB, 1 << 20, false),
            (1024, 8192, 100, false),
        ] {
            let mut gaps = BatchGaps::new(Lsn(0));
            for number in 1..=messages {
                gaps.note_message(Lsn(number * step), bytes);
            }
            let found = gaps.is_mostly_unpublished(Lsn(8 * MB));
            assert_eq!(found, expected, "{gaps:?}");
        }
        let after = BacklogEstimate::default().follow_batch(Lsn(8 * MB), 0, Lsn(8 * MB));
        let ends = [9, 400, 5000].map(|end| plan(after.cover_rest(), 0, end));
        assert_eq!(ends, [None, Some(400), None]);
    }
}
