//! Log events have stable names, and tests use only names that exist.

use std::collections::BTreeSet;

use walbraid_tests::trouble;

use crate::messages::product_sources;
use crate::text::{check, require_paths, texts};

const TROUBLE_FILE: &str = "tests/src/trouble.rs";
const STYLE_FOLDER: &str = "tests/tests/style/";

/// The text between each `opening` and the next quote.
fn quoted_after<'a>(text: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    let rests = text.split(opening).skip(1);
    rests.filter_map(|rest| rest.split('"').next())
}

#[test]
fn tests_match_only_events_that_the_product_logs() {
    require_paths([TROUBLE_FILE, STYLE_FOLDER]);
    let sources = product_sources();
    let names = sources
        .iter()
        .flat_map(|(_, text)| quoted_after(text, "event = \""));
    let logged = BTreeSet::from_iter(names);
    let mut used = Vec::new();
    for name in trouble::ALL.iter().flat_map(trouble::Trouble::events) {
        used.push((TROUBLE_FILE, name));
    }
    let texts = texts();
    let signs = ["walbraid_tests::log::", ".expect_event(", ".await_event("];
    for (path, text) in &texts {
        if path.ends_with(".rs") && signs.iter().any(|sign| text.contains(sign)) {
            used.extend(quoted_after(text, "event(\"").map(|name| (path.as_str(), name)));
        }
    }
    used.retain(|(path, _)| !path.starts_with(STYLE_FOLDER));
    assert!(used.iter().any(|(_, name)| *name == "lane_taken"));
    let unknown = used.iter().filter(|(_, name)| !logged.contains(name));
    let findings = Vec::from_iter(unknown.map(|(path, name)| format!("{path}: {name}")));
    check("events that the product does not log", &findings);
}

#[test]
fn every_log_statement_above_debug_has_an_event() {
    let is_snake_case = |name: &str| {
        name.chars()
            .all(|one| one.is_ascii_lowercase() || one == '_')
    };
    let mut findings = Vec::new();
    for (path, text) in product_sources() {
        for level in ["info!(", "warn!(", "error!("] {
            for rest in text.split(level).skip(1) {
                let rest = rest.trim_start();
                let fields = rest.strip_prefix("target: \"librdkafka\",").unwrap_or(rest);
                let value = fields.trim_start().strip_prefix("event = \"");
                let name = value.and_then(|value| value.split('"').next());
                if !name.is_some_and(is_snake_case) {
                    let start = rest.lines().next().unwrap_or_default();
                    findings.push(format!("{path}: {level}{start}"));
                }
            }
        }
    }
    check("log statements that do not begin with an event", &findings);
}
