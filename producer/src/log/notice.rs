//! The last word of a producer that stops: why.
//!
//! Owns whether the lane should hear of a stop, by which the consumer's side can say why nothing
//! arrives. It is an attempt, never an obligation: what stopped the producer may be what keeps the
//! notice away. A producer that found another one at work says nothing: the stream did not stop.
//! Nor does one whose slot does not meet a log that nobody has claimed: it may read another's. Of a
//! topic that is gone or not ours to write, `wait` and `status` learn by looking themselves.

use std::time::Duration;

use walbraid_kafka::client::read_headers;
use walbraid_schemas::envelope::headers;
use walbraid_schemas::error::Remedy;
use walbraid_schemas::{Body, Notice, Stop, StopKind};

use crate::log::publish::KafkaWriter;
use crate::log::reader::LaneReader;
use crate::log::record::{self, WriterConfig};
use walbraid_kafka::topic::TopicConfig;

/// How long the attempt may take.
pub(crate) const TIME: Duration = Duration::from_secs(5);

/// Whether the lane should hear of this stop. With a claim, the slot's name is known to be right.
pub(crate) fn concerns_lane(kind: StopKind, is_claimed: bool) -> bool {
    match kind {
        StopKind::SlotInUse
        | StopKind::Usage
        | StopKind::TopicMissing
        | StopKind::TopicMismatch
        | StopKind::KafkaUnreachable
        | StopKind::KafkaAuthorization => false,
        StopKind::SlotAheadOfLog
        | StopKind::LogTruncated
        | StopKind::Incarnation
        | StopKind::Timeline => is_claimed,
        _ => true,
    }
}

/// Writes the notice, under the claim at `claim_offset`.
pub(crate) async fn write(
    writer_config: &WriterConfig,
    mut writer: KafkaWriter,
    claim_offset: i64,
    notice: Notice,
) {
    let envelope = record::plain(writer_config, claim_offset, Body::Notice(notice));
    let records = [writer_config.address(0, envelope)];
    let written = record::write_all(writer_config, &mut writer, &records, false);
    match tokio::time::timeout(TIME, written).await {
        Ok(Ok(_)) => {}
        Ok(Err(failure)) => tracing::debug!("notice not written: {failure:?}"),
        Err(_) => tracing::debug!("notice not written: Kafka did not acknowledge it in time"),
    }
    writer.close().await;
}

/// Reads the remedy of `notice`, which is the record at `offset`.
pub async fn read_remedy(kafka: &TopicConfig, offset: i64, notice: Notice) -> Result<Remedy, Stop> {
    let reader = LaneReader::new(kafka)?;
    let range = [(kafka.lane, offset..offset + 1)];
    let read = reader.read_records(range.into(), notice, |notice, record| {
        let header = read_headers(record).find(|(name, _)| *name == headers::REMEDY);
        notice.read_remedy_header(header.map(|(_, value)| value));
    });
    let notice = read.await;
    reader.close().await;
    Ok(notice?.remedy)
}
