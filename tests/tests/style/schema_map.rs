//! The consumer and the commands read the publisher's names only where they translate them.

use crate::messages::product_sources;
use crate::text::{check, require_paths};

const CHECKED: [&str; 2] = ["admin/", "consumer/"];

/// The functions that return the publisher's names without the type `OnPublisher`, each
/// with the files that wrap its result or need those names.
const UNTYPED_ENTRIES: [(&str, &[&str]); 5] = [
    (
        ".push_update(",
        &[
            "consumer/reader/src/log/transactions/lane.rs",
            "consumer/subscriber/src/marks/marker.rs",
        ],
    ),
    (
        "Published::read(",
        &["consumer/subscriber/src/inspect/conflicts/publications.rs"],
    ),
    ("SchemaChange::of(", &[]),
    (
        "SequenceBatch::decode(",
        &[
            "consumer/reader/src/log/transactions/survey.rs",
            "consumer/src/intake/sequence_writer.rs",
        ],
    ),
    (
        "TransactionReader::open(",
        &[
            "admin/src/command/cutover/writes/topic.rs",
            "admin/src/command/promote/history.rs",
            "admin/src/schema/ddl/pending.rs",
        ],
    ),
];

#[test]
fn untranslated_names_enter_only_at_the_listed_places() {
    require_paths(CHECKED);
    let sources = product_sources();
    let mut findings = Vec::new();
    for (entry, allowed) in UNTYPED_ENTRIES {
        require_paths(allowed);
        for (path, text) in &sources {
            let maps_names = CHECKED.iter().any(|folder| path.starts_with(folder));
            if maps_names && text.contains(entry) != allowed.contains(&path.as_str()) {
                findings.push(format!("{path}: {entry}"));
            }
        }
    }
    check(
        "wrap the result in OnPublisher, and list exactly the files that do",
        &findings,
    );
}
