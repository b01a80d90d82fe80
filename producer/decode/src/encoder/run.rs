//! The run of parts that one link becomes while it is written.
//!
//! Owns: where one part ends and the next begins, and the cutting of a change that is larger than
//! a record. Does not own what a change holds ([`crate::encoder`]).
//!
//! A part stays open until the next change does not fit or the link ends, so that the last part
//! can say that it is the last. Sizes are upper bounds, never measured by encoding; the property
//! test of the encoder holds them against the encoded records. Invariants: parts are numbered from
//! 0 without a gap; a part with a fragment has no changes; only the last part has the end LSN; the
//! part with a change's last fragment has the tables that the change names.

use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::envelope::change_lsns::{LSN_BYTES_MAX, MESSAGE_BYTES_MAX, append_lsns};
use walbraid_schemas::envelope::{ChangeDatum, EncodeError, LargeChange};
use walbraid_schemas::{Change, Fragment, LinkKind, Lsn, Origin, Part, TableRef};

use crate::decoder::relation::Relation;
use crate::error::Undecodable;

/// A part, and the end LSN its envelope has to carry: zero for all but the last of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkPart {
    /// LSN behind the link, in the last part only.
    pub end_lsn: Lsn,
    /// The part.
    pub part: Part,
}

/// What every part of a run says about its link.
#[derive(Clone, Debug)]
pub(crate) struct LinkHeader {
    pub(crate) kind: LinkKind,
    pub(crate) xid: u32,
    pub(crate) commit_lsn: Lsn,
    pub(crate) commit_time_us: i64,
    pub(crate) prepare_end_lsn: Lsn,
    pub(crate) gid: Option<String>,
    pub(crate) origin: Option<Origin>,
}

/// The tables of a stream that the registry knows, and which of them the open part holds.
#[derive(Debug, Default)]
pub(crate) struct RegisteredTables {
    by_shape: Vec<Option<RegisteredTable>>,
    /// Number of the part being filled, over all runs; 0 is none.
    part: u64,
}

#[derive(Clone, Copy, Debug)]
struct RegisteredTable {
    reference: TableRef,
    /// The part that `index` belongs to.
    part: u64,
    index: u32,
}

impl RegisteredTables {
    pub(crate) fn register(&mut self, relation: &Relation, reference: TableRef) {
        let shape = relation.shape as usize;
        if self.by_shape.len() <= shape {
            self.by_shape.resize(shape + 1, None);
        }
        if let Some(slot) = self.by_shape.get_mut(shape) {
            *slot = Some(RegisteredTable {
                reference,
                part: 0,
                index: 0,
            });
        }
    }

    fn get(&mut self, relation: &Relation) -> Option<&mut RegisteredTable> {
        self.by_shape.get_mut(relation.shape as usize)?.as_mut()
    }
}

/// The part that is being filled.
#[derive(Debug, Default)]
struct OpenPart {
    tables: Vec<TableRef>,
    changes: Vec<Change>,
    lsns: Vec<Lsn>,
    fragment: Option<Fragment>,
    size_bytes: usize,
}

impl OpenPart {
    fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.lsns.is_empty() && self.fragment.is_none()
    }
}

/// A link being written.
#[derive(Debug)]
pub(crate) struct LinkRun {
    head: LinkHeader,
    number: u32,
    filling: OpenPart,
    /// Bytes of a record that tables and changes, or a fragment, may take.
    room_bytes: usize,
    record_bytes_max: usize,
    has_change_lsns: bool,
}

/// Upper bound of an encoded envelope and part around their tables and changes.
const FRAME_BYTES: usize = 320;
/// Upper bound of an encoded table reference.
const TABLE_BYTES: usize = 16;
/// Upper bound of an encoded change around its rows, its prefix and its content.
pub(crate) const CHANGE_BYTES: usize = 40;
/// Upper bound of an encoded index of a table.
pub(crate) const INDEX_BYTES: usize = 5;

/// The index of a change that names one table.
pub(crate) fn first(index: &[u32]) -> u32 {
    index.first().copied().unwrap_or(0)
}

impl LinkRun {
    pub(crate) fn new(
        head: LinkHeader,
        record_bytes_max: usize,
        tables: &mut RegisteredTables,
    ) -> Self {
        let origin_bytes = head.origin.as_ref().map_or(0, |origin| origin.name.len());
        let gid_bytes = head.gid.as_ref().map_or(0, String::len);
        let room_bytes = record_bytes_max.saturating_sub(FRAME_BYTES + origin_bytes + gid_bytes);
        tables.part += 1;
        Self {
            head,
            number: 0,
            filling: OpenPart::default(),
            room_bytes,
            record_bytes_max,
            has_change_lsns: false,
        }
    }

    /// Adds each change's LSN to the parts. Call it before the first change.
    pub(crate) fn carry_change_lsns(&mut self) {
        self.has_change_lsns = true;
        // A full part can get one more LSN, for a fragmented change that follows it.
        self.room_bytes = self
            .room_bytes
            .saturating_sub(MESSAGE_BYTES_MAX + LSN_BYTES_MAX);
    }

