//! What the lane says before we claim it.
//!
//! Owns the look at the lane's newest record and at the claim it was written under, and the
//! question whether that log belongs to this stream and this publisher. It is asked before a claim
//! is written: a producer that was pointed at the wrong server or the wrong topic must do no harm.

use std::ops::Range;
use std::sync::Arc;

use walbraid_schemas::envelope::NO_CLAIM;
use walbraid_schemas::error::SET_UP_OR_RESYNC;
use walbraid_schemas::{Body, Claim, Incarnation, Stop, StopKind};

use crate::config::{ProducerConfig, ResumePoint, ResumeSource};
use crate::error::ProducerFailure;
use crate::hints::BEGIN_ANEW;
use crate::log::claim_copy::ClaimCopy;
use crate::log::reader::{Found, LaneReader};
use crate::metrics::RetryCause;
use walbraid_kafka::topic::TopicConfig;

/// What the lane says.
#[derive(Debug, Clone)]
pub(crate) struct PreviousClaim {
    /// The offsets that the lane holds.
    pub offsets: Range<i64>,
    /// The life of the stream that the lane is in.
    pub incarnation: Incarnation,
    /// The schema's id under which the newest record was written.
    pub(crate) envelope_schema_id: i32,
    /// The timeline of the newest record; 0 if there is none.
    pub timeline: u32,
    /// The claim offset that the newest record names.
    pub claim_offset: i64,
    /// The options of that claim.
    pub options_hash: i64,
    /// The claim itself, unless `setup` wrote the record or the lane has lost every copy.
    pub claim: Option<Claim>,
    /// Where to ask for the position, if retention has removed every link and heartbeat.
    pub expired: Option<Arc<dyn ResumeSource>>,
}

/// Looks at the newest record of the lane and at its claim.
pub(crate) async fn read(
    reader: &LaneReader,
    config: &ProducerConfig,
    resume: Option<&Arc<dyn ResumeSource>>,
) -> Result<PreviousClaim, ProducerFailure> {
    let end = reader.end_of(Some(&config.stream)).await?;
    let expired = resume.filter(|_| end.offsets.start > 0 && end.published_lsn.is_none());
    let Some(newest) = end.newest else {
        let source = expired.ok_or_else(|| without_record(config, &end.offsets))?;
        return Ok(PreviousClaim {
            offsets: end.offsets,
            incarnation: resume_point(source.as_ref(), config).await?.incarnation,
            envelope_schema_id: 0,
            timeline: 0,
            claim_offset: NO_CLAIM,
            options_hash: 0,
            claim: None,
            expired: expired.cloned(),
        });
    };
    if let Some(stop) = foreign_stream(newest.key.as_deref(), config) {
        return Err(stop.into());
    }
    let envelope_schema_id = newest.schema_id;
    let envelope = &newest.envelope;
    let (claim_offset, claim) = match &envelope.body {
        Body::Claim(claim) => (newest.offset, Some(claim.clone())),
        _ => (
            envelope.claim_offset,
            claim_of(reader, &newest, end.offsets.start).await?,
        ),
    };
    Ok(PreviousClaim {
        offsets: end.offsets,
        incarnation: envelope.incarnation,
        envelope_schema_id,
        timeline: envelope.timeline,
        claim_offset,
        options_hash: envelope.options_hash,
        claim,
        expired: expired.cloned(),
    })
}

/// How far before its expected offset a claim is looked for in a mirror.
const SHIFT_MAX: i64 = 32;

/// The claim record that `newest` was written under, if it can be found.
async fn claim_of(
    reader: &LaneReader,
    newest: &Found,
    start: i64,
) -> Result<Option<Claim>, ProducerFailure> {
    let (number, incarnation) = (newest.envelope.claim_offset, newest.envelope.incarnation);
    let keep = move |last: &mut Option<Claim>, found: Found| {
        if let Body::Claim(claim) = found.envelope.body
            && found.envelope.incarnation == incarnation
        {
            *last = Some(claim);
        }
    };
    let counted = newest.offset.saturating_sub(newest.envelope.seq.max(0));
    for (first, last) in [(number, number), (counted - SHIFT_MAX, counted)] {
        let range = first.max(start)..last.min(newest.offset - 1) + 1;
        if let Some(claim) = reader.fold(range, None, keep).await? {
            return Ok(Some(claim));
        }
    }
    let copy = Box::pin(ClaimCopy::find(reader, newest, start)).await?;
    Ok(copy.map(|one| one.claim))
}

