//! Commits to a mock broker that does not store a batch, or closes a connection.

use std::time::Duration;

use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walbraid_reader::error::Failure;

use super::TransactionalProducer;
use crate::config::sample::build_config;

async fn open(cluster: &MockCluster<'_, DefaultProducerContext>) -> TransactionalProducer {
    let mut config = build_config();
    let properties = &mut config.producer_properties;
    properties.insert("bootstrap.servers".to_owned(), cluster.bootstrap_servers());
    cluster.create_topic(&config.state_topic(), 1, 1).unwrap();
    TransactionalProducer::open(&config).await.unwrap()
}

#[tokio::test]
async fn no_transaction_follows_an_end_that_was_repeated_on_another_connection() {
    use RDKafkaRespErr::{
        RD_KAFKA_RESP_ERR__TRANSPORT as CLOSED, RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS as BUSY,
    };
    for (request, error, commits, may_continue) in [
        (RDKafkaApiKey::EndTxn, CLOSED, true, false),
        (RDKafkaApiKey::EndTxn, CLOSED, false, false),
        (RDKafkaApiKey::EndTxn, BUSY, true, true),
        (RDKafkaApiKey::EndTxn, BUSY, false, true),
        (RDKafkaApiKey::Produce, CLOSED, true, true),
        (RDKafkaApiKey::Produce, CLOSED, false, false),
    ] {
        let cluster = MockCluster::new(1).unwrap();
        let producer = open(&cluster).await;
        let records = [("key".to_owned(), None)];
        producer.commit(&records).await.unwrap();
        cluster.request_errors(request, &[error]);
        producer
            .send_record(BaseRecord::to(&producer.state_topic))
            .await
            .unwrap();
        producer.flush_events().await.unwrap();
        if commits {
            producer.commit(&records).await.unwrap();
        } else {
            producer.abort().await.unwrap();
        }
        let next = producer.commit(&records).await;
        assert_eq!(next.is_ok(), may_continue, "{error:?}, {commits}: {next:?}");
    }
}

#[tokio::test]
async fn an_abort_waits_until_a_busy_coordinator_has_begun_the_transaction() {
    let cluster = MockCluster::new(1).unwrap();
    let producer = open(&cluster).await;
    let busy = RDKafkaRespErr::RD_KAFKA_RESP_ERR_CONCURRENT_TRANSACTIONS;
    cluster.request_errors(RDKafkaApiKey::AddPartitionsToTxn, &[busy; 5]);
    let topic = &producer.state_topic;
    producer.send_record(BaseRecord::to(topic)).await.unwrap();
    producer.abort_after_delivery().await.unwrap();

    let client = producer.client.client();
    let offsets = client.fetch_watermarks(topic, 0, Duration::from_secs(30));
    assert!(offsets.unwrap().1 > 0, "the abort has overtaken the record");
    producer.commit(&[("key".to_owned(), None)]).await.unwrap();
}

#[tokio::test]
async fn a_record_without_an_offset_prevents_the_commit() {
    let cluster = MockCluster::new(1).unwrap();
    let producer = open(&cluster).await;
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
