//! Keeps the lines that are logged for each table, index or lane from flooding the output.
//!
//! The first line of each kind is shown. Those that soon follow it are counted, and one line later
//! gives the counts. Warnings and errors are always shown. A file loses only the lines of many
//! table copies.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, IsTerminal};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The events that are counted, each with the words after its count.
const COUNTED_EVENTS: [(&str, &str); 11] = [
    ("table_read_started", "snapshots taken"),
    ("table_copy_started", "copies started"),
    ("table_ready", "tables ready"),
    ("index_build_started", "index builds started"),
    ("index_built", "indexes built"),
    ("table_in_sync", "marks cleared"),
    ("table_skipped", "tables skipped"),
    ("ddl_applied", "migrations applied"),
    ("tables_reloaded", "reloads of table definitions"),
    ("lane_assigned", "lanes assigned"),
    ("lane_taken", "lanes taken"),
];

/// A file omits only this many kinds from the start of that list, which are those of copies.
const COPY_KINDS: usize = 6;
/// A file gets this many repeats of each.
const FILE_REPEATS_MAX: usize = 2;

/// A line is shown if none of its kind was logged for this long. It is also the longest time until
/// a count is shown.
const REPEAT_WINDOW: Duration = Duration::from_secs(60);
/// The counts are shown earlier if they have not changed for this long.
const QUIET_TIME: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(1);

/// Each map is by the place in [`COUNTED_EVENTS`].
#[derive(Default)]
struct RepeatCounts {
    is_file: bool,
    repeats: BTreeMap<usize, usize>,
    last_logged: BTreeMap<usize, Instant>,
    omitted: BTreeMap<usize, usize>,
    /// When the first and the last of those lines were omitted.
    period: Option<(Instant, Instant)>,
}

impl RepeatCounts {
    /// Returns whether the line is shown.
    fn admit(&mut self, kind: usize, now: Instant) -> bool {
        let last = self.last_logged.insert(kind, now);
        let is_repeat = last.is_some_and(|last| now.duration_since(last) < REPEAT_WINDOW);
        let repeats = self.repeats.entry(kind).or_default();
        *repeats = if is_repeat { *repeats + 1 } else { 0 };
        if self.is_file && (kind >= COPY_KINDS || *repeats <= FILE_REPEATS_MAX) {
            return true;
        }
        if is_repeat {
            *self.omitted.entry(kind).or_default() += 1;
            self.period = Some((self.period.map_or(now, |(first, _)| first), now));
        }
        !is_repeat
    }

    /// The counts, if they are due.
    fn take_summary(&mut self, now: Instant) -> Option<String> {
        self.period.take_if(|(first, last)| {
            now.duration_since(*first) >= REPEAT_WINDOW || now.duration_since(*last) >= QUIET_TIME
        })?;
        let describe =
            |(kind, count): (usize, usize)| format!("{}: {count}", COUNTED_EVENTS[kind].1);
        let counts = std::mem::take(&mut self.omitted).into_iter().map(describe);
        Some(Vec::from_iter(counts).join(", "))
    }
}

/// The layer that omits the repeated lines.
#[derive(Clone, Default)]
pub(super) struct RepeatFilter(Arc<Mutex<RepeatCounts>>);

impl RepeatFilter {
    /// Starts the thread that logs the counts. Without it, there is no filter.
    pub(super) fn start() -> Option<Self> {
        let filter = Self::default();
        filter.lock_counts().is_file = !io::stderr().is_terminal();
        let shared = filter.clone();
        let thread = std::thread::Builder::new().name("log summary".to_owned());
        thread.spawn(move || shared.log_counts()).ok()?;
        Some(filter)
    }

    fn log_counts(&self) {
        loop {
            std::thread::sleep(POLL);
            let summary = self.lock_counts().take_summary(Instant::now());
            if let Some(counts) = summary {
                tracing::info!(
                    event = "lines_summarized",
                    "lines left out, which WALBRAID_LOG=info shows: {counts}"
                );
            }
        }
    }

    fn lock_counts(&self) -> MutexGuard<'_, RepeatCounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let mut kind = CountedKind(None);
        if *event.metadata().level() == Level::INFO {
            event.record(&mut kind);
        }
        (kind.0).is_none_or(|kind| self.lock_counts().admit(kind, Instant::now()))
    }
}

/// Finds the place of a line's event in [`COUNTED_EVENTS`].
struct CountedKind(Option<usize>);

impl Visit for CountedKind {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "event" {
            self.0 = COUNTED_EVENTS.iter().position(|(name, _)| *name == value);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_a_kind_is_shown_and_its_repeats_are_counted() {
        let (mut counts, start) = (RepeatCounts::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let lines = [(1, 0), (1, 1), (2, 1), (1, 2), (2, 2)];
        let shown = lines.map(|(kind, seconds)| counts.admit(kind, at(seconds)));
        assert_eq!(shown, [true, false, true, false, false]);
        assert_eq!(counts.take_summary(at(3)), None);
        let summary = counts.take_summary(at(12)).unwrap();
        assert_eq!(summary, "copies started: 2, tables ready: 1");
        assert_eq!(counts.take_summary(at(13)), None);

        assert!((20..=80).all(|seconds| !counts.admit(1, at(seconds))));
        assert_eq!(counts.take_summary(at(80)).unwrap(), "copies started: 61");
        assert!(counts.admit(1, at(140)));
    }

    #[test]
    fn a_file_omits_only_the_lines_of_many_copies() {
        for (kind, expected) in [(0, 3), (COPY_KINDS - 1, 3), (COPY_KINDS, 10)] {
            let mut counts = RepeatCounts {
                is_file: true,
                ..RepeatCounts::default()
            };
            let shown = (0..10).filter(|_| counts.admit(kind, Instant::now()));
            assert_eq!(shown.count(), expected, "{}", COUNTED_EVENTS[kind].0);
        }
    }
}
