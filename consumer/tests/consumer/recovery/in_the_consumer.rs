//! The coordinator's five laws, against the running consumer. Each call is a record in the topic,
//! and a refusal stops the consumer. The target table has no key, so a second apply would show.

use std::sync::Arc;

use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walbraid_consumer::recovery::table::TableStore;
use walbraid_consumer::recovery::{Coordinator, ErrorKind};
use walbraid_schemas::envelope::{Body, Part};
use walbraid_schemas::{LinkKind, Lsn, StopKind, Value};

use super::{Rows, refused};
use crate::bed::{AFTER_START, Bed, START, connect};
use crate::log::{insert, table};

const TABLE: &str = "CREATE TABLE n (v text)";
const APPLIED: &str = "SELECT coalesce(string_agg(v, ' ' ORDER BY v), '') FROM n";
const MARKERS: &str = "SELECT count(commit_end_lsn) FROM walbraid.prepared";
const STORED: &str = "SELECT (SELECT count(*) FROM walbraid.prepared)
                           + (SELECT count(*) FROM walbraid.prepared_pieces)";

/// Writes the PREPARE of a transaction that inserts its own xid. Returns its end LSN.
async fn prepare(bed: &Bed, gid: &str, xid: u32) -> Lsn {
    let (log, n) = (&bed.log, table("n", &["v text"]));
    let tables = [log.table(&n).await];
    let changes = vec![insert(0, &n, &[Value::Text(&xid.to_string())])];
    let (previous, end) = log.advance();
    let part = Part {
        kind: LinkKind::Prepare,
        gid: Some(gid.to_owned()),
        ..log.part(xid, end, 0, true, &tables, changes)
    };
    log.write(log.envelope(end, previous, Body::Part(part)))
        .await;
    end
}

async fn commit(bed: &Bed, gid: &str, xid: u32) {
    bed.log.finish(gid, xid, None).await;
}

/// A new producer starts, and will send everything again.
async fn restart_producer(bed: &Bed) {
    bed.log.set_end(START);
    bed.log.claim().await;
}

/// Waits until the whole topic is read and every marker is acknowledged; then checks the rows.
async fn settles_with(bed: &Bed, applied: &str) {
    bed.log.transaction(&[], Vec::new()).await;
    bed.drained().await;
    let is_empty = async || bed.value(STORED).await == "0";
    bed.until("the store is empty", is_empty).await;
    assert_eq!(bed.value(APPLIED).await, applied);
}

