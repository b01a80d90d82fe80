//! Everything that release dd11ea2 offered or stored still works.

#![allow(clippy::unwrap_used)]

mod api;
mod interface;
mod stored;

/// Reads a file that was captured from the release.
fn released(name: &str) -> String {
    let folder = walbraid_tests::workspace::root().join("cli/tests/compatibility/dd11ea2");
    std::fs::read_to_string(folder.join(name)).unwrap()
}
