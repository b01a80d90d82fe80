//! The Avro encoding of the envelope's `lanes` field (`avsc/lanes.avsc`).
//!
//! The field follows a version 1 datum. It is a union with null only so that schema registries
//! accept version 2 as compatible; null is never valid.

use super::{Cause, Dependency, KeyKind, LANES_MAX, LaneInfo, Layout, Rules, TrackedKey};
use crate::avro::datum::{
    DatumReader, DecodeError, write_array, write_longs, write_optional, write_string,
};

/// In the order of the Avro enum.
const KEY_KINDS: &[KeyKind] = &[
    KeyKind::Identity,
    KeyKind::Unique,
    KeyKind::UniqueWithNulls,
    KeyKind::References,
    KeyKind::Referenced,
];

/// Appends the field.
pub(crate) fn write(info: &LaneInfo, out: &mut Vec<u8>) {
    let layout = &info.layout;
    let head = [
        1,
        info.lane.into(),
        layout.epoch.into(),
        layout.lanes.into(),
        layout.prepared_lanes.into(),
        layout.since_lsn.0 as i64,
        layout.rules_fingerprint,
        info.wal_previous_lsn.0 as i64,
        info.floor_lsn.0 as i64,
    ];
    write_longs(&head, out);
    out.extend([u8::from(info.barrier), u8::from(info.closed)]);
    write_array(info.after.iter(), out, |one, out| {
        let lsn = one.lsn.0 as i64;
        write_longs(&[one.lane.into(), lsn, one.table, one.cause as i64], out);
    });
    write_array(info.tracked.iter(), out, |key, out| {
        write_longs(&[key.table, key.kind as i64, key.columns as i64], out);
    });
    write_optional(info.rules.as_ref(), out, |rules, out| {
        let publications = rules.publications.iter().map(String::as_str);
        write_array(publications, out, write_string);
        out.push(rules.local_origin_only.into());
        write_string(&rules.key, out);
        write_array(rules.table_keys.iter(), out, |(table, key), out| {
            write_string(table, out);
            write_string(key, out);
        });
    });
}

/// Decodes the field. `None` unless `bytes` is exactly one valid value.
pub(crate) fn read(bytes: &[u8]) -> Option<LaneInfo> {
    let mut input = DatumReader { rest: bytes };
    let info = input.optional(read_info).ok()??;
    let lanes = info.layout.lanes;
    let is_valid = input.rest.is_empty()
        && lanes <= LANES_MAX
        && info.lane < lanes
        && (1..=lanes).contains(&info.layout.prepared_lanes)
        && info.after.iter().all(|one| one.lane < lanes);
    is_valid.then_some(info)
}

fn read_info(input: &mut DatumReader<'_>) -> Result<LaneInfo, DecodeError> {
    Ok(LaneInfo {
        lane: input.number("lane")?,
        layout: Layout {
            epoch: input.number("epoch")?,
            lanes: input.number("lanes")?,
            prepared_lanes: input.number("prepared_lanes")?,
            since_lsn: input.lsn("since_lsn")?,
            rules_fingerprint: input.long()?,
        },
        wal_previous_lsn: input.lsn("wal_previous_lsn")?,
        floor_lsn: input.lsn("floor_lsn")?,
        barrier: input.boolean()?,
        closed: input.boolean()?,
        after: input.array(|input| {
            Ok(Dependency {
                lane: input.number("after.lane")?,
                lsn: input.lsn("after.lsn")?,
                table: input.long()?,
                cause: input.symbol(Cause::ALL)?,
            })
        })?,
        tracked: input.array(|input| {
            Ok(TrackedKey {
                table: input.long()?,
                kind: input.symbol(KEY_KINDS)?,
                columns: input.long()? as u64,
            })
        })?,
        rules: input.optional(read_rules)?.map(Box::new),
    })
}

fn read_rules(input: &mut DatumReader<'_>) -> Result<Rules, DecodeError> {
    let entry = |input: &mut DatumReader<'_>| Ok((input.string()?, input.string()?));
    Ok(Rules {
        publications: input.array(DatumReader::string)?,
        local_origin_only: input.boolean()?,
        key: input.string()?,
        table_keys: input.array(entry)?.into_iter().collect(),
    })
}
