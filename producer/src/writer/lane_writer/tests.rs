//! A lane under our claim, on a cluster that librdkafka plays.

use std::collections::BTreeMap;

use rdkafka::message::OwnedHeaders;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walbraid_schemas::Incarnation;
use walbraid_tests::login::Refusing;
use walbraid_tests::wait::PATIENCE;

use super::*;
use crate::log::properties;
use crate::log::record::StreamIdentity;
use crate::source::feedback::FeedbackSender;
use walbraid_kafka::topic::TopicConfig;

fn kafka(properties: BTreeMap<String, String>) -> TopicConfig {
    TopicConfig {
        properties,
        topic: "t".to_owned(),
        lane: 0,
        partitions: 1,
        replication_factor: 1,
        retention_ms: -1,
        ..Default::default()
    }
}

/// A cluster whose lane has one record, and a lane under a claim before it: so offsets jump.
async fn behind_a_record() -> (MockCluster<'static, DefaultProducerContext>, ClaimedLanes) {
    let cluster = MockCluster::new(1).unwrap();
    cluster.create_topic("t", 1, 1).unwrap();
    let servers = ("bootstrap.servers".to_owned(), cluster.bootstrap_servers());
    let kafka = kafka(BTreeMap::from([servers]));
    let client =
        properties::producer(&kafka, &crate::config::sample::build_limits(), 100_000).unwrap();
    let mut before = KafkaWriter::new(&client, "t", 0).unwrap();
    let record = OutgoingRecord {
        lane: 0,
        key: &[],
        headers: OwnedHeaders::new(),
        payload: &[],
    };
    before.send(0, record);
    let report = before.report().await;
    assert!(
        matches!(report, ClientReport::Acknowledged { .. }),
        "{report:?}"
    );
    before.close().await;
    (cluster, lane(&kafka))
}

/// A lane whose client takes one record at a time.
fn lane(kafka: &TopicConfig) -> ClaimedLanes {
    let mut client =
        properties::producer(kafka, &crate::config::sample::build_limits(), 100_000).unwrap();
    client.set("queue.buffering.max.messages", "1");
    let identity = StreamIdentity {
        incarnation: Incarnation([0; 16]),
        timeline: 1,
        options_hash: 0,
    };
    let config = WriterConfig {
        stream: String::new(),
        topic: kafka.topic.clone(),
        identity,
        envelope_schema_id: 1,
        memory_bytes: 1 << 20,
        retention_ms: None,
        layout: None,
        claim_datum: None,
        heartbeat_interval_ms: 1_000,
        heartbeat_idle_interval_ms: 1_000,
        // Waiting for a report ends with it, and a client may need a while to begin.
        stall_warning: Duration::from_secs(3_600),
    };
    ClaimedLanes::new(ClaimedLanesStart {
        record_bytes_max: 900_000,
        repeat_limits: None,
        config,
        lanes: vec![OpenedLane {
            last_offset: -1,
            seq: 0,
            claim_number: -1,
            previous_end_lsn: Lsn(1),
        }],
        confirmed: Lsn(1),
        horizon: Lsn(1),
        writer: KafkaWriter::new(&client, &kafka.topic, 0).unwrap(),
        reader: Arc::new(LaneReader::new(kafka).unwrap()),
        confirmer: Confirmer::new(
            FeedbackSender::default(),
            tokio::sync::watch::Sender::new(Lsn::INVALID),
            ProducerMetrics::default(),
        ),
        metrics: ProducerMetrics::default(),
        shutdown: CancellationToken::new(),
    })
}

/// The second record finds the client's queue full.
#[tokio::test]
async fn a_record_that_waited_for_the_queue_is_sent_as_it_was() {
    let (cluster, mut lane) = behind_a_record().await;
    let known = RDKafkaRespErr::RD_KAFKA_RESP_ERR_DUPLICATE_SEQUENCE_NUMBER;
    cluster.request_errors(RDKafkaApiKey::Produce, &[known]);
    for lsn in [10, 20].map(Lsn) {
        let envelope = lane.beat(0, lsn);
        lane.send(&envelope, Some(lsn)).unwrap();
    }
    for _ in 0..2 {
        let report = tokio::time::timeout(PATIENCE, lane.next_report()).await;
        report.expect("the queue has room again");
    }
    let newest = lane.reader.end().await.unwrap().newest.unwrap();
    assert_eq!(newest.envelope.end_lsn, Lsn(20));
    lane.close().await;
}

/// The password was changed, and then the connection lost: nothing else would end the wait.
#[tokio::test]
async fn a_login_that_is_refused_under_a_claim_ends_it() {
    let broker = Refusing::start().await;
    let mut lane = lane(&kafka(broker.properties()));
    lane.heartbeat().unwrap();
    let refused = async {
        loop {
            if let Err(failure) = lane.wait_for_reports().await {
                return Stop::from(failure);
            }
        }
    };
    let stop = tokio::time::timeout(PATIENCE, refused).await.unwrap();
    assert_eq!(stop.kind, StopKind::KafkaAuthorization, "{stop}");
    lane.close().await;
}

/// Somebody else's record is in the lane, and then Kafka says nothing more.
#[tokio::test]
async fn a_shutdown_does_not_wait_for_the_reading_of_a_jump() {
    let (cluster, mut lane) = behind_a_record().await;
    lane.heartbeat().unwrap();
    let report = lane.next_report().await;
    cluster.broker_down(1).unwrap();
    let shutdown = lane.shutdown.clone();
    let asked = async { shutdown.cancel() };
    let both = async { tokio::join!(lane.report(report), asked).0 };
    let ended = tokio::time::timeout(Duration::from_secs(10), both).await;
    let ended = ended.expect("the shutdown ends the reading");
    assert!(matches!(ended, Err(ProducerFailure::Shutdown)), "{ended:?}");
    // What it cut off is done once Kafka answers.
    cluster.broker_up(1).unwrap();
    let confirmed = tokio::time::timeout(PATIENCE, lane.wind_down(false)).await;
    confirmed.expect("the jump is read").unwrap();
    assert!(lane.is_settled());
    lane.close().await;
}
