//! Searches for schema copies in a mock cluster.

use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, DefaultProducerContext, Producer};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{
    Envelope, Heartbeat, Identity, Incarnation, Table, fingerprint, schema_copy,
};

use super::*;

const COMMIT_LSN: Lsn = Lsn(100);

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

    fn write_heartbeat(&self, end_lsn: Lsn, pieces: &[(String, Vec<u8>)]) {
        let heartbeat = Envelope {
            incarnation: Incarnation([1; 16]),
            timeline: 1,
            claim_offset: 0,
            options_hash: 0,
            seq: 0,
            end_lsn,
            previous_end_lsn: Lsn(1),
            body: Body::Heartbeat(Heartbeat {}),
        };
        let mut payload = Vec::new();
        frame::write(-1, &mut payload);
        envelope::encode(&heartbeat, &mut payload).unwrap();
        let mut list = OwnedHeaders::new();
        for (key, value) in pieces {
            list = list.insert(Header {
                key,
                value: Some(value),
            });
        }
        let key = headers::key("s", heartbeat.incarnation);
        let record = BaseRecord::to("t").partition(1).key(&key).payload(&payload);
        assert!(self.producer.send(record.headers(list)).is_ok());
    }

    async fn search(&self, wanted: WantedSchema, offset: i64) -> Option<Collector> {
        self.producer.flush(READ_TIMEOUT).unwrap();
        let part = PartPosition {
            partition: 1,
            offset,
            commit_lsn: COMMIT_LSN,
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
    let mut facts = TableFacts::default();
    facts.oid = oid;
    let text = table.to_avro_with_facts(&facts);
    let wanted = WantedSchema {
        fingerprint: table.fingerprint(),
        facts_id: Some(schema_copy::derive_id(fingerprint::of(&text))),
    };
    (wanted, schema_copy::headers(&text, 100))
}

#[tokio::test]
async fn one_search_serves_many_schemas_and_reports_an_overdue_one() {
    let topic = MockTopic::start();
    for oid in 0..300 {
        topic.write_heartbeat(Lsn(50), &build_copy(oid).1);
    }
    topic.write_heartbeat(Lsn(200), &[]);
    let found = topic.search(build_copy(0).0, 299).await.unwrap();
    assert!((0..300).all(|oid| build_copy(oid).0.is_in(&found)));

    let lost = build_copy(300).0;
    assert!(!lost.is_in(&topic.search(lost, 299).await.unwrap()));
}

#[tokio::test]
async fn a_copy_is_awaited_while_its_pieces_can_follow() {
    let topic = MockTopic::start();
    let (wanted, pieces) = build_copy(1);
    topic.write_heartbeat(Lsn(50), &[]);
    topic.write_heartbeat(Lsn(50), &[]);
    topic.write_heartbeat(Lsn(200), &pieces[..1]);
    assert!(topic.search(wanted, 0).await.is_none());

    topic.write_heartbeat(Lsn(200), &pieces[1..]);
    assert!(wanted.is_in(&topic.search(wanted, 0).await.unwrap()));
}
