//! Everything that any release stored still opens, and what the last one offered still works.

#![allow(clippy::unwrap_used)]

mod capture;
mod ddl_and_export;
mod defaults;
mod deferred_columns;
mod features;
mod interface;
mod migration;
mod offered;
mod oldest_schema;
mod restore;
mod restore_export;
mod restore_pair;
mod schema_copies;
mod schema_steps;
mod stopped_copy;
mod stopped_lane;
mod stored;
mod stored_export;
mod stored_phases;
mod stored_reports;
mod stored_states;
mod stream_ends;
mod transcript;

use std::path::PathBuf;

/// A release, by the name of its folder, or one of its fixtures, by the path of a subfolder.
#[derive(Clone, Copy)]
struct Release(&'static str);

const V0_1_SCHEMA_3: Release = Release("0.1.0-schema-3");
const V0_1_SCHEMA_4: Release = Release("0.1.0-schema-4");
const V0_2: Release = Release("0.2.0");
const V0_3: Release = Release("0.3.0");
const V0_4: Release = Release("0.4.0");
const V0_5: Release = Release("0.5.0");
const V0_6: Release = Release("0.6.0");
const V0_7: Release = Release("0.7.0");
/// Only the newest release has lists of its commands, keys, fields and metrics.
const LAST_RELEASE: Release = V0_7;

impl Release {
    fn locate(self, name: &str) -> PathBuf {
        let folder = walbraid_tests::workspace::root().join("cli/tests/upgrade");
        folder.join(self.0).join(name)
    }

    /// Reads a file that was captured from the release.
    fn read(self, name: &str) -> String {
        std::fs::read_to_string(self.locate(name)).unwrap()
    }
}
