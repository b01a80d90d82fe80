//! What a test looks for in the output of a process.
//!
//! A log line is matched by its `event` field, which stays the same if the message is reworded.
//! Plain text is for standard output, for a server's own words and for values that must not appear.

/// Matches the lines that have an event, contain a text, or both.
#[derive(Clone, Debug)]
pub struct LogPattern {
    event: Option<&'static str>,
    text: String,
}

/// Matches the log lines of an event. A style test checks that the product has it.
pub fn event(name: &'static str) -> LogPattern {
    LogPattern {
        event: Some(name),
        text: String::new(),
    }
}

impl LogPattern {
    /// Matches only the lines that also contain `text`, such as a table name or a number.
    pub fn with(self, text: &str) -> Self {
        Self {
            text: text.to_owned(),
            ..self
        }
    }

    /// Whether a line of a text or JSON log matches.
    pub fn matches(&self, line: &str) -> bool {
        let has_event = |name| read_field(line, "event") == Some(name);
        self.event.is_none_or(has_event) && line.contains(&self.text)
    }
}

impl<T: AsRef<str> + ?Sized> From<&T> for LogPattern {
    fn from(text: &T) -> Self {
        Self {
            event: None,
            text: text.as_ref().to_owned(),
        }
    }
}

/// The value of a string field in a line of a text or JSON log. It must have no escapes.
pub(crate) fn read_field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let start = if line.starts_with('{') {
        format!("\"{name}\":\"")
    } else {
        format!(" {name}=\"")
    };
    let (_, rest) = line.rsplit_once(&start)?;
    Some(rest.split_once('"')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_needs_the_whole_event_and_the_text() {
        for line in [
            r#"2026  INFO w: table public.t is copied event="table_ready" lane=0"#,
            r#"{"level":"INFO","message":"table public.t is copied","event":"table_ready"}"#,
        ] {
            assert!(event("table_ready").matches(line));
            assert!(event("table_ready").with("public.t").matches(line));
            assert!(LogPattern::from("is copied").matches(line));
            assert!(!event("table_ready").with("public.u").matches(line));
            assert!(!event("table").matches(line));
        }
        assert!(!event("table_ready").matches("2026  INFO w: table_ready"));
    }
}
