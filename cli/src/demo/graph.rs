//! The dependency graph of a recorded backlog: which units overlapped, and a piece of it as text.
//!
//! Two units overlap if different workers had them open at the same time. Only the attempts that
//! committed count. Their times are those of `walbraid dag`.

use std::collections::BTreeSet;
use std::fmt::Write;

use walbraid_schemas::Lsn;
use walbraid_subscriber::diagnostics::recording::{Recording, Unit};

use super::shop::SCHEMA;
use crate::command::dag::timeline::{AttemptOutcome, TimelineBar, TimelineBars};

const PIECE_UNITS: usize = 12;
const TIME_COLUMNS: usize = 36;
const NAMED_EDGES_MAX: usize = 3;

/// A unit, and the attempt that committed it.
struct AppliedUnit<'a> {
    unit: &'a Unit,
    bar: TimelineBar,
}

impl AppliedUnit<'_> {
    fn overlaps(&self, other: &Self) -> bool {
        let start_ms = self.bar.from_ms.max(other.bar.from_ms);
        self.bar.worker != other.bar.worker && start_ms < self.bar.to_ms.min(other.bar.to_ms)
    }

    /// Its edges to the units from number `first` on, the newest first, such as `7 till`.
    fn list_edges(&self, first: usize) -> Vec<String> {
        let mut edges = Vec::from_iter(&self.unit.edges);
        edges.sort_by_key(|edge| std::cmp::Reverse(edge.unit));
        let prefix = format!("{SCHEMA}.");
        let described = edges.into_iter().filter_map(|edge| {
            let number = edge.unit.filter(|number| *number >= first)?;
            let key = edge.key.as_deref().unwrap_or("order");
            let table = key.trim_start_matches(&prefix).split(' ').next()?;
            Some(format!("{number} {table}"))
        });
        described.collect()
    }
}

/// The committed units of a backlog, in commit order.
#[derive(Default)]
pub(super) struct BacklogGraph<'a> {
    units: Vec<AppliedUnit<'a>>,
}

impl<'a> BacklogGraph<'a> {
    /// The recorded units whose transactions committed on the publisher before `end_lsn`.
    pub(super) fn of(recording: &'a Recording, end_lsn: Lsn) -> Self {
        let bars = TimelineBars::of(recording).map_or_else(Vec::new, |timeline| timeline.bars);
        let is_backlog =
            |unit: &&Unit| unit.transactions.iter().all(|one| one.commit_lsn < end_lsn);
        let units = recording
            .units
            .iter()
            .filter(is_backlog)
            .filter_map(|unit| {
                let mut attempts = bars.iter().filter(|bar| bar.unit == unit.unit);
                let bar = attempts.find(|bar| bar.outcome == AttemptOutcome::Committed)?;
                let bar = bar.clone();
                Some(AppliedUnit { unit, bar })
            });
        Self {
            units: units.collect(),
        }
    }

    pub(super) fn count_units(&self) -> usize {
        self.units.len()
    }

    pub(super) fn count_workers(&self) -> usize {
        BTreeSet::from_iter(self.units.iter().map(|one| one.bar.worker)).len()
    }

    /// How many units overlapped with another.
    pub(super) fn count_overlapping(&self) -> usize {
        count_overlapping(&self.units)
    }

    /// Draws the consecutive units that have an edge and overlap the most.
    pub(super) fn draw_piece(&self) -> String {
        let rank = |piece: &&[AppliedUnit<'_>]| {
            let first = piece[0].unit.unit;
            let has_edge = piece.iter().any(|one| !one.list_edges(first).is_empty());
            let overlapping = count_overlapping(piece);
            (overlapping > 0, has_edge, overlapping)
        };
        let pieces = self.units.windows(self.units.len().clamp(1, PIECE_UNITS));
        pieces.max_by_key(rank).map(draw_units).unwrap_or_default()
    }
}

