//! The SQL of each released version of the `walbraid` schema never changes.
//!
//! A subscriber runs a step only once, so an edit would never reach the existing ones.

use walbraid_subscriber::store::schema::STEPS;

use crate::{V0_1_SCHEMA_4, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7};

/// 64-bit FNV-1a, which does not depend on the code under test.
fn checksum(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[test]
fn released_schema_steps_never_change_in_place() {
    for (release, steps) in [
        (V0_1_SCHEMA_4, 4),
        (V0_2, 5),
        (V0_3, 5),
        (V0_4, 6),
        (V0_5, 7),
        (V0_6, 8),
        (V0_7, 9),
    ] {
        let pinned = release.read("schema-steps.txt");
        let pinned = Vec::from_iter(pinned.lines());
        assert_eq!(pinned.len(), steps);
        for (index, pinned) in pinned.into_iter().enumerate() {
            let (version, step) = (index + 1, STEPS[index]);
            assert_eq!(
                format!("{version} {} {:016x}", step.len(), checksum(step)),
                pinned,
                "the SQL of version {version} of the walbraid schema is released and must not \
                 change, not even in a comment. Restore it, and make the change in version 10, \
                 with a migration from version 9."
            );
        }
    }
}
