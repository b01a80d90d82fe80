//! Parses the rows of a batch, which are an LSN and a message each, in COPY's binary format.

use bytes::{Buf, Bytes};
use walbraid_schemas::Lsn;
use walbraid_schemas::table_sync::binary::{HEADER, TRAILER};
use walbraid_wire::Error;
use walbraid_wire::replication::XLogData;

/// Two columns, of which the first has 8 bytes.
const ROW_START: &[u8] = b"\0\x02\0\0\0\x08";

/// Removes the next message from `rows`, which must not end within one.
pub(super) fn take_message(rows: &mut Bytes) -> Result<Option<XLogData>, Error> {
    if rows.starts_with(HEADER) {
        rows.advance(HEADER.len());
    }
    if rows.is_empty() || rows == TRAILER {
        return Ok(None);
    }
    let malformed = || Error::Protocol("a row of decoded changes is malformed".to_owned());
    take_row(rows).map(Some).ok_or_else(malformed)
}

/// The messages that are left in `rows`, after at least one has been taken.
pub(super) fn peek_messages(mut rows: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let mut rest = rows.strip_prefix(ROW_START)?.get(size_of::<u64>()..)?;
        let length = rest.try_get_u32().ok()? as usize;
        let (message, after) = rest.split_at_checked(length)?;
        rows = after;
        Some(message)
    })
}

fn take_row(rows: &mut Bytes) -> Option<XLogData> {
    let mut rest = rows.strip_prefix(ROW_START)?;
    let lsn = Lsn(rest.try_get_u64().ok()?);
    let length = rest.try_get_u32().ok()? as usize;
    rows.advance(rows.len() - rest.len());
    (length <= rows.len()).then(|| XLogData {
        start: lsn,
        end: lsn,
        server_time_us: 0,
        data: rows.split_to(length),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(bytes: &[u8]) -> Option<Vec<(u64, Bytes)>> {
        let (mut rows, mut all) = (Bytes::copy_from_slice(bytes), Vec::new());
        while let Some(message) = take_message(&mut rows).ok()? {
            all.push((message.start.0, message.data));
        }
        Some(all)
    }

    #[test]
    fn every_truncation_and_every_changed_byte_is_noticed() {
        let row = [ROW_START, &7_u64.to_be_bytes(), b"\0\0\0\x02ab"].concat();
        let whole = [HEADER, &row, &row, TRAILER].concat();
        let expected = Some(vec![(7, Bytes::from("ab")); 2]);
        assert_eq!(parse(&whole), expected);
        let peeked = Vec::from_iter(peek_messages(&whole[HEADER.len()..]));
        assert_eq!(peeked, [&b"ab"[..]; 2]);
        for index in 0..whole.len() {
            let is_boundary = [0, 19, 39, 59].contains(&index);
            assert_eq!(parse(&whole[..index]).is_some(), is_boundary, "{index}");
            for flip in 1..=255 {
                let mut changed = whole.clone();
                changed[index] ^= flip;
                assert_ne!(parse(&changed), expected);
            }
        }
    }
}
