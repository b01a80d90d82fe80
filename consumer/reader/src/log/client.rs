//! The two Kafka clients of a consumer: what they are told, and what they say to the log.
//!
//! The **member** belongs to the group and commits offsets; it never fetches. The **reader**
//! fetches one lane from an offset it is given; it never joins. So a rebalance cannot disturb a
//! fetch in flight, a seek cannot disturb membership, and a full buffer downstream simply stops the
//! reader while the member goes on to be polled.
//!
//! The user's librdkafka properties pass through; those that a guarantee rests on are forced, and
//! the reader's queues are derived from the memory budget.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use walbraid_kafka::client::{self, BatchCodec, Verbosity};
use walbraid_kafka::error::{Error, classify_call, refusal};

use crate::error::Failure;

/// The fetch size of the clients that need few records or none.
const SMALL_FETCH_BYTES: usize = 16 * 1024;
const FETCH_BYTES_MAX: usize = 32 * 1024 * 1024;

/// How many times larger a wide fetch is.
const WIDE_FACTOR: usize = 4;

/// The default for a member's `session.timeout.ms`.
pub const SESSION_TIMEOUT_MS: u64 = 10_000;

/// What both clients are built from.
#[derive(Clone, Debug)]
pub struct Clients {
    /// librdkafka properties of the user.
    pub properties: BTreeMap<String, String>,
    /// The consumer group.
    pub group_id: String,
    /// What librdkafka may hold of fetched records, in its queue and in a response.
    pub queue_bytes: usize,
}

impl Clients {
    /// The configuration of the group's member.
    pub fn member(&self, instance_id: Option<&str>) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("session.timeout.ms", SESSION_TIMEOUT_MS.to_string())
            // A standby learns from a heartbeat response that a lane is free.
            .set("heartbeat.interval.ms", "300");
        config.set("partition.assignment.strategy", "cooperative-sticky");
        if let Some(id) = instance_id {
            config.set("group.instance.id", id);
        }
        self.shared(&mut config);
        // It holds nothing, should a broker send it something before it has paused.
        client::limit_fetch(&mut config, self.scale_fetch(SMALL_FETCH_BYTES));
        config
            .set("queued.max.messages.kbytes", "1")
            .set("queued.min.messages", "1");
        config
    }

    /// The configuration of a lane's reader.
    pub fn reader(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        // A full queue is looked at again after this pause; the default of a second starves the
        // worker whenever the backlog is larger than the queue.
        config
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.error.backoff.ms", "100");
        config.set("fetch.wait.max.ms", "100");
        self.shared(&mut config);
        let queue = (self.queue_bytes / 2 / 1024).max(256);
        config.set("queued.max.messages.kbytes", queue.to_string());
        client::limit_fetch(&mut config, self.fetch_bytes());
        config.remove("group.instance.id");
        config
    }

    /// The configuration of a reader with a queue for each of `lanes` partitions.
    pub(crate) fn merged_reader(&self, lanes: usize) -> ClientConfig {
        self.sized_reader(lanes, self.fetch_bytes())
    }

    /// Like [`Self::merged_reader`], for a distant Kafka whose records compress little.
    pub(crate) fn wide_reader(&self, lanes: usize) -> ClientConfig {
        // The codec makes little difference to such records.
        let bytes = (WIDE_FACTOR * self.lz4_fetch_bytes()).min(FETCH_BYTES_MAX);
        let chosen = client::find_user_fetch_bytes(&self.properties);
        self.sized_reader(lanes, chosen.unwrap_or(bytes))
    }

    /// Like [`Self::merged_reader`], for a link that is too slow for a large batch.
    pub(crate) fn slow_link_reader(&self, lanes: usize) -> ClientConfig {
        let mut config = self.merged_reader(lanes);
        client::extend_timeout(&mut config);
        config
    }

    fn sized_reader(&self, lanes: usize, fetch_bytes: usize) -> ClientConfig {
        let mut config = self.reader();
        client::limit_fetch(&mut config, fetch_bytes);
        if lanes > 1 {
            let bytes = (self.queue_bytes / 2 / lanes).clamp(64 * 1024, 32 * 1024 * 1024);
            config.set("queued.max.messages.kbytes", (bytes / 1024).to_string());
            let fetch_bytes = (fetch_bytes / lanes).max(SMALL_FETCH_BYTES);
            config.set("fetch.message.max.bytes", fetch_bytes.to_string());
            // A busy partition whose queue has drained waits for the fetch of the idle ones.
            if !self.properties.contains_key("fetch.wait.max.ms") {
                config.set("fetch.wait.max.ms", "20");
            }
        }
        config
    }

    /// The configuration of a client that looks at single records: it fetches little at a time.
    pub(crate) fn looker(&self) -> ClientConfig {
        let mut config = self.reader();
        client::limit_fetch(&mut config, self.scale_fetch(SMALL_FETCH_BYTES));
        config
            // Each look waits until the previous one's last fetch has returned.
            .set("fetch.wait.max.ms", "5")
            .set("queued.min.messages", "1")
            .set("queued.max.messages.kbytes", "64");
        config
    }

    /// The compressed size of a response. It fits its half of the budget up to a compression ratio
    /// of 32, and takes four times `queue_bytes` at the highest ratio of lz4.
    fn lz4_fetch_bytes(&self) -> usize {
        (self.queue_bytes / 64).clamp(SMALL_FETCH_BYTES, FETCH_BYTES_MAX)
    }

    fn fetch_bytes(&self) -> usize {
        let chosen = client::find_user_fetch_bytes(&self.properties);
        chosen.unwrap_or_else(|| self.scale_fetch(self.lz4_fetch_bytes()))
    }

    fn scale_fetch(&self, lz4_bytes: usize) -> usize {
        BatchCodec::of_properties(&self.properties).scale_fetch(lz4_bytes)
    }

    fn shared(&self, config: &mut ClientConfig) {
        client::configure(config, "walbraid-consumer", &self.properties);
        client::configure_reading(config, &self.group_id);
        config.set("enable.partition.eof", "false");
        config.set_log_level(RDKafkaLogLevel::Warning);
    }
}

