//! The record that a quota of Kafka slows the exporter. It is never removed, and counts only while
//! it is recent.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::clock::read_clock_us;

pub(crate) const THROTTLE_KEY: &str = "throttle";
pub(crate) const THROTTLE_HINT: &str = "Ask the Kafka administrator to raise the user's \
    producer_byte_rate or request_percentage quota.";

/// A broker reports its next delay only after the last one. This is the time allowed beyond that.
const VALIDITY_MS: u64 = 60_000;

/// A delay that a broker has imposed.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct BrokerThrottle {
    pub(crate) delay_ms: u64,
    /// In milliseconds since 1970.
    at_ms: u64,
}

impl BrokerThrottle {
    pub(crate) fn is_recent(&self) -> bool {
        read_clock_ms().saturating_sub(self.at_ms) < self.delay_ms.saturating_add(VALIDITY_MS)
    }
}

/// The last delay of any of an exporter's sessions.
#[derive(Default)]
pub(crate) struct ThrottleWatch(Mutex<Option<BrokerThrottle>>);

impl ThrottleWatch {
    pub(crate) fn note_delay(&self, delay: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(BrokerThrottle {
            delay_ms: delay.as_millis() as u64,
            at_ms: read_clock_ms(),
        });
    }

    pub(crate) fn find_recent(&self) -> Option<BrokerThrottle> {
        let last = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.filter(BrokerThrottle::is_recent)
    }
}

fn read_clock_ms() -> u64 {
    read_clock_us().unsigned_abs() / 1_000
}
