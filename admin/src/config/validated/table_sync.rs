//! Validates the `[snapshot]` section.

use walbraid_schemas::table_sync::settings::SnapshotSettings;

use super::ConfigValidator;

pub(super) fn settings(check: &mut ConfigValidator) -> SnapshotSettings {
    let mut settings = SnapshotSettings::default();
    settings.initial = check.text("snapshot.mode") != "never";
    settings.workers = check.number("snapshot.workers");
    settings.max_bytes_per_second = check.number("snapshot.max_bytes_per_second");
    settings.partitions = check.number("snapshot.partitions");
    settings.retention_ms = check.number("snapshot.retention_ms");
    settings
}

/// Whether `setup` requests a copy of every table.
pub(super) fn has_first_copy(check: &mut ConfigValidator) -> bool {
    check.text("snapshot.mode") == "initial"
}
