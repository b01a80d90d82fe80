//! Reads and decodes the events of all topics with one prefix, as a `read_committed` reader.

use std::collections::{BTreeSet, HashMap};
use std::time::Instant;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as AvroValue;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, OwnedMessage};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::PATIENCE;

/// The topics whose names start with `prefix`.
#[derive(Clone)]
struct TopicPrefix {
    kafka: String,
    prefix: String,
}

/// The topics of one exporter. Dropping this deletes them.
pub(crate) struct EventTopics {
    topics: TopicPrefix,
    registry_url: String,
}

/// A reader that continues where it stopped, and leaves the topics in place.
pub(crate) struct EventReader {
    topics: TopicPrefix,
    registry_url: String,
    /// The next offset of each topic and partition.
    offsets: PartitionOffsets,
    schemas: HashMap<u32, (String, Schema)>,
}

type PartitionOffsets = HashMap<(String, i32), i64>;

/// One record. Avro's bytes become strings with one character for each byte.
pub(crate) struct DecodedEvent {
    /// The topic's name after the prefix.
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) key: Option<Vec<u8>>,
    /// The text of the value's schema: from the registry, or from the JSON around the payload.
    pub(crate) schema: String,
    pub(crate) value: Value,
    pub(crate) headers: Vec<(String, String)>,
}

impl EventTopics {
    pub(crate) fn new(bed: &Bed, prefix: &str) -> Self {
        Self {
            topics: TopicPrefix {
                kafka: bed.topic.kafka.clone(),
                prefix: format!("{prefix}."),
            },
            registry_url: bed.stack.addresses.registry_url.clone(),
        }
    }

    /// All events, in the order of each partition.
    pub(crate) async fn read(&self) -> Vec<DecodedEvent> {
        let TopicPrefix { kafka, prefix } = self.topics.clone();
        EventReader::new(kafka, prefix, &self.registry_url)
            .read_new()
            .await
    }
}

impl EventReader {
    /// `prefix` includes its final dot.
    pub(crate) fn new(kafka: String, prefix: String, registry_url: &str) -> Self {
        Self {
            topics: TopicPrefix { kafka, prefix },
            registry_url: registry_url.to_owned(),
            offsets: HashMap::new(),
            schemas: HashMap::new(),
        }
    }

    /// Continues a topic at these offsets, one for each partition.
    pub(crate) fn seek(&mut self, topic: &str, offsets: impl Iterator<Item = i64>) {
        self.offsets
            .extend((0..).map(|number| (topic.to_owned(), number)).zip(offsets));
    }

    /// The events since the last call, in the order of each partition.
    pub(crate) async fn read_new(&mut self) -> Vec<DecodedEvent> {
        let (topics, offsets) = (self.topics.clone(), self.offsets.clone());
        let records = tokio::task::spawn_blocking(move || topics.read_records(&offsets))
            .await
            .unwrap();
        let mut events = Vec::new();
        for record in records {
            let partition = (record.topic().to_owned(), record.partition());
            self.offsets.insert(partition, record.offset() + 1);
            let (schema, value) = match record.payload() {
                None => (String::new(), Value::Null),
                Some([0, a, b, c, d, datum @ ..]) => {
                    let id = u32::from_be_bytes([*a, *b, *c, *d]);
                    if !self.schemas.contains_key(&id) {
                        let schema = self.fetch_schema(id).await;
                        self.schemas.insert(id, schema);
                    }
                    let (text, schema) = &self.schemas[&id];
                    (text.clone(), decode_avro(schema, datum))
                }
                Some(other) => decode_json(other),
            };
            let headers = record
                .headers()
                .into_iter()
                .flat_map(Headers::iter)
                .map(|header| {
                    (
                        header.key.to_owned(),
                        String::from_utf8_lossy(header.value.unwrap_or(b"(null)")).into(),
                    )
                });
            events.push(DecodedEvent {
                topic: record.topic()[self.topics.prefix.len()..].to_owned(),
                partition: record.partition(),
                key: record.key().map(Vec::from),
                headers: headers.collect(),
                schema,
                value,
            });
        }
        events
    }

