//! Everything that releases dd11ea2 and dfd883b offered or stored still works.

#![allow(clippy::unwrap_used)]

mod api;
mod features;
mod interface;
mod offered;
mod restore;
mod schema_steps;
mod stored;

/// A release, by the name of its folder.
#[derive(Clone, Copy)]
struct Release(&'static str);

const DD11EA2: Release = Release("dd11ea2");
const DFD883B: Release = Release("dfd883b");
const RELEASES: [Release; 2] = [DD11EA2, DFD883B];

impl Release {
    /// Reads a file that was captured from the release.
    fn read(self, name: &str) -> String {
        let folder = walbraid_tests::workspace::root().join("cli/tests/compatibility");
        std::fs::read_to_string(folder.join(self.0).join(name)).unwrap()
    }
}
