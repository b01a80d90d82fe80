//! Settings for unit tests.

use super::{Limits, spool_directory};

pub(crate) fn build_limits() -> Limits {
    Limits {
        publish_memory_bytes: 64 << 20,
        receive_buffer_bytes: 4 << 20,
        record_bytes_max: None,
        transaction_memory_bytes: 16 << 20,
        buffer_memory_bytes: 64 << 20,
        spool_directory: spool_directory(),
    }
}
