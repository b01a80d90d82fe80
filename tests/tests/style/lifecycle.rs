//! Commands learn a stream's end and its switch only from its phase.

use crate::messages::product_sources;
use crate::text::{check, require_paths};

const READS: &[&str] = &[
    "streams::read_end",
    "refuse_ended",
    "is_prepared_reversal",
    "ended_streams::read",
    "switches::read",
];

const CHECKED: &[&str] = &["admin/", "cli/"];

/// A switch and a promotion also read these records, while they hold their lock.
const READERS: &[&str] = &[
    "admin/src/stream/lifecycle/",
    "admin/src/command/cutover/switch/",
    "admin/src/command/promote.rs",
];

#[test]
fn only_the_lifecycle_reads_the_end_and_the_switch_of_a_stream() {
    require_paths(CHECKED.iter().chain(READERS));
    let mut findings = Vec::new();
    for (path, text) in product_sources() {
        let is_in = |folders: &[&str]| folders.iter().any(|folder| path.starts_with(folder));
        if is_in(CHECKED) && !is_in(READERS) {
            let reads = READS.iter().filter(|read| text.contains(**read));
            findings.extend(reads.map(|read| format!("{path}: {read}")));
        }
    }
    check("reads that bypass the stream's phase", &findings);
}
