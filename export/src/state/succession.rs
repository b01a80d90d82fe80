//! The records with which an export ends, and with which its successor begins.

use serde::{Deserialize, Serialize};
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::Inventory;

use super::{
    BASELINE_KEY, END_KEY, ExportState, PREDECESSOR_KEY, PROGRESS_KEY, RESET_KEY, ROUTE_PREFIX,
    STOP_KEY, StateRecord, encode,
};
use crate::config::ExportConfig;

/// The seal of an export that a cutover has ended.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct ExportEnd {
    /// The main topic of the stream in which the export continues.
    pub successor_topic: Option<String>,
}

/// The export whose state this one has taken over.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct ExportPredecessor {
    /// Its main topic.
    pub(crate) topic: String,
    /// The new server's position at the hand-over.
    pub(crate) start_lsn: Lsn,
    /// Whether it continued the topics of another program.
    pub(crate) has_other_writer: bool,
}

impl ExportState {
    /// Whether the export continues the topics of another program.
    pub(crate) fn has_other_writer(&self, config: &ExportConfig) -> bool {
        let predecessor = self.predecessor.as_ref();
        config.start_lsn.is_some() || predecessor.is_some_and(|one| one.has_other_writer)
    }

    /// The records that prepare a topic for a hand-over. They leave a seal in force.
    pub(crate) fn encode_baseline(inventory: &Inventory) -> Vec<StateRecord> {
        let mut state = Self::default();
        state.set_inventory(inventory.clone());
        let mut records = state.changed_records;
        records.push((BASELINE_KEY.to_owned(), Some(encode(&true))));
        records
    }

    /// The records that seal this state.
    pub(crate) fn encode_seal(&self, end: &ExportEnd) -> Vec<StateRecord> {
        let mut progress = self.progress.clone().unwrap_or_default();
        progress.seal();
        vec![
            (END_KEY.to_owned(), Some(encode(end))),
            (PROGRESS_KEY.to_owned(), Some(encode(&progress))),
        ]
    }

    /// The records that replace `stored` with this state, of which nothing is written yet.
    pub(crate) fn encode_successor(
        mut self,
        stored: &Self,
        predecessor: &ExportPredecessor,
    ) -> Vec<StateRecord> {
        let keys = [BASELINE_KEY, END_KEY, RESET_KEY, STOP_KEY].map(str::to_owned);
        let mut stale = Vec::from(keys);
        stale.extend(stored.requests.keys().cloned());
        for topic in stored.routes.keys() {
            stale.push(format!("{ROUTE_PREFIX}{topic}"));
        }
        let mut records: Vec<StateRecord> = stale.into_iter().map(|key| (key, None)).collect();
        records.push((PREDECESSOR_KEY.to_owned(), Some(encode(predecessor))));
        for (key, request) in &self.requests {
            records.push((key.clone(), Some(encode(request))));
        }
        self.changed_tables.extend(stored.tables.keys().cloned());
        records.extend(self.take_changes());
        records
    }
}
