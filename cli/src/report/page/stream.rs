//! What the status page shows of a whole stream, between `status --listen` and the listener.
//!
//! Invariants: a view has a bounded number of rows, and one that is older than its limit is never
//! served as healthy.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Notify;
use walbraid_admin::command::status::health::StreamHealth;
use walbraid_schemas::error::Reason;

/// The number of rows, and of notes, in one panel.
const ROWS_MAX: usize = 200;

/// The state of a stream, as text for the page.
#[derive(Default, Serialize)]
pub(crate) struct StreamView {
    pub(crate) health: StreamHealth,
    pub(crate) reason: Option<String>,
    /// The figures beside the verdict, each with its label.
    pub(crate) facts: Vec<(String, String)>,
    pub(crate) problems: Vec<PageProblem>,
    /// By the id of their element. The page hides the others.
    pub(crate) panels: BTreeMap<&'static str, PagePanel>,
}

impl StreamView {
    /// Adds a fact if it has a value. Its label gets a capital.
    pub(crate) fn add_fact(&mut self, label: &str, value: Option<String>) {
        let mut rest = label.chars();
        let label = String::from_iter(rest.next().map(|one| one.to_ascii_uppercase()));
        let fact = value.map(|value| (label + rest.as_str(), value));
        self.facts.extend(fact);
    }
}

/// A problem, with its error if it has one.
#[derive(Serialize)]
pub(crate) struct PageProblem {
    pub(crate) title: String,
    #[serde(flatten)]
    pub(crate) reason: Reason,
}

/// One section of the page: notes, a table and a hint.
#[derive(Default, Serialize)]
pub(crate) struct PagePanel {
    notes: Vec<String>,
    headings: Vec<&'static str>,
    rows: Vec<Vec<String>>,
    /// The rows that were left out.
    more: usize,
    hint: Option<String>,
}

impl PagePanel {
    pub(crate) fn with_note(note: impl Into<String>) -> Self {
        Self::with_notes([note.into()])
    }

    pub(crate) fn with_notes(notes: impl IntoIterator<Item = String>) -> Self {
        Self {
            notes: notes.into_iter().take(ROWS_MAX).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn table<const N: usize>(
        mut self,
        headings: [&'static str; N],
        mut rows: impl Iterator<Item = [String; N]>,
    ) -> Self {
        self.headings = headings.into();
        self.rows = rows.by_ref().take(ROWS_MAX).map(Vec::from).collect();
        self.more = rows.count();
        self
    }

    pub(crate) fn hint(mut self, hint: &str) -> Self {
        self.hint = Some(crate::report::hint::qualify_commands(hint));
        self
    }
}

/// The newest view and schema comparison, each with the time of its arrival.
pub(crate) struct StreamBoard {
    stale_after: Duration,
    state: Mutex<Option<(Instant, StreamView)>>,
    schemas: Mutex<Option<(Instant, PagePanel)>>,
    visits: Notify,
}

impl StreamBoard {
    pub(crate) fn new(stale_after: Duration) -> Self {
        Self {
            stale_after,
            state: Mutex::default(),
            schemas: Mutex::default(),
            visits: Notify::new(),
        }
    }

    pub(crate) fn publish_state(&self, view: StreamView) {
        *self.state.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), view));
    }

    pub(crate) fn publish_schemas(&self, panel: PagePanel) {
        let mut schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        *schemas = Some((Instant::now(), panel));
    }

    pub(super) fn has_state(&self) -> bool {
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.is_some()
    }

    /// Returns at once if the page was visited since the previous return.
    pub(crate) async fn wait_for_visit(&self) {
        self.visits.notified().await;
    }

    /// What a visitor gets.
    pub(super) fn visit(&self) -> Value {
        self.visits.notify_one();
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let mut value = match &*state {
            Some((_, view)) => json!(view),
            None => json!(StreamView {
                reason: Some("the servers are being queried".to_owned()),
                ..StreamView::default()
            }),
        };
        let age = state.as_ref().map(|(since, _)| since.elapsed());
        let stale_for = age.filter(|age| *age >= self.stale_after);
        if let Some(seconds) = stale_for.map(|age| age.as_secs()) {
            value["health"] = json!(StreamHealth::Unknown);
            value["reason"] = json!(format!("the values below are stale, from {seconds} s ago"));
        }
        value["is_stale"] = json!(stale_for.is_some());
        value["age_s"] = json!(age.map(|age| age.as_secs()));
        let schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        value["schemas"] = json!(schemas.as_ref().map(|(_, panel)| panel));
        value["schemas_age_s"] = json!(schemas.as_ref().map(|(at, _)| at.elapsed().as_secs()));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_view_that_is_missing_or_stale_is_not_healthy() {
        let check = |stale_after, health: &str| {
            let board = StreamBoard::new(stale_after);
            assert_eq!(board.visit()["health"], "unknown");
            board.publish_state(StreamView {
                health: StreamHealth::Healthy,
                ..StreamView::default()
            });
            assert_eq!(board.visit()["health"], health);
            assert_eq!(board.visit()["is_stale"], health == "unknown");
        };
        check(Duration::MAX, "healthy");
        check(Duration::ZERO, "unknown");
    }

    #[test]
    fn a_panel_counts_the_rows_that_it_leaves_out() {
        let rows = (0..ROWS_MAX + 3).map(|number| [number.to_string()]);
        let panel = PagePanel::default().table(["Number"], rows);
        assert_eq!((panel.rows.len(), panel.more), (ROWS_MAX, 3));
    }
}
