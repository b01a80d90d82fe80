//! A stock reader of the export: it keeps the last event of each partition and key, by the key's
//! bytes, as compaction does. Its rows are then compared with the publisher's.
//!
//! The reader knows nothing of walbraid. It takes a field that an event lacks for NULL.

mod values;

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;

use self::values::{FieldValues, RowDecoder, normalize, project_column};
use crate::debezium::topics::{DecodedEvent, EventReader};

const UNCHANGED_VALUE: &str = "__debezium_unavailable_value";

/// An event's commit LSN, and its number in the transaction if the export writes that.
type EventOrder = (u64, u64);

/// A row's values in the order of the table's columns.
type RowValues = Vec<Option<String>>;

#[derive(Default)]
struct FoldedTopic {
    keyed: HashMap<(i32, Vec<u8>), (EventOrder, FieldValues)>,
    /// The rows that events without a key have added (1) and removed (-1).
    keyless: Vec<(EventOrder, FieldValues, i64)>,
    /// The last TRUNCATE. Only one partition has its event, so the others are cut by position.
    truncated: EventOrder,
}

/// Reads Avro or JSON from the topics whose prefix is the bed's name. A table is named `t` or
/// `schema.t`.
pub(crate) struct FoldingReader {
    events: EventReader,
    decoder: RowDecoder,
    topics: HashMap<String, FoldedTopic>,
}

impl FoldingReader {
    pub(crate) fn new(bed: &Bed) -> Self {
        let (kafka, prefix) = (bed.topic.kafka.clone(), format!("{}.", bed.name));
        Self {
            events: EventReader::new(kafka, prefix, &bed.stack.addresses.registry_url),
            decoder: RowDecoder::default(),
            topics: HashMap::new(),
        }
    }

    /// Folds the events since the last call, and returns their number.
    pub(crate) async fn read(&mut self) -> usize {
        let events = self.events.read_new().await;
        for event in events.iter().filter(|event| event.topic != "transaction") {
            let topic = self.topics.entry(event.topic.clone()).or_default();
            topic.apply(event, &mut self.decoder);
        }
        events.len()
    }

    /// Takes the steps for each repair that a person must finish, and returns those tables.
    pub(crate) async fn follow_rewinds(&mut self, pipeline: &Pipeline) -> Vec<String> {
        let rewound = self.rewind(&super::status(pipeline).await);
        for table in &rewound {
            let clear = ["export", "--clear-mark", table];
            pipeline.succeed(&clear).await;
        }
        rewound
    }

    /// Starts again at the offsets that the export's status names, and returns those tables.
    pub(crate) fn rewind(&mut self, status: &Value) -> Vec<String> {
        let mut rewound = Vec::new();
        for entry in status["tables"].as_array().unwrap() {
            let Some(offsets) = entry["rewind"]["offsets"].as_array() else {
                continue;
            };
            let table = entry["table"].as_str().unwrap();
            self.topics.remove(&qualify(table));
            let offsets = offsets.iter().map(|offset| offset.as_i64().unwrap());
            self.events
                .seek(entry["rewind"]["topic"].as_str().unwrap(), offsets);
            rewound.push(table.to_owned());
        }
        rewound
    }

    /// Describes how the rows read so far differ from the table's.
    pub(crate) async fn find_difference(
        &mut self,
        publisher: &Session,
        table: &str,
    ) -> Option<String> {
        self.compare_columns(publisher, table, |_| true).await
    }

