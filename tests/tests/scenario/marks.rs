//! Tables are marked out of sync when rows enter or leave the published set without WAL.

mod cases;
mod narrowing;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

use self::cases::{Case, list_cases};

/// The stored marks, each as `schema.table:cause`.
async fn marks(pipeline: &Pipeline) -> BTreeSet<String> {
    let status = pipeline.run(&["status", "--json"]).await.json();
    let text = |mark: &Value| {
        let [table, cause] = ["table", "cause"].map(|key| mark[key].as_str().unwrap());
        format!("{table}:{cause}")
    };
    status["out_of_sync"]
        .as_array()
        .unwrap()
        .iter()
        .map(text)
        .collect()
}

async fn until_marks(pipeline: &Pipeline, expected: &[&str]) {
    until(
        &format!("the marks are {expected:?}"),
        PATIENCE,
        async || marks(pipeline).await.iter().eq(expected).then_some(()),
    )
    .await;
}

fn start(pipeline: &mut Pipeline) {
    pipeline.spawn_producer().expect_event("table_replaced");
    pipeline.spawn_consumer().expect_event("table_out_of_sync");
}

/// Runs all cases, and returns the marks found and the marks expected.
async fn run_cases(is_running: bool) -> [BTreeSet<String>; 2] {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run(cases::PUBLICATIONS).await;
    for Case { name, before, .. } in list_cases() {
        let tables = format!(
            "CREATE SCHEMA {name}; SET search_path = {name}; {}",
            cases::TABLES
        );
        publisher.run(&tables).await;
        publisher.run(&before.replace('@', name)).await;
        subscriber
            .run(&format!("{tables}; {}", cases::SUBSCRIBER))
            .await;
    }
    let names = "SELECT string_agg(pubname, ', ') FROM pg_publication";
    let mut config = bed.config();
    config.text("publisher", "publication", &publisher.value(names).await);
    let mut pipeline = bed.set_up(&config).await;
    if is_running {
        start(&mut pipeline);
        pipeline.catch_up().await;
    }
    let mut expected = BTreeSet::new();
    for Case {
        name, steps, marks, ..
    } in list_cases()
    {
        publisher.run(&format!("SET search_path = {name}")).await;
        for step in steps {
            publisher.run(&step.replace('@', name)).await;
        }
        expected.extend(
            marks
                .split_whitespace()
                .map(|mark| format!("{name}.{mark}")),
        );
    }
    if !is_running {
        start(&mut pipeline);
    }
    pipeline.catch_up().await;
    // Once this is marked, the consumer has seen an inventory that follows all cases.
    publisher
        .run("ALTER PUBLICATION listed ADD TABLE added.b")
        .await;
    expected.insert("added.b:added".to_owned());
    pipeline
        .consumer()
        .wait_for_log(event("table_out_of_sync").with("table added.b "))
        .await;
    let found = marks(&pipeline).await;
    pipeline.terminate().await;
    [found, expected]
}

fn assert_same([found, expected]: [BTreeSet<String>; 2]) {
    let (extra, missing) = (&found - &expected, &expected - &found);
    assert!(found == expected, "extra {extra:?}, missing {missing:?}");
}

#[tokio::test]
async fn ddl_before_the_first_producer_marks_exactly_the_affected_tables() {
    assert_same(run_cases(false).await);
}

#[tokio::test]
async fn ddl_in_a_running_stream_marks_exactly_the_affected_tables() {
    // The cause depends on the step after which the producer polls.
    let table = |mark: &String| mark.split(':').next().unwrap().to_owned();
    assert_same(
        run_cases(true)
            .await
            .map(|marks| marks.iter().map(table).collect()),
    );
}

const ADD_INVOICE: &str = "ALTER PUBLICATION everything ADD TABLE invoice";

/// Creates a published table, and an unpublished one that has rows.
async fn invoices(bed: &Bed) -> Config {
    bed.both("CREATE TABLE customer (id int); CREATE TABLE invoice (id int)")
        .await;
    let publish = "DROP PUBLICATION everything; CREATE PUBLICATION everything FOR TABLE customer;
                   INSERT INTO invoice SELECT generate_series(1, 30)";
    bed.run_on_publisher(publish).await;
    bed.config()
}