    /// Adds a change that names `relations` and takes at most `size_bytes`. `make` is given the
    /// index of each relation in its part's tables.
    pub(crate) fn add(
        &mut self,
        lsn: Lsn,
        relations: &[Arc<Relation>],
        size_bytes: usize,
        tables: &mut RegisteredTables,
        make: impl FnOnce(&[u32]) -> Change,
        out: &mut Vec<LinkPart>,
    ) -> Result<(), Undecodable> {
        let has_lsn = self.has_change_lsns && !relations.is_empty();
        let size_bytes = size_bytes + if has_lsn { LSN_BYTES_MAX } else { 0 };
        let alone_bytes = relations.len() * TABLE_BYTES + size_bytes;
        let mut new = 0;
        for relation in relations {
            let part = tables.part;
            let registered = tables
                .get(relation)
                .ok_or_else(|| Undecodable::NotRegistered {
                    lsn,
                    relation: relation.qualified_name(),
                })?;
            new += usize::from(registered.part != part);
        }
        if alone_bytes > self.room_bytes {
            let datum = |index: &[u32]| ChangeDatum::of(&make(index));
            return self.add_fragments(lsn, relations, tables, datum, out);
        }
        let open_bytes = self.filling.size_bytes;
        let fits = open_bytes + new * TABLE_BYTES + size_bytes <= self.room_bytes;
        if self.filling.fragment.is_some() || (!fits && !self.filling.is_empty()) {
            self.close_part(tables, out);
        }
        if has_lsn {
            self.filling.lsns.push(lsn);
        }
        let change = self.index(relations, tables, make);
        self.filling.size_bytes += size_bytes;
        self.filling.changes.push(change);
        Ok(())
    }

    /// Adds a change that is larger than a record.
    pub(crate) fn add_large(
        &mut self,
        lsn: Lsn,
        relation: Arc<Relation>,
        tables: &mut RegisteredTables,
        change: LargeChange,
        out: &mut Vec<LinkPart>,
    ) -> Result<(), Undecodable> {
        if tables.get(&relation).is_none() {
            let relation = relation.qualified_name();
            return Err(Undecodable::NotRegistered { lsn, relation });
        }
        let datum = |index: &[u32]| Ok(change.into_datum(first(index)));
        self.add_fragments(lsn, &[relation], tables, datum, out)
    }

    /// Ends the link.
    pub(crate) fn finish(mut self, end_lsn: Lsn, out: &mut Vec<LinkPart>) {
        let part = self.take_part(true);
        out.push(LinkPart { end_lsn, part });
    }

    fn add_fragments(
        &mut self,
        lsn: Lsn,
        relations: &[Arc<Relation>],
        tables: &mut RegisteredTables,
        make: impl FnOnce(&[u32]) -> Result<ChangeDatum, EncodeError>,
        out: &mut Vec<LinkPart>,
    ) -> Result<(), Undecodable> {
        if self.filling.fragment.is_some() {
            self.close_part(tables, out);
        }
        if self.has_change_lsns && !relations.is_empty() {
            self.filling.lsns.push(lsn);
        }
        if !self.filling.is_empty() {
            self.close_part(tables, out);
        }
        let table_bytes = relations.len() * TABLE_BYTES;
        let fragment_bytes = self.room_bytes.saturating_sub(table_bytes);
        if fragment_bytes == 0 {
            return Err(Undecodable::TooLarge {
                lsn,
                what: "the list of truncated relations",
                needed: table_bytes,
                limit: self.record_bytes_max,
            });
        }
        let datum = self.index(relations, tables, make);
        let tables_of_change = std::mem::take(&mut self.filling.tables);
        let mut rest = datum.map_err(|error| Undecodable::NotEncoded { lsn, error })?;
        while rest.len() > fragment_bytes {
            let bytes = rest.take(fragment_bytes);
            self.filling.fragment = Some(Fragment { bytes, last: false });
            self.close_part(tables, out);
        }
        self.filling.tables = tables_of_change;
        // It waits for the next change, and would keep all of this one's memory.
        let bytes = Bytes::copy_from_slice(&rest.take(fragment_bytes));
        self.filling.fragment = Some(Fragment { bytes, last: true });
        Ok(())
    }

    /// Gives each relation its index in the tables of the open part.
    fn index<T>(
        &mut self,
        relations: &[Arc<Relation>],
        tables: &mut RegisteredTables,
        make: impl FnOnce(&[u32]) -> T,
    ) -> T {
        let part = tables.part;
        let filling = &mut self.filling;
        let mut index_of = |relation: &Relation| {
            // Every relation was found registered before.
            let Some(registered) = tables.get(relation) else {
                return 0;
            };
            if registered.part != part {
                registered.part = part;
                registered.index = u32::try_from(filling.tables.len()).unwrap_or(u32::MAX);
                filling.tables.push(registered.reference);
                filling.size_bytes += TABLE_BYTES;
            }
            registered.index
        };
        match relations {
            [] => make(&[]),
            [one] => make(&[index_of(one)]),
            many => make(
                &many
                    .iter()
                    .map(|relation| index_of(relation))
                    .collect::<Vec<_>>(),
            ),
        }
    }

    fn close_part(&mut self, tables: &mut RegisteredTables, out: &mut Vec<LinkPart>) {
        let part = self.take_part(false);
        out.push(LinkPart {
            end_lsn: Lsn(0),
            part,
        });
        self.number += 1;
        tables.part += 1;
    }

    fn take_part(&mut self, last: bool) -> Part {
        let filling = std::mem::take(&mut self.filling);
        let head = &self.head;
        let mut part = Part {
            kind: head.kind,
            xid: head.xid,
            commit_lsn: head.commit_lsn,
            commit_time_us: head.commit_time_us,
            prepare_end_lsn: head.prepare_end_lsn,
            gid: head.gid.clone(),
            origin: head.origin.clone(),
            number: self.number,
            last,
            tables: filling.tables,
            changes: filling.changes,
            fragment: filling.fragment,
        };
        if !filling.lsns.is_empty() {
            append_lsns(&mut part, &filling.lsns);
        }
        part
    }
}
