//! A subscriber that follows `docs/reference/formats.md` and shares no code with the consumer.

use std::collections::BTreeMap;

use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Message};
use serde_json::{Value, json};
use uuid::Uuid;
use walbraid_tests::bed::Bed;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, until};

/// The `start` and `fail` messages of a request for one table, and its manifest.
#[derive(Debug, Default)]
pub(super) struct History {
    pub(super) copies: Vec<Value>,
    pub(super) failure: Value,
    pub(super) manifest: Value,
}

#[derive(Clone)]
pub(super) struct Client {
    control: Topic,
    snapshot: Topic,
    producer: FutureProducer,
    key: String,
    request: String,
}

impl Client {
    /// Creates the side topics of a stream that is set up.
    pub(super) async fn new(bed: &Bed) -> Self {
        let [control, snapshot] = ["control", "snapshot"].map(|suffix| Topic {
            name: format!("{}.{suffix}", bed.topic.name),
            ..bed.topic.clone()
        });
        tokio::join!(control.create(1), snapshot.create(1));
        let incarnation = bed
            .subscriber()
            .await
            .value("SELECT incarnation FROM walbraid.streams")
            .await;
        Self {
            control,
            snapshot,
            producer: ClientConfig::new()
                .set("bootstrap.servers", &bed.topic.kafka)
                .create()
                .unwrap(),
            key: format!("walbraid/1/{incarnation}"),
            request: Uuid::new_v4().to_string(),
        }
    }

    pub(super) fn another(&self) -> Self {
        Self {
            request: Uuid::new_v4().to_string(),
            ..self.clone()
        }
    }

    /// Sends a message of type `kind` for each table.
    pub(super) async fn send(&self, kind: &str, tables: &[&str]) {
        let send = |table: &&str| {
            let (id, table) = (&self.request, json!({"schema": "public", "name": table}));
            let value =
                json!({"type": kind, "request": id, "subscriber": id, "table": table}).to_string();
            let record = FutureRecord::to(&self.control.name)
                .key(&self.key)
                .payload(&value);
            self.producer.send_result(record).unwrap()
        };
        for delivery in tables.iter().map(send).collect::<Vec<_>>() {
            delivery.await.unwrap().unwrap();
        }
    }

    /// Waits until the history of each table satisfies `condition`.
    pub(super) async fn histories(
        &self,
        tables: &[&str],
        condition: fn(&History) -> bool,
    ) -> Vec<History> {
        until(
            &format!("the producer answers for {tables:?}"),
            PATIENCE,
            async || {
                let records = self.control.records().await;
                let messages: Vec<Value> = records
                    .iter()
                    .map(|one| serde_json::from_slice(one.payload().unwrap()).unwrap())
                    .collect();
                let all: Vec<_> = tables
                    .iter()
                    .map(|table| self.history(&messages, table))
                    .collect();
                all.iter().all(condition).then_some(all)
            },
        )
        .await
    }

    fn history(&self, messages: &[Value], table: &str) -> History {
        let mut history = History::default();
        for message in messages {
            let (copy, is_ours) = (&message["copy"], message["request"] == self.request);
            match message["type"].as_str().unwrap() {
                "start" if is_ours && copy["definition"]["name"] == table => {
                    history.copies.push(copy.clone());
                }
                "fail" if is_ours && message["table"]["name"] == table => {
                    history.failure = message["failure"].clone();
                }
                "finish"
                    if history
                        .copies
                        .last()
                        .is_some_and(|last| last["id"] == *copy) =>
                {
                    history.manifest = message["manifest"].clone();
                }
                _ => {}
            }
        }
        history
    }

    /// Waits for the copies, checks their manifests, and returns their sorted rows.
    pub(super) async fn copies(&self, tables: &[&str]) -> Vec<(History, Vec<String>)> {
        let histories = self.histories(tables, |one| one.manifest.is_object()).await;
        let records = self.snapshot.records().await;
        let read = |history: History| {
            let id: Uuid = history.copies.last().unwrap()["id"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap();
            let mut chunks = BTreeMap::<&[u8], Vec<u8>>::new();
            for record in &records {
                let key = record.key().unwrap();
                if key[20..36] == *id.as_bytes() {
                    chunks
                        .entry(&key[36..44])
                        .or_default()
                        .extend_from_slice(record.payload().unwrap());
                }
            }
            let lines = chunks
                .values()
                .flat_map(|data| str::from_utf8(data).unwrap().lines());
            let mut rows: Vec<String> = lines.map(str::to_owned).collect();
            rows.sort();
            assert_eq!(history.manifest["chunks"], chunks.len());
            assert_eq!(history.manifest["rows"], rows.len());
            (history, rows)
        };
        histories.into_iter().map(read).collect()
    }

    /// Waits until the snapshot topic holds exactly this many records.
    pub(super) async fn until_retained(&self, records: i64) {
        until("released chunks are deleted", PATIENCE, async || {
            let marks = self
                .producer
                .client()
                .fetch_watermarks(&self.snapshot.name, 0, PATIENCE);
            marks.ok().filter(|(first, end)| end - first == records)
        })
        .await;
    }
}