    /// The same for the columns whose names `is_compared` accepts.
    pub(crate) async fn compare_columns(
        &mut self,
        publisher: &Session,
        table: &str,
        is_compared: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let table = qualify(table);
        let (mut columns, mut projections) = (Vec::new(), Vec::new());
        let all = list_columns(publisher, &table).await.into_iter();
        for [name, quoted, kind] in all.filter(|[name, ..]| is_compared(name)) {
            projections.push(project_column(&quoted, &kind));
            columns.push(name);
        }
        let mut surplus = BTreeMap::<RowValues, i64>::new();
        let topic = self.topics.entry(table.clone()).or_default();
        for (fields, count) in topic.list_rows() {
            let values = columns.iter();
            let values = values.map(|name| fields.get(name).cloned().flatten());
            *surplus.entry(values.collect()).or_default() += count;
        }
        let select = format!("SELECT {} FROM {table}", projections.join(", "));
        let rows = publisher.rows(&select).await;
        for row in &rows {
            *surplus.entry(parse_row(row)).or_default() -= 1;
        }
        let [missing, extra] = [-1, 1].map(|sign| {
            let rows = surplus.iter().filter(|(_, count)| count.signum() == sign);
            let rows = Vec::from_iter(rows.map(|(row, _)| describe_row(row)));
            (rows.len(), rows[..rows.len().min(3)].join(", "))
        });
        let names = columns.join(", ");
        (missing.0 + extra.0 > 0).then(|| {
            format!(
                "{table} ({names}) has {} rows; the reader lacks {} [{}] and has {} others [{}]",
                rows.len(),
                missing.0,
                missing.1,
                extra.0,
                extra.1
            )
        })
    }
}

/// Fails the test unless a new reader of each table's topic ends with the table's rows.
pub(crate) async fn assert_adds_up(bed: &Bed, tables: &[&str]) {
    let (mut reader, publisher) = (FoldingReader::new(bed), bed.publisher().await);
    reader.read().await;
    let mut differences = Vec::new();
    for table in tables {
        differences.extend(reader.find_difference(&publisher, table).await);
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

impl FoldedTopic {
    fn apply(&mut self, event: &DecodedEvent, decoder: &mut RowDecoder) {
        let value = &event.value;
        let order = (
            value["source"]["lsn"].as_u64().unwrap_or(0),
            value["transaction"]["total_order"].as_u64().unwrap_or(0),
        );
        if value["op"] == "t" {
            self.truncated = self.truncated.max(order);
            self.keyed
                .retain(|(partition, _), _| *partition != event.partition);
            return;
        }
        let after = decoder.decode(&event.schema, &value["after"]);
        let Some(key) = &event.key else {
            let before = decoder.decode(&event.schema, &value["before"]);
            self.keyless.extend(before.map(|row| (order, row, -1)));
            self.keyless.extend(after.map(|row| (order, row, 1)));
            return;
        };
        let key = (event.partition, key.clone());
        let former = self.keyed.remove(&key).unwrap_or_default().1;
        if let Some(mut row) = after {
            for (name, value) in former {
                if row.get(&name).and_then(Option::as_deref) == Some(UNCHANGED_VALUE) {
                    row.insert(name, value);
                }
            }
            self.keyed.insert(key, (order, row));
        }
    }

    fn list_rows(&self) -> impl Iterator<Item = (&FieldValues, i64)> {
        let keyed = self.keyed.values().map(|(order, row)| (order, row, 1));
        let keyless = self.keyless.iter();
        keyed
            .chain(keyless.map(|(order, row, count)| (order, row, *count)))
            .filter(|(order, ..)| **order >= self.truncated)
            .map(|(_, row, count)| (row, count))
    }
}

fn qualify(table: &str) -> String {
    if table.contains('.') {
        return table.to_owned();
    }
    format!("public.{table}")
}

/// Each published column's name, quoted name and base type.
async fn list_columns(publisher: &Session, table: &str) -> Vec<[String; 3]> {
    let select = format!(
        "SELECT attname, quote_ident(attname), coalesce(nullif(typbasetype, 0), atttypid)::regtype
         FROM pg_attribute JOIN pg_type t ON t.oid = atttypid
         WHERE attrelid = '{table}'::regclass AND attnum > 0 AND attgenerated = '' ORDER BY attnum"
    );
    let rows = publisher.rows(&select).await.into_iter();
    rows.map(|row| <[_; 3]>::try_from(row).unwrap().map(Option::unwrap))
        .collect()
}

fn parse_row(row: &[Option<String>]) -> RowValues {
    let parse = |json: &Option<String>| normalize(&json.as_ref()?.parse::<Value>().unwrap());
    row.iter().map(parse).collect()
}

fn describe_row(row: &RowValues) -> String {
    let values = row.iter().map(|value| value.as_deref().unwrap_or("NULL"));
    format!("({})", Vec::from_iter(values).join(", "))
}
