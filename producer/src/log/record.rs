//! One record of the lane: its framing, its headers, and the writing of one alone.
//!
//! Owns how an envelope becomes what Kafka is given, and the records that are written outside of
//! the loop: setup's first heartbeat, the claim, the notice. Each of these is waited for.

use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::{Header, OwnedHeaders};
use walbraid_schemas::avro::frame;
use walbraid_schemas::envelope::lanes::{LaneInfo, Layout};
use walbraid_schemas::envelope::{self, headers};
use walbraid_schemas::{Body, Claim, Envelope, Heartbeat, Incarnation, Lsn, Stop, StopKind};

use crate::config::ProducerConfig;
use crate::error::{self, ProducerFailure};
use crate::log::publish::{ClientReport, KafkaWriter, OutgoingRecord};
use crate::metrics::RetryCause;

/// The incarnation, timeline and options that every record of a claim is written with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StreamIdentity {
    pub incarnation: Incarnation,
    pub timeline: u32,
    pub options_hash: i64,
}

/// The fields that all records of a claim share, and the writer's limits and intervals.
#[derive(Debug, Clone)]
pub(crate) struct WriterConfig {
    pub stream: String,
    pub topic: String,
    pub identity: StreamIdentity,
    pub(crate) envelope_schema_id: i32,
    pub memory_bytes: usize,
    pub heartbeat_interval_ms: u64,
    pub heartbeat_idle_interval_ms: u64,
    pub retention_ms: Option<i64>,
    pub(crate) stall_warning: Duration,
    /// `None` for a single lane, which is written in envelope version 1.
    pub layout: Option<Layout>,
    /// The encoded claim, which later records repeat.
    pub(crate) claim_datum: Option<Vec<u8>>,
}

/// A record and its lane.
pub(crate) struct AddressedRecord {
    pub lane: u32,
    pub envelope: Envelope,
    pub info: Option<LaneInfo>,
    /// Set for a heartbeat with an inventory delta: the id of the schema of envelope version 3.
    pub(crate) delta_schema_id: Option<i32>,
}

/// A lane that has been claimed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenedLane {
    /// The offset and the `seq` of the claim's last record.
    pub last_offset: i64,
    pub seq: i64,
    /// The number by which records name the claim.
    pub claim_number: i64,
    /// The end of the lane's last link before the slot's position.
    pub previous_end_lsn: Lsn,
}

impl WriterConfig {
    pub(crate) fn new(
        config: &ProducerConfig,
        identity: StreamIdentity,
        envelope_schema_id: i32,
    ) -> WriterConfig {
        let intervals = &config.intervals;
        WriterConfig {
            stream: config.stream.clone(),
            topic: config.kafka.topic.clone(),
            identity,
            envelope_schema_id,
            memory_bytes: config.limits.publish_memory_bytes,
            heartbeat_interval_ms: intervals.heartbeat_interval_ms,
            heartbeat_idle_interval_ms: intervals.heartbeat_idle_interval_ms,
            retention_ms: None,
            layout: None,
            claim_datum: None,
            stall_warning: Duration::from_millis(intervals.stall_warning_ms),
        }
    }

    /// Addresses a record that is not part of a link.
    pub(crate) fn address(&self, lane: u32, envelope: Envelope) -> AddressedRecord {
        let info = self.layout.map(|layout| {
            let mut info = LaneInfo::new(lane, layout);
            info.wal_previous_lsn = envelope.end_lsn;
            info
        });
        AddressedRecord {
            lane,
            envelope,
            info,
            delta_schema_id: None,
        }
    }

    /// The same for a topic that removes what is older than `retention_ms`.
    pub(crate) fn within(mut self, retention_ms: Option<i64>) -> WriterConfig {
        self.retention_ms = retention_ms;
        self
    }
}

/// Writes the claim and waits until Kafka acknowledged it, as long as it takes; returns its offset.
pub(crate) async fn write_claim(
    writer_config: &WriterConfig,
    writer: &mut KafkaWriter,
    claim: Claim,
) -> Result<i64, ProducerFailure> {
    let envelope = plain(writer_config, envelope::NO_CLAIM, Body::Claim(claim));
    let records = [writer_config.address(0, envelope)];
    let offsets = write_all(writer_config, writer, &records, true).await?;
    offsets[0].ok_or_else(|| {
        let message = "Kafka acknowledged a claim without its offset";
        let stop = Stop::new(StopKind::KafkaUnreachable, message);
        ProducerFailure::Transient(RetryCause::Kafka, stop)
    })
}

/// Writes records and returns their offsets. Warns of a stall if they `must` be written.
pub(crate) async fn write_all(
    writer_config: &WriterConfig,
    writer: &mut KafkaWriter,
    records: &[AddressedRecord],
    must: bool,
) -> Result<Vec<Option<i64>>, ProducerFailure> {
    let key = headers::key(&writer_config.stream, writer_config.identity.incarnation);
    let mut payload = Vec::new();
    let mut offsets = vec![None; records.len()];
    for (sequence, next) in (0..).zip(records) {
        fill(&mut payload, writer_config.envelope_schema_id, next)?;
        let record = OutgoingRecord {
            lane: next.lane,
            key: key.as_bytes(),
            headers: headers_of(next),
            payload: &payload,
        };
        writer.send(sequence, record);
    }
    for _ in records {
        let (sequence, offset) = acknowledged(writer_config, writer, must).await?;
        offsets[sequence as usize] = offset;
    }
    Ok(offsets)
}

