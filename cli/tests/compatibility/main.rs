//! Everything that releases dd11ea2, dfd883b and b9a24964 offered or stored still works.

#![allow(clippy::unwrap_used)]

mod api;
mod capture;
mod ddl_and_export;
mod features;
mod interface;
mod offered;
mod restore;
mod schema_steps;
mod stored;
mod stored_export;

/// A release, by the name of its folder.
#[derive(Clone, Copy)]
struct Release(&'static str);

const DD11EA2: Release = Release("dd11ea2");
const DFD883B: Release = Release("dfd883b");
const B9A24964: Release = Release("b9a24964");
const RELEASES: [Release; 3] = [DD11EA2, DFD883B, B9A24964];
/// The releases that also have lists of defaults, routes and the later features.
const SINCE_DFD883B: [Release; 2] = [DFD883B, B9A24964];

impl Release {
    /// Reads a file that was captured from the release.
    fn read(self, name: &str) -> String {
        let folder = walbraid_tests::workspace::root().join("cli/tests/compatibility");
        std::fs::read_to_string(folder.join(self.0).join(name)).unwrap()
    }
}
