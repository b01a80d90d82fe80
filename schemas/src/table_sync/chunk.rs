//! The records of the snapshot topic.
//!
//! A chunk is whole rows in the text format of COPY. It is stored as one or more pieces, in order
//! and in one partition. All metadata is in the record key, so the value is never re-encoded.

use std::fmt;

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::message::Id;

const MAGIC: &[u8] = b"WBC1";

/// Bounds the memory held by chunks whose writer died between two pieces.
const INCOMPLETE_CHUNKS_MAX: usize = 64;

/// Describes a chunk.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ChunkHeader {
    /// The request that it answers.
    pub request: Id,
    /// The copy that it belongs to.
    pub copy: Id,
    /// Its number within the copy, from 0. Chunks arrive in any order.
    pub number: u64,
    /// The number of rows.
    pub rows: u64,
    /// XXH3-64 of the data, with `number` as the seed.
    pub checksum: u64,
}

impl ChunkHeader {
    /// The header for `data`.
    pub fn new(request: Id, copy: Id, number: u64, rows: u64, data: &[u8]) -> Self {
        let checksum = xxh3_64_with_seed(data, number);
        Self {
            request,
            copy,
            number,
            rows,
            checksum,
        }
    }

    /// Splits `data` into records whose values have at most `value_bytes_max` bytes.
    pub fn pieces(self, data: &[u8], value_bytes_max: usize) -> Vec<(PieceKey, &[u8])> {
        let values = data.chunks(value_bytes_max.max(1));
        let count = values.len() as u32;
        let keys = (0..count).map(|index| PieceKey {
            header: self,
            index,
            count,
        });
        keys.zip(values).collect()
    }
}

/// The key of a record.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PieceKey {
    /// The chunk that the record is a piece of.
    pub header: ChunkHeader,
    index: u32,
    count: u32,
}

impl PieceKey {
    /// The key's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut key = MAGIC.to_vec();
        key.put_slice(&self.header.request.0);
        key.put_slice(&self.header.copy.0);
        key.put_u64(self.header.number);
        key.put_u64(self.header.rows);
        key.put_u64(self.header.checksum);
        key.put_u32(self.index);
        key.put_u32(self.count);
        key
    }

    /// Parses a key. Returns `None` for a foreign record.
    pub fn decode(key: &[u8]) -> Option<Self> {
        let mut rest = key.strip_prefix(MAGIC)?;
        let header = ChunkHeader {
            request: Id(rest.try_get_u128().ok()?.to_be_bytes()),
            copy: Id(rest.try_get_u128().ok()?.to_be_bytes()),
            number: rest.try_get_u64().ok()?,
            rows: rest.try_get_u64().ok()?,
            checksum: rest.try_get_u64().ok()?,
        };
        let (index, count) = (rest.try_get_u32().ok()?, rest.try_get_u32().ok()?);
        (rest.is_empty() && index < count).then_some(Self {
            header,
            index,
            count,
        })
    }
}

/// A complete chunk with a verified checksum.
pub struct Chunk {
    /// Its header.
    pub header: ChunkHeader,
    /// The input for `COPY FROM`.
    pub data: Vec<u8>,
    /// Its partition.
    pub partition: i32,
    /// The offset of its first piece.
    pub offset: i64,
}

impl fmt::Debug for Chunk {
    /// Leaves out the rows, which must not reach a log.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.header, formatter)
    }
}

/// A chunk's data does not match its checksum.
#[derive(Debug, thiserror::Error)]
#[error("chunk {} of copy {} has a wrong checksum", .0.number, .0.copy)]
pub struct DamagedChunk(ChunkHeader);

/// Joins pieces into chunks.
#[derive(Debug, Default)]
pub struct Joiner {
    /// Each chunk with the index of its next piece, least recently extended first.
    incomplete: Vec<(Chunk, u32)>,
}

impl Joiner {
    /// Adds a record and returns the chunk that it completes. A piece out of order is ignored.
    pub fn push(
        &mut self,
        key: PieceKey,
        value: &[u8],
        partition: i32,
        offset: i64,
    ) -> Result<Option<Chunk>, DamagedChunk> {
        let PieceKey {
            header,
            index,
            count,
        } = key;
        let known = self
            .incomplete
            .iter()
            .position(|(chunk, _)| chunk.header == header);
        let mut chunk = match known {
            Some(at) if self.incomplete[at].1 == index => self.incomplete.remove(at).0,
            None if index == 0 => Chunk {
                header,
                data: Vec::new(),
                partition,
                offset,
            },
            _ => return Ok(None),
        };
        chunk.data.extend_from_slice(value);
        if index + 1 < count {
            if self.incomplete.len() == INCOMPLETE_CHUNKS_MAX {
                self.incomplete.remove(0);
            }
            self.incomplete.push((chunk, index + 1));
            return Ok(None);
        }
        match xxh3_64_with_seed(&chunk.data, header.number) == header.checksum {
            true => Ok(Some(chunk)),
            false => Err(DamagedChunk(header)),
        }
    }

    /// Drops the incomplete chunks that are no longer wanted.
    pub fn retain(&mut self, wanted: impl Fn(&ChunkHeader) -> bool) {
        self.incomplete.retain(|(chunk, _)| wanted(&chunk.header));
    }
}