/// The reader's context: it listens to the log, and remembers that the client was refused. Calls
/// that fail for it say only that no broker answers.
#[derive(Debug, Default)]
pub(crate) struct ReaderContext {
    refused: Mutex<Option<Error>>,
    told_of_foreign: AtomicBool,
    has_timed_out: AtomicBool,
    /// Whether a refused login is a temporary failure.
    retries_login: bool,
}

impl ReaderContext {
    /// The context for a consumer that is past its startup, and so retries a refused login.
    pub(crate) fn running() -> Self {
        Self {
            retries_login: true,
            ..Self::default()
        }
    }

    /// Whether the client was refused, and nobody has been told.
    pub(crate) fn is_refused(&self) -> bool {
        self.refusal().is_some()
    }

    /// Whether a request has timed out since the last call.
    pub(crate) fn take_timeout(&self) -> bool {
        self.has_timed_out.swap(false, Ordering::Relaxed)
    }

    /// What an error comes to that a call or a poll ended with.
    pub(crate) fn failure(&self, error: KafkaError) -> Failure {
        let refused = self.refusal().take();
        let error = refused.unwrap_or_else(|| classify_call(&error, None));
        match self.retries_login {
            true => error.retrying_login().into(),
            false => error.into(),
        }
    }

    /// Says, once, that there are records of somebody else.
    pub(crate) fn passes_over(&self, topic: &str, offset: i64) {
        if !self.told_of_foreign.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                event = "foreign_record",
                "another application, or another setup of the stream, writes to topic \
                 \"{topic}\": skipping record {offset} and any other foreign records"
            );
        }
    }

    fn refusal(&self) -> MutexGuard<'_, Option<Error>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientContext for ReaderContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        client::log_line(Verbosity::Warnings, level, facility, message);
        if client::is_request_timeout(level, facility) {
            self.has_timed_out.store(true, Ordering::Relaxed);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if let Some(refused) = refusal(client::on_error(&error, reason), reason) {
            *self.refusal() = Some(refused.into());
        }
    }
}

impl ConsumerContext for ReaderContext {}

#[cfg(test)]
mod tests {
    use super::*;

    fn clients(properties: &[(&str, &str)]) -> Clients {
        let own = |pair: &(&str, &str)| (pair.0.to_owned(), pair.1.to_owned());
        Clients {
            properties: properties.iter().map(own).collect(),
            group_id: "walbraid.shop".to_owned(),
            queue_bytes: 16 << 20,
        }
    }

    #[test]
    fn what_a_guarantee_rests_on_is_forced() {
        let unsafe_wish = clients(&[
            ("enable.auto.commit", "true"),
            ("auto.offset.reset", "latest"),
        ]);
        for config in [unsafe_wish.member(Some("a")), unsafe_wish.reader()] {
            assert_eq!(config.get("enable.auto.commit"), Some("false"));
            assert_eq!(config.get("auto.offset.reset"), Some("error"));
        }
    }

    #[test]
    fn what_the_user_says_passes_through() {
        let config = clients(&[("session.timeout.ms", "45000"), ("client.id", "me")]).member(None);
        assert_eq!(config.get("session.timeout.ms"), Some("45000"));
        assert_eq!(config.get("client.id"), Some("me"));
        assert_eq!(config.get("group.instance.id"), None);
    }

    #[test]
    fn every_property_that_is_set_is_in_the_documentation() {
        let text = include_str!("../../../../docs/reference/configuration.md");
        for config in [clients(&[]).member(Some("a")), clients(&[]).reader()] {
            for name in config.config_map().keys() {
                assert!(text.contains(&format!("`{name}`")), "{name}");
            }
        }
    }

    #[test]
    fn the_fetch_size_follows_the_codec_unless_the_user_sets_it() {
        for (property, expected) in [
            (
                ("compression.codec", "none"),
                ["16384", "262144", "1048576"],
            ),
            (("compression.type", "gzip"), ["4096", "65536", "1048576"]),
            (("compression.codec", "zstd"), ["1000", "8192", "1048576"]),
            (
                ("fetch.max.bytes", "50000000"),
                ["16384", "50000000", "50000000"],
            ),
        ] {
            let clients = clients(&[property]);
            let configs = [clients.looker(), clients.reader(), clients.wide_reader(1)];
            for (config, bytes) in configs.iter().zip(expected) {
                assert_eq!(config.get("fetch.max.bytes"), Some(bytes), "{property:?}");
            }
        }
    }

    #[test]
    fn the_readers_queues_stay_inside_the_budget() {
        let config = clients(&[]).reader();
        let queue: usize = config
            .get("queued.max.messages.kbytes")
            .unwrap()
            .parse()
            .unwrap();
        let response: usize = config.get("fetch.max.bytes").unwrap().parse().unwrap();
        assert!(queue * 1024 + response * 32 <= 16 << 20);
    }
}
