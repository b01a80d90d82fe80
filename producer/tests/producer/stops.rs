//! What a person must mend: each has a name of its own.

use walbraid_producer::ProducerConfig;
use walbraid_producer::claim::slot_position;
use walbraid_producer::command::check;
use walbraid_producer::log::topic;
use walbraid_producer::source::{facts, slot};
use walbraid_schemas::error::finding::{Finding, Standing};
use walbraid_schemas::{Body, Envelope, StopKind};
use walbraid_tests::session::with_database;
use walbraid_tests::wait::{PATIENCE, until};
use walbraid_wire::{ConnectOptions, Environment};

use crate::place::{Place, insert, wal};

const TABLE: &str = "CREATE TABLE a (id serial PRIMARY KEY, b text)";

/// A producer that is told `change` stops for `kind`; its message says `words`.
async fn stops(
    place: &Place,
    kind: StopKind,
    words: &str,
    change: impl FnOnce(&mut ProducerConfig),
) {
    let mut config = place.config.clone();
    change(&mut config);
    let stop = place.run_with(config).stopped().await;
    assert_eq!(stop.kind, kind, "{stop}");
    assert!(stop.message.contains(words), "{stop}");
}

/// The kind of the notice at the end of the lane, if one stands there.
async fn last_word(place: &Place) -> Option<String> {
    match place.records().await.pop()?.1.body {
        Body::Notice(notice) => Some(notice.kind),
        _ => None,
    }
}

