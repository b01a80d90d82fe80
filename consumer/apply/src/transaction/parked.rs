//! Rewrites the changes of tables that are being copied as INSERTs into `walbraid.parked`.
//!
//! The engine and the workers treat these like any other INSERT, so parked changes commit with the
//! rest of their transaction and with the lane's progress. One row holds a record's changes to one
//! table. It starts with the xid and the commit time. Each change is a 4-byte length followed by
//! its Avro datum, with table number 0.

use bytes::{Buf, BufMut, Bytes};
use walbraid_schemas::envelope::{Change, ChangeDatum, decode_change};
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::row::{self, Value};
use walbraid_schemas::table::Carrier;

use crate::mapping::Target;
use crate::mapping::parking::ParkingKey;

/// Changes that were set aside during a table copy: one row of `walbraid.parked`.
#[derive(Debug, PartialEq)]
pub struct Parked {
    /// The publisher's transaction id.
    pub xid: u32,
    /// The transaction's commit time, in microseconds since 1970.
    pub commit_time_us: i64,
    /// Consecutive changes of one table.
    pub changes: Vec<Change>,
}

/// Collects changes that are set aside during a table copy, as one row of `walbraid.parked`.
struct ParkedPack {
    table: u32,
    parking: ParkingKey,
    changes: Vec<u8>,
}

pub(super) fn has_parked(targets: &[Target]) -> bool {
    targets.iter().flatten().any(|mapped| mapped.is_parking())
}

/// Replaces the changes to tables that are being copied with INSERTs into `walbraid.parked`.
pub fn park(
    changes: Vec<Change>,
    targets: &[Target],
    (commit_lsn, part): (Lsn, u32),
    (xid, commit_time_us): (u32, i64),
) -> Vec<Change> {
    if !has_parked(targets) {
        return changes;
    }
    let header = [&xid.to_be_bytes()[..], &commit_time_us.to_be_bytes()].concat();
    let parking = |table: u32| targets.get(table as usize)?.as_ref().ok()?.parking();
    let (mut kept, mut packs) = (Vec::new(), Vec::new());
    for mut change in changes {
        match &mut change {
            Change::Insert { table, .. }
            | Change::Update { table, .. }
            | Change::Delete { table, .. } => {
                if let Some(parking) = parking(*table) {
                    let table = std::mem::take(table);
                    append_to_pack(&mut packs, table, parking, &header, &change);
                    continue;
                }
            }
            // Tables being copied stay in the list, which selects a statement that skips them.
            Change::Truncate {
                tables,
                restart_identity,
                ..
            } => {
                let single = Change::Truncate {
                    tables: vec![0],
                    cascade: false,
                    restart_identity: *restart_identity,
                };
                for &table in tables.iter() {
                    if let Some(parking) = parking(table) {
                        append_to_pack(&mut packs, table, parking, &header, &single);
                    }
                }
            }
            Change::Message { .. } => {}
        }
        kept.push(change);
    }
    let lsn = commit_lsn.to_string();
    for (pack, position) in packs.into_iter().zip(i64::from(part) << 31..) {
        let mut new = Vec::with_capacity(pack.changes.len() + 64);
        for (carrier, value) in [
            (Carrier::Int4, Value::Int(pack.parking.table_id.into())),
            (Carrier::Other, Value::Text(&lsn)),
            (Carrier::Int8, Value::Int(position)),
            (Carrier::Int8, Value::Int(pack.parking.definition)),
            (Carrier::Bytea, Value::Bytes(&pack.changes)),
        ] {
            row::write(carrier, value, &mut new).expect("each value fits its carrier");
        }
        kept.push(Change::Insert {
            table: pack.table,
            new: new.into(),
        });
    }
    kept
}

/// Sets `change` aside with its table's previous ones, or separately if the definition differs.
fn append_to_pack(
    packs: &mut Vec<ParkedPack>,
    table: u32,
    parking: ParkingKey,
    header: &[u8],
    change: &Change,
) {
    let last = packs
        .iter()
        .rposition(|pack| pack.parking.table_id == parking.table_id);
    let at = last
        .filter(|at| packs[*at].parking == parking)
        .unwrap_or(packs.len());
    if at == packs.len() {
        packs.push(ParkedPack {
            table,
            parking,
            changes: header.to_vec(),
        });
    }
    let mut datum = ChangeDatum::of(change).expect("a decoded change can be encoded");
    packs[at].changes.put_u32(datum.len() as u32);
    packs[at].changes.put(datum.take(usize::MAX));
}

/// Decodes a row of changes that were set aside during a table copy; `None` if it is damaged.
pub fn unpack(mut packed: Bytes) -> Option<Parked> {
    let (xid, commit_time_us) = (packed.try_get_u32().ok()?, packed.try_get_i64().ok()?);
    let mut changes = Vec::new();
    while !packed.is_empty() {
        let length = packed.try_get_u32().ok()? as usize;
        if length > packed.len() {
            return None;
        }
        changes.push(decode_change(&packed.split_to(length)).ok()?);
    }
    Some(Parked {
        xid,
        commit_time_us,
        changes,
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mapping::Mapped;

    fn insert(table: u32, row: &'static str) -> Change {
        Change::Insert {
            table,
            new: row.into(),
        }
    }

    #[test]
    fn changes_keep_their_order_across_definitions_and_damage_is_refused() {
        let (old, new) = (
            Arc::new(Mapped::parked(7, 1, 1)),
            Arc::new(Mapped::parked(7, 2, 1)),
        );
        let changes = vec![
            insert(0, "a"),
            insert(0, "b"),
            insert(1, "c"),
            insert(0, "d"),
        ];
        let mut packs = Vec::new();
        for change in park(
            changes,
            &[Ok(Arc::clone(&old)), Ok(new)],
            (Lsn(16), 0),
            (5, 9),
        ) {
            let Change::Insert { new, .. } = change else {
                panic!("not an INSERT")
            };
            let Some(Ok(Value::Bytes(packed))) = row::Reader::new(old.table(), &new).last() else {
                panic!("no changes column")
            };
            packs.push(unpack(new.slice_ref(packed)).unwrap());
            for at in 0..packed.len() {
                for flip in 1..=u8::MAX {
                    let mut damaged = packed.to_vec();
                    damaged[at] ^= flip;
                    assert_ne!(unpack(damaged.into()).as_ref(), packs.last());
                }
            }
        }
        let expected = [
            vec![insert(0, "a"), insert(0, "b")],
            vec![insert(0, "c")],
            vec![insert(0, "d")],
        ];
        let parked = |changes| Parked {
            xid: 5,
            commit_time_us: 9,
            changes,
        };
        assert_eq!(packs, expected.map(parked));
    }
}
