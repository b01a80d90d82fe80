//! Reads an envelope, field by field in the order of `avsc/envelope.avsc`.
//!
//! Each function reads from `input`, which lies in `datum`. Rows share `datum`'s allocation.

use bytes::Bytes;

use super::{
    Body, Change, Claim, DecodeError, Envelope, Fragment, Heartbeat, LinkKind, OldKind, OldTuple,
    Origin, Part, TableRef,
};
use crate::avro::datum::DatumReader;
use crate::error::stored_text::read_remedy;
use crate::error::{Notice, Reason};
use crate::incarnation::Incarnation;

/// In the order of the Avro enum.
const LINK_KINDS: &[LinkKind] = &[
    LinkKind::Transaction,
    LinkKind::Prepare,
    LinkKind::CommitPrepared,
    LinkKind::RollbackPrepared,
    LinkKind::Message,
    LinkKind::Ddl,
];

pub(super) fn read_envelope(
    input: &mut DatumReader<'_>,
    datum: &Bytes,
) -> Result<Envelope, DecodeError> {
    Ok(Envelope {
        incarnation: Incarnation(input.fixed()?),
        timeline: input.number("timeline")?,
        claim_offset: input.long()?,
        options_hash: input.long()?,
        seq: input.long()?,
        end_lsn: input.lsn("end_lsn")?,
        previous_end_lsn: input.lsn("previous_end_lsn")?,
        body: match input.long()? {
            0 => Body::Claim(read_claim(input)?),
            1 => Body::Heartbeat(Heartbeat {}),
            2 => {
                let kind = input.string()?;
                let reason = Reason {
                    message: input.string()?,
                    detail: input.optional(DatumReader::string)?,
                    hint: input.optional(DatumReader::string)?,
                };
                let remedy = read_remedy(reason.hint.as_deref());
                Body::Notice(Notice {
                    kind,
                    reason,
                    remedy,
                })
            }
            3 => Body::Part(read_part(input, datum)?),
            _ => return Err(input.expected("a known kind of record")),
        },
    })
}

fn read_claim(input: &mut DatumReader<'_>) -> Result<Claim, DecodeError> {
    Ok(Claim {
        generation: input.long()?,
        id: input.fixed()?,
        confirmed_lsn: input.lsn("confirmed_lsn")?,
        system_identifier: input.string()?,
        database: input.string()?,
        slot: input.string()?,
        publications: input.array(DatumReader::string)?,
        protocol: input.number("protocol")?,
        writer: input.string()?,
        two_phase_lsn: input.lsn("two_phase_lsn")?,
    })
}

fn read_part(input: &mut DatumReader<'_>, datum: &Bytes) -> Result<Part, DecodeError> {
    Ok(Part {
        kind: input.symbol(LINK_KINDS)?,
        xid: input.number("xid")?,
        commit_lsn: input.lsn("commit_lsn")?,
        commit_time_us: input.long()?,
        prepare_end_lsn: input.lsn("prepare_end_lsn")?,
        gid: input.optional(DatumReader::string)?,
        origin: input.optional(|input| {
            Ok(Origin {
                name: input.string()?,
                lsn: input.lsn("origin.lsn")?,
            })
        })?,
        number: input.number("number")?,
        last: input.boolean()?,
        tables: input.array(|input| {
            Ok(TableRef {
                schema_id: input.number("schema_id")?,
                fingerprint: input.long()?,
            })
        })?,
        changes: input.array(|input| read_change(input, datum))?,
        fragment: input.optional(|input| {
            Ok(Fragment {
                bytes: datum.slice_ref(input.bytes()?),
                last: input.boolean()?,
            })
        })?,
    })
}

pub(super) fn read_change(
    input: &mut DatumReader<'_>,
    datum: &Bytes,
) -> Result<Change, DecodeError> {
    let read_old = |input: &mut DatumReader<'_>| {
        Ok(OldTuple {
            kind: input.symbol(&[OldKind::Key, OldKind::Full])?,
            row: datum.slice_ref(input.bytes()?),
        })
    };
    Ok(match input.long()? {
        0 => Change::Insert {
            table: input.number("table")?,
            new: datum.slice_ref(input.bytes()?),
        },
        1 => Change::Update {
            table: input.number("table")?,
            old: input.optional(read_old)?,
            new: datum.slice_ref(input.bytes()?),
        },
        2 => Change::Delete {
            table: input.number("table")?,
            old: read_old(input)?,
        },
        3 => Change::Truncate {
            tables: input.array(|input| input.number("tables"))?,
            cascade: input.boolean()?,
            restart_identity: input.boolean()?,
        },
        4 => Change::Message {
            prefix: input.string()?,
            content: datum.slice_ref(input.bytes()?),
            lsn: input.lsn("lsn")?,
            transactional: input.boolean()?,
        },
        _ => return Err(input.expected("a known kind of change")),
    })
}
