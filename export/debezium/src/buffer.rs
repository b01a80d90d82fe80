//! A reusable buffer of encoded events.

use std::ops::Range;

use crate::convert::ScratchBuffers;

/// Encoded events, in the order in which they must be written.
///
/// All keys, values and headers share one allocation, which [`EventBuffer::clear`] keeps.
#[derive(Debug, Default)]
pub struct EventBuffer {
    pub(crate) bytes: Vec<u8>,
    pub(crate) entries: Vec<EventEntry>,
    /// The added headers of all events.
    pub(crate) headers: Vec<HeaderEntry>,
    /// All encoders use these buffers, so that none keeps its own.
    pub(crate) scratch: ScratchBuffers,
    /// A copied row in the encoding of a change's row.
    pub(crate) copied_row: Vec<u8>,
}

/// The places of one event's parts in [`EventBuffer::bytes`].
#[derive(Clone, Debug, Default)]
pub(crate) struct EventEntry {
    pub(crate) key: Option<Range<usize>>,
    pub(crate) value: Option<Range<usize>>,
    pub(crate) header: Option<(&'static str, Range<usize>)>,
    /// Its part of [`EventBuffer::headers`].
    pub(crate) added_headers: Range<usize>,
}

/// The places of an added header's parts in [`EventBuffer::bytes`].
#[derive(Debug)]
pub(crate) struct HeaderEntry {
    name: Range<usize>,
    value: Option<Range<usize>>,
}

/// A header that a flattened event takes from its envelope.
#[derive(Debug)]
pub struct AddedHeader<'a> {
    /// The header's name.
    pub name: &'a str,
    /// The header's value, unless the field is null.
    pub value: Option<&'a [u8]>,
}

/// One Kafka record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KafkaEvent<'a> {
    /// The key. A table without a key, and a TRUNCATE, have none.
    pub key: Option<&'a [u8]>,
    /// The value. A tombstone has none.
    pub value: Option<&'a [u8]>,
    /// The events of a key change have this header, which holds the other key.
    pub header: Option<EventHeader<'a>>,
}

/// A header of a Kafka record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventHeader<'a> {
    /// The header's name.
    pub name: &'static str,
    /// The header's value.
    pub value: &'a [u8],
}

/// The capacity that [`EventBuffer::clear`] keeps, so that one large row does not hold memory.
const KEPT_CAPACITY_BYTES: usize = 1 << 20;

impl EventBuffer {
    /// Removes all events.
    pub fn clear(&mut self) {
        let ScratchBuffers {
            converted,
            element,
            hstore,
            placeholders,
        } = &mut self.scratch;
        *placeholders = 0;
        for buffer in [
            &mut self.bytes,
            &mut self.copied_row,
            converted,
            element,
            hstore,
        ] {
            buffer.clear();
            buffer.shrink_to(KEPT_CAPACITY_BYTES);
        }
        self.entries.clear();
        self.headers.clear();
    }

    pub(crate) fn push_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }

    pub(crate) fn push_header(&mut self, name: &str, value: Option<&[u8]>) {
        let name = self.push_bytes(name.as_bytes());
        let value = value.map(|value| self.push_bytes(value));
        self.headers.push(HeaderEntry { name, value });
    }

    /// The headers that follow [`KafkaEvent::header`] in the event with this index.
    pub fn list_added_headers(&self, event: usize) -> impl Iterator<Item = AddedHeader<'_>> {
        let headers = &self.headers[self.entries[event].added_headers.clone()];
        headers.iter().map(|header| AddedHeader {
            name: str::from_utf8(&self.bytes[header.name.clone()]).unwrap_or_default(),
            value: header.value.clone().map(|value| &self.bytes[value]),
        })
    }

    /// The number of events.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The number of unchanged TOAST values that the events have a placeholder for.
    pub fn count_placeholders(&self) -> u64 {
        self.scratch.placeholders
    }

    /// Whether there is no event.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The events, oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = KafkaEvent<'_>> {
        let slice = |range: &Range<usize>| &self.bytes[range.clone()];
        self.entries.iter().map(move |entry| KafkaEvent {
            key: entry.key.as_ref().map(slice),
            value: entry.value.as_ref().map(slice),
            header: entry.header.as_ref().map(|(name, range)| EventHeader {
                name,
                value: slice(range),
            }),
        })
    }
}
