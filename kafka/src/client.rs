//! Configures and creates librdkafka clients. Every client must come from [`create`].

mod events;
mod fetch_size;
mod lifecycle;
mod listener;
mod native;
mod probe;
mod refresh;
mod sasl;
mod timeouts;

use std::collections::BTreeMap;
use std::sync::Arc;

use rdkafka::config::FromClientConfigAndContext;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{ClientConfig, ClientContext};

pub use events::{Verbosity, log_line, on_error};
pub use fetch_size::{BatchCodec, adopt_topic_codec, find_user_fetch_bytes};
pub use lifecycle::{Client, close, prompt_producer_id};
pub use listener::{BrokerListener, create_listening_producer};
pub use native::{AclOperation, Handle, TopicDescription, cached_end_offset, flush, read_headers};
pub(crate) use native::{
    AdminError, cached_start_offset, create_topics, describe_topics, describe_topics_with,
};
pub use probe::{LastError, Probe, request};
pub use sasl::{SASL_PROPERTIES, validate_sasl};
pub use timeouts::{LARGE_BATCH_FACTOR, extend_timeout, is_request_timeout};

/// Defaults that the user's properties override. The timeouts bound how long a broker that hangs
/// with its connections open can stall a client; librdkafka's own are 60 s and 30 s.
///
/// A new client closes its bootstrap connection and waits half of `reconnect.backoff.ms` before it
/// opens the next, so that value adds to every start.
const DEFAULTS: [(&str, &str); 4] = [
    ("reconnect.backoff.ms", "20"),
    ("reconnect.backoff.max.ms", "2000"),
    ("socket.timeout.ms", "10000"),
    ("socket.connection.setup.timeout.ms", "7000"),
];

/// Adds the settings common to all clients, and the user's `properties`, to `config`.
pub fn configure(
    config: &mut ClientConfig,
    client_id: &str,
    properties: &BTreeMap<String, String>,
) {
    config.set("client.id", client_id);
    for (name, value) in DEFAULTS {
        config.set(name, value);
    }
    // librdkafka refuses a maximum below the initial back-off.
    let initial = properties.get("reconnect.backoff.ms");
    if let Some(initial) = initial.filter(|ms| ms.parse().is_ok_and(|ms: u32| ms > 2_000)) {
        config.set("reconnect.backoff.max.ms", initial);
    }
    for (name, value) in properties {
        config.set(name, value);
    }
    config.remove(fetch_size::FETCH_SIZE_PROPERTY);
    config.set("allow.auto.create.topics", "false");
}

/// Forces the settings of a client that reads: offsets are explicit and checksums are verified.
pub fn configure_reading(config: &mut ClientConfig, group_id: &str) {
    fetch_size::remove_codec(config);
    config
        .set("group.id", group_id)
        .set("check.crcs", "true")
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("auto.offset.reset", "error");
}

/// Limits the size of a fetch response. The broker still returns a single batch that is larger.
///
/// The limit counts compressed bytes, and librdkafka decompresses a whole response at once. With
/// lz4, the result can be up to 255 times as large.
pub fn limit_fetch(config: &mut ClientConfig, bytes: usize) {
    // librdkafka refuses a `fetch.max.bytes` below `message.max.bytes`.
    for name in [
        "message.max.bytes",
        "fetch.max.bytes",
        "fetch.message.max.bytes",
    ] {
        config.set(name, bytes.to_string());
    }
}

/// Creates a client, and keeps its token or password current until it is dropped.
pub fn create<C, T>(config: &ClientConfig, context: C) -> KafkaResult<Arc<T>>
where
    C: ClientContext,
    T: FromClientConfigAndContext<C> + Handle,
{
    let mut config = config.clone();
    let credentials = sasl::take_credentials(&mut config).map_err(KafkaError::ClientCreation)?;
    if let Some(credentials) = &credentials {
        credentials
            .initialize(&mut config)
            .map_err(KafkaError::ClientCreation)?;
    }
    let client = Arc::new(config.create_with_context(context)?);
    if let Some(credentials) = credentials {
        refresh::start(Arc::downgrade(&client), credentials)
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
    }
    Ok(client)
}
