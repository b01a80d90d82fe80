//! The log on standard error, as text or as JSON, and the one message a failed command ends with.
//!
//! `WALBRAID_LOG` filters it as `RUST_LOG` does elsewhere (`debug`,
//! `walbraid_consumer=debug,info`).

use std::fmt;
use std::io::{self, IsTerminal, Write};

use tracing::field::{Field, Visit};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::{RecordFields, VisitOutput};
use tracing_subscriber::fmt::format::{DefaultVisitor, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use walbraid_admin::config::ConfigViolations;
use walbraid_admin::text::{printable, printable_lines};
use walbraid_schemas::{Stop, StopKind};

use super::hint::qualify_commands;
use super::last_error::LastErrorLayer;
use super::repeats::RepeatFilter;
use crate::args::LogFormat;

/// The log target that is off unless `WALBRAID_LOG` names it.
///
/// What Kafka's clients say comes through their contexts. The wrapper's own lines are of clients
/// that are being dropped, which is nothing to look at.
const SILENCED: &str = "rdkafka::consumer::base_consumer=off";

const ERASE_LINE: &[u8] = b"\r\x1b[2K";

/// Starts logging. Called once.
pub(crate) fn start(format: LogFormat) {
    let asked = std::env::var("WALBRAID_LOG").unwrap_or_default();
    let level = if asked.is_empty() { "info" } else { &asked };
    let filter = EnvFilter::try_new(format!("{SILENCED},{level}"))
        .unwrap_or_else(|_| EnvFilter::new(format!("{SILENCED},info")));
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        // Where a line cannot be written, nor can it be said that it cannot: that would be a panic.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    let count_repeats = || asked.is_empty().then(RepeatFilter::start).flatten();
    match format {
        LogFormat::Text if io::stderr().is_terminal() => builder
            .with_writer(|| SharedTerminal)
            .fmt_fields(EscapedFields)
            .finish()
            .with(LastErrorLayer)
            .with(count_repeats())
            .init(),
        LogFormat::Text => builder
            .fmt_fields(EscapedFields)
            .finish()
            .with(LastErrorLayer)
            .with(count_repeats())
            .init(),
        LogFormat::Json => builder
            .with_writer(|| JsonStderr)
            .json()
            .flatten_event(true)
            .finish()
            .with(LastErrorLayer)
            .init(),
    }
}

/// A terminal on which another process may show a progress bar. Each write is one log line, which
/// takes the bar's place. The bar is then drawn again below it.
struct SharedTerminal;

impl Write for SharedTerminal {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(&[ERASE_LINE, bytes].concat())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Standard error without control characters other than line breaks. Each write must be whole text.
pub(super) struct EscapedStderr;

impl Write for EscapedStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = printable_lines(&String::from_utf8_lossy(bytes));
        io::stderr()
            .write_all(text.as_bytes())
            .map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// [`EscapedStderr`] for the JSON log, whose formatter offers no access to the `hint` field.
struct JsonStderr;

impl Write for JsonStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(bytes);
        let rendered = replace_hint(&line, qualify_commands);
        EscapedStderr.write_all(rendered.as_deref().unwrap_or(&line).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        EscapedStderr.flush()
    }
}

/// The JSON object with its hint rendered. `None` if it has no hint.
fn replace_hint(object: &str, render: impl Fn(&str) -> String) -> Option<String> {
    let (before, rest) = object.split_once("\"hint\":")?;
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<String>();
    let hint = serde_json::json!(render(&values.next()?.ok()?));
    let after = &rest[values.byte_offset()..];
    Some(format!("{before}\"hint\":{hint}{after}"))
}

/// Escapes the values in a line of the text log, but not the colors around them.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visitor = EscapingVisitor(DefaultVisitor::new(writer, true));
        fields.record(&mut visitor);
        visitor.0.finish()
    }
}

struct EscapingVisitor<'w>(DefaultVisitor<'w>);

impl Visit for EscapingVisitor<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let mut text = format!("{value:?}");
        if field.name() == "hint" {
            text = qualify_commands(&text);
        }
        let text = printable(&text);
        self.0.record_debug(field, &format_args!("{text}"));
    }
}

/// Says why a command failed: in PostgreSQL's form, or as one JSON object like every other.
pub(crate) fn stop(format: LogFormat, stop: &Stop) {
    match format {
        LogFormat::Text => {
            let mut stop = stop.clone();
            stop.message = printable(&stop.message);
            stop.hint = stop.hint.as_deref().map(qualify_commands);
            let _ = EscapedStderr.write_all(format!("{stop}\n").as_bytes());
        }
        LogFormat::Json => tracing::error!(
            event = "command_failed",
            stop = stop.kind.name(),
            exit_code = stop.exit_code(),
            detail = stop.detail,
            hint = stop.hint,
            "{}",
            stop.message,
        ),
    }
}

/// Says what is wrong with a configuration: as lines, or as one JSON object for each thing.
pub(crate) fn invalid(format: LogFormat, invalid: &ConfigViolations) {
    match format {
        LogFormat::Text => {
            let _ = EscapedStderr.write_all(format!("{invalid}\n").as_bytes());
        }
        LogFormat::Json => {
            let exit_code = StopKind::Usage.exit_code();
            let stop = StopKind::Usage.name();
            for violation in invalid.violations() {
                tracing::error!(
                    event = "configuration_invalid",
                    stop,
                    exit_code,
                    file = invalid.file(),
                    "{violation}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_hint_of_a_json_line_is_rendered() {
        for (line, expected) in [
            (
                r#"{"a":"\"hint\":\"x\"","hint":"\"x\"","b":"x"}"#,
                Some(r#"{"a":"\"hint\":\"x\"","hint":"\"X\"","b":"x"}"#),
            ),
            (r#"{"hint":null}"#, None),
            (r#"{"message":"x"}"#, None),
        ] {
            assert_eq!(replace_hint(line, str::to_uppercase).as_deref(), expected);
        }
    }
}
