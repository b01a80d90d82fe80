//! The product does not call the parts of rdkafka that panic at another program's data.

use crate::messages::product_sources;
use crate::text::check;

/// Every accessor of rdkafka's `Headers` trait unwraps a name that need not be UTF-8.
#[test]
fn record_headers_are_read_only_through_read_headers() {
    let reaches_trait = |line: &&str| {
        let mut words = line.split(|one: char| !one.is_alphanumeric() && one != '_');
        words.any(|word| word == "Headers")
            || [".headers()", "::headers(", "message::*"]
                .iter()
                .any(|text| line.contains(text))
    };
    let mut findings = Vec::new();
    for (path, text) in product_sources() {
        if text.contains("rdkafka::") {
            let lines = text.lines().filter(reaches_trait);
            findings.extend(lines.map(|line| format!("{path}: {line}")));
        }
    }
    check("use walbraid_kafka::client::read_headers", &findings);
}