/// Waits for the next acknowledgement: the record's sequence number and offset. With too few
/// replicas, say, librdkafka tries for ever, and somebody has to hear of it.
async fn acknowledged(
    writer_config: &WriterConfig,
    writer: &mut KafkaWriter,
    must: bool,
) -> Result<(u64, Option<i64>), ProducerFailure> {
    let stalled = tokio::time::sleep(writer_config.stall_warning);
    tokio::pin!(stalled);
    let mut warned = false;
    loop {
        let report = tokio::select! {
            report = writer.report() => report,
            () = &mut stalled, if must && !warned => {
                warned = true;
                tracing::warn!(
                    event = "kafka_unacknowledged",
                    "Kafka does not acknowledge a record; waiting until it does"
                );
                continue;
            }
        };
        match report {
            ClientReport::Acknowledged {
                sequence, offset, ..
            } => {
                if warned {
                    tracing::info!(
                        event = "kafka_acknowledged",
                        "Kafka acknowledged the record"
                    );
                }
                return Ok((sequence, offset));
            }
            ClientReport::Failed(code) => {
                return Err(error::kafka(code, &code.to_string(), &writer_config.topic));
            }
            ClientReport::Fatal { code, reason } => {
                let (code, reason) = writer.behind_fatal(code, reason).await;
                return Err(error::kafka(code, &reason, &writer_config.topic));
            }
            ClientReport::Trouble { code, reason } => {
                bearable(code, &reason, &writer_config.topic)?;
            }
            ClientReport::TimedOut => {}
        }
    }
}

/// Fails at trouble that only a person ends, such as a login that is refused: the client itself
/// tries for ever, and gives no record up.
pub(crate) fn bearable(
    code: RDKafkaErrorCode,
    reason: &str,
    topic: &str,
) -> Result<(), ProducerFailure> {
    let failure = error::kafka(code, reason, topic);
    if failure.as_definite().is_some() {
        return Err(failure);
    }
    tracing::debug!("Kafka client: {reason}");
    Ok(())
}

/// Frames and encodes an envelope into `buffer`.
pub(crate) fn fill(
    buffer: &mut Vec<u8>,
    schema_id: i32,
    record: &AddressedRecord,
) -> Result<(), ProducerFailure> {
    buffer.clear();
    frame::write(record.delta_schema_id.unwrap_or(schema_id), buffer);
    let (own, info) = (&record.envelope, record.info.as_ref());
    let encoded = match record.delta_schema_id {
        Some(_) => envelope::encode_with_delta(own, info, buffer),
        None => envelope::encode_with_lanes(own, info, buffer),
    };
    encoded.map_err(|error| {
        ProducerFailure::Definite(Stop::new(StopKind::Internal, error.to_string()))
    })
}

/// The headers of a record.
pub(crate) fn headers_of(record: &AddressedRecord) -> OwnedHeaders {
    let mut all = Some(OwnedHeaders::new_with_capacity(6));
    let mut add = |key: &str, value: &[u8]| {
        let value = Some(value);
        all = all.take().map(|all| all.insert(Header { key, value }));
    };
    headers::visit(&record.envelope, &mut add);
    let version = match record.delta_schema_id {
        Some(_) => Some(envelope::Version::V3),
        None => record.info.is_some().then_some(envelope::Version::V2),
    };
    if let Some(version) = version {
        add(headers::VERSION, version.number().to_string().as_bytes());
    }
    if let Body::Notice(notice) = &record.envelope.body {
        add(headers::REMEDY, notice.remedy.name().as_bytes());
    }
    all.unwrap_or_default()
}

/// Writes the first record of a new incarnation: nothing ended up to the slot's consistent point.
pub(crate) async fn write_first(
    writer_config: &WriterConfig,
    writer: &mut KafkaWriter,
    consistent_point: Lsn,
) -> Result<(), ProducerFailure> {
    // Lane 0 is last, because setup takes its record to mean that all have been written.
    for lanes in [
        1..writer_config.layout.map_or(1, |layout| layout.lanes),
        0..1,
    ] {
        let first = |lane| start(writer_config, lane, consistent_point, true);
        let records: Vec<_> = lanes.map(first).collect();
        write_all(writer_config, writer, &records, true).await?;
    }
    Ok(())
}

/// The heartbeat with which a lane starts at `lsn`.
pub(crate) fn start(
    writer_config: &WriterConfig,
    lane: u32,
    lsn: Lsn,
    closed: bool,
) -> AddressedRecord {
    let envelope = Envelope {
        end_lsn: lsn,
        previous_end_lsn: lsn,
        ..plain(
            writer_config,
            envelope::NO_CLAIM,
            Body::Heartbeat(Heartbeat {}),
        )
    };
    let mut record = writer_config.address(lane, envelope);
    if let Some(info) = &mut record.info {
        info.closed = closed;
    }
    record
}

/// A record that speaks of no interval of the WAL.
pub(crate) fn plain(writer_config: &WriterConfig, claim_offset: i64, body: Body) -> Envelope {
    Envelope {
        incarnation: writer_config.identity.incarnation,
        timeline: writer_config.identity.timeline,
        claim_offset,
        options_hash: writer_config.identity.options_hash,
        seq: 0,
        end_lsn: Lsn::INVALID,
        previous_end_lsn: Lsn::INVALID,
        body,
    }
}