fn count_overlapping(units: &[AppliedUnit<'_>]) -> usize {
    let has_overlap = |one: &&AppliedUnit<'_>| units.iter().any(|other| one.overlaps(other));
    units.iter().filter(has_overlap).count()
}

fn draw_units(piece: &[AppliedUnit<'_>]) -> String {
    let first = piece.first().map_or(0, |one| one.unit.unit);
    let from_ms = piece.iter().map(|one| one.bar.from_ms).min().unwrap_or(0);
    let to_ms = piece.iter().map(|one| one.bar.to_ms).max().unwrap_or(0);
    let length_ms = to_ms.saturating_sub(from_ms).max(1);
    let timeline = TimelineBars {
        bars: Vec::new(),
        workers: 0,
        from_ms,
        to_ms: from_ms + length_ms,
    };
    let mut text = format!(
        "A piece of the backlog's dependency graph (= statements, # late changes, - waits):\n  \
         unit  changes  late  worker  0 ms{:>width$}  depends on (unit, table)",
        format!("{length_ms} ms"),
        width = TIME_COLUMNS - 2,
    );
    for applied in piece {
        let mut columns = [' '; TIME_COLUMNS];
        timeline.draw(&applied.bar, &mut columns);
        let mut edges = applied.list_edges(first);
        if edges.len() > NAMED_EDGES_MAX {
            let more = edges.split_off(NAMED_EDGES_MAX - 1).len();
            edges.push(format!("{more} more"));
        }
        let row = format!(
            "{:>6}{:>9}{:>6}{:>8}  |{}|  {}",
            applied.unit.unit,
            applied.unit.changes,
            applied.unit.late_changes,
            applied.bar.worker,
            String::from_iter(columns),
            edges.join(", ")
        );
        let _ = write!(text, "\n{}", row.trim_end());
    }
    text
}

#[cfg(test)]
pub(super) mod tests {
    use walbraid_subscriber::diagnostics::recording::{Attempt, Edge, Transaction};

    use super::*;

    /// Units that start 10 ms apart, on each worker in turn. Unit N commits at LSN N.
    pub(in crate::demo) fn record_units(count: usize, workers: usize, length_ms: u64) -> Recording {
        let record_unit = |number: usize| {
            let sent_ms = 10 * number as u64;
            Unit {
                unit: number,
                transactions: vec![Transaction {
                    xid: 1,
                    commit_lsn: Lsn(number as u64),
                }],
                tables: Vec::new(),
                changes: 2,
                late_changes: 0,
                late_keys: Vec::new(),
                dependence: "NO_CONFLICT".to_owned(),
                edges: Vec::new(),
                edges_left_out: 0,
                formed_ms: 0,
                attempts: vec![Attempt {
                    worker: (number - 1) % workers,
                    sent_ms,
                    early_ms: None,
                    resumed_ms: None,
                    counted_ms: Some(sent_ms + 9),
                    turn_ms: None,
                    ended_ms: Some(sent_ms + length_ms),
                    end: "committed".to_owned(),
                    cause: None,
                }],
                split: false,
            }
        };
        Recording {
            duration_ms: 10_000,
            units: (1..=count).map(record_unit).collect(),
        }
    }

    #[test]
    fn a_piece_shows_workers_times_and_the_edges_within_it() {
        let mut recording = record_units(4, 2, 16);
        let key = Some("walbraid_demo.till (till_pkey)".to_owned());
        for unit in [None, Some(1)] {
            let key = key.clone();
            recording.units[2].edges.push(Edge { unit, key });
        }
        recording.units[2].late_changes = 1;
        recording.units[2].attempts[0].early_ms = Some(5);
        recording.units[2].attempts[0].resumed_ms = Some(37);
        let expected = "\
A piece of the backlog's dependency graph (= statements, # late changes, - waits):
  unit  changes  late  worker  0 ms                             36 ms  depends on (unit, table)
     1        2     0       0  |=========-------                    |
     2        2     0       1  |          =========-------          |
     3        2     1       0  |                    =====--##-------|  1 till";
        assert_eq!(BacklogGraph::of(&recording, Lsn(4)).draw_piece(), expected);
    }

    #[test]
    fn the_piece_is_taken_where_units_overlap() {
        let mut recording = record_units(60, 4, 10);
        recording.units[29].attempts[0].ended_ms = Some(315);
        let graph = BacklogGraph::of(&recording, Lsn(100));
        assert_eq!(graph.count_overlapping(), 2);
        let piece = graph.draw_piece();
        assert_eq!(piece.lines().count(), 2 + PIECE_UNITS, "{piece}");
        assert!(piece.contains("\n    30 "), "{piece}");
        assert!(piece.contains("\n    31 "), "{piece}");
    }
}
