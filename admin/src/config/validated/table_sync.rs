//! Validates the `[snapshot]` section.

use walbraid_schemas::table_sync::settings::SnapshotSettings;

use super::ConfigValidator;

pub(super) fn settings(check: &mut ConfigValidator) -> SnapshotSettings {
    SnapshotSettings {
        initial: check.text("snapshot.mode") != "never",
        workers: check.number("snapshot.workers"),
        max_bytes_per_second: check.number("snapshot.max_bytes_per_second"),
        partitions: check.number("snapshot.partitions"),
        retention_ms: check.number("snapshot.retention_ms"),
    }
}

/// Whether `setup` requests a copy of every table.
pub(super) fn has_first_copy(check: &mut ConfigValidator) -> bool {
    check.text("snapshot.mode") == "initial"
}
