//! Turns errors into warnings.

use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

/// A warning in the words of an error.
pub(crate) fn warn_of(subject: &str, stop: Stop) -> Finding {
    let finding = Finding::warning(subject, stop.message, stop.hint.unwrap_or_default());
    match stop.detail {
        Some(detail) => finding.detail(detail),
        None => finding,
    }
}

/// A check that could not run. Another finding usually reports the cause as an error.
pub(crate) fn unchecked(subject: &str, cause: &Stop) -> Finding {
    Finding::warning(subject, format!("not checked: {}", cause.message), "")
}
