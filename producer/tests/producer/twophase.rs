//! Prepared transactions, and a slot that is told late to decode them at their PREPARE.

use std::collections::HashSet;
use std::time::Duration;

use walbraid_producer::command::check;
use walbraid_schemas::error::finding::Standing;
use walbraid_schemas::{Body, LinkKind, Lsn};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, moment, until};
use walbraid_wire::{ConnectOptions, Environment};

use crate::place::{Link, Place, insert, set_up};

const TABLE: &str = "CREATE TABLE a (id serial PRIMARY KEY, b text)";

/// Prepares a transaction of one row.
async fn prepare(session: &Session, gid: &str) {
    let sql = format!("BEGIN; INSERT INTO a DEFAULT VALUES; PREPARE TRANSACTION '{gid}'");
    session.run(&sql).await;
}

async fn settle(session: &Session, how: &str, gid: &str) {
    session.run(&format!("{how} PREPARED '{gid}'")).await;
}

/// A place whose slot decodes at PREPARE from its beginning.
async fn place() -> Place {
    let mut place = Place::new(TABLE).await;
    place.config.publisher.two_phase = true;
    set_up_anew(&mut place).await;
    place
}

/// Makes the slot again, as it is configured by now.
async fn set_up_anew(place: &mut Place) {
    let publisher = place.publisher().await;
    let name = &place.config.publisher.slot;
    walbraid_producer::source::slot::drop(&publisher, name)
        .await
        .unwrap();
    place.bed.topic.delete().await;
    place.start = set_up(&place.config).await;
}

