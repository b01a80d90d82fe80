//! Adds partitions to a stream, and tells a running producer to use them.
//!
//! The request is a claim record in the last new partition, with the new lane count. Nothing is
//! written under that claim, so readers ignore it. Partitions without a request stay unused.

use std::time::Duration;

use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::envelope::{NO_CLAIM, Version};
use walbraid_schemas::{Body, Claim, Incarnation, Lsn, Stop};

use crate::config::ProducerConfig;
use crate::error::{self, ProducerFailure};
use crate::log::publish::KafkaWriter;
use crate::log::reader::LaneReader;
use crate::log::record::{self, StreamIdentity, WriterConfig};
use crate::log::registry::SchemaRegistry;
use crate::log::survey::PartitionSurvey;
use crate::log::{properties, topic};
use walbraid_kafka::topic::TopicConfig;

/// How often a running producer looks for a request.
const POLL: Duration = Duration::from_secs(2);

/// Raises the stream's lane count to `kafka.partitions`, creating partitions as needed. The
/// producer switches to them within seconds, or at its next start. Returns false if there was
/// nothing to do, or if the topic has no record of the incarnation.
pub async fn add_lanes(config: &ProducerConfig, incarnation: Incarnation) -> Result<bool, Stop> {
    if config.kafka.partitions < 2 || topic::find(&config.kafka).await?.is_none() {
        return Ok(false);
    }
    let registry = SchemaRegistry::new(config)?;
    let reader = LaneReader::new(&config.kafka)?;
    let added = async {
        let mut survey = PartitionSurvey::new(incarnation);
        survey.refresh(&reader).await?;
        match survey.newest(0) {
            Some(_) => request(config, &registry, &survey).await,
            None => Ok(false),
        }
    };
    let added = added.await;
    reader.close().await;
    Ok(added?)
}

/// Creates the partitions and writes the request, unless the survey shows both.
pub(crate) async fn request(
    config: &ProducerConfig,
    registry: &SchemaRegistry,
    survey: &PartitionSurvey,
) -> Result<bool, ProducerFailure> {
    let ProducerConfig { kafka, limits, .. } = config;
    let lanes = kafka.partitions.unsigned_abs();
    if lanes <= survey.requested().max(survey.lanes(&kafka.topic)?) {
        return Ok(false);
    }
    let identity = StreamIdentity {
        incarnation: survey.incarnation,
        timeline: 0,
        options_hash: 0,
    };
    let mut writer_config =
        WriterConfig::new(config, identity, registry.envelope_of(Version::V2).await?);
    writer_config.layout = Some(Layout::first(lanes, Lsn::INVALID));
    if survey.partitions() < lanes {
        topic::add_partitions(kafka).await?;
    }
    let claim = Claim {
        generation: 0,
        id: rand::random(),
        confirmed_lsn: Lsn::INVALID,
        system_identifier: String::new(),
        database: String::new(),
        slot: config.publisher.slot.clone(),
        publications: Vec::new(),
        protocol: 0,
        writer: "request for more lanes".to_owned(),
        two_phase_lsn: Lsn::INVALID,
    };
    let request = writer_config.address(
        lanes - 1,
        record::plain(&writer_config, NO_CLAIM, Body::Claim(claim)),
    );
    let client = properties::producer(kafka, limits, properties::RECORD_BYTES_DEFAULT)?;
    let mut writer = KafkaWriter::new(&client, &kafka.topic, 0)
        .map_err(|error| error::kafka_call(&error, &kafka.topic))?;
    let written = record::write_all(&writer_config, &mut writer, &[request], true).await;
    writer.close().await;
    written.map(|_| true)
}

/// Returns when more than `lanes` lanes have been requested. Errors only delay that.
pub(crate) async fn until_requested(
    kafka: &TopicConfig,
    shared: &LaneReader,
    incarnation: Incarnation,
    lanes: u32,
) {
    // Reading needs its own client: a failed request discards what the shared one has fetched.
    let mut own = None;
    let mut seen = Vec::new();
    loop {
        tokio::time::sleep(POLL).await;
        let check = async {
            let partitions = shared.partitions_within(POLL).await?;
            if partitions <= lanes {
                return Ok(false);
            }
            let reader = match &mut own {
                Some(reader) => reader,
                None => own.insert(LaneReader::new(kafka)?.within(POLL)),
            };
            let mut ends = Vec::new();
            for lane in lanes..partitions.min(walbraid_schemas::envelope::lanes::LANES_MAX) {
                ends.push(reader.for_lane(lane, None).offsets().await?.end);
            }
            if ends == seen {
                return Ok(false);
            }
            let mut survey = PartitionSurvey::new(incarnation);
            survey.refresh(reader).await?;
            seen = ends;
            Ok::<_, ProducerFailure>(survey.requested() > lanes)
        };
        match check.await {
            Ok(true) => return,
            Ok(false) => {}
            Err(failure) => tracing::debug!("could not look for added partitions: {failure:?}"),
        }
    }
}
