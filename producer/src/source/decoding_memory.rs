//! Chooses `logical_decoding_work_mem` for a session that reads the slot.
//!
//! A spill writes one file for each subtransaction, so less memory than the server's own setting
//! makes savepoints expensive. Without streaming, the setting is therefore never lowered. With
//! streaming, a full buffer is sent as a block instead, and less memory costs no files.
//!
//! The exception is the WAL before the start position. The server decodes that again, and cannot
//! stream it. Its size and the age of the slot's `catalog_xmin` each limit its subtransactions.

use walbraid_schemas::sql::quote;

/// One megabyte holds about 7,500 subtransactions of one small row.
const REREAD_XIDS_PER_MB: u32 = 5_000;
/// The WAL of so many subtransactions. The age also counts a backlog, which can be streamed.
const REREAD_BYTES_PER_MB: u32 = 512 << 10;

/// The statement that makes a streaming session send blocks of `block_mb`, or as much more as the
/// WAL before the start position needs, up to the server's default. It respects a value that is set
/// for the server, the database or the role. With `needs_no_origins`, it does nothing on a server
/// that has a replication origin.
pub(crate) fn write_block_size(slot: &str, block_mb: u32, needs_no_origins: bool) -> String {
    let condition = match needs_no_origins {
        true => " AND NOT EXISTS (SELECT FROM pg_catalog.pg_replication_origin)",
        false => "",
    };
    format!(
        "SELECT pg_catalog.set_config(name, LEAST(reset_val::integer, 1024 * GREATEST({block_mb},
                    pg_catalog.ceil(LEAST(
                        pg_catalog.age(catalog_xmin)::numeric / {REREAD_XIDS_PER_MB},
                        (confirmed_flush_lsn - restart_lsn) / {REREAD_BYTES_PER_MB}
                    ))))::integer::pg_catalog.text, false)
           FROM pg_catalog.pg_settings, pg_catalog.pg_replication_slots
          WHERE name = 'logical_decoding_work_mem' AND source IN ('default', 'session')
            AND slot_name = {}{condition}",
        quote::literal(slot)
    )
}