pub(crate) async fn until_metric(address: SocketAddr, expected: &str) {
    until(
        "the metric counts the marked tables",
        PATIENCE,
        async || {
            let (mut socket, mut text) = (TcpStream::connect(address).ok()?, String::new());
            socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
            socket.read_to_string(&mut text).ok()?;
            let name = "walbraid_consumer_tables_out_of_sync{";
            let line = text.lines().find(|line| line.starts_with(name))?;
            (line.rsplit(' ').next() == Some(expected)).then_some(())
        },
    )
    .await;
}

async fn report_and_clear(bed: Bed) {
    let mut config = invoices(&bed).await;
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let mut pipeline = bed.set_up(&config).await;
    start(&mut pipeline);
    pipeline.catch_up().await;
    bed.run_on_publisher(ADD_INVOICE).await;
    bed.run_on_publisher("INSERT INTO invoice VALUES (31)")
        .await;
    let words = "table public.invoice is out of sync";
    let waited = pipeline.succeed(&["wait"]).await.stderr;
    assert!(waited.contains(words), "{waited}");
    pipeline
        .consumer()
        .wait_for_log(event("table_out_of_sync").with("table public.invoice "))
        .await;
    pipeline.terminate().await;

    pipeline.start_producer();
    config.text("metrics", "listen", &address.to_string());
    pipeline.config = bed.write(&config, "metrics");
    pipeline
        .spawn_consumer()
        .expect_event("table_out_of_sync")
        .wait_for_log(event("table_out_of_sync").with("table public.invoice "))
        .await;
    until_metric(address, "1").await;
    for command in ["status", "check"] {
        let report = pipeline.run(&[command]).await.stdout;
        assert!(report.contains(words), "{report}");
    }
    pipeline
        .exit_with(2, &["mark-synced", "public.invoice", "public.typo"])
        .await;
    until_marks(&pipeline, &["public.invoice:added"]).await;
    bed.run_on_subscriber("INSERT INTO invoice SELECT generate_series(1, 30)")
        .await;
    pipeline.succeed(&["mark-synced", "public.invoice"]).await;
    until_metric(address, "0").await;

    // Reading the same inventories again does not bring the mark back.
    pipeline.restart_consumer().await;
    bed.run_on_publisher("INSERT INTO invoice VALUES (32)")
        .await;
    pipeline.catch_up().await;
    assert_eq!(marks(&pipeline).await, BTreeSet::new());
    bed.assert_equal().await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_mark_is_reported_everywhere_until_it_is_cleared() {
    report_and_clear(Bed::new().await.bare()).await;
}

#[tokio::test]
async fn the_same_ddl_on_the_subscriber_clears_the_mark() {
    let bed = Bed::bare_with(cases::TABLES).await;
    let publisher = bed.publisher().await;
    publisher
        .run("ALTER PUBLICATION everything SET (publish_via_partition_root)")
        .await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    start(&mut pipeline);
    bed.both("CREATE TABLE new (id int)").await;
    publisher.run("INSERT INTO new VALUES (1)").await;
    let ddl = r#"ALTER TABLE a RENAME TO "ü'x"; DROP TABLE ten;
                 ALTER TABLE root ATTACH PARTITION b DEFAULT"#;
    publisher.run(ddl).await;
    let expected = [
        "public.a:removed",
        "public.root:moved",
        "public.root:removed",
        "public.ü'x:moved",
    ];
    until_marks(&pipeline, &expected).await;
    bed.run_on_subscriber(ddl).await;
    until_marks(&pipeline, &[]).await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_producer_without_select_notices_ddl_from_while_it_was_down() {
    let bed = Bed::bare_with(cases::TABLES).await;
    let mut config = invoices(&bed).await;
    let (publisher, role) = (bed.publisher().await, &bed.name);
    publisher
        .run(&format!(
            "CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'test'"
        ))
        .await;
    publisher
        .run("ALTER PUBLICATION everything ADD TABLE root")
        .await;
    let (_, server) = bed.publisher_url.split_once('@').unwrap();
    config.text(
        "publisher",
        "url",
        &format!("postgresql://{role}:test@{server}"),
    );
    config.set("consumer", "exclude_tables", r#"["public.a"]"#);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.finish().await;

    bed.both("CREATE TABLE new PARTITION OF root DEFAULT").await;
    publisher
        .run(&format!("INSERT INTO root VALUES (30); {ADD_INVOICE}, a"))
        .await;
    let report = pipeline.run(&["check"]).await.stdout;
    assert!(report.contains("public.invoice is out of sync"), "{report}");
    start(&mut pipeline);
    pipeline.consumer().await_event("table_out_of_sync").await;
    assert_eq!(
        Vec::from_iter(marks(&pipeline).await),
        ["public.invoice:added"]
    );
    pipeline.terminate().await;
    publisher.run(&format!("DROP ROLE {role}")).await;
}

#[tokio::test]
async fn a_mark_follows_its_table_to_a_new_name() {
    let bed = Bed::new().await.bare();
    let mut pipeline = bed.set_up(&invoices(&bed).await).await;
    start(&mut pipeline);
    bed.run_on_publisher(ADD_INVOICE).await;
    until_marks(&pipeline, &["public.invoice:added"]).await;
    let rename = "ALTER TABLE invoice RENAME TO bill";
    bed.run_on_subscriber(rename).await;
    bed.run_on_publisher(rename).await;
    until_marks(&pipeline, &["public.bill:added"]).await;
    pipeline.terminate().await;
}

/// Recreates the schema as version 3 and keeps the stream's rows.
const TO_VERSION_3: &str = concat!(
    "CREATE TEMP TABLE old_streams AS SELECT to_jsonb(s) FROM walbraid.streams s;
     CREATE TEMP TABLE old_lanes AS SELECT to_jsonb(l) FROM walbraid.lanes l;
     DROP SCHEMA walbraid CASCADE;",
    include_str!("../../../consumer/subscriber/src/store/schema/version_1.sql"),
    include_str!("../../../consumer/subscriber/src/store/schema/version_2.sql"),
    include_str!("../../../consumer/subscriber/src/store/schema/version_3.sql"),
    "INSERT INTO walbraid.streams
       SELECT s.* FROM old_streams, jsonb_populate_record(NULL::walbraid.streams, to_jsonb) s;
     INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE
       SELECT l.* FROM old_lanes, jsonb_populate_record(NULL::walbraid.lanes, to_jsonb) l"
);

/// Starts a stream that has no baseline, and adds a table with rows.
async fn add_after_upgrade(bed: &Bed, pipeline: &mut Pipeline) {
    use rdkafka::message::{Headers, Message, OwnedMessage};
    start(pipeline);
    let is_inventory = |record: &OwnedMessage| {
        let mut headers = record.headers().unwrap().iter();
        headers.any(|header| header.key == "walbraid.inventory")
    };
    until("the first inventory is written", PATIENCE, async || {
        bed.topic.records().await.into_iter().find(is_inventory)
    })
    .await;
    bed.run_on_publisher(ADD_INVOICE).await;
    pipeline.consumer().await_event("table_out_of_sync").await;
}

#[tokio::test]
async fn a_consumer_upgrades_a_schema_that_it_owns() {
    let bed = Bed::new().await.bare();
    let mut pipeline = bed.set_up(&invoices(&bed).await).await;
    bed.run_on_subscriber(TO_VERSION_3).await;
    add_after_upgrade(&bed, &mut pipeline).await;
    until_marks(&pipeline, &["public.invoice:added"]).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_consumer_that_cannot_upgrade_the_schema_exits_until_its_owner_has() {
    let bed = Bed::new().await.bare();
    let mut config = invoices(&bed).await;
    let owner = bed.set_up(&config).await;
    let (subscriber, role) = (bed.subscriber().await, &bed.name);
    let grants = format!(
        "{TO_VERSION_3}; CREATE ROLE {role} LOGIN PASSWORD 'test';
         GRANT USAGE ON SCHEMA walbraid TO {role};
         GRANT ALL ON ALL TABLES IN SCHEMA walbraid, public TO {role};
         GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA walbraid, pg_catalog TO {role};
         GRANT SET ON PARAMETER session_replication_role TO {role}"
    );
    subscriber.run(&grants).await;
    let mut pipeline = bed.not_set_up(&config);
    let (_, server) = bed.subscriber_url.split_once('@').unwrap();
    config.text(
        "subscriber",
        "url",
        &format!("postgresql://{role}:test@{server}"),
    );
    pipeline.config = bed.write(&config, "unprivileged");
    let said = pipeline.exit_with(37, &["consume"]).await.stderr;
    assert!(said.contains("could not upgrade schema"), "{said}");
    assert!(said.contains("as the owner of schema"), "{said}");
    let report = pipeline.run(&["check"]).await;
    assert_ne!(report.code, 0);
    let report = report.stdout;
    assert!(report.contains("the consumer cannot start"), "{report}");

    owner.run(&["setup"]).await.expect(0);
    add_after_upgrade(&bed, &mut pipeline).await;
    until_marks(&pipeline, &["public.invoice:added"]).await;
    pipeline.terminate().await;

    // A role that may only read cannot clear marks.
    subscriber
        .run(&format!("REVOKE UPDATE ON walbraid.lanes FROM {role}"))
        .await;
    assert_ne!(pipeline.run(&["mark-synced", "--all"]).await.code, 0);
    assert_eq!(marks(&pipeline).await.len(), 1);
    subscriber
        .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

mod long {
    use super::{ADD_INVOICE, Bed, PATIENCE, Stack, report_and_clear, start, until, until_marks};

    const MANY_TABLES: &str = "
        CREATE TABLE invoice (id int PRIMARY KEY);
        CREATE TABLE root (id int PRIMARY KEY) PARTITION BY LIST (id);
        DO $$ BEGIN FOR n IN 1..100 LOOP
            EXECUTE format('CREATE TABLE part%s PARTITION OF root FOR VALUES IN (%1$s)', n);
        END LOOP; END $$";

    #[tokio::test]
    async fn ddl_among_many_tables_marks_without_writing_the_whole_inventory() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both(MANY_TABLES).await;
        let publish = "DROP PUBLICATION everything; INSERT INTO invoice VALUES (1);
            CREATE PUBLICATION everything FOR TABLE root WITH (publish_via_partition_root)";
        publisher.run(publish).await;
        let mut pipeline = bed.set_up(&bed.config()).await;
        let select = "SELECT md5(baseline) FROM walbraid.inventories";
        let of_setup = subscriber.value(select).await;
        start(&mut pipeline);
        let of_producer = until("the first inventory is stored", PATIENCE, async || {
            Some(subscriber.value(select).await).filter(|stored| *stored != of_setup)
        })
        .await;
        let offsets = bed.topic.list_end_offsets(1).await;
        publisher.run(ADD_INVOICE).await;
        until_marks(&pipeline, &["public.invoice:added"]).await;
        let records = bed.topic.list_records_from(&offsets).await;
        let bytes: usize = records.iter().map(walbraid_tests::topic::count_bytes).sum();
        assert!(bytes < 15_000, "{bytes}");

        // A new consumer continues from the stored changes, so the cleared mark stays away.
        let is_stored = "SELECT convert_from(changes, 'UTF8') ~ 'invoice' IS TRUE
                         FROM walbraid.inventories";
        subscriber.await_true(is_stored).await;
        assert_eq!(pipeline.run(&["mark-synced", "--all"]).await.code, 0);
        pipeline.restart_consumer().await;
        pipeline.consumer().expect_event("table_out_of_sync");
        publisher.run("TRUNCATE part7").await;
        until_marks(&pipeline, &["public.root:truncated"]).await;
        assert_eq!(subscriber.value(select).await, of_producer);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn tables_are_tracked_on_the_oldest_servers() {
        report_and_clear(Bed::on(Stack::own(14, 14).await).await.bare()).await;
    }
}
