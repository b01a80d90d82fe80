//! Names a topic that keeps its records forever, with its size. That can be intended, so it is no
//! warning.

use std::time::Duration;

use indicatif::{HumanBytes, HumanCount};
use tokio::time::{Instant, timeout_at};
use walbraid_producer::log::topic;
use walbraid_producer::log::unread::LaneSampler;
use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;

use crate::config::Config;
use crate::servers::startup::refusal::PATIENCE;

const SAMPLING_TIME: Duration = Duration::from_secs(2);

/// Other checks report a topic whose settings cannot be read.
pub(super) async fn note_unlimited(config: &Config) -> Option<Finding> {
    let kafka = &config.producer.kafka;
    let found = topic::inspect(kafka).await.ok()??;
    if found.retention_ms? >= 0 || found.retention_bytes >= Some(0) {
        return None;
    }
    let size = describe_size(config, found.partitions.unsigned_abs()).await;
    let size = size.unwrap_or_else(|stop| format!("size unknown: {}", stop.message));
    let message = format!(
        "topic \"{}\" keeps its records forever ({size}); set its retention.ms to limit it",
        kafka.topic
    );
    Some(Finding::good("kafka: retention", message))
}

/// Leaves out the bytes if sampling them takes too long.
async fn describe_size(config: &Config, partitions: u32) -> Result<String, Stop> {
    let sampler = LaneSampler::open(&config.producer.kafka, PATIENCE)?;
    let mut lanes = Vec::new();
    for lane in 0..partitions {
        lanes.push(sampler.read_offsets(lane).await?);
    }
    let records = HumanCount(lanes.iter().map(|one| one.end.abs_diff(one.start)).sum());
    let deadline = Instant::now() + SAMPLING_TIME;
    let mut bytes = 0_u64;
    for (lane, offsets) in (0..).zip(lanes) {
        match timeout_at(deadline, sampler.estimate_bytes(lane, offsets)).await {
            Ok(estimate) => bytes += estimate?,
            Err(_) => return Ok(format!("{records} records")),
        }
    }
    Ok(format!(
        "{records} records, roughly {} before compression",
        HumanBytes(bytes)
    ))
}
