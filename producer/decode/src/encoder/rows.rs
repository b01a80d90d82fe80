//! Rows from pgoutput's text to Avro's bytes.
//!
//! Owns: what each kind of column of each kind of tuple becomes. Does not own the form of a value
//! ([`walbraid_schemas::row`]).
//!
//! This is the hot path of the producer. The text of a value goes straight to its Avro form by the
//! carrier of its column; no value is held between. All rows of a stream are written into one
//! buffer and split off it, so that a row costs a reference count and not an allocation. A value
//! that is not what its type says is a refusal that names relation, column and LSN: the log never
//! holds a guess.

use bytes::{Bytes, BytesMut};
use walbraid_schemas::envelope::{ChangeDatum, SHARED_BYTES_MIN};
use walbraid_schemas::{Column, Lsn, row};

use crate::decoder::relation::Relation;
use crate::error::Undecodable;
use crate::pgoutput::tuple::{Datum, Tuple};

/// The buffer is taken anew in pieces of this size.
const BUFFER_BYTES: usize = 64 * 1024;
/// What a column may add to its text: the branch of its union and a length.
const COLUMN_BYTES: usize = 16;

/// Writes rows.
#[derive(Debug, Default)]
pub(crate) struct RowEncoder {
    buffer: BytesMut,
}

/// Which tuple a row comes from: it decides what `n` and `u` mean.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TupleForm {
    /// The new tuple of an INSERT: no value can be unchanged.
    Inserted,
    /// The new tuple of an UPDATE, or a whole old row.
    Whole,
    /// The key of an old row: `n` outside the key says nothing.
    Key,
}

impl RowEncoder {
    /// Writes one row.
    pub(crate) fn write(
        &mut self,
        lsn: Lsn,
        relation: &Relation,
        tuple: Tuple<'_>,
        form: TupleForm,
    ) -> Result<Bytes, Undecodable> {
        let columns = &relation.table.columns;
        // No carrier is longer than its text but for the overhead of a column (an int of one
        // digit, a float of three), so nothing is moved while a row is written.
        let most = tuple.size_bytes() + columns.len() * COLUMN_BYTES;
        if self.buffer.capacity() < most {
            self.buffer.reserve(most.max(BUFFER_BYTES));
        }
        for (column, datum) in columns.iter().zip(tuple.columns()) {
            self.value(lsn, relation, column, datum, form)?;
        }
        Ok(self.buffer.split().freeze())
    }

    /// Writes one row in pieces. The tuple lies in `message`, whose memory its large texts share.
    pub(crate) fn write_sharing(
        &mut self,
        lsn: Lsn,
        relation: &Relation,
        tuple: Tuple<'_>,
        form: TupleForm,
        message: &Bytes,
    ) -> Result<ChangeDatum, Undecodable> {
        let mut row = ChangeDatum::default();
        for (column, datum) in relation.table.columns.iter().zip(tuple.columns()) {
            if let Datum::Text(text) = datum
                && text.len() >= SHARED_BYTES_MIN
                && let Some(shared) = part_of(message, text)
                && let Ok(true) = row::write_text_head(column.carrier, text, &mut self.buffer)
            {
                row.push(self.buffer.split().freeze());
                row.push(shared);
                continue;
            }
            self.value(lsn, relation, column, datum, form)?;
        }
        // The rest of a buffer that a large value needed would keep all of it.
        row.push(std::mem::take(&mut self.buffer).freeze());
        Ok(row)
    }

    #[inline]
    fn value(
        &mut self,
        lsn: Lsn,
        relation: &Relation,
        column: &Column,
        datum: Datum<'_>,
        form: TupleForm,
    ) -> Result<(), Undecodable> {
        if matches!(datum, Datum::Unchanged) && form == TupleForm::Inserted {
            self.buffer.clear();
            return Err(Undecodable::LeftOut {
                lsn,
                relation: relation.qualified_name(),
                column: column.name.clone(),
            });
        }
        self.column(column, datum, form).map_err(|problem| {
            self.buffer.clear();
            Undecodable::Value {
                lsn,
                relation: relation.qualified_name(),
                column: column.name.clone(),
                type_name: column.type_name.clone(),
                problem,
            }
        })
    }

    #[inline]
    fn column(
        &mut self,
        column: &Column,
        datum: Datum<'_>,
        form: TupleForm,
    ) -> Result<(), &'static str> {
        let out = &mut self.buffer;
        match datum {
            Datum::Text(text) => row::write_text(column.carrier, text, out)
                .or_else(|error| match chars(&column.type_name, text) {
                    Some(text) => row::write_text(column.carrier, &text, out),
                    None => Err(error),
                })
                .map_err(|_| "the text is not valid for this type"),
            Datum::Null if form == TupleForm::Key && !column.key => {
                row::write_not_sent(out);
                Ok(())
            }
            Datum::Null => {
                row::write_null(out);
                Ok(())
            }
            Datum::Unchanged => {
                row::write_unchanged(out);
                Ok(())
            }
            Datum::Binary(_) => Err("it was sent in binary form, which was not requested"),
        }
    }
}

/// The bytes of `message` that `text` is, if it lies there.
fn part_of(message: &Bytes, text: &[u8]) -> Option<Bytes> {
    let start = text.as_ptr().addr().checked_sub(message.as_ptr().addr())?;
    let end = start.checked_add(text.len())?;
    (end <= message.len()).then(|| message.slice(start..end))
}

/// Values of type "char" that are no ASCII, as servers from 15 on write them: 14 sends the byte as
/// it is, which is no text. In an array each such byte is an element.
fn chars(type_name: &str, text: &[u8]) -> Option<Vec<u8>> {
    let is_array = match type_name {
        "pg_catalog.char" => false,
        "pg_catalog._char" => true,
        _ => return None,
    };
    let escaped = |byte: &u8| match (byte.is_ascii(), is_array) {
        (true, _) => vec![*byte],
        (false, false) => format!("\\{byte:03o}").into_bytes(),
        (false, true) => format!("\"\\\\{byte:03o}\"").into_bytes(),
    };
    Some(text.iter().flat_map(escaped).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_type_char_are_told_in_ascii() {
        let check = |type_name: &str, text: &[u8], expected: Option<&str>| {
            let told = chars(type_name, text);
            assert_eq!(told.as_deref(), expected.map(str::as_bytes), "{type_name}");
        };
        check("pg_catalog.char", b"\xC3", Some("\\303"));
        check(
            "pg_catalog._char",
            b"{a,\xC3,\x80}",
            Some("{a,\"\\\\303\",\"\\\\200\"}"),
        );
        check("pg_catalog.text", b"\xC3", None);
    }
}
