//! Searches for schema copies in a mock cluster.

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};
use walbraid_schemas::avro::fingerprint;
use walbraid_schemas::envelope::schema_copy;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Identity, Incarnation, Table};

use super::*;

/// A topic whose records are in partition 1, and a scan that would start in partition 0.
struct MockTopic {
    producer: BaseProducer,
    scan: SchemaScan,
    _cluster: MockCluster<'static, DefaultProducerContext>,
}

impl MockTopic {
    fn start() -> Self {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 2, 1).unwrap();
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap_servers());
        let producer: BaseProducer = config.create().unwrap();
        client::configure_reading(&mut config, "g");
        config.set("fetch.wait.max.ms", "5");
        Self {
            producer,
            scan: SchemaScan::new(config, "t", 0),
            _cluster: cluster,
        }
    }

    fn write_record(&self, pieces: &[(String, Vec<u8>)]) {
        let mut list = OwnedHeaders::new();
        for (key, value) in pieces {
            list = list.insert(Header {
                key,
                value: Some(value),
            });
        }
        let key = headers::key("s", Incarnation([1; 16]));
        let record = BaseRecord::to("t").partition(1).key(&key).payload("x");
        assert!(self.producer.send(record.headers(list)).is_ok());
    }

    async fn search(&self, wanted: WantedSchema, offset: i64) -> Collector {
        self.producer.flush(READ_TIMEOUT).unwrap();
        let part = PartPosition {
            partition: 1,
            offset,
        };
        self.scan.find_for_record(wanted, Some(part)).await.unwrap()
    }
}

/// The copy of a table with these facts, in several pieces.
fn build_copy(oid: u32) -> (WantedSchema, Vec<(String, Vec<u8>)>) {
    let table = Table {
        schema: "s".to_owned(),
        name: "t".to_owned(),
        identity: Identity::Full,
        columns: Vec::new(),
    };
    let facts = TableFacts {
        oid,
        ..TableFacts::default()
    };
    let text = table.to_avro_with_facts(&facts);
    let wanted = WantedSchema {
        fingerprint: table.fingerprint(),
        facts_id: Some(schema_copy::derive_id(fingerprint::of(&text))),
    };
    (wanted, schema_copy::headers(&text, 100))
}

/// The wanted copy is in the first window, and most others are before it.
#[tokio::test]
async fn one_search_serves_600_schemas_and_ends_at_the_last_repeat() {
    let topic = MockTopic::start();
    let (outdated, pieces) = build_copy(600);
    topic.write_record(&pieces);
    for _ in 1..2_000 {
        topic.write_record(&[]);
    }
    for oid in 0..600 {
        let mut pieces = build_copy(oid).1;
        if oid == 500 {
            pieces.push((COMPLETE_HEADER.to_owned(), b"1".to_vec()));
        }
        topic.write_record(&pieces);
    }
    topic.write_record(&[]);
    let found = topic.search(build_copy(599).0, 2_600).await;
    assert!((0..600).all(|oid| build_copy(oid).0.is_in(&found)));
    assert!(!outdated.is_in(&found));

    let lost = build_copy(601).0;
    let found = topic.search(lost, 2_600).await;
    assert!(outdated.is_in(&found) && !lost.is_in(&found));
}
