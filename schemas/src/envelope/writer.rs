//! Writes an envelope, field by field in the order of `avsc/envelope.avsc`.

use bytes::Bytes;

use super::{Body, Change, Claim, Envelope, OldTuple, Part};
use crate::avro::datum::{write_array, write_bytes, write_longs, write_optional, write_string};
use crate::avro::varint;
use crate::error::Notice;

pub(super) fn write_envelope(envelope: &Envelope, out: &mut Vec<u8>) {
    out.extend_from_slice(&envelope.incarnation.0);
    let head = [
        envelope.timeline.into(),
        envelope.claim_offset,
        envelope.options_hash,
        envelope.seq,
        envelope.end_lsn.0 as i64,
        envelope.previous_end_lsn.0 as i64,
    ];
    write_longs(&head, out);
    match &envelope.body {
        Body::Claim(claim) => write_claim(claim, out),
        Body::Heartbeat(_) => varint::write(1, out),
        Body::Notice(notice) => write_notice(notice, out),
        Body::Part(part) => write_part(part, out),
    }
}

/// Starts with the union's branch, as do the functions for the other bodies.
fn write_claim(claim: &Claim, out: &mut Vec<u8>) {
    write_longs(&[0, claim.generation], out);
    out.extend_from_slice(&claim.id);
    varint::write(claim.confirmed_lsn.0 as i64, out);
    for text in [&claim.system_identifier, &claim.database, &claim.slot] {
        write_string(text, out);
    }
    let publications = claim.publications.iter().map(String::as_str);
    write_array(publications, out, write_string);
    varint::write(claim.protocol.into(), out);
    write_string(&claim.writer, out);
    varint::write(claim.two_phase_lsn.0 as i64, out);
}

fn write_notice(notice: &Notice, out: &mut Vec<u8>) {
    varint::write(2, out);
    write_string(&notice.kind, out);
    write_string(&notice.reason.message, out);
    write_optional(notice.reason.detail.as_deref(), out, write_string);
    write_optional(notice.reason.hint.as_deref(), out, write_string);
}

fn write_part(part: &Part, out: &mut Vec<u8>) {
    let head = [
        3,
        part.kind as i64,
        part.xid.into(),
        part.commit_lsn.0 as i64,
        part.commit_time_us,
        part.prepare_end_lsn.0 as i64,
    ];
    write_longs(&head, out);
    write_optional(part.gid.as_deref(), out, write_string);
    write_optional(part.origin.as_ref(), out, |origin, out| {
        write_string(&origin.name, out);
        varint::write(origin.lsn.0 as i64, out);
    });
    varint::write(part.number.into(), out);
    out.push(part.last.into());
    write_array(part.tables.iter(), out, |table, out| {
        write_longs(&[table.schema_id.into(), table.fingerprint], out);
    });
    write_array(part.changes.iter(), out, |change, out| {
        write_change(change, out, |row, out| write_bytes(row, out));
    });
    write_optional(part.fragment.as_ref(), out, |fragment, out| {
        write_bytes(&fragment.bytes, out);
        out.push(fragment.last.into());
    });
}

/// Writes one item of `changes`. `write_row` writes a row or a message's content, with its length.
pub(super) fn write_change(
    change: &Change,
    out: &mut Vec<u8>,
    mut write_row: impl FnMut(&Bytes, &mut Vec<u8>),
) {
    let mut write_old = |old: &OldTuple, out: &mut Vec<u8>| {
        varint::write(old.kind as i64, out);
        write_row(&old.row, out);
    };
    match change {
        Change::Insert { table, new } => {
            write_longs(&[0, (*table).into()], out);
            write_row(new, out);
        }
        Change::Update { table, old, new } => {
            write_longs(&[1, (*table).into()], out);
            write_optional(old.as_ref(), out, write_old);
            write_row(new, out);
        }
        Change::Delete { table, old } => {
            write_longs(&[2, (*table).into()], out);
            write_old(old, out);
        }
        Change::Truncate {
            tables,
            cascade,
            restart_identity,
        } => {
            varint::write(3, out);
            let tables = tables.iter().map(|table| i64::from(*table));
            write_array(tables, out, varint::write);
            out.extend([u8::from(*cascade), u8::from(*restart_identity)]);
        }
        Change::Message {
            prefix,
            content,
            lsn,
            transactional,
        } => {
            varint::write(4, out);
            write_string(prefix, out);
            write_row(content, out);
            varint::write(lsn.0 as i64, out);
            out.push((*transactional).into());
        }
    }
}
