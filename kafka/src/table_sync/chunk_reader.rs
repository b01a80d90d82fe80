//! Reads chunks from all partitions of the snapshot topic.
//!
//! Deleted and damaged records are skipped. The caller detects both in the same way: the reader
//! has passed the copy's manifest, and chunks are still missing.

use std::collections::BTreeMap;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::{ClientConfig, Message, Offset};
use tokio::time::{Instant, timeout_at};
use walbraid_schemas::table_sync::{Chunk, ChunkHeader, Joiner, Manifest, PieceKey};

use super::clients::{self, REQUEST_TIMEOUT, SideTopicReader, classify_read, partition_list};
use super::topics::SideTopics;
use crate::client::{BatchCodec, find_user_fetch_bytes, limit_fetch};
use crate::error::Error;

/// A whole fetch response is decompressed at once, and rows can shrink a hundredfold.
const LZ4_FETCH_BYTES: usize = 256 << 10;
const IDLE: Duration = Duration::from_millis(500);
/// After this long without a record, the reader checks whether its offsets were deleted.
const SILENCE: Duration = Duration::from_secs(3);

/// The result of [`ChunkReader::next`].
#[derive(Debug)]
pub enum Fetched {
    /// A wanted chunk.
    Chunk(Chunk),
    /// No wanted chunk has arrived for half a second.
    Idle,
}

/// A reader of the snapshot topic.
pub struct ChunkReader {
    reader: SideTopicReader,
    topic: String,
    partitions: usize,
    joiner: Joiner,
    idle_at: Option<Instant>,
    last_record: Instant,
}

impl ChunkReader {
    /// Starts at `offsets`, which are indexed by partition.
    pub async fn open(topics: &SideTopics, offsets: &[i64]) -> Result<Self, Error> {
        let config = topics.config();
        let names = ["compression.codec", "compression.type"].into_iter();
        let codecs = names.filter_map(|name| Some((name.to_owned(), config.get(name)?.to_owned())));
        let properties = BTreeMap::from_iter(codecs);
        Self::open_with(topics, offsets, &properties).await
    }

    /// Like [`Self::open`], with the user's codec and fetch settings in `properties`.
    pub async fn open_with(
        topics: &SideTopics,
        offsets: &[i64],
        properties: &BTreeMap<String, String>,
    ) -> Result<Self, Error> {
        let topic_codec = BatchCodec::of_topic(&topics.config(), topics.snapshot()).await;
        let config = configure_reader(topics, topic_codec, properties);
        let ranges = offsets.iter().map(|start| *start..*start);
        let reader = clients::open_reader(&config, topics.snapshot(), ranges, true)?;
        reader.client().replicas(topics.snapshot()).await?;
        Ok(Self {
            reader,
            topic: topics.snapshot().to_owned(),
            partitions: offsets.len(),
            joiner: Joiner::default(),
            idle_at: None,
            last_record: Instant::now(),
        })
    }

    /// The next chunk that is `wanted`. Cancel-safe.
    pub async fn next(&mut self, wanted: impl Fn(&ChunkHeader) -> bool) -> Result<Fetched, Error> {
        self.joiner.retain(&wanted);
        let idle_at = *self.idle_at.get_or_insert_with(|| Instant::now() + IDLE);
        loop {
            // Skipping other subscribers' chunks must not starve the runtime.
            tokio::task::coop::consume_budget().await;
            let received = timeout_at(idle_at, self.reader.receive()).await;
            let received = received.unwrap_or(Ok(None));
            let Some(record) = received.map_err(|error| classify_read(error, &self.topic))? else {
                break;
            };
            self.last_record = Instant::now();
            let (partition, offset) = (record.partition(), record.offset());
            let key = record.key().and_then(PieceKey::decode);
            let Some(key) = key.filter(|key| wanted(&key.header)) else {
                continue;
            };
            let value = record.payload().unwrap_or_default();
            match self.joiner.push(key, value, partition, offset) {
                Ok(Some(chunk)) => {
                    self.idle_at = None;
                    return Ok(Fetched::Chunk(chunk));
                }
                Ok(None) => {}
                Err(error) => tracing::warn!(
                    event = "chunk_damaged",
                    "{error} in topic \"{}\"",
                    self.topic
                ),
            }
        }
        if self.last_record.elapsed() > SILENCE {
            self.last_record = Instant::now();
            self.skip_deleted().await?;
        }
        self.idle_at = None;
        Ok(Fetched::Idle)
    }

    /// Whether no further chunk of this manifest can arrive.
    pub fn has_passed(&self, manifest: &Manifest) -> bool {
        manifest.spans.iter().all(|span| {
            let position = self.reader.position(span.partition);
            position.is_none_or(|position| position >= span.end)
        })
    }

    async fn skip_deleted(&mut self) -> Result<(), Error> {
        let wanted = vec![Offset::Beginning; self.partitions];
        let list = self
            .reader
            .client()
            .call(&self.topic, move |reader, topic| {
                reader.offsets_for_times(partition_list(topic, &wanted)?, REQUEST_TIMEOUT)
            });
        for element in list.await?.elements() {
            if let Offset::Offset(first) = element.offset() {
                self.reader.skip_deleted(element.partition(), first);
            }
        }
        Ok(())
    }
}

fn configure_reader(
    topics: &SideTopics,
    topic_codec: Option<BatchCodec>,
    properties: &BTreeMap<String, String>,
) -> ClientConfig {
    let mut config = topics.reader_config();
    config
        .set("auto.offset.reset", "earliest")
        .set("fetch.wait.max.ms", "100")
        // Chunks have their own checksum.
        .set("check.crcs", "false");
    for name in ["fetch.wait.max.ms", "fetch.min.bytes"] {
        if let Some(value) = properties.get(name) {
            config.set(name, value);
        }
    }
    // Assuming zstd for hidden settings would cost a round trip for every batch.
    let configured = BatchCodec::of_properties(properties);
    let codec = configured.max(topic_codec.unwrap_or(configured));
    if let Some(bytes) = find_user_fetch_bytes(properties) {
        limit_fetch(&mut config, bytes);
    } else if codec == BatchCodec::Uncompressed {
        config.set("max.partition.fetch.bytes", "2097152");
    } else {
        limit_fetch(&mut config, codec.scale_fetch(LZ4_FETCH_BYTES));
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fetch_size_follows_the_strongest_codec_unless_the_user_sets_it() {
        use BatchCodec::{Gzip, Uncompressed, Zstd};
        for (topic_codec, name, value, expected) in [
            (Some(Uncompressed), "compression.codec", "none", "8388608"),
            (Some(Uncompressed), "compression.type", "lz4", "262144"),
            (Some(Gzip), "compression.codec", "lz4", "65536"),
            (Some(Zstd), "compression.codec", "none", "8192"),
            (None, "compression.codec", "none", "8388608"),
            (None, "compression.codec", "zstd", "8192"),
            (Some(Zstd), "fetch.max.bytes", "50000000", "50000000"),
            (None, "fetch.max.bytes", "0", "1000"),
        ] {
            let properties = BTreeMap::from([(name.to_owned(), value.to_owned())]);
            let topics = SideTopics::new("t", &properties);
            let config = configure_reader(&topics, topic_codec, &properties);
            assert_eq!(
                config.get("fetch.max.bytes"),
                Some(expected),
                "{topic_codec:?} {value}"
            );
        }
    }
}
