//! The record of why the exporter is not working.

use serde::{Deserialize, Serialize};
use walbraid_schemas::{Lsn, Stop};

/// Why the exporter is not working.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ExportStop {
    /// The error's name in `docs/reference/errors.md`.
    pub kind: String,
    /// The error's primary message.
    pub message: String,
    /// Its DETAIL.
    pub detail: Option<String>,
    /// Its HINT.
    pub hint: Option<String>,
    /// Whether the error is temporary, and the exporter keeps trying.
    pub is_retrying: bool,
    /// Whether a person must act, and the exporter tries again until then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_waiting: bool,
    /// The transaction at which the exporter waits. The stop ends when the export passes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_lsn: Option<Lsn>,
}

impl ExportStop {
    pub(crate) fn new(stop: &Stop, is_retrying: bool) -> Self {
        Self {
            kind: stop.kind.name().to_owned(),
            message: stop.message.clone(),
            detail: stop.detail.clone(),
            hint: stop.hint.clone(),
            is_retrying,
            is_waiting: false,
            commit_lsn: None,
        }
    }
}
