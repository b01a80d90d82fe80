//! Reads every byte of a stream's topics, as anybody with access to Kafka could.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Headers;
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tokio::task::JoinHandle;
use walbraid_tests::bed::Bed;
use walbraid_tests::wait::PATIENCE;

/// The keys, values and headers of each topic.
pub(crate) type TopicBytes = BTreeMap<String, Vec<u8>>;

/// Follows the topics live, because a copy's records are deleted soon after it. The topics that are
/// created meanwhile are read at the end.
pub(crate) struct StockReader {
    is_done: Arc<AtomicBool>,
    task: JoinHandle<TopicBytes>,
}

impl StockReader {
    pub(crate) fn start(bed: &Bed) -> Self {
        let is_done = Arc::new(AtomicBool::new(false));
        let (kafka, name, flag) = (bed.topic.kafka.clone(), bed.name.clone(), is_done.clone());
        let task = tokio::task::spawn_blocking(move || {
            let mut found = TopicBytes::new();
            let is_watching = || !flag.load(Ordering::Relaxed) && Arc::strong_count(&flag) > 1;
            read_topics(&kafka, &name, &mut found, is_watching);
            read_topics(&kafka, &name, &mut found, || false);
            found
        });
        Self { is_done, task }
    }

    pub(crate) async fn finish(self) -> TopicBytes {
        self.is_done.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }

    /// Fails if a topic has the text `secret`, or if the reader has missed the rows.
    pub(super) async fn assert_no_secret(self, bed: &Bed) {
        let topics = self.finish().await;
        for (topic, bytes) in &topics {
            assert_eq!(find_marker(bytes, "secret"), None, "in topic {topic}");
        }
        assert_has_rows(&topics, bed);
    }
}

/// Fails unless the copies and the changes that were read have the text `plain`.
pub(crate) fn assert_has_rows(topics: &TopicBytes, bed: &Bed) {
    for suffix in ["", ".snapshot"] {
        let topic = format!("{}{suffix}", bed.topic.name);
        assert!(find_marker(&topics[&topic], "plain").is_some(), "{topic}");
    }
}

/// The text around the first occurrence of the marker, in any case.
pub(crate) fn find_marker(bytes: &[u8], marker: &str) -> Option<String> {
    let text = String::from_utf8_lossy(bytes).to_lowercase();
    let (before, after) = text.split_once(marker)?;
    let before = &before[before.floor_char_boundary(before.len().saturating_sub(200))..];
    let after = &after[..after.floor_char_boundary(40)];
    Some(format!("{before}{marker}{after}"))
}

/// Reads to the end of each topic, and then for as long as `is_watching` holds.
fn read_topics(
    kafka: &str,
    name_part: &str,
    found: &mut TopicBytes,
    is_watching: impl Fn() -> bool,
) {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", kafka)
        .set("group.id", "stock-reader")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("auto.offset.reset", "earliest")
        .set("isolation.level", "read_uncommitted")
        .set("reconnect.backoff.ms", "20")
        .set("fetch.wait.max.ms", "20")
        .create()
        .unwrap();
    let (metadata, mut list) = (
        consumer.fetch_metadata(None, PATIENCE).unwrap(),
        TopicPartitionList::new(),
    );
    for topic in metadata
        .topics()
        .iter()
        .filter(|one| one.name().contains(name_part))
    {
        for partition in topic.partitions() {
            list.add_partition_offset(topic.name(), partition.id(), Offset::Beginning)
                .unwrap();
        }
    }
    consumer.assign(&list).unwrap();
    let mut open = list.count();
    while open > 0 || is_watching() {
        match consumer.poll(Duration::from_millis(50)) {
            Some(Ok(record)) => {
                let headers = record.headers().into_iter().flat_map(Headers::iter);
                let parts = headers
                    .map(|one| one.value)
                    .chain([record.key(), record.payload()]);
                let bytes = found.entry(record.topic().to_owned()).or_default();
                bytes.extend(parts.flatten().flatten());
            }
            Some(Err(KafkaError::PartitionEOF(_))) => open = open.saturating_sub(1),
            _ => {}
        }
    }
}
