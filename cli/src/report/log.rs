//! The log on standard error, as text or as JSON, and the one message a failed command ends with.
//!
//! `WALBRAID_LOG` filters it as `RUST_LOG` does elsewhere (`debug`,
//! `walbraid_consumer=debug,info`).

use std::io::{self, IsTerminal, Write};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use walbraid_schemas::{Stop, StopKind};

use super::last_error::LastErrorLayer;
use crate::args::LogFormat;
use crate::config::ConfigViolations;

/// The log target that is off unless `WALBRAID_LOG` names it.
///
/// What Kafka's clients say comes through their contexts. The wrapper's own lines are of clients
/// that are being dropped, which is nothing to look at.
const SILENCED: &str = "rdkafka::consumer::base_consumer=off";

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
    match format {
        LogFormat::Text => builder.finish().with(LastErrorLayer).init(),
        LogFormat::Json => builder
            .json()
            .flatten_event(true)
            .finish()
            .with(LastErrorLayer)
            .init(),
    }
}

/// Says why a command failed: in PostgreSQL's form, or as one JSON object like every other.
pub(crate) fn stop(format: LogFormat, stop: &Stop) {
    match format {
        LogFormat::Text => {
            let _ = writeln!(io::stderr().lock(), "{stop}");
        }
        LogFormat::Json => tracing::error!(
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
            let _ = writeln!(io::stderr().lock(), "{invalid}");
        }
        LogFormat::Json => {
            let exit_code = StopKind::Usage.exit_code();
            let stop = StopKind::Usage.name();
            for violation in invalid.violations() {
                tracing::error!(stop, exit_code, file = invalid.file(), "{violation}");
            }
        }
    }
}
