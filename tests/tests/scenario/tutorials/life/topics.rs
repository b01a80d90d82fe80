//! The records that Confluent's client reads from the export, and their checks.

use std::collections::BTreeMap;

use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::clients::run_module;
use walbraid_tests::session::Session;
use walbraid_tests::workspace::root;

use super::shop::list_tables;

/// The records of each topic, by its name without the prefix.
pub(super) struct ExportedTopics(BTreeMap<String, Vec<Value>>);

impl ExportedTopics {
    /// Reads the topics whose names begin with `start`. Fails if any record has a hidden value.
    pub(super) async fn read(bed: &Bed, start: &str) -> Self {
        let script = root().join("tests/tests/scenario/tutorials/life/read_records.py");
        let prefix = format!("{}.", bed.name);
        let arguments = [
            "kafka",
            script.to_str().unwrap(),
            bed.topic.kafka.as_str(),
            bed.stack.addresses.registry_url.as_str(),
            prefix.as_str(),
            start,
        ];
        let output = run_module("stack.tools", &arguments).await;
        let topics = Self(serde_json::from_str(&output).unwrap());
        for record in topics.0.values().flatten() {
            assert!(
                !record.to_string().contains("@example"),
                "exposed: {record}"
            );
        }
        topics
    }

    /// Leaves out tombstones.
    fn list_records(&self, topic: &str) -> Vec<&Value> {
        let records = self.0.get(topic).into_iter().flatten();
        records.filter(|one| !one["value"].is_null()).collect()
    }

    /// The last row of each key. The application never uses a key twice.
    pub(super) fn fold_rows(&self, table: &str) -> Vec<Value> {
        let mut rows = BTreeMap::new();
        for record in self.list_records(&format!("public.{table}")) {
            let event = &record["value"];
            let former = rows.insert(record["key"].to_string(), event["after"].clone());
            let is_new = event["op"] == "r" || event["op"] == "c";
            assert_eq!(
                is_new,
                former.is_none(),
                "{table}: {record} after {former:?}"
            );
        }
        rows.into_values().filter(|row| !row.is_null()).collect()
    }

    pub(super) async fn assert_tables(&self, server: &Session) {
        for table in list_tables(server).await {
            // The cast takes the fields that older events lack for NULL.
            let rows = Value::from(self.fold_rows(&table));
            let shown = "SELECT to_jsonb(t) - 'email' - 'folded' AS fields";
            let compare = format!(
                "WITH kept AS ({shown} FROM {table} t),
                    exported AS ({shown} FROM json_populate_recordset(NULL::{table}, '{rows}') t)
                 SELECT 'missing', fields FROM (TABLE kept EXCEPT ALL TABLE exported) d UNION ALL
                 SELECT 'extra', fields FROM (TABLE exported EXCEPT ALL TABLE kept) d LIMIT 9"
            );
            let differences = server.rows(&compare).await;
            assert!(differences.is_empty(), "{table}: {differences:?}");
        }
    }

    /// Each of these sales has one change of the total, outbox event and message, in order.
    pub(super) fn assert_sales(&self, first: u64, last: u64) {
        for (topic, pointer) in [
            ("public.totals", "/value/after/sales"),
            ("outbox.sale", "/value"),
            ("message", "/value/message/content"),
        ] {
            let mut numbers = Vec::new();
            for record in self.list_records(topic) {
                let text = record.pointer(pointer).unwrap_or(record).to_string();
                let number = text.trim_matches('"').parse::<u64>();
                numbers.push(number.unwrap_or_else(|_| panic!("{topic}: no sale in {record}")));
            }
            let jumps = Vec::from_iter(numbers.windows(2).filter(|pair| pair[1] != pair[0] + 1));
            assert!(jumps.is_empty(), "{topic} loses or repeats: {jumps:?}");
            assert_eq!(numbers.last(), Some(&last), "the last sale in {topic}");
            assert!(numbers[0] <= first, "{topic} starts after sale {first}");
        }
    }
}
