//! The current build parses the table schemas that 0.5.0 copied into a topic, and gives them the
//! same text and fingerprint. Without a registry, their ids are derived from those.

use std::collections::BTreeMap;

use walbraid_schemas::Table;
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::envelope::schema_copy::HEADER_PREFIX;

use crate::Release;
use crate::restore::json_lines;

/// The pieces of each copy by their numbers, under the fingerprint in the headers' names.
fn list_copies(fixture: Release) -> BTreeMap<i64, BTreeMap<usize, String>> {
    let mut copies: BTreeMap<i64, BTreeMap<usize, String>> = BTreeMap::new();
    for record in json_lines(fixture, "records.jsonl") {
        for (name, piece) in record["headers"].as_object().into_iter().flatten() {
            if let Some(rest) = name.strip_prefix(HEADER_PREFIX) {
                let mut numbers = rest.split('.');
                let fingerprint = numbers.next().unwrap().parse().unwrap();
                let number = numbers.next().unwrap().parse().unwrap();
                let pieces = copies.entry(fingerprint).or_default();
                pieces.insert(number, piece.as_str().unwrap().to_owned());
            }
        }
    }
    copies
}

#[test]
fn released_table_schemas_keep_their_text_and_fingerprint() {
    let copies = list_copies(Release("0.5.0/unregistered"));
    assert_eq!(
        copies.len(),
        14,
        "seven definitions, with and without facts"
    );
    for (stored_fingerprint, pieces) in copies {
        let stored = String::from_iter(pieces.into_values());
        assert_eq!(fingerprint::of(&stored), stored_fingerprint, "{stored}");
        let table = Table::from_avro(&stored).unwrap();
        let written = match table.find_facts(&stored) {
            Some(facts) => table.to_avro_with_facts(&facts),
            None => table.to_avro_with_defaults(),
        };
        assert_eq!(written, stored);
    }
}
