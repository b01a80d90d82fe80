//! Chooses `logical_decoding_work_mem` for a session that reads the slot.
//!
//! A spill writes one file for each subtransaction, so less memory than the server's own setting
//! makes savepoints expensive. Without streaming, the setting is therefore never lowered. With
//! streaming, a full buffer is sent as a block instead, and less memory costs no files.
//!
//! The exception is the WAL before the start position. The server decodes that again, and cannot
//! stream it. Its size and the age of the slot's `catalog_xmin` each limit its subtransactions.

use walbraid_schemas::quote;

/// One megabyte holds about 7,500 subtransactions of one small row.
const REREAD_XIDS_MAX: u32 = 5_000;
/// The WAL of so many subtransactions. The age also counts a backlog, which can be streamed.
const REREAD_BYTES_MAX: u32 = 512 << 10;

/// The statement that makes a streaming session send blocks of `block_mb`, or else restores the
/// server's default. It respects a value that is set for the server, the database or the role.
pub(crate) fn write_block_size(slot: &str, block_mb: u32) -> String {
    format!(
        "SELECT pg_catalog.set_config(name, CASE
                    WHEN pg_catalog.age(catalog_xmin) <= {REREAD_XIDS_MAX}
                      OR confirmed_flush_lsn - restart_lsn <= {REREAD_BYTES_MAX} THEN '{block_mb}MB'
                    ELSE reset_val END, false)
           FROM pg_catalog.pg_settings, pg_catalog.pg_replication_slots
          WHERE name = 'logical_decoding_work_mem' AND source IN ('default', 'session')
            AND slot_name = {}",
        quote::literal(slot)
    )
}
