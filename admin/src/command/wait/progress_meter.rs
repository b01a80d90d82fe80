//! Turns the state of the copies and of their deferred statements into one percentage.
//!
//! Each table and each statement is one step. Work can appear, be estimated anew or start over, so
//! the percentage is not the share of finished steps: when that share falls, the percentage stays,
//! and the rest of the bar stands for the rest of the work. It never reaches 100.

use std::collections::BTreeSet;

use walbraid_consumer::table_sync::{Progress, State};
use walbraid_schemas::inventory::TableName;

use crate::servers::table_sync::copy_progress::{CopyProgress, describe};

/// The part of a table's step that is over once its rows are loaded.
const LOADED_SHARE: f64 = 0.9;
const PERCENT_MAX: u64 = 99;

#[derive(Default)]
pub(super) struct ProgressMeter {
    /// The tables that were seen unfinished.
    tables: BTreeSet<TableName>,
    /// The ids of the statements that were seen waiting.
    statements: BTreeSet<i32>,
    /// The share of finished steps at the last update.
    share: f64,
    /// The share of the bar that is filled. It never falls.
    filled: f64,
}

impl ProgressMeter {
    pub(super) fn has_seen_work(&self) -> bool {
        !self.tables.is_empty() || !self.statements.is_empty()
    }

    /// Returns the percentage and the text beside it. The counts come first, because a terminal
    /// cuts off the end.
    pub(super) fn update(&mut self, progress: &CopyProgress) -> (u64, String) {
        let unfinished = progress.unfinished();
        let waiting = progress.statements.iter().filter(|one| one.error.is_none());
        self.tables
            .extend(unfinished.iter().map(|one| one.table.clone()));
        self.statements.extend(waiting.map(|one| one.id));
        let left = progress.statements_left();
        let tables_left: f64 = unfinished.iter().map(|one| share_left(one)).sum();
        let steps = self.tables.len() + self.statements.len();
        let percent = match steps {
            0 => 0,
            _ => self.advance(1.0 - (tables_left + left as f64) / steps as f64),
        };
        let (tables, statements) = (progress.count_tables(), self.statements.len());
        let mut parts = Vec::new();
        if tables > 0 {
            parts.push(format!("{}/{tables} tables", tables - unfinished.len()));
        }
        if statements > 0 {
            parts.push(format!(
                "{}/{statements} indexes and constraints",
                statements - left
            ));
        }
        match unfinished.first() {
            Some(table) => parts.push(describe(table)),
            None if left == 0 => parts.push("applying changes".to_owned()),
            None => {}
        }
        (percent, parts.join(", "))
    }

    fn advance(&mut self, share: f64) -> u64 {
        // The last step leaves room for work that may still appear.
        let share = share.min(PERCENT_MAX as f64 / 100.0);
        if share > self.share {
            self.filled += (1.0 - self.filled) * (share - self.share) / (1.0 - self.share);
        }
        self.share = share;
        ((self.filled * 100.0).round() as u64).min(PERCENT_MAX)
    }
}

fn share_left(table: &Progress) -> f64 {
    let loaded = match (table.state, table.rows_total) {
        (State::Copying, Some(total @ 1..)) => table.rows as f64 / total as f64,
        (State::Pending | State::Copying, _) => 0.0,
        _ => 1.0,
    };
    1.0 - LOADED_SHARE * loaded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentage_never_falls_and_keeps_moving_after_new_work_appears() {
        let check = |shares: &[f64], expected: &[u64]| {
            let mut meter = ProgressMeter::default();
            let shown = Vec::from_iter(shares.iter().map(|share| meter.advance(*share)));
            assert_eq!(shown, expected);
        };
        check(&[0.0, 0.25, 0.5, 1.0], &[0, 25, 50, 99]);
        check(&[0.6, 0.2, 0.6, 0.8], &[60, 60, 80, 90]);
        check(&[1.0, 0.0, 0.5], &[99, 99, 99]);
    }
}
