//! Finds the facts that decide the size of a fetch: the codec of the batches, and the user's wish.
//!
//! A fetch is limited in compressed bytes, and librdkafka decompresses the whole response at once.
//! A topic with its own `compression.type` stores that codec, whichever the producer has used.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ResourceSpecifier};

use super::{Client, LastError, configure, create};

/// Only the readers of the stream and of table copies take this property.
pub(super) const FETCH_SIZE_PROPERTY: &str = "fetch.max.bytes";
const CODEC_PROPERTIES: [&str; 2] = ["compression.codec", "compression.type"];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// A shutdown waits for one blocking call.
const METADATA_TIMEOUT: Duration = Duration::from_millis(500);
const METADATA_ATTEMPTS: u32 = 10;

/// librdkafka's range for the properties that limit a fetch.
const FETCH_BYTES_MIN: usize = 1_000;
const FETCH_BYTES_MAX: usize = 1_000_000_000;

/// The compression of record batches, ordered by its highest ratio.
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
        // By default, the request waits for the controller, which a reader does not need.
        let leader = find_leader(&admin, topic).await?;
        let options = AdminOptions::new()
            .broker_id(leader)
            .request_timeout(Some(REQUEST_TIMEOUT));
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

/// A broker that leads one of the topic's partitions.
async fn find_leader(admin: &Arc<AdminClient<LastError>>, topic: &str) -> Option<i32> {
    for _ in 0..METADATA_ATTEMPTS {
        let admin = Arc::clone(admin);
        let topic = topic.to_owned();
        let attempt = tokio::task::spawn_blocking(move || {
            let response = admin.inner().fetch_metadata(Some(&topic), METADATA_TIMEOUT);
            response.map(|metadata| {
                let partitions = metadata.topics().first()?.partitions();
                let led = partitions.iter().find(|one| one.leader() >= 0)?;
                Some(led.leader())
            })
        });
        if let Ok(leader) = attempt.await.ok()? {
            return leader;
        }
    }
    None
}

/// Names the topic's own codec in a reader's `properties`, if it needs smaller fetches.
///
/// The lookup runs beside `first_request`, the reader's own contact with Kafka, and ends if that
/// fails. Returns the result of `first_request`.
pub async fn adopt_topic_codec<T, E>(
    properties: &mut BTreeMap<String, String>,
    topic: &str,
    first_request: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let mut config = ClientConfig::new();
    configure(&mut config, "walbraid-consumer", properties);
    let started = Instant::now();
    let request = async { first_request.await.map(|value| (value, started.elapsed())) };
    let lookup = async { Ok::<_, E>(BatchCodec::of_topic(&config, topic).await) };
    let ((response, waited), mut found) = tokio::try_join!(request, lookup)?;
    if found.is_none() && waited >= METADATA_TIMEOUT * METADATA_ATTEMPTS {
        // Kafka may have been away for the whole lookup.
        found = BatchCodec::of_topic(&config, topic).await;
    }
    let name = match found.filter(|codec| *codec > BatchCodec::of_properties(properties)) {
        Some(BatchCodec::Gzip) => "gzip",
        Some(BatchCodec::Zstd) => "zstd",
        _ => return Ok(response),
    };
    properties.insert(CODEC_PROPERTIES[0].to_owned(), name.to_owned());
    Ok(response)
}

/// The fetch size that the user has chosen. It takes precedence over the memory bound.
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

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;

    use super::*;

    /// The mock cluster has no controller, and describes no settings.
    #[tokio::test]
    async fn a_broker_that_reports_no_codec_leaves_the_reader_as_it_is() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        let given = BTreeMap::from([("bootstrap.servers".to_owned(), cluster.bootstrap_servers())]);
        let mut config = ClientConfig::new();
        configure(&mut config, "test", &given);
        let admin = create::<_, AdminClient<LastError>>(&config, LastError::default()).unwrap();
        assert_eq!(find_leader(&admin, "t").await, Some(1));
        for outcome in [Ok(1), Err(2)] {
            let mut properties = given.clone();
            let request = std::future::ready(outcome);
            assert_eq!(
                adopt_topic_codec(&mut properties, "t", request).await,
                outcome
            );
            assert_eq!(properties, given);
        }
    }
}