fn told(links: &[Link]) -> Vec<(LinkKind, Option<&str>, usize)> {
    links
        .iter()
        .map(|link| (link.kind, link.gid.as_deref(), link.rows))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn prepared_transactions_are_links_and_so_is_what_became_of_them() {
    let place = place().await;
    let publisher = place.publisher().await;
    publisher.run("CREATE UNLOGGED TABLE b (id int)").await;
    let long = format!("{}é|\"\\{{}} ", "x".repeat(191));
    assert_eq!(long.len(), 199);
    let producer = place.run();
    prepare(&publisher, "g").await;
    settle(&publisher, "COMMIT", "g").await;
    prepare(&publisher, "g").await;
    insert(&publisher, "a", 1).await;
    settle(&publisher, "ROLLBACK", "g").await;
    publisher
        .run("BEGIN; CREATE TABLE c (id int); PREPARE TRANSACTION 'g'")
        .await;
    settle(&publisher, "COMMIT", "g").await;
    prepare(&publisher, &long).await;
    settle(&publisher, "COMMIT", &long).await;
    let links = place.gets(9).await;
    let (prepare, commit) = (LinkKind::Prepare, LinkKind::CommitPrepared);
    let (g, long) = (Some("g"), Some(long.as_str()));
    assert_eq!(
        told(&links),
        [
            (prepare, g, 1),
            (commit, g, 0),
            (prepare, g, 1),
            (LinkKind::Transaction, None, 1),
            (LinkKind::RollbackPrepared, g, 0),
            (prepare, g, 0),
            (commit, g, 0),
            (prepare, long, 1),
            (commit, long, 0),
        ]
    );
    assert_eq!(links[4].prepare_end_lsn, links[2].end_lsn);
    assert_eq!(links[4].commit_lsn.0 + 1, links[4].end_lsn.0);
    assert_eq!(links[1].prepare_end_lsn, links[0].end_lsn);
    place.confirms(links[8].end_lsn).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_streamed_transaction_is_prepared_and_settled_across_producers() {
    let place = place().await;
    let publisher = place.publisher().await;
    let name = &place.bed.name;
    let small = format!("ALTER DATABASE {name} SET logical_decoding_work_mem = '64kB'");
    publisher.run(&small).await;
    let producer = place.run();
    for gid in ["kept", "gone"] {
        let rows = "INSERT INTO a (b) SELECT repeat('x', 100) FROM generate_series(1, 2000)";
        publisher
            .run(&format!("BEGIN; {rows}; PREPARE TRANSACTION '{gid}'"))
            .await;
    }
    place.gets(2).await;
    producer.end().await.unwrap();
    let producer = place.run();
    settle(&publisher, "COMMIT", "kept").await;
    settle(&publisher, "ROLLBACK", "gone").await;
    let last = insert(&publisher, "a", 1).await;
    let links = place.gets(5).await;
    assert_eq!(
        told(&links),
        [
            (LinkKind::Prepare, Some("kept"), 2_000),
            (LinkKind::Prepare, Some("gone"), 2_000),
            (LinkKind::CommitPrepared, Some("kept"), 0),
            (LinkKind::RollbackPrepared, Some("gone"), 0),
            (LinkKind::Transaction, None, 1),
        ]
    );
    assert_eq!(links[4].xid, last[0]);
    assert_eq!(producer.metric("streams_open"), 0);
    producer.end().await.unwrap();
}

/// Where the newest claim says that the slot decodes at PREPARE.
async fn two_phase_lsn(place: &Place) -> Lsn {
    let records = place.records().await;
    let claims = records
        .iter()
        .rev()
        .filter_map(|(_, record)| match &record.body {
            Body::Claim(claim) => Some(claim.two_phase_lsn),
            _ => None,
        });
    claims.into_iter().next().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_prepared_before_the_switch_is_plain_when_it_is_committed() {
    let mut place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    for gid in ["commits", "rolls back", "commits later"] {
        prepare(&publisher, gid).await;
    }
    let first = insert(&publisher, "a", 1).await;
    place.holds(&first).await;
    producer.end().await.unwrap();
    place.config.publisher.two_phase = true;
    let producer = place.run();
    let switched = until("the slot is switched", PATIENCE, async || {
        Some(two_phase_lsn(&place).await).filter(|lsn| !lsn.is_invalid())
    })
    .await;
    settle(&publisher, "COMMIT", "commits").await;
    settle(&publisher, "ROLLBACK", "rolls back").await;
    prepare(&publisher, "new").await;
    settle(&publisher, "ROLLBACK", "new").await;
    place.gets(5).await;
    producer.end().await.unwrap();
    let producer = place.run();
    settle(&publisher, "COMMIT", "commits later").await;
    let links = place.gets(6).await;
    assert_eq!(
        told(&links),
        [
            (LinkKind::Transaction, None, 1),
            (LinkKind::Transaction, None, 1),
            (LinkKind::RollbackPrepared, Some("rolls back"), 0),
            (LinkKind::Prepare, Some("new"), 1),
            (LinkKind::RollbackPrepared, Some("new"), 0),
            (LinkKind::Transaction, None, 1),
        ]
    );
    assert!(links[2].prepare_end_lsn.is_invalid(), "no PREPARE came");
    assert_eq!(two_phase_lsn(&place).await, switched);
    producer.end().await.unwrap();
}

/// The walsender needs the very catalogue that is locked, and so does whoever connects.
#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_transaction_that_locks_the_catalogue_is_waited_for() {
    let mut place = Place::on(Stack::exclusive().await, TABLE).await;
    let url = format!(
        "{}?options=-c%20wal_sender_timeout%3D1s",
        place.bed.publisher_url
    );
    place.config.publisher.connect = ConnectOptions::parse(&url, &Environment::empty()).unwrap();
    place.config.publisher.two_phase = true;
    place.config.intervals.receive_timeout_ms = 1_000;
    let publisher = place.publisher().await;
    let producer = place.run();
    until("the slot is switched", PATIENCE, async || {
        (!two_phase_lsn(&place).await.is_invalid()).then_some(())
    })
    .await;
    publisher
        .run(
            "BEGIN; LOCK pg_class; INSERT INTO a DEFAULT VALUES; ALTER TABLE a ADD c int;
             PREPARE TRANSACTION 'locks'",
        )
        .await;
    until("the publisher is silent", PATIENCE, async || {
        (producer.metric("retries_total") > 0).then_some(())
    })
    .await;
    settle(&publisher, "COMMIT", "locks").await;
    let links = place.gets(2).await;
    let (prepare, commit) = (LinkKind::Prepare, LinkKind::CommitPrepared);
    let locks = Some("locks");
    assert_eq!(told(&links), [(prepare, locks, 1), (commit, locks, 0)]);
    producer.end().await.unwrap();
}

/// Every prepared transaction ends; the numbers of those that commit.
async fn prepares(place: &Place, session: u32, rounds: u32) -> usize {
    let publisher = place.publisher().await;
    let mut committed = 0;
    for round in 0..rounds {
        let gid = format!("{session} {}", round % 7);
        prepare(&publisher, &gid).await;
        if round % 3 == 0 {
            settle(&publisher, "ROLLBACK", &gid).await;
        } else {
            settle(&publisher, "COMMIT", &gid).await;
            committed += 1;
        }
    }
    committed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_is_switched_under_load_and_no_prepare_is_lost() {
    let mut place = Place::new(TABLE).await;
    // What is written is hardly ever confirmed: the log is far ahead of the slot.
    place.config.intervals.status_interval_ms = 400;
    let sessions = [0, 1, 2].map(|session| prepares(&place, session, 250));
    let load = async {
        let [one, two, three] = sessions;
        let (one, two, three) = tokio::join!(one, two, three);
        one + two + three
    };
    let changing = async {
        for round in 0..6 {
            let mut config = place.config.clone();
            config.publisher.two_phase = round > 0;
            let producer = place.run_with(config);
            let records = place.bed.topic.records().await.len();
            place.bed.topic.end_after(records + 1).await;
            moment(Duration::from_millis(61 * round)).await;
            producer.crash().await;
        }
        let mut config = place.config.clone();
        config.publisher.two_phase = true;
        place.run_with(config)
    };
    let (committed, producer) = tokio::join!(load, changing);
    until("the slot is switched", PATIENCE, async || {
        (!two_phase_lsn(&place).await.is_invalid()).then_some(())
    })
    .await;
    let last = insert(&place.publisher().await, "a", 1).await;
    let links = until("the last link is in the log", PATIENCE, async || {
        let links = place.links().await;
        links
            .iter()
            .any(|link| link.xid == last[0])
            .then_some(links)
    })
    .await;
    let (mut open, mut carried) = (HashSet::new(), 0);
    for link in &links {
        match link.kind {
            LinkKind::Transaction => carried += link.rows,
            LinkKind::Prepare => assert!(open.insert(link.xid), "{link:?}"),
            LinkKind::CommitPrepared => {
                assert!(open.remove(&link.xid), "{link:?}");
                carried += 1;
            }
            // One that was prepared before the switch was never sent.
            LinkKind::RollbackPrepared => {
                let is_known = open.remove(&link.xid);
                assert!(is_known || link.prepare_end_lsn.is_invalid(), "{link:?}");
            }
            LinkKind::Message | LinkKind::Ddl => panic!("{link:?}"),
        }
    }
    assert_eq!((carried, open.len()), (committed + 1, 0));
    producer.end().await.unwrap();
}

/// Its stand-bys would take it for switched from the beginning.
#[tokio::test(flavor = "multi_thread")]
async fn a_failover_slot_of_17_is_not_switched_and_goes_on() {
    let mut place = Place::on(Stack::own(17, 18).await, TABLE).await;
    let publisher = place.publisher().await;
    place.config.publisher.failover = true;
    set_up_anew(&mut place).await;
    place.config.publisher.two_phase = true;
    let findings = check::check(&place.config).await;
    let is_warned = findings.iter().any(|finding| match &finding.standing {
        Standing::Warning(one) => one.message.contains("is not switched"),
        _ => false,
    });
    assert!(is_warned, "{findings:?}");
    prepare(&publisher, "g").await;
    let producer = place.run();
    insert(&publisher, "a", 1).await;
    // Another slot would be switched now.
    place.confirms(place.gets(1).await[0].end_lsn).await;
    prepare(&publisher, "h").await;
    settle(&publisher, "COMMIT", "g").await;
    settle(&publisher, "COMMIT", "h").await;
    let links = place.gets(3).await;
    assert_eq!(told(&links), [(LinkKind::Transaction, None, 1); 3]);
    assert!(two_phase_lsn(&place).await.is_invalid());
    assert_eq!(producer.metric("claims_total"), 1);
    producer.end().await.unwrap();
}
