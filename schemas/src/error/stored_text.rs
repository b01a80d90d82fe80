//! Reads the text that releases have stored: in a lane's row, a notice, or the error of a copy.
//!
//! This is the only code that reads our own phrases, so they must not change here.

use super::Remedy;

/// Precedes the DETAIL in a lane's row.
pub const BEFORE_DETAIL: &str = "\nDETAIL:  ";
/// Precedes the HINT in a lane's row.
pub const BEFORE_HINT: &str = "\nHINT:  ";

/// The message, the DETAIL and the HINT in a lane's row.
pub fn split_reason(text: &str) -> (&str, Option<&str>, Option<&str>) {
    let (rest, hint) = text.split_once(BEFORE_HINT).unzip();
    let text = rest.unwrap_or(text);
    let (message, detail) = text.split_once(BEFORE_DETAIL).unzip();
    (message.unwrap_or(text), detail, hint)
}

/// The remedy of a notice that is older than the header for it.
pub fn read_remedy(hint: Option<&str>) -> Remedy {
    match hint {
        Some(hint) if hint.contains("walbraid resync --all") => Remedy::RecreateStream,
        _ => Remedy::Other,
    }
}

/// Whether the error of a table copy, stored without a flag for this, ends its retries.
pub(crate) fn is_copy_stopped(text: &str) -> bool {
    text.ends_with("The copy is stopped until the producer is restarted.")
}

/// Removes the request for a restart from a hint of the released SQL functions in schema
/// `walbraid`. The consumer adds its own, because only it knows whether it retries.
pub fn remove_restart_clause(hint: &str) -> String {
    hint.replace(", restart the consumer,", ",")
        .replace(", and restart the consumer", "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RECREATE_STREAM;

    #[test]
    fn only_a_hint_to_resync_all_tables_recreates_the_stream() {
        for (hint, remedy) in [
            (Some(RECREATE_STREAM), Remedy::RecreateStream),
            (Some("Run \"walbraid resync t\"."), Remedy::Other),
            (None, Remedy::Other),
        ] {
            assert_eq!(read_remedy(hint), remedy, "{hint:?}");
        }
    }
}