fn connect(url: &str) -> ConnectOptions {
    ConnectOptions::parse(url, &Environment::empty()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_name_is_a_stop_that_names_it() {
    let place = Place::new(TABLE).await;
    stops(&place, StopKind::SlotMissing, "\"no_slot\"", |config| {
        config.publisher.slot = "no_slot".to_owned();
    })
    .await;
    stops(
        &place,
        StopKind::Publication,
        "\"no_publication\"",
        |config| {
            config
                .publisher
                .publications
                .push("no_publication".to_owned());
        },
    )
    .await;
    stops(&place, StopKind::TopicMissing, "\"no_topic\"", |config| {
        config.kafka.topic = "no_topic".to_owned();
    })
    .await;
    stops(
        &place,
        StopKind::TopicMismatch,
        "belongs to stream",
        |config| {
            config.stream = "another".to_owned();
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_is_not_ours_is_a_stop() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let other = format!("{}_other", place.bed.name);
    publisher
        .run(&format!(
            "SELECT pg_create_logical_replication_slot('{other}', 'test_decoding')"
        ))
        .await;
    stops(&place, StopKind::SlotForeign, "test_decoding", |config| {
        config.publisher.slot = other.clone();
    })
    .await;
    stops(
        &place,
        StopKind::SlotForeign,
        "belongs to database",
        |config| {
            // A database that has the publication too, and not the slot.
            config.publisher.connect =
                connect(&with_database(&place.bed.publisher_url, "template1"));
            config.publisher.publications.clear();
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_publication_is_a_stop() {
    let place = Place::new(TABLE).await;
    place
        .publisher()
        .await
        .run("CREATE PUBLICATION empty")
        .await;
    stops(
        &place,
        StopKind::Publication,
        "\"empty\" has no tables",
        |config| {
            config.publisher.publications = vec!["empty".to_owned()];
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_without_the_right_or_with_a_wrong_password_is_a_stop() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let role = place.bed.name.clone();
    publisher
        .run(&format!("CREATE ROLE {role} LOGIN PASSWORD 'right'"))
        .await;
    let url = |password: &str| {
        let host = place.bed.publisher_url.split_once('@').unwrap().1;
        format!("postgres://{role}:{password}@{host}")
    };
    stops(&place, StopKind::Authentication, &role, |config| {
        config.publisher.connect = connect(&url("wrong"));
    })
    .await;
    stops(&place, StopKind::MissingRight, &role, |config| {
        config.publisher.connect = connect(&url("right"));
    })
    .await;
    publisher.run(&format!("DROP ROLE {role}")).await;
}

/// On Amazon's servers nobody has the attribute.
#[tokio::test(flavor = "multi_thread")]
async fn a_role_that_may_replicate_by_membership_is_let_through() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let role = place.bed.name.clone();
    let create = format!("CREATE ROLE rds_replication; CREATE ROLE {role} LOGIN PASSWORD 'right'");
    publisher.run(&create).await;
    let host = place.bed.publisher_url.split_once('@').unwrap().1;
    let options = connect(&format!("postgres://{role}:right@{host}"));
    let sql = walbraid_wire::sql(&options, &[]).await.unwrap();
    assert!(!facts::facts(&sql).await.unwrap().may_replicate);
    let grant = format!("GRANT rds_replication TO {role}");
    publisher.run(&grant).await;
    assert!(facts::facts(&sql).await.unwrap().may_replicate);
    sql.close().await.unwrap();
    let drop = format!("DROP ROLE {role}; DROP ROLE rds_replication");
    publisher.run(&drop).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publication_that_lost_its_last_table_stops_none_of_the_others() {
    let mut place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    publisher.run("CREATE PUBLICATION empty").await;
    let publications = &mut place.config.publisher.publications;
    publications.push("empty".to_owned());
    let producer = place.run();
    place.holds(&insert(&publisher, "a", 5).await).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_was_advanced_is_ahead_of_the_log() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    let xids = insert(&publisher, "a", 5).await;
    place.holds(&xids).await;
    producer.end().await.unwrap();
    publisher.until_free(&place.config.publisher.slot).await;
    assert_eq!(slot_position::look(&place.config).await.unwrap(), None);
    insert(&publisher, "a", 5).await;
    let advance = format!(
        "SELECT pg_replication_slot_advance('{}', '{}')",
        place.config.publisher.slot,
        wal(&publisher).await
    );
    publisher.run(&advance).await;
    stops(
        &place,
        StopKind::SlotAheadOfLog,
        "no record in the topic ends",
        |_| {},
    )
    .await;
    assert_eq!(
        last_word(&place).await.as_deref(),
        Some("slot-ahead-of-log")
    );
    // Who asks before starting one hears the same.
    let stop = slot_position::look(&place.config).await.unwrap().unwrap();
    assert_eq!(stop.kind, StopKind::SlotAheadOfLog, "{stop}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_was_made_anew_is_ahead_of_the_log() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    let xids = insert(&publisher, "a", 5).await;
    place.holds(&xids).await;
    producer.end().await.unwrap();
    publisher.until_free(&place.config.publisher.slot).await;
    assert!(
        slot::drop(&publisher, &place.config.publisher.slot)
            .await
            .unwrap()
    );
    insert(&publisher, "a", 5).await;
    slot::create(&place.config.publisher).await.unwrap();
    stops(
        &place,
        StopKind::SlotAheadOfLog,
        "no record in the topic ends",
        |_| {},
    )
    .await;
}

/// Its claim alone would be a gap to every reader, at every start.
#[tokio::test(flavor = "multi_thread")]
async fn another_slot_than_the_streams_claims_nothing() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let other = format!("{}_other", place.config.publisher.slot);
    insert(&publisher, "a", 1).await;
    let create = format!("SELECT pg_create_logical_replication_slot('{other}', 'pgoutput')");
    publisher.run(&create).await;
    let name_other = |config: &mut ProducerConfig| config.publisher.slot.clone_from(&other);
    let words = "no record in the topic ends";
    stops(&place, StopKind::SlotAheadOfLog, words, name_other).await;
    assert_eq!(claims(&place).await, 0);
    assert_eq!(last_word(&place).await, None);
    let mut config = place.config.clone();
    name_other(&mut config);
    let stop = slot_position::look(&config).await.unwrap().unwrap();
    assert!(stop.hint.unwrap().starts_with("Is \"publisher.slot\""));

    let producer = place.run();
    let xids = insert(&publisher, "a", 1).await;
    place.gets(2).await;
    producer.end().await.unwrap();
    stops(&place, StopKind::Usage, &other, name_other).await;
    assert_eq!(claims(&place).await, 1);
    let producer = place.run();
    let more = insert(&publisher, "a", 1).await;
    let links = place.gets(3).await;
    assert_eq!([links[1].xid, links[2].xid], [xids[0], more[0]]);
    producer.end().await.unwrap();
}

async fn claims(place: &Place) -> usize {
    let records = place.records().await;
    let is_claim = |record: &&(i64, Envelope)| matches!(record.1.body, Body::Claim(_));
    records.iter().filter(is_claim).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_with_more_copies_than_brokers_is_refused_by_the_key_that_asks_for_them() {
    let config = Place::new(TABLE).await.config;
    let mut kafka = config.kafka;
    kafka.topic.push_str("_copied");
    kafka.replication_factor = 3;
    let stop = topic::create(&kafka, &config.limits).await.unwrap_err();
    assert_eq!(stop.kind, StopKind::Usage, "{stop}");
    assert!(
        stop.message.contains("_copied\" could not be created"),
        "{stop}"
    );
    assert!(stop.hint.unwrap().contains("kafka.replication_factor"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_removed_under_a_producer_is_a_stop() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    let xids = insert(&publisher, "a", 5).await;
    place.holds(&xids).await;
    place.bed.topic.delete().await;
    insert(&publisher, "a", 5).await;
    let stop = producer.stopped().await;
    assert_eq!(stop.kind, StopKind::TopicMissing, "{stop}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_made_anew_under_a_producer_is_a_log_that_is_gone() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let mut config = place.config.clone();
    // It writes nothing while there is no topic.
    config.intervals.heartbeat_interval_ms = 3_600_000;
    let producer = place.run_with(config);
    let xids = insert(&publisher, "a", 5).await;
    let end = place.gets(xids.len()).await[4].end_lsn;
    place.confirms(end).await;
    let topic = &place.bed.topic;
    topic.delete().await;
    topic.create(1).await;
    until("the topic is there", PATIENCE, async || {
        topic.exists().await.then_some(())
    })
    .await;
    insert(&publisher, "a", 1).await;
    let stop = producer.stopped().await;
    assert_eq!(stop.kind, StopKind::LogTruncated, "{stop}");
    assert!(stop.message.contains("go back"), "{stop}");
    assert_eq!(place.confirmed().await, end);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_was_emptied_is_a_log_that_is_gone() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    let xids = insert(&publisher, "a", 5).await;
    place.holds(&xids).await;
    producer.end().await.unwrap();
    let end = place.bed.topic.end_after(1).await;
    place.bed.topic.delete_before(end).await;
    stops(&place, StopKind::LogTruncated, "is empty", |_| {}).await;
    // What `setup` says, which this stop sends nobody back to.
    let stop = slot_position::look(&place.config).await.unwrap().unwrap();
    assert_eq!(stop.kind, StopKind::LogTruncated);
    assert!(stop.hint.unwrap().contains("walbraid resync --all"));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_the_topic_refuses_are_a_stop() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    // Nothing is asked of the topic again while the producer runs.
    let producer = place.run();
    let xids = insert(&publisher, "a", 1).await;
    place.holds(&xids).await;
    place
        .bed
        .topic
        .configure("max.message.bytes", "50000")
        .await;
    // The broker may learn it a moment later. Then the topic is asked again, and the row is cut to
    // what it takes.
    let mut count = xids.len();
    while place.gets(count).await[count - 1].parts <= 3 {
        assert!(count < 200, "the broker takes what is too large");
        publisher
            .run(
                "INSERT INTO a (b) SELECT string_agg(md5(n::text), '')
                 FROM generate_series(1, 6250) n",
            )
            .await;
        count += 1;
    }
    let last = insert(&publisher, "a", 1).await;
    assert_eq!(place.gets(count + 1).await[count].xid, last[0]);
    producer.end().await.unwrap();
    stops(&place, StopKind::RecordTooLarge, "records of", |config| {
        config.limits.record_bytes_max = Some(100_000);
    })
    .await;
    assert_eq!(last_word(&place).await.as_deref(), Some("record-too-large"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_has_to_wait_too_long_is_not_made_and_names_who_is_in_the_way() {
    let place = Place::new(TABLE).await;
    let open = place.publisher().await;
    open.run("BEGIN; INSERT INTO a DEFAULT VALUES").await;
    let pid = open.value("SELECT pg_backend_pid()").await;
    let mut publisher = place.config.publisher.clone();
    publisher.slot.push_str("_other");
    publisher.slot_lock_timeout_ms = 300;
    let stop = slot::create(&publisher).await.unwrap_err();
    assert_eq!(stop.kind, StopKind::OpenTransactions, "{stop}");
    assert!(
        stop.detail
            .as_ref()
            .is_some_and(|detail| detail.contains(&pid)),
        "{stop}"
    );
    assert_eq!(slot::inspect(&open, &publisher.slot).await.unwrap(), None);
    open.run("ROLLBACK").await;
    publisher.slot_lock_timeout_ms = 60_000;
    slot::create(&publisher).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_find_what_would_stop_the_producer_and_change_nothing() {
    let place = Place::new(TABLE).await;
    let records = place.records().await.len();
    let bad = |findings: &[Finding]| -> Vec<StopKind> {
        findings
            .iter()
            .filter_map(|finding| match &finding.standing {
                Standing::Error(stop) => Some(stop.kind),
                Standing::Good(_) | Standing::Warning(_) => None,
            })
            .collect()
    };
    let findings = check::check(&place.config).await;
    assert_eq!(bad(&findings), [], "{findings:?}");
    let doubted = |findings: &[Finding]| {
        let mut doubtful = findings
            .iter()
            .filter(|finding| matches!(finding.standing, Standing::Warning(_)));
        doubtful.any(|finding| finding.subject == "publisher: row filters")
    };
    assert!(!doubted(&findings), "{findings:?}");
    let filtered = "CREATE PUBLICATION filtered FOR TABLE a WHERE (id > 5)";
    place.publisher().await.run(filtered).await;
    let mut config = place.config.clone();
    config.publisher.publications = vec!["filtered".to_owned()];
    let findings = check::check(&config).await;
    assert!(doubted(&findings), "{findings:?}");
    let mut config = place.config.clone();
    config.publisher.publications = vec!["nothing".to_owned()];
    config.kafka.topic = "no_topic".to_owned();
    config.kafka.registry.urls = vec!["http://127.0.0.1:9/".to_owned()];
    let findings = check::check(&config).await;
    let expected = [
        StopKind::Publication,
        StopKind::TopicMissing,
        StopKind::RegistryUnreachable,
    ];
    assert_eq!(bad(&findings), expected, "{findings:?}");
    assert_eq!(place.records().await.len(), records);
}
