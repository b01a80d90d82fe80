//! Users' requests to the exporter. `listing::follow_requests` carries them out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use walbraid_schemas::inventory::TableName;

use super::AcceptedSubject;

/// A user's request to the exporter.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ExportRequest {
    /// Deletes the table's stale keys and exports its rows again, which repairs its mark.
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
    AcceptSchema {
        /// The table.
        table: TableName,
        /// Its subjects, by name.
        subjects: BTreeMap<String, AcceptedSubject>,
    },
    /// Records a loss that the exporter cannot notice by itself.
    Mark {
        /// The table, or `None` for logical messages.
        table: Option<TableName>,
        /// The text of the mark.
        reason: String,
    },
}
