//! Holds the fragments of a change that is larger than a record, with one copy of its bytes.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use crate::avro::varint;
use crate::envelope::Change;
use crate::row;
use crate::table::{Carrier, Table};

/// The longest value that [`FragmentList::abridge`] keeps.
const KEPT_VALUE_BYTES_MAX: usize = 1_024;

/// The longest encoding of a number.
const NUMBER_BYTES_MAX: usize = 10;

/// The consecutive fragments of one change. They share the memory of their records.
#[derive(Clone, Debug, Default)]
pub struct FragmentList {
    pieces: VecDeque<Bytes>,
    size_bytes: usize,
}

impl FragmentList {
    /// Appends a fragment.
    pub fn push(&mut self, piece: Bytes) {
        self.size_bytes += piece.len();
        self.pieces.push_back(piece);
    }

    /// The bytes of all fragments.
    pub fn len(&self) -> usize {
        self.size_bytes
    }

    /// Whether the fragments have no bytes.
    pub fn is_empty(&self) -> bool {
        self.size_bytes == 0
    }

    /// Takes the change's datum. Each fragment is freed as soon as it is copied.
    pub fn join(&mut self) -> Bytes {
        let mut datum = Vec::with_capacity(std::mem::take(&mut self.size_bytes));
        while let Some(piece) = self.pieces.pop_front() {
            datum.extend_from_slice(&piece);
        }
        datum.into()
    }

    /// The new row of an INSERT or UPDATE as an INSERT, with NULL for each long value. `find_table`
    /// gets the change's table index. Returns `None` for any other change, or for invalid bytes.
    pub fn abridge<'t>(mut self, find_table: impl Fn(u32) -> Option<&'t Table>) -> Option<Change> {
        let has_old = match self.take_number()? {
            0 => false,
            1 => true,
            _ => return None,
        };
        let table = u32::try_from(self.take_number()?).ok()?;
        let columns = &find_table(table)?.columns;
        if has_old && self.take_number()? != 0 {
            let (_kind, length) = (self.take_number()?, self.take_length()?);
            self.skip(length)?;
        }
        self.take_length()?;
        let mut new = Vec::new();
        for column in columns {
            self.abridge_value(column.carrier, &mut new)?;
        }
        let new = new.into();
        Some(Change::Insert { table, new })
    }

    fn abridge_value(&mut self, carrier: Carrier, out: &mut Vec<u8>) -> Option<()> {
        let head = self.peek(2 * NUMBER_BYTES_MAX);
        let mut rest = &head[..];
        let body_bytes = match (varint::read(&mut rest)?, carrier) {
            (row::NULL_BRANCH, _) => 0,
            (row::VALUE_BRANCH, Carrier::Bool) => 1,
            (row::VALUE_BRANCH, Carrier::Float4) => 4,
            (row::VALUE_BRANCH, Carrier::Float8) => 8,
            (row::VALUE_BRANCH, Carrier::Text | Carrier::Other | Carrier::Bytea) => {
                usize::try_from(varint::read(&mut rest)?).ok()?
            }
            // An integer, or the reason why a value is absent.
            _ => varint::read(&mut rest).map(|_| 0)?,
        };
        let length = body_bytes.checked_add(head.len() - rest.len())?;
        if body_bytes > KEPT_VALUE_BYTES_MAX {
            row::write_null(out);
        } else {
            out.extend(self.peek(length));
        }
        self.skip(length)
    }

    fn peek(&self, length: usize) -> Vec<u8> {
        let bytes = self.pieces.iter().flat_map(|piece| piece.iter().copied());
        bytes.take(length).collect()
    }

    fn skip(&mut self, mut length: usize) -> Option<()> {
        self.size_bytes = self.size_bytes.checked_sub(length)?;
        while let Some(first) = self.pieces.front_mut() {
            if first.len() > length {
                first.advance(length);
                break;
            }
            length -= first.len();
            self.pieces.pop_front();
        }
        Some(())
    }

    fn take_number(&mut self) -> Option<i64> {
        let head = self.peek(NUMBER_BYTES_MAX);
        let mut rest = &head[..];
        let number = varint::read(&mut rest)?;
        self.skip(head.len() - rest.len())?;
        Some(number)
    }

    fn take_length(&mut self) -> Option<usize> {
        usize::try_from(self.take_number()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::avro::datum::{write_bytes, write_longs};
    use crate::envelope::decode_change;
    use crate::{Column, Identity, Value};

    const CARRIERS: [Carrier; 8] = [
        Carrier::Bool,
        Carrier::Text,
        Carrier::Float4,
        Carrier::Int8,
        Carrier::Float8,
        Carrier::Other,
        Carrier::Bytea,
        Carrier::Int4,
    ];

    fn create_table() -> Table {
        let column = |carrier| Column {
            name: "c".to_owned(),
            type_name: String::new(),
            type_modifier: -1,
            key: false,
            carrier,
        };
        Table {
            schema: "public".to_owned(),
            name: "t".to_owned(),
            identity: Identity::Full,
            columns: CARRIERS.map(column).into(),
        }
    }

    fn encode_row(long: Value<'_>) -> Bytes {
        let values = [
            Value::Bool(true),
            long,
            Value::Float4(1.0),
            Value::Int(i64::MAX),
            Value::Float8(2.0),
            Value::Text("12"),
            Value::Unchanged,
            Value::Int(-7),
        ];
        let mut out = Vec::new();
        for (carrier, value) in CARRIERS.into_iter().zip(values) {
            row::write(carrier, value, &mut out).expect("the value fits its carrier");
        }
        out.into()
    }

    /// An INSERT, an UPDATE, and an UPDATE with an old row, all of table 3.
    fn list_datums() -> Vec<Vec<u8>> {
        let row = encode_row(Value::Text(&"x".repeat(2_000)));
        let mut datums = Vec::new();
        for (head, rows) in [(&[0, 3][..], 1), (&[1, 3, 0], 1), (&[1, 3, 1, 1], 2)] {
            let mut datum = Vec::new();
            write_longs(head, &mut datum);
            (0..rows).for_each(|_| write_bytes(&row, &mut datum));
            decode_change(&datum.clone().into()).expect("the datum is a change");
            datums.push(datum);
        }
        datums
    }

    fn split(datum: &[u8], size: usize) -> FragmentList {
        let mut list = FragmentList::default();
        for piece in datum.chunks(size) {
            list.push(Bytes::copy_from_slice(piece));
        }
        list
    }

    #[test]
    fn short_values_are_found_wherever_the_change_is_cut() {
        let (table, new) = (create_table(), encode_row(Value::Null));
        let expected = Some(Change::Insert { table: 3, new });
        for datum in list_datums() {
            for size in [1, 2, 3, 7, 1_000, 5_000] {
                let mut list = split(&datum, size);
                assert_eq!(list.clone().abridge(|_| Some(&table)), expected, "{size}");
                assert_eq!(list.join(), datum);
                assert!(list.is_empty());
            }
        }
    }

    #[test]
    fn damaged_changes_give_no_row_or_a_short_one() {
        let (table, mut seed) = (create_table(), 60_u64);
        for whole in list_datums() {
            for _ in 0..500 {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let (mut datum, random) = (whole.clone(), (seed >> 33) as usize);
                datum[random % 12] = (random >> 8) as u8;
                datum.truncate(whole.len() - (random >> 16) % 40);
                let found = split(&datum, 100).abridge(|_| Some(&table));
                if let Some(Change::Insert { new, .. }) = found {
                    assert!(new.len() <= datum.len(), "seed {seed}");
                }
            }
        }
    }
}
