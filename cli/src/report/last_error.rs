//! Remembers the last warning or error in the log, for the status page.
//!
//! Row values and secrets are never logged at these levels, so the text is safe to show.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use serde::Serialize;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};
use walbraid_admin::text::time;
use walbraid_schemas::error::Reason;

static LAST: Mutex<Option<LoggedError>> = Mutex::new(None);

/// One warning or error.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct LoggedError {
    time: String,
    level: &'static str,
    #[serde(flatten)]
    reason: Reason,
}

/// The last warning or error of this process.
pub(crate) fn get() -> Option<LoggedError> {
    LAST.lock().unwrap_or_else(PoisonError::into_inner).clone()
}

/// The log layer that stores the entry.
pub(super) struct LastErrorLayer;

impl<S: Subscriber> Layer<S> for LastErrorLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        if level > Level::WARN {
            return;
        }
        let mut entry = LoggedError {
            time: time::rfc3339(SystemTime::now()),
            level: level.as_str(),
            ..LoggedError::default()
        };
        event.record(&mut entry);
        *LAST.lock().unwrap_or_else(PoisonError::into_inner) = Some(entry);
    }
}

impl Visit for LoggedError {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.reason.message = format!("{value:?}"),
            "detail" => self.reason.detail = Some(format!("{value:?}")),
            "hint" => self.reason.hint = Some(format!("{value:?}")),
            _ => {}
        }
    }
}
