//! Why a reader does not go on, and how it says so.

use super::Position;
use crate::envelope::{Envelope, Part};
use crate::error::{RECREATE_STREAM, Stop, StopKind};
use crate::incarnation::Incarnation;
use crate::lsn::Lsn;

/// A reader does not go on.
pub(super) enum Refusal {
    /// It started too far on.
    SeekBack,
    /// The lane cannot be read.
    Stop(Stop),
}

fn refuse(kind: StopKind, message: String) -> Refusal {
    Refusal::Stop(Stop::new(kind, message))
}

pub(super) fn out_of_order(offset: i64, last_offset: i64) -> Refusal {
    let message = format!("record at offset {offset} was read after offset {last_offset}");
    refuse(StopKind::Internal, message)
}

pub(super) fn impossible_claim(offset: i64, claim_offset: i64) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!("record at offset {offset} refers to a claim at offset {claim_offset}"),
        )
        .detail("No such claim precedes it in the topic.")
        .hint(RECREATE_STREAM),
    )
}

pub(super) fn claim_number_too_low(offset: i64, newest: i64) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!("record at offset {offset} starts a claim with a number below {newest}"),
        )
        .detail("A producer of an earlier release wrote to a mirror of the topic.")
        .hint(RECREATE_STREAM),
    )
}

pub(super) fn other_options(offset: i64, claim_offset: i64) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!("record at offset {offset} has different options than its claim"),
        )
        .detail(format!("Its claim is at offset {claim_offset}."))
        .hint(RECREATE_STREAM),
    )
}

pub(super) fn inconsistent(offset: i64, record: &Envelope) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::Undecodable,
            format!("record at offset {offset} contradicts itself"),
        )
        .detail(format!(
            "Its previous end LSN is {}, its end LSN is {}.",
            record.previous_end_lsn, record.end_lsn
        )),
    )
}

pub(super) fn own_claim_missing(position: &Position) -> Stop {
    Stop::new(
        StopKind::LogTruncated,
        format!(
            "offset {} does not hold the claim under which {} was reached",
            position.claim_offset, position.end_lsn
        ),
    )
    .detail("The topic was recreated, or it is a different topic.")
    .hint(format!(
        "Use the original topic if it still exists. {RECREATE_STREAM}"
    ))
}

pub(super) fn other_incarnation(offset: i64, found: Incarnation, position: &Position) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::Incarnation,
            format!("the topic continues with another setup of the stream at offset {offset}"),
        )
        .detail(format!(
            "The record belongs to incarnation {found}. The subscriber is at {} of incarnation {}.",
            position.end_lsn, position.incarnation
        ))
        .hint(format!(
            "The slot was recreated, so changes may be missing. {RECREATE_STREAM}"
        )),
    )
}

pub(super) fn other_start(found: Lsn, start: Lsn) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!("the topic starts at {found}, not at {start}"),
        )
        .detail("The topic and the subscriber were set up for different slots.")
        .hint(RECREATE_STREAM),
    )
}

pub(super) fn truncated(offset: i64, record: &Envelope, position: &Position) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::LogTruncated,
            format!(
                "the topic starts at offset {offset}, after the reader's position {}",
                position.end_lsn
            ),
        )
        .detail(format!(
            "Its first record continues from {}; transactions in between may be lost.",
            record.previous_end_lsn
        ))
        .hint(format!(
            "Keep the topic's retention longer than the lag. {RECREATE_STREAM}"
        )),
    )
}

pub(super) fn claim_above(offset: i64, confirmed: Lsn, covered: Lsn) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!("the chain breaks at offset {offset}: from {covered} to {confirmed}"),
        )
        .detail(format!(
            "A producer claimed the lane with a slot confirmed up to {confirmed}, but the topic \
             has nothing between {covered} and that LSN."
        ))
        .hint(format!(
            "Kafka lost acknowledged records, or the slot was advanced. {RECREATE_STREAM}"
        )),
    )
}

pub(super) fn gap(offset: i64, record: &Envelope, covered: Lsn) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!(
                "the chain breaks at offset {offset}: from {covered} to {}",
                record.previous_end_lsn
            ),
        )
        .detail(format!(
            "The record follows a transaction that ends at {}, but the topic was read up to \
             {covered}.",
            record.previous_end_lsn
        ))
        .hint(format!(
            "Kafka lost acknowledged records. {RECREATE_STREAM}"
        )),
    )
}

pub(super) fn part_missing(offset: i64, part: &Part, expected: Option<u32>) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!(
                "part {} of the transaction at {} is missing before offset {offset}",
                expected.unwrap_or(0),
                part.commit_lsn
            ),
        )
        .detail(format!("The record is part {} of it.", part.number))
        .hint(format!(
            "Kafka lost acknowledged records. {RECREATE_STREAM}"
        )),
    )
}

pub(super) fn diverged(offset: i64, record: &Envelope, position: &Position) -> Refusal {
    Refusal::Stop(
        Stop::new(
            StopKind::ChainBreak,
            format!(
                "record at offset {offset} contradicts the transaction that ends at {}",
                position.end_lsn
            ),
        )
        .detail(format!(
            "The record covers {} to {} with the same options, but omits that transaction.",
            record.previous_end_lsn, record.end_lsn
        ))
        .hint(format!(
            "The publisher was probably restored from a backup. {RECREATE_STREAM}"
        )),
    )
}
