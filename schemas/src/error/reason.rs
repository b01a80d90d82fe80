//! A message with its DETAIL and HINT, for whatever reports a problem without being a [`Stop`].
//!
//! Owns the text that a lane's row stores: the message, then DETAIL and HINT each on a line of its
//! own, as PostgreSQL shows an error. A text without such lines is all message.

use serde::Serialize;

use super::Stop;
use super::stored_text::{BEFORE_DETAIL, BEFORE_HINT, split_reason};

/// Why something is as it is. The fields' names are stable in JSON.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Reason {
    /// What happened.
    pub message: String,
    /// More about it, in sentences.
    pub detail: Option<String>,
    /// What to do, in sentences.
    pub hint: Option<String>,
}

impl Reason {
    /// A message alone.
    pub fn of(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            ..Self::default()
        }
    }

    /// Reads a row's text.
    pub fn parse(text: &str) -> Self {
        let (message, detail, hint) = split_reason(text);
        Self {
            message: message.to_owned(),
            detail: detail.map(str::to_owned),
            hint: hint.map(str::to_owned),
        }
    }

    /// A row's text.
    pub fn text(&self) -> String {
        let mut text = self.message.clone();
        for (before, part) in [(BEFORE_DETAIL, &self.detail), (BEFORE_HINT, &self.hint)] {
            if let Some(part) = part {
                text.push_str(before);
                text.push_str(part);
            }
        }
        text
    }
}

impl From<&Stop> for Reason {
    fn from(stop: &Stop) -> Self {
        Self {
            message: stop.message.clone(),
            detail: stop.detail.clone(),
            hint: stop.hint.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        for detail in [None, Some("It was so.\nAnd so.".to_owned())] {
            for hint in [None, Some("Mend it.".to_owned())] {
                let reason = Reason {
                    message: "a table is missing".to_owned(),
                    detail: detail.clone(),
                    hint,
                };
                assert_eq!(Reason::parse(&reason.text()), reason);
            }
        }
    }

    #[test]
    fn a_text_without_lines_is_a_message() {
        let text = "a table is missing. It was so.";
        assert_eq!(Reason::parse(text), Reason::of(text));
    }
}