    async fn fetch_schema(&self, id: u32) -> (String, Schema) {
        let client = reqwest::Client::builder().no_proxy().build().unwrap();
        let response = client
            .get(format!("{}/schemas/ids/{id}", self.registry_url))
            .send()
            .await;
        let body: Value = response.unwrap().json().await.unwrap();
        let text = body["schema"].as_str().unwrap_or_else(|| panic!("{body}"));
        // Read as plain bytes, a decimal keeps its exact length.
        let schema = Schema::parse_str(&text.replace(r#","logicalType":"decimal""#, ""));
        (text.to_owned(), schema.unwrap())
    }
}

impl Drop for EventTopics {
    fn drop(&mut self) {
        let topics = self.topics.clone();
        let delete = move || {
            let partitions = topics.list_partitions(&topics.connect());
            let names: BTreeSet<_> = partitions
                .elements()
                .iter()
                .map(|one| one.topic().to_owned())
                .collect();
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            for name in names {
                runtime.block_on(
                    Topic {
                        kafka: topics.kafka.clone(),
                        name,
                    }
                    .delete(),
                );
            }
        };
        drop(std::thread::spawn(delete).join());
    }
}

impl TopicPrefix {
    fn connect(&self) -> BaseConsumer {
        ClientConfig::new()
            .set("bootstrap.servers", &self.kafka)
            .set("group.id", &self.prefix)
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("isolation.level", "read_committed")
            .set("reconnect.backoff.ms", "20")
            .set("fetch.wait.max.ms", "20")
            .create()
            .unwrap()
    }

    fn list_partitions(&self, consumer: &BaseConsumer) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        let metadata = consumer.fetch_metadata(None, PATIENCE).unwrap();
        for topic in metadata
            .topics()
            .iter()
            .filter(|topic| topic.name().starts_with(&self.prefix))
        {
            for partition in topic.partitions() {
                list.add_partition_offset(topic.name(), partition.id(), Offset::Beginning)
                    .unwrap();
            }
        }
        list
    }

    /// Reads each partition to its end. Nothing may write to them meanwhile.
    fn read_records(&self, offsets: &PartitionOffsets) -> Vec<OwnedMessage> {
        let consumer = self.connect();
        let mut partitions = self.list_partitions(&consumer);
        for ((topic, partition), offset) in offsets {
            partitions
                .set_partition_offset(topic, *partition, Offset::Offset(*offset))
                .unwrap();
        }
        consumer.assign(&partitions).unwrap();
        let (mut records, mut ended, started) = (Vec::new(), 0, Instant::now());
        while ended < partitions.count() {
            match consumer.poll(PATIENCE).expect("each partition has an end") {
                Ok(record) => records.push(record.detach()),
                Err(KafkaError::PartitionEOF(_)) => ended += 1,
                Err(error) => assert!(started.elapsed() < PATIENCE, "{error}"),
            }
        }
        records
    }
}

/// The schema is empty for JSON without one, and `raw` for any other text.
fn decode_json(bytes: &[u8]) -> (String, Value) {
    let text = String::from_utf8_lossy(bytes);
    let parts = text
        .strip_prefix(r#"{"schema":"#)
        .and_then(|rest| rest.split_once(r#","payload":"#));
    match (parts, text.parse::<Value>()) {
        (Some((schema, _)), Ok(mut value)) => (schema.to_owned(), value["payload"].take()),
        (_, Ok(value)) => (String::new(), value),
        (_, Err(_)) => ("raw".to_owned(), text.into()),
    }
}

fn decode_avro(schema: &Schema, mut datum: &[u8]) -> Value {
    let reader = GenericDatumReader::builder(schema).build().unwrap();
    let value = reader.read_value(&mut datum).unwrap();
    assert!(datum.is_empty());
    to_json(value)
}

fn to_json(value: AvroValue) -> Value {
    match value {
        AvroValue::Union(_, value) => to_json(*value),
        AvroValue::Record(fields) => fields
            .into_iter()
            .map(|(name, value)| (name, to_json(value)))
            .collect(),
        AvroValue::Array(items) => items.into_iter().map(to_json).collect(),
        AvroValue::Bytes(bytes) => bytes.into_iter().map(char::from).collect::<String>().into(),
        AvroValue::Float(value) if !value.is_finite() => value.to_string().into(),
        AvroValue::Double(value) if !value.is_finite() => value.to_string().into(),
        other => other.try_into().unwrap(),
    }
}
