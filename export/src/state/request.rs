//! Users' requests to the exporter, and their effect on the state.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walbraid_schemas::inventory::TableName;

use super::{AcceptedSubject, ExportState, TableListing};
use crate::listing::{mark_messages, mark_table, reset_state};

/// A user's request to the exporter.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ExportRequest {
    /// Exports the table's rows again, and clears its mark.
    Again {
        /// The table.
        table: TableName,
    },
    /// Clears the table's mark.
    ClearMark {
        /// The table.
        table: TableName,
    },
    /// Discards the position and starts like a new export.
    Reset,
    /// Lets the table's next schema pass, whether or not it is compatible.
    #[doc(hidden)]
    AcceptSchema {
        /// The table.
        table: TableName,
        /// Its subjects, by name.
        subjects: BTreeMap<String, AcceptedSubject>,
    },
    /// Records a loss that the exporter cannot notice by itself.
    #[doc(hidden)]
    Mark {
        /// The table, or `None` for logical messages.
        table: Option<TableName>,
        /// The text of the mark.
        reason: String,
    },
}

/// Carries out the requests. After a reset, the state has no progress.
pub(crate) fn follow_requests(state: &mut ExportState) {
    for request in state.take_requests() {
        let is_current = |table| {
            let entry = state.tables().get(table);
            entry.is_some_and(|entry| entry.listing != TableListing::Gone)
        };
        match &request {
            ExportRequest::Again { table } if is_current(table) => {
                let entry = state.change_table(table);
                entry.request_rows();
                // The hint of a mark has readers empty the table before this request.
                let is_repair = entry.mark.take().is_some();
                let repair = entry.copy.as_ref().filter(|_| is_repair);
                entry.schemas.repair_request = repair.map(|copy| copy.request.clone());
            }
            ExportRequest::ClearMark { table } if state.tables().contains_key(table) => {
                state.change_table(table).mark = None;
            }
            ExportRequest::Again { .. } | ExportRequest::ClearMark { .. } => {}
            ExportRequest::AcceptSchema { table, subjects } => {
                state
                    .change_table(table)
                    .schemas
                    .accepted
                    .clone_from(subjects);
            }
            ExportRequest::Mark { table, reason } => match table {
                Some(table) => mark_table(state, table, reason),
                None => mark_messages(state, reason),
            },
            ExportRequest::Reset => reset_state(state),
        }
    }
}
