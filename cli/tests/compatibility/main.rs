//! Everything that the releases from dd11ea2 to a6007976 offered or stored still works.

#![allow(clippy::unwrap_used)]

mod capture;
mod ddl_and_export;
mod deferred_columns;
mod features;
mod interface;
mod migration;
mod offered;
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

const DD11EA2: Release = Release("dd11ea2");
const DFD883B: Release = Release("dfd883b");
const B9A24964: Release = Release("b9a24964");
const R543FB8A1: Release = Release("543fb8a1");
const R72E94695: Release = Release("72e94695");
const D515E7D3: Release = Release("d515e7d3");
const A6007976: Release = Release("a6007976");
const RELEASES: [Release; 7] = [
    DD11EA2, DFD883B, B9A24964, R543FB8A1, R72E94695, D515E7D3, A6007976,
];
/// The releases that also have lists of defaults, routes and the later features.
const SINCE_DFD883B: [Release; 6] = [DFD883B, B9A24964, R543FB8A1, R72E94695, D515E7D3, A6007976];
/// The releases that have replicated DDL and the export.
const SINCE_B9A24964: [Release; 5] = [B9A24964, R543FB8A1, R72E94695, D515E7D3, A6007976];

impl Release {
    fn locate(self, name: &str) -> PathBuf {
        let folder = walbraid_tests::workspace::root().join("cli/tests/compatibility");
        folder.join(self.0).join(name)
    }

    /// Reads a file that was captured from the release.
    fn read(self, name: &str) -> String {
        std::fs::read_to_string(self.locate(name)).unwrap()
    }
}