/// Reads the subscriber's position. An unreachable subscriber is a temporary failure.
pub(crate) async fn resume_point(
    source: &dyn ResumeSource,
    config: &ProducerConfig,
) -> Result<ResumePoint, ProducerFailure> {
    source.read(config.kafka.lane).await.map_err(|mut stop| {
        stop.message = format!(
            "topic \"{}\" has expired, and the subscriber's position cannot be read: {}",
            config.kafka.topic, stop.message
        );
        match stop.kind {
            StopKind::ServerUnreachable => ProducerFailure::Transient(RetryCause::Claim, stop),
            _ => ProducerFailure::Definite(stop),
        }
    })
}

/// The stop for a lane without a record of ours.
fn without_record(config: &ProducerConfig, offsets: &Range<i64>) -> Stop {
    let TopicConfig { topic, lane, .. } = &config.kafka;
    let empty = format!("lane {lane} of topic \"{topic}\" is empty");
    let (kind, message) = match offsets {
        Range { end: 0, .. } => (StopKind::NotSetUp, empty),
        offsets if offsets.is_empty() => {
            return Stop::new(StopKind::LogTruncated, empty)
                .detail(format!(
                    "Its {} records were removed, including the one at the slot's position.",
                    offsets.end
                ))
                .hint(format!(
                    "Start the producer once with \"subscriber.url\" set: it continues if the \
                     subscriber has read every record. Otherwise: {BEGIN_ANEW} If the stream has \
                     only exports, run \"walbraid setup\" instead, and start the processes. That \
                     keeps the slot's outbox events and messages. The exports start again, and \
                     mark their tables."
                ));
        }
        _ => (
            StopKind::TopicMismatch,
            format!("lane {lane} of topic \"{topic}\" contains no walbraid records"),
        ),
    };
    Stop::new(kind, message)
        .detail("The first record of a lane is written when the slot is created.")
        .hint(SET_UP_OR_RESYNC)
}

/// The stop for a lane that serves another stream, if its records' key names one.
fn foreign_stream(key: Option<&str>, config: &ProducerConfig) -> Option<Stop> {
    let (stream, _) = key?.rsplit_once('/')?;
    if stream == config.stream {
        return None;
    }
    let TopicConfig { topic, lane, .. } = &config.kafka;
    let message = format!("lane {lane} of topic \"{topic}\" belongs to stream \"{stream}\"");
    Some(
        Stop::new(StopKind::TopicMismatch, message)
            .detail(format!(
                "This producer replicates stream \"{}\".",
                config.stream
            ))
            .hint("Give each stream a topic of its own."),
    )
}

impl PreviousClaim {
    /// The stop for a log that was written from another server or slot. A slot belongs to one
    /// database of its server, which may have been renamed.
    pub(crate) fn foreign(&self, system_identifier: &str, slot: &str) -> Option<Stop> {
        let claim = self.claim.as_ref()?;
        other_source(
            (&claim.system_identifier, &claim.slot),
            (system_identifier, slot),
        )
    }
}

/// The error if the system identifier or the slot differs from the one that wrote the topic.
pub(crate) fn other_source(
    (written_by, written_from): (&str, &str),
    (system_identifier, slot): (&str, &str),
) -> Option<Stop> {
    if written_by != system_identifier {
        let message = format!(
            "the topic was written from the server with system identifier {written_by}, but this \
             server has {system_identifier}"
        );
        return Some(
            Stop::new(StopKind::Timeline, message)
                .detail("This is a different server, or it was reinitialized or upgraded.")
                .hint(format!(
                    "Check \"publisher.url\". If it is correct: {BEGIN_ANEW}"
                )),
        );
    }
    if written_from != slot {
        let message = format!(
            "the topic was written from slot \"{written_from}\", but the configuration \
             specifies \"{slot}\""
        );
        return Some(
            Stop::new(StopKind::Usage, message)
                .detail("A different slot has a different WAL position, which would leave a gap.")
                .hint("Restore the previous \"publisher.slot\". Another name needs a new stream."),
        );
    }
    None
}
