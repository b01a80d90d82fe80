//! Finds the forms of the keys that an earlier release or Debezium has written to a topic.
//!
//! It reads the first and the last keys of each partition. The registry cannot replace that: it
//! has no JSON schemas, and it can have versions that no event uses.

use std::ops::Range;
use std::sync::Arc;

use rdkafka::Message;
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use tokio_util::sync::CancellationToken;
use walbraid_debezium::KeyForm;
use walbraid_kafka::client::{Client, Probe};
use walbraid_kafka::error::classify_call;
use walbraid_kafka::registry::RegistryClient;
use walbraid_kafka::topic::{RangeReader, WHOLE_PARTITION, watermarks};
use walbraid_reader::error::Failure;
use walbraid_schemas::avro::frame;

use crate::config::ExportConfig;
use crate::table_topics::create_reader;
use crate::topics::{REQUEST_TIMEOUT, with_privileges};

/// The end of a partition is read from this many offsets before it. Markers and aborted records
/// take offsets too, so the distance grows by this factor until it includes a record.
const TAIL_OFFSETS: i64 = 16;

/// The keys found in a topic.
#[derive(Default)]
pub(super) struct TopicKeys {
    /// Their forms, in the order of their last use.
    pub(super) forms: Vec<KeyForm>,
    pub(super) has_records: bool,
    /// Whether a key has neither format, or a schema that the registry does not know.
    pub(super) has_foreign_key: bool,
    /// The length of the last key.
    pub(super) key_bytes: Option<usize>,
}

/// A reader of event topics. It connects for the first topic.
#[derive(Default)]
pub(super) struct TopicKeyReader {
    client: Option<Client<Probe>>,
}

/// A record's timestamp and key.
type TimedKey = (i64, Option<Vec<u8>>);

impl TopicKeyReader {
    /// `read_json` finds the form of a key that is not Avro.
    pub(super) async fn read_keys(
        &mut self,
        config: &ExportConfig,
        registry: Option<&RegistryClient>,
        topic: &str,
        read_json: fn(&[u8]) -> Option<KeyForm>,
    ) -> Result<TopicKeys, Failure> {
        let mut records = self.sample_topic(config, topic).await?;
        records.sort_by_key(|(time, _)| *time);
        let mut keys = TopicKeys {
            has_records: !records.is_empty(),
            ..TopicKeys::default()
        };
        let written = records.into_iter().filter_map(|(_, key)| key);
        // In JSON without schemas, a NULL in an outbox's key shows no type.
        for key in written.filter(|key| key != b"null") {
            let form = if let Ok((id, _)) = frame::split(&key) {
                let mut known = keys.forms.iter();
                let form = known.find(|form| form.id == Some(id.cast_unsigned()));
                match (form, registry) {
                    (Some(form), _) => Some(form.clone()),
                    (None, None) => None,
                    (None, Some(registry)) => (registry.schema(id).await?)
                        .map(|schema| KeyForm::of_avro(id.cast_unsigned(), schema)),
                }
            } else {
                read_json(&key)
            };
            keys.key_bytes = Some(key.len());
            keys.has_foreign_key |= form.is_none();
            keys.forms.retain(|other| Some(other) != form.as_ref());
            keys.forms.extend(form);
        }
        Ok(keys)
    }

    async fn sample_topic(
        &mut self,
        config: &ExportConfig,
        topic: &str,
    ) -> Result<Vec<TimedKey>, Failure> {
        let client = match &self.client {
            Some(client) => client,
            None => self.client.insert(create_reader(config)?),
        };
        let reader = RangeReader::new(Arc::clone(client), topic, 6 * REQUEST_TIMEOUT);
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let read = move || {
            let mut reader = reader.skipping_unreadable();
            let found = sample_partitions(&mut reader, &cancel);
            let found = reader.client().unassign().and(found);
            found.map_err(|error| {
                let mut error = with_privileges(classify_call(&error, Some(reader.topic())));
                // The next session looks at the topic again.
                error.is_temporary = true;
                Failure::from(error)
            })
        };
        let found = tokio::task::spawn_blocking(read).await;
        found.unwrap_or(Err(Failure::Shutdown))
    }
}

fn sample_partitions(
    reader: &mut RangeReader<Probe>,
    cancel: &CancellationToken,
) -> Result<Vec<TimedKey>, KafkaError> {
    let (client, topic) = (Arc::clone(reader.client()), reader.topic().to_owned());
    let metadata = client.fetch_metadata(Some(&topic), REQUEST_TIMEOUT)?;
    let mut read_range = |partition, range: Range<i64>, limit| {
        reader.assign([(partition, range)], false)?;
        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some(record) = reader.next_blocking(cancel)?
        {
            let time = record.timestamp().to_millis().unwrap_or_default();
            keys.push((time, record.key().map(<[u8]>::to_vec)));
        }
        Ok::<_, KafkaError>(keys)
    };
    let mut keys = Vec::new();
    for partition in metadata.topics().iter().flat_map(|one| one.partitions()) {
        let (first, end) = watermarks(&client, &topic, partition.id(), REQUEST_TIMEOUT)?;
        if first == end {
            continue;
        }
        let head = read_range(partition.id(), WHOLE_PARTITION, 1)?;
        let (mut tail, mut start, mut distance) = (Vec::new(), end, 1_i64);
        while !head.is_empty() && tail.is_empty() && start > first {
            distance = distance.saturating_mul(TAIL_OFFSETS);
            start = first.max(end.saturating_sub(distance));
            tail = read_range(partition.id(), start..WHOLE_PARTITION.end, usize::MAX)?;
        }
        keys.extend(head.into_iter().chain(tail));
    }
    Ok(keys)
}