/// The consumer must refuse the last of the records that `write` produces, and name its gid.
async fn is_refused(write: impl AsyncFnOnce(&Bed), applied: &str) {
    let bed = Bed::new("lawrefused", TABLE).await;
    write(&bed).await;
    let stop = bed.consume().stopped().await;
    assert_eq!(stop.kind, StopKind::Prepared, "{stop}");
    assert!(stop.to_string().contains("\"g\""), "{stop}");
    assert_eq!(bed.value(APPLIED).await, applied);
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn applies_once() {
    let bed = Bed::new("lawonce", TABLE).await;
    let consumer = bed.consume();
    prepare(&bed, "g", 7).await;
    bed.drained().await;
    assert_eq!(bed.value(APPLIED).await, "");
    commit(&bed, "g", 7).await;
    let (empty, _) = bed.log.prepare("empty", &[], vec![Vec::new()]).await;
    commit(&bed, "empty", empty).await;
    bed.drained().await;
    consumer.stop().await;
    let consumer = bed.consume();
    settles_with(&bed, "7").await;
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_delivery_is_absorbed() {
    let bed = Bed::new("lawduplicate", TABLE).await;
    let consumer = bed.consume();
    prepare(&bed, "g", 7).await;
    for _ in 0..2 {
        bed.drained().await;
        restart_producer(&bed).await;
        prepare(&bed, "g", 7).await;
        commit(&bed, "g", 7).await;
    }
    settles_with(&bed, "7").await;
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn protocol_errors_are_refused() {
    let commit_of_nothing = async |bed: &Bed| commit(bed, "g", 7).await;
    let rollback_of_nothing = async |bed: &Bed| {
        bed.log.finish("g", 7, Some(AFTER_START)).await;
    };
    let rollback_after_commit = async |bed: &Bed| {
        let end = prepare(bed, "g", 7).await;
        commit(bed, "g", 7).await;
        bed.log.finish("g", 7, Some(end)).await;
    };
    let commit_after_rollback = async |bed: &Bed| {
        let end = prepare(bed, "g", 7).await;
        bed.log.finish("g", 7, Some(end)).await;
        commit(bed, "g", 7).await;
    };
    let second_commit = async |bed: &Bed| {
        prepare(bed, "g", 7).await;
        commit(bed, "g", 7).await;
        commit(bed, "g", 7).await;
    };
    tokio::join!(
        Box::pin(is_refused(commit_of_nothing, "")),
        Box::pin(is_refused(rollback_of_nothing, "")),
        Box::pin(is_refused(rollback_after_commit, "7")),
        Box::pin(is_refused(commit_after_rollback, "")),
        Box::pin(is_refused(second_commit, "7")),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn source_identity_is_validated() {
    let no_xid = async {
        let bed = Bed::new("lawnoxid", TABLE).await;
        prepare(&bed, "g", 0).await;
        let stop = bed.consume().stopped().await;
        assert_eq!(stop.kind, StopKind::Undecodable, "{stop}");
        assert_eq!(bed.value(STORED).await, "0");
        bed.done().await;
    };
    let other_xid = async |bed: &Bed| {
        prepare(bed, "g", 7).await;
        commit(bed, "g", 8).await;
    };
    let other_lsn = async |bed: &Bed| {
        prepare(bed, "g", 7).await;
        bed.log.finish("g", 7, Some(AFTER_START)).await;
    };
    let reused_gid = async {
        let bed = Bed::new("lawidentity", TABLE).await;
        let gid = format!("{:x<196}", "a'b\"c\\d\ne/../ü✓");
        for xid in [20, 21] {
            prepare(&bed, &gid, xid).await;
            commit(&bed, &gid, xid).await;
        }
        let consumer = bed.consume();
        settles_with(&bed, "20 21").await;
        consumer.stop().await;
        bed.done().await;
    };
    tokio::join!(
        Box::pin(no_xid),
        Box::pin(is_refused(other_xid, "")),
        Box::pin(is_refused(other_lsn, "")),
        Box::pin(reused_gid),
    );
}

/// Kafka refuses every offset commit of the first consumer.
#[tokio::test(flavor = "multi_thread")]
async fn target_applied_survives_a_lost_commit_acknowledgement() {
    let cluster = MockCluster::new(1).unwrap();
    let bed = Bed::on_mock("lawlost", TABLE, &cluster).await;
    let errors = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE; 1_000];
    cluster.request_errors(RDKafkaApiKey::OffsetCommit, &errors);
    prepare(&bed, "g", 7).await;
    commit(&bed, "g", 7).await;
    let consumer = bed.consume();
    bed.drained().await;
    consumer.kill().await;
    assert_eq!(bed.value(MARKERS).await, "1");

    // A coordinator honours the marker that the consumer has left.
    let slot = "walbraid_shop";
    let lane_id = bed.value("SELECT id FROM walbraid.lanes").await;
    let session = Arc::new(connect(&bed.url).await);
    let store = TableStore::new(session, lane_id.parse().unwrap(), slot.to_owned());
    let mut coordinator = Coordinator::new(store, Rows);
    assert!(!coordinator.commit(slot, "g").await.unwrap());
    let rolled_back = coordinator.rollback(slot, "g").await;
    refused(rolled_back, ErrorKind::Protocol, &["applied"]);

    cluster.clear_request_errors(RDKafkaApiKey::OffsetCommit);
    restart_producer(&bed).await;
    prepare(&bed, "g", 7).await;
    commit(&bed, "g", 7).await;
    let replacement = bed.consume();
    settles_with(&bed, "7").await;
    replacement.stop().await;
    bed.done().await;
}
