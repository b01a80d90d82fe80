//! Arrays and `hstore` values, which quote their elements in the same way.

use walbraid_schemas::text::escape::{ElementToken, take_element, take_quoted};

use super::ValueProblem;
use crate::writer::push_json_string;

/// The elements of a one-dimensional array. The lower bound is ignored.
pub(crate) struct ArrayReader<'a> {
    rest: &'a [u8],
    delimiters: &'static [u8],
}

impl<'a> ArrayReader<'a> {
    pub(crate) fn new(text: &'a [u8], delimiters: &'static [u8]) -> Result<Self, ValueProblem> {
        let bounds = match text.first() {
            Some(b'[') => text.iter().take_while(|byte| **byte != b'{').count(),
            _ => 0,
        };
        match &text[bounds..] {
            [b'{', b'{', ..] => Err(ValueProblem::Multidimensional),
            [b'{', rest @ .., b'}'] => Ok(Self { rest, delimiters }),
            _ => Err(ValueProblem::Malformed),
        }
    }

    pub(crate) fn has_more(&self) -> bool {
        !self.rest.is_empty()
    }

    /// The next element, or `None` for a NULL. A quoted element is unescaped into `buffer`.
    pub(crate) fn read_element<'b>(
        &mut self,
        buffer: &'b mut Vec<u8>,
    ) -> Result<Option<&'b [u8]>, ValueProblem>
    where
        'a: 'b,
    {
        let is_delimiter = |byte: &u8| self.delimiters.contains(byte);
        let element = match take_element(&mut self.rest, is_delimiter, false, buffer) {
            Some(ElementToken::Bare(b"NULL")) => None,
            Some(ElementToken::Bare(text) | ElementToken::Quoted(text)) => Some(text),
            None => return Err(ValueProblem::Malformed),
        };
        match self.rest {
            [] => {}
            [first, rest @ ..] if self.delimiters.contains(first) && !rest.is_empty() => {
                self.rest = rest;
            }
            _ => return Err(ValueProblem::Malformed),
        }
        Ok(element)
    }
}

/// Appends an `hstore` value as a JSON object, with the keys in PostgreSQL's order.
pub(crate) fn push_hstore_json(
    mut rest: &[u8],
    buffer: &mut Vec<u8>,
    out: &mut Vec<u8>,
) -> Result<(), ValueProblem> {
    let mut push_quoted = |rest: &mut &[u8], out: &mut Vec<u8>| {
        let text = take_quoted(rest, false, buffer).ok_or(ValueProblem::Malformed);
        text.map(|text| push_json_string(out, text))
    };
    out.push(b'{');
    while !rest.is_empty() {
        push_quoted(&mut rest, out)?;
        out.push(b':');
        rest = rest.strip_prefix(b"=>").ok_or(ValueProblem::Malformed)?;
        if let Some(after) = rest.strip_prefix(b"NULL") {
            out.extend_from_slice(b"null");
            rest = after;
        } else {
            push_quoted(&mut rest, out)?;
        }
        match rest {
            [] => {}
            [b',', b' ', _, ..] => {
                out.push(b',');
                rest = &rest[2..];
            }
            _ => return Err(ValueProblem::Malformed),
        }
    }
    out.push(b'}');
    Ok(())
}
