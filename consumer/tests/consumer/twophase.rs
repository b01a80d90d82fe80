//! Prepared transactions: kept in the store, applied with their COMMIT PREPARED, forgotten.

use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus_client::registry::Registry;
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walbraid_schemas::{Change, LinkKind, Lsn, StopKind, Table, TableRef, Value};
use walbraid_subscriber::config::Workers;
use walbraid_subscriber::metrics::Metrics;
use walbraid_subscriber::store::lanes::status;

use crate::bed::Bed;
use crate::log::{insert, table, update};

const N: &str = "CREATE TABLE n (id int8 PRIMARY KEY, v text)";
const IDS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM n";
const STORE: &str = "SELECT (SELECT count(*) FROM walbraid.prepared) || ' ' ||
                            (SELECT count(*) FROM walbraid.prepared_pieces)";

/// As long as a gid may be, with all that hurts.
fn gid() -> String {
    let mut gid = "a'b\"c\\d\ne\tü✓".to_owned();
    while gid.len() < 199 {
        gid.push('x');
    }
    gid
}

async fn n(bed: &Bed) -> (Table, [TableRef; 1]) {
    let n = table("n", &["id int8*", "v text"]);
    let tables = [bed.log.table(&n).await];
    (n, tables)
}

fn row(n: &Table, id: i64) -> Change {
    insert(0, n, &[Value::Int(id), Value::Text("v")])
}

