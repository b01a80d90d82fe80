//! Rows of a batch in the form in which they travel.
//!
//! What comes in are a row's parameters in text form, as a Bind message would carry them. For COPY
//! they become a line; for a join they are gathered, and leave as the literal of one array for each
//! column. The two escapings are each other's neighbours and not the same: COPY knows `\N` and
//! control characters, an array quotes every value so that none reads as NULL, a brace or a comma.

use std::collections::HashSet;

use crate::sql::parameters::{Parameters, Values};

/// Appends the line of COPY that these parameters are.
pub fn copy_row(row: Values<'_>, out: &mut Vec<u8>) {
    for (place, value) in row.enumerate() {
        if place > 0 {
            out.push(b'\t');
        }
        let Some(value) = value else {
            out.extend_from_slice(b"\\N");
            continue;
        };
        escaped(value, out, |byte| match byte {
            b'\\' => Some(b'\\'),
            b'\n' => Some(b'n'),
            b'\r' => Some(b'r'),
            b'\t' => Some(b't'),
            _ => None,
        });
    }
    out.push(b'\n');
}

/// Appends a value, what `letter` names as a backslash and that letter.
fn escaped(value: &[u8], out: &mut Vec<u8>, letter: impl Fn(u8) -> Option<u8>) {
    let mut rest = value;
    while let Some(place) = rest.iter().position(|&byte| letter(byte).is_some()) {
        let (plain, special) = rest.split_at(place);
        out.extend_from_slice(plain);
        if let Some((letter, behind)) = special
            .split_first()
            .and_then(|(&byte, behind)| Some((letter(byte)?, behind)))
        {
            out.extend_from_slice(&[b'\\', letter]);
            rest = behind;
        }
    }
    out.extend_from_slice(rest);
}

/// Rows that are gathered for one statement.
#[derive(Debug, Default)]
pub struct Rows {
    encoded: Vec<u8>,
    /// Where each row ends.
    ends: Vec<usize>,
    keys: HashSet<Vec<u8>>,
}

impl Rows {
    /// Takes a row, whichever are there. None of its values may be shared.
    pub fn push(&mut self, parameters: &Parameters) {
        self.encoded.extend_from_slice(parameters.encoded());
        self.ends.push(self.encoded.len());
    }

    /// Takes a row whose key are the parameters at these places; false if that key is there, or if
    /// part of it is NULL, which finds nothing.
    pub fn add(&mut self, parameters: &Parameters, key: &[usize]) -> bool {
        let mut own = Vec::new();
        for &place in key {
            let Some(value) = parameters.values().nth(place).flatten() else {
                return false;
            };
            own.extend_from_slice(&(value.len() as u64).to_be_bytes());
            own.extend_from_slice(value);
        }
        if !self.keys.insert(own) {
            return false;
        }
        self.push(parameters);
        true
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Bytes of them.
    pub fn size_bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Each row's parameters.
    pub fn rows(&self) -> impl Iterator<Item = Values<'_>> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts
            .zip(&self.ends)
            .map(|(start, &end)| Values::new(self.encoded.get(start..end).unwrap_or_default()))
    }

    /// Calls `write` once for each column, with what appends the literal of its array.
    pub fn arrays(&self, mut write: impl FnMut(&mut dyn FnMut(&mut Vec<u8>))) {
        let mut rows: Vec<Values<'_>> = self.rows().collect();
        let columns = rows.first().cloned().map_or(0, Iterator::count);
        for _ in 0..columns {
            write(&mut |out| {
                out.push(b'{');
                for (place, row) in rows.iter_mut().enumerate() {
                    if place > 0 {
                        out.push(b',');
                    }
                    element(row.next().flatten(), out);
                }
                out.push(b'}');
            });
        }
    }
}

fn element(value: Option<&[u8]>, out: &mut Vec<u8>) {
    let Some(value) = value else {
        out.extend_from_slice(b"NULL");
        return;
    };
    out.push(b'"');
    escaped(value, out, |byte| {
        matches!(byte, b'"' | b'\\').then_some(byte)
    });
    out.push(b'"');
}
