//! What the set-up of a stream does on the producer's side of the log.
//!
//! Owns the first record of a new incarnation. It is written when the slot has just been made: no
//! link ends up to the slot's consistent point, and what follows it is the log.

use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::envelope::{NO_CLAIM, Version};
use walbraid_schemas::{Envelope, Incarnation, Lsn, Stop, StopKind};

use crate::config::ProducerConfig;
use crate::error::{self, ProducerFailure};
use crate::hints::BEGIN_ANEW;
use crate::log::publish::KafkaWriter;
use crate::log::reader::{Found, LaneReader};
use crate::log::record::{self, StreamIdentity, WriterConfig};
use crate::log::registry::SchemaRegistry;
use crate::log::{properties, topic};

/// Records among which the first of a lane is looked for; what others wrote may stand before it.
const FIRST_RECORDS: i64 = 100;

/// Writes the first record of a new incarnation, and registers its schema.
pub async fn first_heartbeat(
    config: &ProducerConfig,
    incarnation: Incarnation,
    timeline: u32,
    consistent_point: Lsn,
) -> Result<(), Stop> {
    let identity = StreamIdentity {
        incarnation,
        timeline,
        options_hash: 0,
    };
    Ok(write(config, identity, consistent_point).await?)
}

/// Registers the schema of the first record, without writing that record.
pub async fn register_envelope(config: &ProducerConfig) -> Result<(), Stop> {
    let registry = SchemaRegistry::new(config)?;
    let version = choose_version(config.lane_count());
    Ok(registry.envelope_of(version).await.map(drop)?)
}

fn choose_version(lanes: u32) -> Version {
    if lanes > 1 { Version::V2 } else { Version::V1 }
}

/// Where the log of an incarnation starts, as its first record says. A producer may have carried
/// more of it since, and moved the slot.
pub async fn log_start(config: &ProducerConfig, incarnation: Incarnation) -> Result<Lsn, Stop> {
    let reader = LaneReader::new(&config.kafka)?;
    let first = first_record(&reader, incarnation).await;
    reader.close().await;
    match first? {
        Some(first) if first.claim_offset == NO_CLAIM => Ok(first.end_lsn),
        _ => {
            let message = format!("topic \"{}\" has lost its first record", config.kafka.topic);
            Err(Stop::new(StopKind::LogTruncated, message)
                .detail("The stream's start position is stored only in that record.")
                .hint(BEGIN_ANEW))
        }
    }
}

pub(super) async fn first_record(
    reader: &LaneReader,
    incarnation: Incarnation,
) -> Result<Option<Envelope>, ProducerFailure> {
    let offsets = reader.offsets().await?;
    let few = offsets.start..offsets.end.min(offsets.start + FIRST_RECORDS);
    let keep = move |first: &mut Option<Envelope>, found: Found| {
        if found.envelope.incarnation == incarnation {
            first.get_or_insert(found.envelope);
        }
    };
    reader.fold(few, None, keep).await
}

/// Fails if a configured registry does not answer as one.
pub async fn reach_registry(config: &ProducerConfig) -> Result<(), Stop> {
    let registry = SchemaRegistry::new(config)?;
    match registry.client() {
        Some(client) => Ok(client.reach().await?),
        None => Ok(()),
    }
}

async fn write(
    config: &ProducerConfig,
    identity: StreamIdentity,
    consistent_point: Lsn,
) -> Result<(), ProducerFailure> {
    let ProducerConfig { kafka, limits, .. } = config;
    let topic = topic::look(kafka).await?;
    if let Some(stop) = topic::unfit(topic.as_ref(), kafka, limits) {
        return Err(stop.into());
    }
    let registry = SchemaRegistry::new(config)?;
    let lanes = config.lane_count();
    let version = choose_version(lanes);
    let mut writer_config =
        WriterConfig::new(config, identity, registry.envelope_of(version).await?);
    writer_config.layout = (lanes > 1).then(|| Layout::first(lanes, consistent_point));
    let record_bytes_max = topic.unwrap_or_default().record_bytes_max(limits);
    let client = properties::producer(kafka, limits, record_bytes_max)?;
    let mut writer = KafkaWriter::new(&client, &kafka.topic, kafka.lane)
        .map_err(|error| error::kafka_call(&error, &kafka.topic))?;
    let written = record::write_first(&writer_config, &mut writer, consistent_point).await;
    writer.close().await;
    written
}
