//! Kafka or the registry is away: the lane says so, and says when that is over.

use std::time::Duration;

use rdkafka::mocking::MockCluster;
use walbraid_schemas::{Lsn, StopKind, TableRef, Value};
use walbraid_tests::proxy::Proxy;

use crate::bed::Bed;
use crate::log::{insert, table};

const N: &str = "CREATE TABLE n (id int8 PRIMARY KEY)";

/// Waits until the lane's row says this, for a reason that holds these words.
async fn says(bed: &Bed, state: &str, words: &str) {
    bed.until(&format!("the lane is {state}"), async || {
        let lane = bed.lane().await;
        let reason = lane.reason.unwrap_or_default();
        lane.state == state && reason.message.contains(words)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lane_whose_kafka_is_back_runs_though_nothing_new_is_in_the_log() {
    let cluster = MockCluster::new(1).unwrap();
    let bed = Bed::on_mock("kafka_away", N, &cluster).await;
    let n = table("n", &["id int8*"]);
    let tables = [bed.log.table(&n).await];
    let consumer = bed.consume();
    bed.log
        .transaction(&tables, vec![insert(0, &n, &[Value::Int(1)])])
        .await;
    bed.drained().await;
    says(&bed, "running", "").await;
    cluster.broker_down(1).unwrap();
    says(&bed, "retrying", "Kafka").await;
    cluster.broker_up(1).unwrap();
    says(&bed, "running", "").await;
    bed.log
        .transaction(&tables, vec![insert(0, &n, &[Value::Int(2)])])
        .await;
    bed.drained().await;
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lane_that_waits_for_the_registry_says_so() {
    let bed = Bed::new("registry_away", N).await;
    let proxy = Proxy::to_url(&bed.registry).await;
    let mut config = bed.config();
    config.kafka.registry.urls = vec![proxy.address_in(&bed.registry)];
    config.kafka.registry.timeout_ms = 300;
    let consumer = bed.consume_with(config);
    // The claim and what is before it have the schema of the envelope only.
    bed.until("the first records are read", async || {
        bed.lane().await.state == "running"
    })
    .await;
    proxy.freeze();
    let n = table("n", &["id int8*"]);
    let tables = [bed.log.table(&n).await];
    bed.log
        .transaction(&tables, vec![insert(0, &n, &[Value::Int(1)])])
        .await;
    says(&bed, "retrying", "registry").await;
    proxy.pass(Duration::ZERO);
    bed.drained().await;
    says(&bed, "running", "").await;
    consumer.stop().await;
    bed.done().await;
}

/// It may have been emptied, and the producer have registered anew what it writes since.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_applied_is_read_again_without_asking_the_registry() {
    let bed = Bed::new("registry_emptied", N).await;
    let n = table("n", &["id int8*"]);
    let tables = [bed.log.table(&n).await];
    let consumer = bed.consume();
    let row = vec![insert(0, &n, &[Value::Int(1)])];
    let end = bed.log.transaction(&tables, row).await;
    bed.drained().await;
    consumer.stop().await;
    let quiet = Lsn(end.0 + 0x80);
    bed.log.heartbeat(quiet).await;
    let proxy = Proxy::to_url(&bed.registry).await;
    proxy.freeze();
    let mut config = bed.config();
    config.kafka.registry.urls = vec![proxy.address_in(&bed.registry)];
    let consumer = bed.consume_with(config);
    bed.until("what follows is read", async || {
        bed.lane().await.reached_lsn() >= quiet
    })
    .await;
    consumer.stop().await;
    bed.done().await;
}

/// Restored from an older backup, it got what it had lost anew, and gave the ids to others.
#[tokio::test(flavor = "multi_thread")]
async fn schemas_that_the_registry_has_under_other_ids_are_found() {
    let mut bed = Bed::new("registry_restored", N).await;
    let n = table("n", &["id int8*"]);
    let registered = bed.log.table(&n).await;
    let other = bed.log.table(&table("other", &["id int8*"])).await;
    let row = |id| vec![insert(0, &n, &[Value::Int(id)])];
    bed.log.envelope_id = other.schema_id;
    let foreign = TableRef {
        schema_id: other.schema_id,
        ..registered
    };
    bed.log.transaction(&[foreign], row(1)).await;
    let consumer = bed.consume();
    bed.drained().await;
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "1");
    let unknown = TableRef {
        fingerprint: 1,
        ..registered
    };
    bed.log.transaction(&[unknown], row(2)).await;
    let stop = consumer.stopped().await;
    assert_eq!(stop.kind, StopKind::RegistryIncompatible, "{stop}");
    assert!(stop.hint.unwrap().contains("restart the producer"));
    bed.done().await;
}

/// Also a prepared transaction, which is read from the store meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn what_stands_before_a_table_that_is_waited_for_is_applied() {
    let bed = Bed::new("before", N).await;
    let n = table("n", &["id int8*"]);
    let known = [bed.log.table(&n).await];
    let row = |id| vec![insert(0, &n, &[Value::Int(id)])];
    let consumer = bed.consume();
    let (xid, _) = bed.log.prepare("g", &known, vec![row(1)]).await;
    bed.drained().await;
    consumer.kill().await;
    bed.log.transaction(&known, row(2)).await;
    bed.log.finish("g", xid, None).await;
    bed.log.transaction(&known, row(3)).await;
    let schema_id = 2_000_000_000;
    let unknown = TableRef {
        schema_id,
        ..known[0]
    };
    bed.log.transaction(&[unknown], row(4)).await;
    let consumer = bed.consume();
    bed.until("all that stands before it is applied", async || {
        bed.value("SELECT count(*) FROM n").await == "3"
    })
    .await;
    says(&bed, "retrying", &format!("schema {schema_id}")).await;
    consumer.kill().await;
    bed.done().await;
}
