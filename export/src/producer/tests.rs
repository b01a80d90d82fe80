//! Commits to a mock broker that acknowledges a batch without storing it.

use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walbraid_reader::error::Failure;

use super::TransactionalProducer;
use crate::config::sample::build_config;

#[tokio::test]
async fn a_record_without_an_offset_prevents_the_commit() {
    let cluster = MockCluster::new(1).unwrap();
    let mut config = build_config();
    let properties = &mut config.producer_properties;
    properties.insert("bootstrap.servers".to_owned(), cluster.bootstrap_servers());
    cluster.create_topic(&config.state_topic(), 1, 1).unwrap();
    let producer = TransactionalProducer::open(&config).await.unwrap();
    let records = [("key".to_owned(), None)];
    producer.commit(&records).await.unwrap();

    // librdkafka reports this like a batch that only its successor has acknowledged.
    let error = RDKafkaRespErr::RD_KAFKA_RESP_ERR_DUPLICATE_SEQUENCE_NUMBER;
    cluster.request_errors(RDKafkaApiKey::Produce, &[error]);
    let outcome = producer.commit(&records).await;
    let Err(Failure::Transient(transient)) = outcome else {
        panic!("{outcome:?}");
    };
    assert!(transient.stop.message.contains("without an offset"));
}
