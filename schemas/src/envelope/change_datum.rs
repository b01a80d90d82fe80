//! The Avro datum of a change, in pieces that share the memory of its rows.
//!
//! A row can have hundreds of megabytes, and an UPDATE two of them. [`super::Fragment`]s are cut
//! from here, so that a row is not held twice while they are written.

use std::collections::VecDeque;

use bytes::{BufMut, Bytes, BytesMut};

use super::writer::write_change;
use super::{Change, EncodeError, OldKind};
use crate::avro::varint;

/// What has fewer bytes is copied: that costs less than a piece of its own.
pub const SHARED_BYTES_MIN: usize = 64 * 1024;

/// A datum, of which less and less is left.
#[derive(Debug, Default)]
pub struct ChangeDatum {
    pieces: VecDeque<Bytes>,
    size_bytes: usize,
}

impl ChangeDatum {
    /// The datum of `change`; [`super::decode_change`] reads it.
    pub fn of(change: &Change) -> Result<Self, EncodeError> {
        let (mut datum, mut open) = (Self::default(), Vec::new());
        write_change(change, &mut open, |row, open| {
            varint::write(row.len() as i64, open);
            if row.len() < SHARED_BYTES_MIN {
                open.extend_from_slice(row);
            } else {
                datum.push(std::mem::take(open).into());
                datum.push(row.clone());
            }
        });
        if !open.is_empty() {
            datum.push(open.into());
        }
        Ok(datum)
    }

    /// Adds bytes at the end, which share their memory.
    pub fn push(&mut self, piece: Bytes) {
        self.size_bytes += piece.len();
        self.pieces.push_back(piece);
    }

    /// How many bytes are left.
    pub fn len(&self) -> usize {
        self.size_bytes
    }

    /// Whether none is left.
    pub fn is_empty(&self) -> bool {
        self.size_bytes == 0
    }

    /// Takes the next bytes, at most `bytes_max`. They are copied only where two pieces meet.
    pub fn take(&mut self, bytes_max: usize) -> Bytes {
        let wanted = bytes_max.min(self.size_bytes);
        self.size_bytes -= wanted;
        let first = self.next(wanted);
        if first.len() == wanted {
            return first;
        }
        let mut taken = BytesMut::with_capacity(wanted);
        taken.put(first);
        while taken.len() < wanted {
            let next = self.next(wanted - taken.len());
            taken.put(next);
        }
        taken.freeze()
    }

    /// The next bytes of one piece.
    fn next(&mut self, bytes_max: usize) -> Bytes {
        match self.pieces.front_mut() {
            Some(piece) if piece.len() > bytes_max => piece.split_to(bytes_max),
            _ => self.pieces.pop_front().unwrap_or_default(),
        }
    }
}

/// A change of a row too large to be held in one piece; each row is a datum of its table's schema.
#[derive(Debug)]
pub enum LargeChange {
    /// The new row.
    Insert(ChangeDatum),
    /// The old row or key, when the server sent one, and the new row.
    Update(Option<(OldKind, ChangeDatum)>, ChangeDatum),
    /// The old row or key.
    Delete(OldKind, ChangeDatum),
}

impl LargeChange {
    /// The same datum as that of a [`Change`]; `table` is the index into [`super::Part::tables`].
    pub fn into_datum(self, table: u32) -> ChangeDatum {
        let mut writer = ChangeWriter::default();
        match self {
            Self::Insert(new) => {
                writer.begin(0, table);
                writer.row(new);
            }
            Self::Update(old, new) => {
                writer.begin(1, table);
                writer.number(old.is_some().into());
                if let Some((kind, old)) = old {
                    writer.old_row(kind, old);
                }
                writer.row(new);
            }
            Self::Delete(kind, old) => {
                writer.begin(2, table);
                writer.old_row(kind, old);
            }
        }
        writer.close();
        writer.written
    }
}

/// Gathers the bytes between the pieces of rows.
#[derive(Default)]
struct ChangeWriter {
    written: ChangeDatum,
    open: Vec<u8>,
}

impl ChangeWriter {
    /// The branch of the change's union, and its table.
    fn begin(&mut self, branch: i64, table: u32) {
        self.number(branch);
        self.number(table.into());
    }

    fn number(&mut self, number: i64) {
        varint::write(number, &mut self.open);
    }

    fn old_row(&mut self, kind: OldKind, old: ChangeDatum) {
        self.number(kind as i64);
        self.row(old);
    }

    fn row(&mut self, row: ChangeDatum) {
        self.number(row.len() as i64);
        self.close();
        row.pieces
            .into_iter()
            .for_each(|piece| self.written.push(piece));
    }

    fn close(&mut self) {
        if !self.open.is_empty() {
            self.written.push(std::mem::take(&mut self.open).into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{OldKind, OldTuple};
    use super::*;
    use crate::avro::datum::write_bytes;

    #[test]
    fn rows_in_pieces_make_the_same_datum() {
        let row = |byte: u8| Bytes::from(vec![byte; 300]);
        let pieces = |byte: u8| {
            let mut datum = ChangeDatum::default();
            for length in [100, 0, 200] {
                datum.push(row(byte).slice(..length));
            }
            datum
        };
        let old = |kind| OldTuple { kind, row: row(1) };
        let (table, new) = (300, row(2));
        let update = |old| Change::Update {
            table,
            old,
            new: row(2),
        };
        let (key, full) = (OldKind::Key, OldKind::Full);
        for (change, large) in [
            (
                Change::Insert { table, new },
                LargeChange::Insert(pieces(2)),
            ),
            (update(None), LargeChange::Update(None, pieces(2))),
            (
                update(Some(old(full))),
                LargeChange::Update(Some((full, pieces(1))), pieces(2)),
            ),
            (
                Change::Delete {
                    table,
                    old: old(key),
                },
                LargeChange::Delete(key, pieces(1)),
            ),
        ] {
            let mut datum = Vec::new();
            write_change(&change, &mut datum, |row, out| write_bytes(row, out));
            assert_eq!(large.into_datum(table).take(10_000), datum, "{change:?}");
        }
    }

    #[test]
    fn the_pieces_are_the_datum_and_share_the_memory_of_large_rows() {
        let row = |byte: u8, size_bytes: usize| Bytes::from(vec![byte; size_bytes]);
        let update = |old_bytes, new_bytes| Change::Update {
            table: 3,
            old: Some(OldTuple {
                kind: OldKind::Full,
                row: row(1, old_bytes),
            }),
            new: row(2, new_bytes),
        };
        let large = SHARED_BYTES_MIN;
        for (change, number) in [
            (update(10, 20), 1),
            (update(large, 20), 3),
            (update(large, 3 * large), 4),
        ] {
            let mut datum = Vec::new();
            write_change(&change, &mut datum, |row, out| write_bytes(row, out));
            for step in [7, 1000, large, 10 * large] {
                let mut pieces = ChangeDatum::of(&change).unwrap_or_default();
                assert_eq!(pieces.len(), datum.len());
                assert_eq!(pieces.pieces.len(), number);
                let mut read = Vec::new();
                while !pieces.is_empty() {
                    let taken = pieces.take(step);
                    assert!(taken.len() == step || pieces.is_empty());
                    read.extend_from_slice(&taken);
                }
                assert!(read == datum, "{number} {step}");
            }
        }
    }
}
