//! A client for metadata requests that reports why a request failed.
//!
//! A failed call returns only "transport failure" or "timed out". The cause, such as a refused
//! password, arrives as an event, which an admin client never polls. So these requests use a
//! consumer that joins no group, and poll it after a failure.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};

use super::events::{Verbosity, log_line, on_error};
use crate::error::{Error, classify, classify_call, refusal};

const POLL: Duration = Duration::from_millis(10);

/// A consumer that remembers its last error event.
pub type Probe = BaseConsumer<LastError>;

/// The context of a [`Probe`].
#[derive(Debug, Default)]
pub struct LastError(Mutex<Option<(Code, String)>>);

impl LastError {
    fn lock(&self) -> MutexGuard<'_, Option<(Code, String)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs a blocking call. The probe must not be reading: a failure discards fetched records.
pub fn request<T>(
    probe: &Probe,
    topic: &str,
    call: impl FnOnce(&Probe) -> KafkaResult<T>,
) -> Result<T, Error> {
    call(probe).map_err(|error| {
        let error = classify_call(&error, Some(topic));
        if !error.is_temporary {
            return error;
        }
        while probe.poll(POLL).is_some() {}
        let event = probe.context().lock().take();
        event.map_or(error, |(code, reason)| classify(code, &reason, Some(topic)))
    })
}

impl ClientContext for LastError {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        log_line(Verbosity::Quiet, level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        let code = on_error(&error, reason);
        let mut last = self.lock();
        match code {
            // The preceding event has the cause.
            Code::AllBrokersDown if last.is_some() => {}
            Code::GroupAuthorizationFailed => {}
            // One broker's refusal says more than another broker being down.
            _ if last
                .as_ref()
                .is_some_and(|(code, why)| refusal(*code, why).is_some()) => {}
            _ => *last = Some((code, reason.to_owned())),
        }
    }
}

impl ConsumerContext for LastError {}
