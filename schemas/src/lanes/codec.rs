//! The Avro encoding of the envelope's `lanes` field (`avsc/lanes.avsc`).
//!
//! The field follows a version 1 datum. It is a union with null only so that schema registries
//! accept version 2 as compatible; null is never valid.

use super::{Cause, Dependency, KeyKind, LANES_MAX, LaneInfo, Layout, Rules, TrackedKey};
use crate::{Lsn, varint};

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
    varint::write(info.rules.is_some().into(), out);
    if let Some(rules) = &info.rules {
        let publications = rules.publications.iter().map(String::as_str);
        write_array(publications, out, write_string);
        out.push(rules.local_origin_only.into());
        write_string(&rules.key, out);
        write_array(rules.table_keys.iter(), out, |(table, key), out| {
            write_string(table, out);
            write_string(key, out);
        });
    }
}

fn write_longs(values: &[i64], out: &mut Vec<u8>) {
    for value in values {
        varint::write(*value, out);
    }
}

fn write_string(text: &str, out: &mut Vec<u8>) {
    varint::write(text.len() as i64, out);
    out.extend_from_slice(text.as_bytes());
}

fn write_array<T>(
    items: impl ExactSizeIterator<Item = T>,
    out: &mut Vec<u8>,
    write_item: impl Fn(T, &mut Vec<u8>),
) {
    if items.len() > 0 {
        varint::write(items.len() as i64, out);
        items.for_each(|item| write_item(item, out));
    }
    out.push(0);
}

/// Decodes the field. `None` unless `bytes` is exactly one valid value.
pub(crate) fn read(bytes: &[u8]) -> Option<LaneInfo> {
    let mut input = LaneInfoReader(bytes);
    input.long().filter(|branch| *branch == 1)?;
    let info = LaneInfo {
        lane: input.number()?,
        layout: Layout {
            epoch: input.number()?,
            lanes: input.number()?,
            prepared_lanes: input.number()?,
            since_lsn: input.lsn()?,
            rules_fingerprint: input.long()?,
        },
        wal_previous_lsn: input.lsn()?,
        floor_lsn: input.lsn()?,
        barrier: input.boolean()?,
        closed: input.boolean()?,
        after: input.array(LaneInfoReader::dependency)?,
        tracked: input.array(LaneInfoReader::tracked_key)?,
        rules: match input.symbol(&[false, true])? {
            true => Some(Box::new(input.rules()?)),
            false => None,
        },
    };
    let lanes = info.layout.lanes;
    let is_valid = input.0.is_empty()
        && lanes <= LANES_MAX
        && info.lane < lanes
        && (1..=lanes).contains(&info.layout.prepared_lanes)
        && info.after.iter().all(|one| one.lane < lanes);
    is_valid.then_some(info)
}

struct LaneInfoReader<'a>(&'a [u8]);

impl LaneInfoReader<'_> {
    fn long(&mut self) -> Option<i64> {
        varint::read(&mut self.0)
    }

    fn number(&mut self) -> Option<u32> {
        self.long()?.try_into().ok()
    }

    fn lsn(&mut self) -> Option<Lsn> {
        self.long()?.try_into().ok().map(Lsn)
    }

    fn symbol<T: Copy>(&mut self, symbols: &[T]) -> Option<T> {
        symbols.get(self.number()? as usize).copied()
    }

    fn boolean(&mut self) -> Option<bool> {
        let (byte, rest) = self.0.split_first()?;
        self.0 = rest;
        (*byte <= 1).then_some(*byte == 1)
    }

    fn string(&mut self) -> Option<String> {
        String::from_utf8(varint::read_bytes(&mut self.0)?.to_vec()).ok()
    }

    fn array<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = self.long()?;
            if count == 0 {
                return Some(items);
            }
            // A negative count is followed by the block's size.
            if count < 0 {
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                items.push(item(self)?);
            }
        }
    }

    fn dependency(&mut self) -> Option<Dependency> {
        Some(Dependency {
            lane: self.number()?,
            lsn: self.lsn()?,
            table: self.long()?,
            cause: self.symbol(Cause::ALL)?,
        })
    }

    fn tracked_key(&mut self) -> Option<TrackedKey> {
        Some(TrackedKey {
            table: self.long()?,
            kind: self.symbol(KEY_KINDS)?,
            columns: self.long()? as u64,
        })
    }

    fn rules(&mut self) -> Option<Rules> {
        let entry = |input: &mut Self| Some((input.string()?, input.string()?));
        Some(Rules {
            publications: self.array(Self::string)?,
            local_origin_only: self.boolean()?,
            key: self.string()?,
            table_keys: self.array(entry)?.into_iter().collect(),
        })
    }
}