async fn settled(bed: &Bed) {
    bed.drained().await;
    bed.until("the store is empty", async || {
        bed.value(STORE).await == "0 0"
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_is_applied_with_its_commit_and_holds_nothing_before() {
    let bed = Bed::new("prepared", N).await;
    let (n, tables) = n(&bed).await;
    let gid = &gid();
    bed.log.transaction(&tables, vec![row(&n, 1)]).await;
    let mut config = bed.config();
    config.apply.workers = Workers::Fixed(3);
    let consumer = bed.consume_with(config.clone());
    let other = [Value::Int(1), Value::Text("changed")];
    let changes = vec![vec![row(&n, 2)], vec![row(&n, 3), update(0, &n, &other)]];
    let (xid, _) = bed.log.prepare(gid, &tables, changes).await;
    let (empty, _) = bed.log.prepare("empty", &[], vec![vec![]]).await;
    let (gone, gone_end) = bed
        .log
        .prepare("gone", &tables, vec![vec![row(&n, 9)]])
        .await;
    bed.log.transaction(&tables, vec![row(&n, 4)]).await;
    bed.drained().await;
    assert_eq!(bed.value(IDS).await, "1 4");
    assert_eq!(bed.value(STORE).await, "3 4");
    bed.log.finish("gone", gone, Some(gone_end)).await;
    bed.log.finish(gid, xid, None).await;
    bed.log.finish("empty", empty, None).await;
    bed.log.transaction(&tables, vec![row(&n, 5)]).await;
    settled(&bed).await;
    assert_eq!(bed.value(IDS).await, "1 2 3 4 5");
    assert_eq!(bed.value("SELECT v FROM n WHERE id = 1").await, "changed");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gid_is_used_again_and_again_by_one_consumer_after_the_other() {
    let bed = Bed::new("reused", N).await;
    let (n, tables) = n(&bed).await;
    let gid = &gid();
    for round in 0..3 {
        let id = round * 10;
        let consumer = bed.consume();
        let (xid, end) = bed.log.prepare(gid, &tables, vec![vec![row(&n, id)]]).await;
        bed.drained().await;
        consumer.kill().await;
        let rolled_back = (round == 1).then_some(end);
        bed.log.finish(gid, xid, rolled_back).await;
        bed.log.transaction(&tables, vec![row(&n, id + 1)]).await;
        let consumer = bed.consume();
        bed.drained().await;
        consumer.kill().await;
        // In one go, with a marker of the round before.
        let (xid, _) = bed
            .log
            .prepare(gid, &tables, vec![vec![row(&n, id + 2)]])
            .await;
        bed.log.finish(gid, xid, None).await;
    }
    let consumer = bed.consume();
    settled(&bed).await;
    assert_eq!(bed.value(IDS).await, "0 1 2 11 12 20 21 22");
    consumer.stop().await;
    bed.done().await;
}

/// After a failover to a stand-by whose slot decodes at the commit, a transaction that was prepared
/// before arrives without its gid, or was rolled back without a word.
#[tokio::test(flavor = "multi_thread")]
async fn a_gid_is_used_again_after_an_end_that_was_not_told_by_it() {
    let bed = Bed::new("untold", N).await;
    let (n, tables) = n(&bed).await;
    let consumer = bed.consume();
    let parts = |id| vec![vec![row(&n, id)], vec![row(&n, id + 1)]];
    bed.log.prepare("g", &tables, parts(10)).await;
    bed.log.prepare("h", &tables, parts(20)).await;
    bed.log.prepare("never again", &tables, parts(50)).await;
    bed.log.transaction(&tables, parts(10).concat()).await;
    bed.drained().await;
    assert_eq!(bed.value(STORE).await, "3 6");
    // As the documentation has it.
    let forget = "SELECT walbraid.rollback_prepared(lane_id, gid, xid, NULL) FROM walbraid.prepared
                  WHERE gid = 'never again' AND commit_end_lsn IS NULL";
    bed.sql.batch_execute(forget).await.unwrap();
    // The second is from the store, not from memory.
    let (g, _) = bed.log.prepare("g", &tables, parts(30)).await;
    let (h, _) = bed.log.prepare("h", &tables, vec![vec![row(&n, 40)]]).await;
    bed.log.finish("g", g, None).await;
    bed.drained().await;
    consumer.kill().await;
    bed.log.finish("h", h, None).await;
    let consumer = bed.consume();
    settled(&bed).await;
    assert_eq!(bed.value(IDS).await, "10 11 30 31 40");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gid_may_have_characters_that_the_subscribers_encoding_lacks() {
    let latin = "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0";
    let bed = Bed::with("latin", N, latin).await;
    let (n, tables) = n(&bed).await;
    let consumer = bed.consume();
    // Two that a question mark for each foreign character would make one.
    let gids = ["é\\Ω", "é\\✓"];
    let (first, _) = bed
        .log
        .prepare(gids[0], &tables, vec![vec![row(&n, 1)]])
        .await;
    let (other, end) = bed
        .log
        .prepare(gids[1], &tables, vec![vec![row(&n, 2)]])
        .await;
    bed.drained().await;
    let stored = status::prepared(&bed.sql, &bed.name, 0).await.unwrap();
    let told: Vec<&str> = stored.oldest.iter().map(|one| &*one.gid).collect();
    assert_eq!(told, gids);
    consumer.kill().await;
    bed.log.finish(gids[0], first, None).await;
    bed.log.finish(gids[1], other, Some(end)).await;
    let consumer = bed.consume();
    settled(&bed).await;
    assert_eq!(bed.value(IDS).await, "1");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_larger_than_memory_goes_to_the_store_and_from_it_piece_by_piece() {
    let bed = Bed::new("largeprepared", N).await;
    let (n, tables) = n(&bed).await;
    let mut config = bed.config();
    config.apply.memory_bytes = 8 << 20;
    let consumer = bed.consume_with(config.clone());
    let text = "x".repeat(1_000);
    let part = |number: i64| -> Vec<Change> {
        let ids = number * 100..(number + 1) * 100;
        ids.map(|id| insert(0, &n, &[Value::Int(id), Value::Text(&text)]))
            .collect()
    };
    let (xid, _) = bed
        .log
        .prepare("large", &tables, (0..60).map(part).collect())
        .await;
    bed.drained().await;
    assert_eq!(bed.value(STORE).await, "1 60");
    bed.log.transaction(&tables, vec![row(&n, -1)]).await;
    consumer.kill().await;
    bed.log.finish("large", xid, None).await;
    bed.log.transaction(&tables, vec![row(&n, -2)]).await;
    config.apply.workers = Workers::Fixed(2);
    let consumer = bed.consume_with(config);
    settled(&bed).await;
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "6002");
    consumer.stop().await;
    bed.done().await;
}

/// Each removal of records takes longer than a statement may.
#[tokio::test(flavor = "multi_thread")]
async fn a_limit_of_statements_does_not_hold_for_the_removal_of_what_was_stored() {
    let bed = Bed::new("slowremoval", N).await;
    let (n, tables) = n(&bed).await;
    let slow = "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS
                    'BEGIN PERFORM pg_sleep(0.8); RETURN NULL; END';
                CREATE TRIGGER slow AFTER DELETE ON walbraid.prepared_pieces
                    FOR EACH STATEMENT EXECUTE FUNCTION slow();
                ALTER TABLE walbraid.prepared_pieces ENABLE ALWAYS TRIGGER slow";
    bed.sql.batch_execute(slow).await.unwrap();
    let mut config = bed.config();
    config.subscriber.statement_timeout_ms = 400;
    let consumer = bed.consume_with(config);
    let parts = |id| vec![vec![row(&n, id)], vec![row(&n, id + 1)]];
    let (kept, _) = bed.log.prepare("kept", &tables, parts(1)).await;
    let (gone, end) = bed.log.prepare("gone", &tables, parts(3)).await;
    bed.log.finish("kept", kept, None).await;
    bed.log.finish("gone", gone, Some(end)).await;
    settled(&bed).await;
    assert_eq!(bed.value(IDS).await, "1 2");
    consumer.stop().await;
    bed.done().await;
}

/// While a backlog is worked off, the end of what was prepared long ago may be in it.
#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_is_as_old_as_the_lane_knows() {
    let bed = Bed::new("age", N).await;
    let (n, tables) = n(&bed).await;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let an_hour_ago = i64::try_from(now.as_micros()).unwrap() - 3_600_000_000;
    bed.log.commit_time_us.store(an_hour_ago, Ordering::Relaxed);
    bed.log.prepare("g", &tables, vec![vec![row(&n, 1)]]).await;
    bed.log.transaction(&tables, vec![row(&n, 2)]).await;
    let locked = "BEGIN; LOCK TABLE n IN SHARE MODE";
    bed.sql.batch_execute(locked).await.unwrap();
    let metrics = Metrics::new(&bed.name, &mut Registry::default());
    let lane = metrics.lane(0);
    let consumer = bed.consume_counted(bed.config(), metrics);
    bed.until("the store is looked at", async || lane.prepared.get() == 1)
        .await;
    assert_eq!(lane.prepared_oldest.get(), 0);
    bed.sql.batch_execute("COMMIT").await.unwrap();
    bed.until("the lane has caught up", async || {
        lane.prepared_oldest.get() >= 3_600
    })
    .await;
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_prepared_that_was_never_prepared_stops_by_gid_xid_and_lsn() {
    let bed = Bed::new("unknowngid", N).await;
    let (n, tables) = n(&bed).await;
    bed.log.transaction(&tables, vec![row(&n, 1)]).await;
    let commit_lsn = Lsn(bed.log.finish("lost", 777, None).await.0 - 0x30);
    bed.log.transaction(&tables, vec![row(&n, 2)]).await;
    let stop = bed.consume().stopped().await;
    assert_eq!(stop.kind, StopKind::Prepared, "{stop}");
    let text = stop.to_string();
    for part in [
        "lost",
        "777",
        &commit_lsn.to_string(),
        &bed.name,
        "never seen",
    ] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    assert_eq!(bed.value(IDS).await, "1");
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_whose_writer_saw_no_prepare_is_nothing_unless_the_store_has_one() {
    let bed = Bed::new("unseenprepare", N).await;
    let (n, tables) = n(&bed).await;
    let consumer = bed.consume();
    let (commit, rollback) = (LinkKind::CommitPrepared, LinkKind::RollbackPrepared);
    let (kept, _) = bed
        .log
        .prepare("kept", &tables, vec![vec![row(&n, 1)]])
        .await;
    let (gone, _) = bed
        .log
        .prepare("gone", &tables, vec![vec![row(&n, 2)]])
        .await;
    bed.drained().await;
    // What is kept in memory goes with the consumer.
    consumer.kill().await;
    for (kind, gid, xid) in [
        (commit, "locked", 700),
        (rollback, "locked", 701),
        (commit, "kept", 702),
        (rollback, "kept", 703),
        (commit, "kept", kept),
        (rollback, "gone", gone),
        (rollback, "kept", 704),
    ] {
        bed.log.end(kind, gid, xid, Lsn(0)).await;
    }
    bed.log.transaction(&tables, vec![row(&n, 3)]).await;
    let consumer = bed.consume();
    settled(&bed).await;
    assert_eq!(bed.value(IDS).await, "1 3");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_prepared_that_was_never_prepared_stops_by_gid_xid_and_lsn() {
    let bed = Bed::new("unknownrollback", N).await;
    let (n, tables) = n(&bed).await;
    bed.log.transaction(&tables, vec![row(&n, 1)]).await;
    let end = bed.log.finish("lost", 777, Some(bed.log.end_lsn())).await;
    let stop = bed.consume().stopped().await;
    assert_eq!(stop.kind, StopKind::Prepared, "{stop}");
    let text = stop.to_string();
    let slot = "walbraid_shop";
    for part in [
        "lost",
        "777",
        &end.to_string(),
        &bed.name,
        slot,
        "rolled back",
    ] {
        assert!(text.contains(part), "{part} is not in\n{text}");
    }
    assert_eq!(bed.value(IDS).await, "1");
    bed.done().await;
}

/// The store is asked for the transaction when nothing can follow in the log any more.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_prepared_right_before_a_record_that_cannot_be_read_is_applied() {
    let bed = Bed::new("unreadable", N).await;
    let (n, tables) = n(&bed).await;
    let consumer = bed.consume();
    let (xid, _) = bed.log.prepare("g", &tables, vec![vec![row(&n, 1)]]).await;
    bed.drained().await;
    consumer.kill().await;
    bed.log.finish("g", xid, None).await;
    bed.log.write_bytes(b"\x01not a record").await;
    let stop = bed.consume().stopped().await;
    assert_eq!(stop.kind, StopKind::Undecodable, "{stop}");
    assert_eq!(bed.value(IDS).await, "1");
    bed.done().await;
}

/// The group refuses the first commits of an offset.
#[tokio::test(flavor = "multi_thread")]
async fn a_marker_goes_once_the_group_has_the_offset_behind_it() {
    let cluster = MockCluster::new(1).unwrap();
    let bed = Bed::on_mock("marker", N, &cluster).await;
    let (n, tables) = n(&bed).await;
    let refused = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_OFFSET_METADATA_TOO_LARGE; 3];
    cluster.request_errors(RDKafkaApiKey::OffsetCommit, &refused);
    let (xid, _) = bed.log.prepare("g", &tables, vec![vec![row(&n, 1)]]).await;
    bed.log.finish("g", xid, None).await;
    let consumer = bed.consume();
    bed.drained().await;
    let offset = "SELECT commit_offset FROM walbraid.prepared";
    let offset: i64 = bed.value(offset).await.parse().unwrap();
    settled(&bed).await;
    let committed = bed.committed();
    assert!(
        committed >= Some(offset),
        "{committed:?} is before {offset}"
    );
    consumer.stop().await;
    bed.done().await;
}
