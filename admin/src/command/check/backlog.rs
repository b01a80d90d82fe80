//! Checks that the records a consumer has yet to apply still exist and can be decoded.

use futures_util::{StreamExt, stream};
use walbraid_producer::inspect::Sample;
use walbraid_producer::log::survey;
use walbraid_schemas::error::finding::{Finding, Standing};
use walbraid_schemas::{Lsn, RECREATE_STREAM, Stop, StopKind};
use walbraid_subscriber::store::lanes::status;

use crate::config::Config;
use crate::servers::session;
use crate::servers::subscriber::progress;
use crate::stream::lifecycle::{self, StreamCommand};

const RECORDS: &str = "kafka: unapplied records";

/// Each takes a Kafka client and a session.
const LANES_AT_ONCE: usize = 4;

/// Checks a stream that is set up and whose topic can be read.
pub(super) async fn check(config: &Config, has_registry: bool) -> Vec<Finding> {
    let lanes = match lane_count(config).await {
        Ok(lanes) => lanes.max(1),
        Err(stop) => return vec![Finding::error(RECORDS, stop)],
    };
    let checks = stream::iter(0..lanes as i32).map(|lane| {
        let mut config = config.clone();
        config.producer.kafka.lane = lane;
        async move { check_lane(&config, has_registry).await }
    });
    // Only the worst finding of each subject is kept.
    let severity = |one: &Finding| {
        (
            one.stop().is_some(),
            !matches!(one.standing, Standing::Good(_)),
        )
    };
    let mut findings: Vec<Finding> = Vec::new();
    for finding in checks.buffered(LANES_AT_ONCE).concat().await {
        match findings
            .iter_mut()
            .find(|one| one.subject == finding.subject)
        {
            Some(known) if severity(known) < severity(&finding) => *known = finding,
            Some(_) => {}
            None => findings.push(finding),
        }
    }
    findings
}

/// The lanes in which the subscriber has a position; without a subscriber, those in the topic.
async fn lane_count(config: &Config) -> Result<usize, Stop> {
    if !config.sides.subscriber {
        let layout = survey::layout(&config.producer.kafka).await?;
        return Ok(layout.map_or(1, |layout| layout.lanes as usize));
    }
    let subscriber = session::subscriber(config, "walbraid check").await?;
    Ok(status::read(&subscriber, &config.stream).await?.len())
}

async fn check_lane(config: &Config, has_registry: bool) -> Vec<Finding> {
    let kafka = &config.producer.kafka;
    let sample = match Sample::read(kafka).await {
        Ok(sample) => sample,
        Err(stop) => return vec![Finding::error(RECORDS, stop)],
    };
    let mut findings = Vec::new();
    // Without the subscriber, every record may be unapplied.
    let mut applied = Lsn::INVALID;
    if config.sides.subscriber {
        match retention(config, &sample).await {
            Ok((finding, lsn)) => {
                findings.push(finding);
                applied = lsn;
            }
            Err(stop) => findings.push(Finding::error(RECORDS, stop)),
        }
    }
    if has_registry && let Some(registry) = config.registry(&kafka.topic).transpose() {
        let schemas = async { sample.check_schemas(&registry?, applied).await };
        findings.push(
            schemas
                .await
                .unwrap_or_else(|stop| Finding::error("registry: schemas", stop)),
        );
    }
    if !config.has_registry() {
        findings.push(sample.check_copies(applied).await);
    }
    findings
}

/// Compares the start of the topic with the subscriber's position, which it also returns.
async fn retention(config: &Config, sample: &Sample) -> Result<(Finding, Lsn), Stop> {
    let (topic, lane) = (
        &config.producer.kafka.topic,
        config.producer.kafka.lane.unsigned_abs(),
    );
    let subscriber = session::subscriber(config, "walbraid check").await?;
    let stream = lifecycle::require_stream(config, &subscriber, StreamCommand::Inspect).await?;
    let applied = progress::applied(&subscriber, &stream.name, lane).await?;
    let applied = applied.unwrap_or(stream.start_lsn);
    let mut is_complete = sample.reaches_back_to(stream.incarnation, applied);
    // If the topic is empty, only the slot shows how far its records went.
    if is_complete.is_none()
        && let Ok(publisher) = session::primary(config, "walbraid check").await
    {
        let slot = publisher.inspect_slot(&stream.slot).await?;
        let rows = status::read(&subscriber, &stream.name).await?;
        let row = rows.iter().find(|row| row.lane == lane);
        let read = row.map_or(applied, |row| row.quiet_until_lsn.max(applied));
        is_complete = slot
            .and_then(|slot| slot.confirmed_flush_lsn)
            .map(|lsn| lsn <= read);
    }
    let finding = match is_complete {
        Some(true) => Finding::good(RECORDS, ""),
        Some(false) => {
            let message =
                format!("topic \"{topic}\" has lost records that were not applied in lane {lane}");
            let stop = Stop::new(StopKind::LogTruncated, message)
                .detail(format!(
                    "The subscriber is at {applied}. The next records expired or were deleted."
                ))
                .hint(RECREATE_STREAM);
            Finding::error(RECORDS, stop)
        }
        None => Finding::warning(
            RECORDS,
            format!("not checked: no record at the start of topic \"{topic}\" has a position"),
            "Unapplied records may have expired. Check again with access to the publisher.",
        ),
    };
    Ok((finding, applied))
}
