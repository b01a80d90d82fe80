//! Only the subscriber crate names the tables of the subscriber's `walbraid` schema in SQL.

use std::collections::BTreeSet;

use crate::messages::product_sources;
use crate::text::{check, require_paths};

const OWNER: &str = "consumer/subscriber/";

/// The demo shows these tables, `skip` prints a query for the user, and `apply` sends its
/// statements with a transaction's rows.
const EXCEPTIONS: &[&str] = &[
    "cli/src/demo/",
    "cli/src/command/skip.rs",
    "consumer/apply/",
];

/// The names in schema `walbraid` that follow one of `leads`, without the suffix of a view.
fn find_names(text: &str, leads: &[&str]) -> Vec<String> {
    let found = text.match_indices("walbraid.").filter_map(|(at, prefix)| {
        let before = text[..at].trim_end();
        leads.iter().find(|lead| before.ends_with(**lead))?;
        let rest = &text[at + prefix.len()..];
        let mut words = rest.split(|one: char| one != '_' && !one.is_ascii_lowercase());
        let name = words.next().filter(|name| !name.is_empty())?;
        Some(name.trim_end_matches("_writer").to_owned())
    });
    found.collect()
}

/// The names that SQL uses as relations. A message that mentions a table is no use.
fn find_uses(text: &str) -> Vec<String> {
    let leads = [
        "FROM", "JOIN", "INTO", "UPDATE", "TABLE", "TRUNCATE", "USING", "COPY", "ONLY", ",", "'",
        "\"",
    ];
    find_names(text, &leads)
}

#[test]
fn other_crates_leave_the_tables_to_the_store() {
    require_paths(EXCEPTIONS.iter().chain([&OWNER]));
    let (own, others): (Vec<_>, Vec<_>) =
        (product_sources().into_iter()).partition(|(path, _)| path.starts_with(OWNER));
    let creations = ["CREATE TABLE", "IF NOT EXISTS", "CREATE VIEW"];
    let created = own.iter().flat_map(|one| find_names(&one.1, &creations));
    let mut tables = BTreeSet::from_iter(created);
    assert!(tables.contains("lanes") && tables.contains("promotions"));
    // A header of Kafka records has the same name.
    tables.remove("version");
    let mut findings = Vec::new();
    for (path, text) in others {
        if !EXCEPTIONS.iter().any(|folder| path.starts_with(folder)) {
            let uses = find_uses(&text).into_iter();
            let uses = uses.filter(|name| tables.contains(name));
            findings.extend(uses.map(|name| format!("{path}: walbraid.{name}")));
        }
    }
    check("SQL on the store's tables outside the store", &findings);
}

#[test]
fn uses_in_sql_are_found_and_mentions_are_not() {
    for (text, expected) in [
        (
            "SELECT FROM\nwalbraid.lanes l, walbraid.streams",
            "lanes streams",
        ),
        ("INSERT INTO walbraid.table_sync_writer (", "table_sync"),
        ("to_regclass('walbraid.promotions')", "promotions"),
        ("format!(\"walbraid.{stream}\")", ""),
        ("The rows are listed in walbraid.conflicts.", ""),
    ] {
        let expected = Vec::from_iter(expected.split_whitespace());
        assert_eq!(find_uses(text), expected, "{text}");
    }
}
