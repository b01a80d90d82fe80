//! Handles the log lines and error events that librdkafka passes to a client's context.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::config::RDKafkaLogLevel as Level;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use crate::auth::cache::TokenCache;
use crate::error::refusal;

/// When any client last logged a broker failure.
static LAST_BROKER_FAILURE: Mutex<Option<Instant>> = Mutex::new(None);

/// Broker failures closer together than this belong to one outage.
const OUTAGE_GAP: Duration = Duration::from_secs(120);

/// How much of librdkafka's log is shown by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    /// Nothing: the caller's own errors include librdkafka's reason.
    Quiet,
    /// Warnings, and the first line of each outage.
    Warnings,
}

/// Logs a line of librdkafka.
pub fn log_line(verbosity: Verbosity, level: Level, facility: &str, message: &str) {
    let is_shown = verbosity == Verbosity::Warnings
        && match facility {
            // The client's owner reports a fatal error.
            "FATAL" => false,
            "FAIL" | "REQTMOUT" => begins_outage(&LAST_BROKER_FAILURE, Instant::now()),
            _ => true,
        };
    match level {
        Level::Emerg | Level::Alert | Level::Critical if is_shown => {
            tracing::error!(
                target: "librdkafka", event = "librdkafka", facility,
                "librdkafka: {message}"
            );
        }
        Level::Error | Level::Warning | Level::Notice if is_shown => {
            tracing::info!(
                target: "librdkafka", event = "librdkafka", facility,
                "librdkafka: {message}"
            );
        }
        _ => tracing::debug!(target: "librdkafka", facility, "librdkafka: {message}"),
    }
}

/// Handles an error event and returns its code. A refused login has the token renewed.
pub fn on_error(error: &KafkaError, reason: &str) -> RDKafkaErrorCode {
    tracing::debug!(target: "librdkafka", "{error}: {reason}");
    let code = error
        .rdkafka_error_code()
        .unwrap_or(RDKafkaErrorCode::Unknown);
    if refusal(code, reason).is_some() {
        TokenCache::renew_all();
    }
    code
}

fn begins_outage(last: &Mutex<Option<Instant>>, now: Instant) -> bool {
    let before = last
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .replace(now);
    before.is_none_or(|before| now.saturating_duration_since(before) > OUTAGE_GAP)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_logged_once() {
        let (last, began) = (Mutex::new(None), Instant::now());
        let logged: Vec<u64> = [0, 1, 30, 60, 179, 300, 301]
            .into_iter()
            .filter(|second| begins_outage(&last, began + Duration::from_secs(*second)))
            .collect();
        assert_eq!(logged, [0, 300]);
    }
}
