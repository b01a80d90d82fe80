//! The worker lanes of a recording over time: one bar an attempt.
//!
//! A worker is sent further units while it is busy; it takes them up one after the other, so a bar
//! begins when the attempt was sent, or when the one before it on the same worker ended.

use walbraid_subscriber::diagnostics::recording::Recording;

/// How an attempt went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptOutcome {
    /// It committed.
    Committed,
    /// It was rolled back.
    Undone,
    /// It had not ended when the recording did.
    Open,
}

/// An attempt on its worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TimelineBar {
    /// Number of the unit.
    pub(crate) unit: usize,
    /// The worker.
    pub(crate) worker: usize,
    /// When the worker took it up.
    pub(crate) from_ms: u64,
    /// When its early changes were through. Without a split, this equals `counted_ms`.
    pub(crate) paused_ms: u64,
    /// When its late changes began. Without a split, this equals `counted_ms`.
    pub(crate) resumed_ms: u64,
    /// When its statements were through: from here on it waited for its turn and committed.
    pub(crate) counted_ms: u64,
    /// When it ended.
    pub(crate) to_ms: u64,
    /// How it went.
    pub(crate) outcome: AttemptOutcome,
}

impl TimelineBar {
    /// Whether the attempt was split, and applied its late changes separately.
    pub(super) fn has_late_part(&self) -> bool {
        self.paused_ms < self.counted_ms
    }
}

/// The bars of a recording.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TimelineBars {
    /// In the order in which they were taken up.
    pub(crate) bars: Vec<TimelineBar>,
    /// How many workers there are.
    pub(crate) workers: usize,
    /// When the first begins.
    pub(crate) from_ms: u64,
    /// When the last ends; after `from_ms`.
    pub(crate) to_ms: u64,
}

impl TimelineBars {
    /// The lanes of a recording; none if nothing was sent in it.
    pub(crate) fn of(recording: &Recording) -> Option<Self> {
        let units = recording.units.iter();
        let attempts = units.flat_map(|unit| unit.attempts.iter().map(|one| (unit.unit, one)));
        let mut attempts: Vec<_> = attempts.collect();
        attempts.sort_by_key(|(unit, attempt)| (attempt.sent_ms, *unit));
        let workers = attempts.iter().map(|(_, one)| one.worker + 1).max()?;
        let mut busy_until = vec![0; workers];
        let mut bars = Vec::with_capacity(attempts.len());
        for (unit, attempt) in attempts {
            let busy_until = &mut busy_until[attempt.worker];
            let to_ms = attempt.ended_ms.unwrap_or(recording.duration_ms);
            let from_ms = attempt.sent_ms.max(*busy_until).min(to_ms);
            let counted_ms = attempt.counted_ms.unwrap_or(to_ms).clamp(from_ms, to_ms);
            let early_end_ms = attempt.early_ms.map(|early_ms| from_ms + early_ms);
            let paused_ms = early_end_ms.map_or(counted_ms, |end_ms| end_ms.min(counted_ms));
            let resumed_ms = attempt.resumed_ms.unwrap_or(counted_ms);
            *busy_until = to_ms.max(*busy_until);
            bars.push(TimelineBar {
                unit,
                worker: attempt.worker,
                from_ms,
                paused_ms,
                resumed_ms: resumed_ms.clamp(paused_ms, counted_ms),
                counted_ms,
                to_ms,
                outcome: match attempt.end.as_str() {
                    "committed" => AttemptOutcome::Committed,
                    "open" => AttemptOutcome::Open,
                    _ => AttemptOutcome::Undone,
                },
            });
        }
        let from_ms = bars.iter().map(|bar| bar.from_ms).min()?;
        let to_ms = bars.iter().map(|bar| bar.to_ms).max()?;
        Some(Self {
            bars,
            workers,
            from_ms,
            to_ms: to_ms.max(from_ms + 1),
        })
    }

    /// The place of a time, as a share of the whole.
    pub(crate) fn place(&self, ms: u64) -> f64 {
        let all_ms = self.to_ms - self.from_ms;
        let place_ms = ms.clamp(self.from_ms, self.to_ms) - self.from_ms;
        place_ms as f64 / all_ms as f64
    }

    /// Draws a bar into `columns`, which stand for the whole time.
    pub(crate) fn draw(&self, bar: &TimelineBar, columns: &mut [char]) {
        let width = columns.len();
        let column = |ms| (self.place(ms) * width as f64) as usize;
        let from = column(bar.from_ms).min(width.saturating_sub(1));
        let to = column(bar.to_ms).max(from + 1);
        let paused = column(bar.paused_ms).max(from + 1);
        // Late changes often take less time than one column stands for.
        let resumed = column(bar.resumed_ms).min(to - 1).max(paused);
        let late = resumed..column(bar.counted_ms).max(resumed + 1);
        for (place, drawn) in columns.iter_mut().enumerate().take(to).skip(from) {
            *drawn = match bar.outcome {
                AttemptOutcome::Undone => 'x',
                AttemptOutcome::Open => '?',
                AttemptOutcome::Committed if place < paused => '=',
                AttemptOutcome::Committed if bar.has_late_part() && late.contains(&place) => '#',
                AttemptOutcome::Committed => '-',
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::dag::tests::{idle, recorded};

    #[test]
    fn bars_of_a_worker_do_not_overlap() {
        let mut recording = recorded().recording;
        // Sent while the first was still there.
        recording.units[1].attempts[1].sent_ms = 102;
        let lanes = TimelineBars::of(&recording).unwrap();
        let times =
            |bar: &TimelineBar| (bar.unit, bar.worker, bar.from_ms, bar.counted_ms, bar.to_ms);
        let bars: Vec<_> = lanes.bars.iter().map(times).collect();
        assert_eq!(
            bars,
            [
                (1, 0, 100, 104, 110),
                (2, 1, 100, 103, 105),
                (2, 0, 110, 118, 120),
                (3, 1, 115, 140, 140),
            ]
        );
        assert_eq!((lanes.workers, lanes.from_ms, lanes.to_ms), (2, 100, 140));
        assert_eq!(TimelineBars::of(&idle().recording), None);
    }
}
