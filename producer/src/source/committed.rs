//! The position that a reader must reach to have everything that the publisher has committed.

use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;
use walbraid_schemas::Lsn;
use walbraid_wire::Error;

/// The header sizes of a segment's first WAL page and of the others (`SizeOfXLogLongPHD` and
/// `SizeOfXLogShortPHD` in xlog_internal.h).
const LONG_PAGE_HEADER_BYTES: u64 = 40;
const SHORT_PAGE_HEADER_BYTES: u64 = 24;

/// Where the publisher's next WAL record will be inserted: behind all that is committed, also by
/// sessions with `synchronous_commit = off`, whose records are not written yet.
///
/// Only flushed WAL is decoded, and what open transactions wrote may lie unflushed for 15 s: until
/// somebody commits. So we do, with nothing but an xid, which the publisher's WAL writer flushes.
pub async fn committed_lsn(publisher: &Client) -> Result<Lsn, Error> {
    let sql = "SELECT lsn, pg_catalog.current_setting('wal_block_size')::bigint, \
                      pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')), \
                      CASE WHEN lsn > pg_catalog.pg_current_wal_flush_lsn() \
                           THEN pg_catalog.pg_current_xact_id()::text END \
               FROM pg_catalog.pg_current_wal_insert_lsn() lsn";
    let row = publisher.query_one(sql, &[]).await?;
    let read_bytes = |at: usize| u64::try_from(row.get::<_, i64>(at)).unwrap_or(1).max(1);
    Ok(behind_the_last_record(
        row.get::<_, PgLsn>(0).into(),
        read_bytes(1),
        read_bytes(2),
    ))
}

/// At the start of a page the insert position lies behind the page's header, which nobody flushes
/// before the next record: the last record ends at the page's start.
fn behind_the_last_record(insert: u64, block_bytes: u64, segment_bytes: u64) -> Lsn {
    let header_bytes = if insert % segment_bytes < block_bytes {
        LONG_PAGE_HEADER_BYTES
    } else {
        SHORT_PAGE_HEADER_BYTES
    };
    match insert % block_bytes {
        offset if offset <= header_bytes => Lsn(insert - offset),
        _ => Lsn(insert),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_header_is_not_waited_for() {
        let check = |insert, expected| {
            assert_eq!(
                behind_the_last_record(insert, 8192, 16 << 20),
                Lsn(expected),
                "{insert:#x}"
            );
        };
        check(0x200_0000, 0x200_0000);
        check(0x200_0018, 0x200_0000);
        check(0x200_0028, 0x200_0000);
        check(0x200_2018, 0x200_2000);
        // A record that ends just after a short header.
        check(0x200_2020, 0x200_2020);
        check(0x200_2028, 0x200_2028);
        check(0x200_0080, 0x200_0080);
        check(0x200_1ff8, 0x200_1ff8);
    }
}
