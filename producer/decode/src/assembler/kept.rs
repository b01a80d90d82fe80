//! The form in which messages are kept until their transaction is complete.
//!
//! Owns the bytes of one entry: a message as the walsender sent it, with its WAL position, or, in
//! the place of a Relation message, the number of the shape that it described. (Names of types are
//! resolved when the shape is described; another message could give them other names later.) Does
//! not own where the entries lie.
//!
//! Entries follow each other without anything between them, in memory and on disk. Reading is
//! total: what is no entry is refused, and a piece of one asks for more bytes.

use walbraid_schemas::Lsn;

use crate::error::Undecodable;

/// What is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept<'a> {
    /// A message.
    Message {
        /// WAL position the walsender gave for it.
        lsn: Lsn,
        /// Its bytes.
        bytes: &'a [u8],
    },
    /// From here on rows of its relation have the shape of this number.
    Shape(u32),
}

const MESSAGE: u8 = b'm';
const SHAPE: u8 = b's';
/// Kind and length.
const HEAD_BYTES: usize = 5;
const LSN_BYTES: usize = 8;
const NUMBER_BYTES: usize = 4;

impl<'a> Kept<'a> {
    /// How long the entry is.
    pub fn size_bytes(&self) -> usize {
        HEAD_BYTES
            + match self {
                Self::Message { bytes, .. } => LSN_BYTES + bytes.len(),
                Self::Shape(_) => NUMBER_BYTES,
            }
    }

    /// Appends the entry to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let length = u32::try_from(self.size_bytes() - HEAD_BYTES).unwrap_or(u32::MAX);
        match self {
            Self::Message { lsn, bytes } => {
                out.push(MESSAGE);
                out.extend_from_slice(&length.to_be_bytes());
                out.extend_from_slice(&lsn.0.to_be_bytes());
                out.extend_from_slice(bytes);
            }
            Self::Shape(number) => {
                out.push(SHAPE);
                out.extend_from_slice(&length.to_be_bytes());
                out.extend_from_slice(&number.to_be_bytes());
            }
        }
    }

    /// Returns the first entry of `bytes` and what lies behind it or, where it is not whole, how
    /// many bytes it takes at least.
    pub fn read(bytes: &'a [u8]) -> Result<Result<(Self, &'a [u8]), usize>, Undecodable> {
        let Some((&[kind, length @ ..], rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
            return Ok(Err(HEAD_BYTES));
        };
        let length = u32::from_be_bytes(length) as usize;
        let Some((body, rest)) = rest.split_at_checked(length) else {
            return Ok(Err(HEAD_BYTES + length));
        };
        let kept = match kind {
            MESSAGE => {
                let Some((lsn, bytes)) = body.split_first_chunk::<LSN_BYTES>() else {
                    return Err(Undecodable::NotKept);
                };
                let lsn = Lsn(u64::from_be_bytes(*lsn));
                Self::Message { lsn, bytes }
            }
            SHAPE => {
                let number: [u8; NUMBER_BYTES] =
                    body.try_into().map_err(|_| Undecodable::NotKept)?;
                Self::Shape(u32::from_be_bytes(number))
            }
            _ => return Err(Undecodable::NotKept),
        };
        Ok(Ok((kept, rest)))
    }
}

/// Returns how many of `bytes` are whole entries or, where not even the first is whole, how many
/// bytes it takes at least.
pub fn whole(bytes: &[u8]) -> Result<Result<usize, usize>, Undecodable> {
    let mut rest = bytes;
    loop {
        match Kept::read(rest)? {
            Ok((_, behind)) => rest = behind,
            Err(needed) if rest.len() == bytes.len() => return Ok(Err(needed)),
            Err(_) => return Ok(Ok(bytes.len() - rest.len())),
        }
    }
}
