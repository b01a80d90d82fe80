//! Finds the facts that decide the size of a fetch: the codec of the batches, and the user's wish.
//!
//! A fetch is limited in compressed bytes, and librdkafka decompresses the whole response at once.
//! A topic with its own `compression.type` stores that codec, whichever the producer has used.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};

use super::{Client, LastError, configure, create};

/// Only the readers of the stream and of table copies take this property.
pub(super) const FETCH_SIZE_PROPERTY: &str = "fetch.max.bytes";
const CODEC_PROPERTIES: [&str; 2] = ["compression.codec", "compression.type"];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// librdkafka's range for the properties that limit a fetch.
const FETCH_BYTES_MIN: usize = 1_000;
const FETCH_BYTES_MAX: usize = 1_000_000_000;

/// The compression of record batches, ordered by its highest ratio.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum BatchCodec {
    Uncompressed,
    /// lz4 reaches 255 to 1. It also stands for snappy, which stays below that.
    Lz4,
    /// It reaches about 1,000 to 1.
    Gzip,
    /// Only the framing of records and batches limits it, to roughly 8,000 to 1.
    Zstd,
}

impl BatchCodec {
    fn parse(name: &str) -> Self {
        match name.trim().to_ascii_lowercase().as_str() {
            "none" | "uncompressed" | "producer" => Self::Uncompressed,
            "lz4" | "snappy" => Self::Lz4,
            "gzip" => Self::Gzip,
            _ => Self::Zstd,
        }
    }

    /// The codec that a client's properties name.
    pub fn of_properties(properties: &BTreeMap<String, String>) -> Self {
        let names = CODEC_PROPERTIES
            .iter()
            .filter_map(|key| properties.get(*key));
        names
            .map(|name| Self::parse(name))
            .fold(Self::Uncompressed, Ord::max)
    }

    /// The codec that the brokers apply themselves. `None` if they do not report it.
    pub(crate) async fn of_topic(config: &ClientConfig, topic: &str) -> Option<Self> {
        let admin = create::<_, AdminClient<LastError>>(config, LastError::default());
        let admin = Client::from(admin.ok()?);
        let options = AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT));
        let resources = [ResourceSpecifier::Topic(topic)];
        let described = admin.describe_configs(&resources, &options).await.ok()?;
        let settings = described.into_iter().flatten().next()?;
        settings
            .get("compression.type")?
            .value
            .as_deref()
            .map(Self::parse)
    }

    /// The fetch size that needs no more memory than `lz4_bytes` can need with lz4.
    pub fn scale_fetch(self, lz4_bytes: usize) -> usize {
        let divisor = match self {
            Self::Uncompressed | Self::Lz4 => 1,
            Self::Gzip => 4,
            Self::Zstd => 32,
        };
        (lz4_bytes / divisor).max(FETCH_BYTES_MIN)
    }
}

/// Names the topic's own codec in a reader's `properties`, if it needs smaller fetches.
#[doc(hidden)]
pub async fn adopt_topic_codec(properties: &mut BTreeMap<String, String>, topic: &str) {
    let mut config = ClientConfig::new();
    configure(&mut config, "walbraid-consumer", properties);
    let found = BatchCodec::of_topic(&config, topic).await;
    let name = match found.filter(|codec| *codec > BatchCodec::of_properties(properties)) {
        Some(BatchCodec::Gzip) => "gzip",
        Some(BatchCodec::Zstd) => "zstd",
        _ => return,
    };
    properties.insert(CODEC_PROPERTIES[0].to_owned(), name.to_owned());
}

/// The fetch size that the user has chosen. It takes precedence over the memory bound.
#[doc(hidden)]
pub fn find_user_fetch_bytes(properties: &BTreeMap<String, String>) -> Option<usize> {
    let bytes: usize = properties.get(FETCH_SIZE_PROPERTY)?.trim().parse().ok()?;
    Some(bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX))
}

/// librdkafka warns about a codec in a consumer's configuration.
pub(super) fn remove_codec(config: &mut ClientConfig) {
    for name in CODEC_PROPERTIES {
        config.remove(name);
    }
}
