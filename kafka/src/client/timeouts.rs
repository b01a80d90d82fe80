//! Request timeouts on a link that is too slow for a large batch.
//!
//! librdkafka's timeout covers the whole transfer, and it repeats the same request for ever. A
//! writer can send smaller batches. A reader cannot, because a broker returns a batch whole.

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;

const SETTING: &str = "socket.timeout.ms";
/// librdkafka's maximum.
const TIMEOUT_MAX_MS: u32 = 300_000;

/// How many times longer the largest batch takes than the largest record, rounded up.
pub const LARGE_BATCH_FACTOR: u32 = 5;

/// Gives a configured reader the time for the largest batch, on any link that carries a record.
pub fn extend_timeout(config: &mut ClientConfig) {
    let ms: Option<u32> = config.get(SETTING).and_then(|ms| ms.trim().parse().ok());
    if let Some(ms) = ms.filter(|ms| *ms < TIMEOUT_MAX_MS) {
        let extended = (ms * LARGE_BATCH_FACTOR).min(TIMEOUT_MAX_MS);
        config.set(SETTING, extended.to_string());
    }
}

/// Whether a line of librdkafka's log reports that requests timed out. It has no event for that,
/// and logs one warning each time, after a notice for each request.
pub fn is_request_timeout(level: RDKafkaLogLevel, facility: &str) -> bool {
    matches!(level, RDKafkaLogLevel::Warning) && facility == "REQTMOUT"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_extended_timeout_stays_within_the_range_of_librdkafka() {
        for (configured, expected) in [
            ("10000", "50000"),
            ("120000", "300000"),
            ("4000000000", "4000000000"),
            ("soon", "soon"),
        ] {
            let mut config = ClientConfig::new();
            extend_timeout(config.set(SETTING, configured));
            assert_eq!(config.get(SETTING), Some(expected));
        }
    }
}
