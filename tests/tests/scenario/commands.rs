//! The commands that people script against: their output and exit codes.

mod advice;
mod refused_input;
mod reports;
mod scripts;
mod split;
mod wait;

use serde_json::Value;
use tokio::net::TcpListener;
use walbraid_tests::bed::Bed;
use walbraid_tests::front::Front;
use walbraid_tests::process::{Process, run, run_under};
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::LANE;
use walbraid_tests::wait::{PATIENCE, eventually, until};

#[tokio::test]
async fn setup_is_safe_to_run_twice_and_teardown_removes_exactly_that() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = bed.write(&bed.config(), "walbraid");
    let (publisher, subscriber) = bed.sessions().await;
    let slots = format!(
        "SELECT count(*) FROM pg_replication_slots WHERE database = '{}'",
        bed.name
    );
    let origins = "SELECT count(*) FROM pg_replication_origin o, pg_database d
         WHERE d.datname = current_database() AND roname LIKE format('walbraid\\_%s\\_%%', d.oid)";
    let schema = "SELECT count(*) FROM pg_namespace WHERE nspname = 'walbraid'";
    for _ in 0..2 {
        let made = run(&config, &["setup"]).await.expect(0);
        assert!(!made.stdout.is_empty(), "setup does not say what it made");
        assert_eq!(publisher.value(&slots).await, "1");
        assert_eq!(subscriber.value(schema).await, "1");
        assert_eq!(subscriber.value(origins).await, "1");
        assert!(bed.topic.exists().await);
    }
    run(&config, &["teardown"]).await.expect(0);
    assert_eq!(publisher.value(&slots).await, "0");
    assert_eq!(subscriber.value(schema).await, "0");
    assert_eq!(subscriber.value(origins).await, "0");
    assert!(!bed.topic.exists().await);
    assert_eq!(
        publisher.value("SELECT count(*) FROM t").await,
        "0",
        "the user's table is gone"
    );
}

/// As after a major upgrade, which makes another server of it.
#[tokio::test]
async fn teardown_of_a_stream_of_another_publisher_is_refused_or_leaves_the_slot_alone() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = bed.write(&bed.config(), "walbraid");
    run(&config, &["setup"]).await.expect(0);
    let subscriber = bed.subscriber().await;
    let upgraded = "UPDATE walbraid.streams SET publisher_system_identifier = '1'";
    subscriber.run(upgraded).await;
    let refused = run(&config, &["teardown"]).await;
    assert_ne!(refused.code, 0, "{}", refused.stdout);
    refused.stderr.assert_has(&["--without-slot"]);
    assert!(bed.topic.exists().await);
    let ended = run(&config, &["teardown", "--without-slot"])
        .await
        .expect(0);
    let left = format!("slot \"{}\" was not removed", bed.name);
    assert!(ended.stderr.contains(&left), "{}", ended.stderr);
    let said = &ended.stdout;
    assert!(!said.contains("removed slot"), "{said}");
    assert!(said.contains("kept slot"), "{said}");
    let slots = format!(
        "SELECT count(*) FROM pg_replication_slots WHERE database = '{}'",
        bed.name
    );
    assert_eq!(bed.publisher().await.value(&slots).await, "1");
    let schema = "SELECT count(*) FROM pg_namespace WHERE nspname = 'walbraid'";
    assert_eq!(subscriber.value(schema).await, "0");
    assert!(!bed.topic.exists().await);
}

/// A policy would hide the rows, and a table that seems empty is not warned of.
#[tokio::test]
async fn setup_marks_tables_that_differ_and_those_whose_rows_it_may_not_see() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE hidden (id int PRIMARY KEY)")
        .await;
    bed.both("CREATE TABLE parent (id int); CREATE TABLE child () INHERITS (parent)")
        .await;
    bed.both("INSERT INTO parent VALUES (1)").await;
    bed.run_on_subscriber("INSERT INTO child VALUES (2)").await;
    let publisher = bed.publisher().await;
    let role = &bed.name;
    publisher
        .run(&format!(
            "INSERT INTO t VALUES (1); INSERT INTO hidden VALUES (1);
             ALTER TABLE hidden ENABLE ROW LEVEL SECURITY;
             CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'theirs';
             GRANT SELECT ON t, hidden, parent, child TO {role}"
        ))
        .await;
    let mut config = bed.config();
    let url = bed
        .publisher_url
        .replace("postgres@", &format!("{role}:theirs@"));
    config.text("publisher", "url", &url);
    let config = bed.write(&config, "walbraid");
    let said = run(&config, &["setup"]).await.expect(0).stdout;
    let marked = "as unverified (public.child, public.hidden, public.t)";
    assert!(said.contains(marked), "{said}");
    publisher
        .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

/// The topic is looked at before anything is made, and what is another stream's is not removed,
/// whatever a set-up that was cut off left behind.
#[tokio::test]
async fn a_setup_that_is_refused_makes_nothing_and_teardown_spares_the_other_streams() {
    let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    let mut config = other.config();
    config.text("kafka", "topic", &bed.topic.name);
    let config = other.write(&config, "refused");
    let refused = run(&config, &["setup"]).await.expect(21);
    assert_eq!(refused.stdout, "", "it made something");
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
    let schema = "SELECT count(*) FROM pg_namespace WHERE nspname = 'walbraid'";
    let (left, right) = other.sessions().await;
    assert_eq!(left.value(slots).await, "0");
    assert_eq!(right.value(schema).await, "0");

    // As a set-up that did not look at first left it.
    run(&other.write(&other.config(), "own"), &["setup"])
        .await
        .expect(0);
    let announced = "UPDATE walbraid.streams SET state = 'creating', topic_made = true, topic = ";
    right.run(&format!("{announced}'{}'", bed.topic.name)).await;
    let removed = run(&config, &["teardown"]).await.expect(0).stdout;
    assert!(removed.contains("removed slot"), "{removed}");
    for what in ["removed subject", "removed topic"] {
        assert!(!removed.contains(what), "{removed}");
    }
    assert!(removed.contains("it holds another stream"), "{removed}");
    assert!(bed.topic.exists().await);
    // A consumer that starts anew asks for the schemas.
    pipeline.restart_consumer().await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.finish_equal(&bed).await;
    let removed = pipeline.succeed(&["teardown"]).await.stdout;
    for subject in ["-value", ".public.t"] {
        let subject = format!("removed subject \"{}{subject}\"", bed.topic.name);
        assert!(removed.contains(&subject), "{removed}");
    }
}

/// Apicurio ends its list after 1,000, those that were deleted among them.
#[tokio::test]
async fn teardown_removes_subjects_that_the_registry_does_not_list() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let registry = Front::of(&bed.stack.addresses.registry_url).await;
    let mut config = bed.config();
    config.text("registry", "url", &registry.url);
    let mut pipeline = bed.pipeline_with(&config).await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.finish().await;
    let others: Vec<String> = (0..1_000).map(|n| format!("other-{n}-value")).collect();
    let others = serde_json::to_string(&others).unwrap();
    registry.answer("GET", "/subjects", 200, others);
    let removed = pipeline.succeed(&["teardown"]).await;
    for subject in ["-value", ".public.t"] {
        let subject = format!("removed subject \"{}{subject}\"", bed.topic.name);
        assert!(removed.stdout.contains(&subject), "{removed:?}");
    }
    let cut = "lists only some of its subjects";
    assert!(removed.stderr.contains(cut), "{removed:?}");
}

#[tokio::test]
async fn a_registry_of_this_machine_is_asked_without_the_proxy() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = bed.write(&bed.config(), "walbraid");
    let proxy = "http://127.0.0.1:9";
    // Whoever runs this may have set them in capitals, which count first.
    let nobody = [
        ("http_proxy", proxy),
        ("HTTP_PROXY", proxy),
        ("no_proxy", ""),
        ("NO_PROXY", ""),
    ];
    run_under(&nobody, &config, &["setup"]).await.expect(0);
}

#[tokio::test]
async fn a_subscriber_that_is_read_only_by_default_is_set_up_and_torn_down() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let read_only = format!(
        "ALTER DATABASE {} SET default_transaction_read_only = on",
        bed.name
    );
    bed.run_on_subscriber(&read_only).await;
    let mut pipeline = bed.pipeline().await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.finish_equal(&bed).await;
    pipeline.succeed(&["teardown"]).await;
}

#[tokio::test]
async fn check_is_content_with_a_good_place_and_changes_nothing() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = bed.write(&bed.config(), "walbraid");
    let checked = run(&config, &["check"]).await.expect(0).stdout;
    assert!(
        checked.starts_with("ready for setup: 0 errors, 0 warnings\n"),
        "{checked}"
    );
    let unlogged = "ALTER TABLE t SET UNLOGGED";
    bed.run_on_subscriber(unlogged).await;
    let checked = run(&config, &["check"]).await.expect(26).stdout;
    assert!(checked.contains("\"public.t\" of the subscriber is unlogged"));
    assert!(!bed.topic.exists().await);
    let schema = "SELECT count(*) FROM pg_namespace WHERE nspname = 'walbraid'";
    assert_eq!(bed.subscriber().await.value(schema).await, "0");
}

/// Rows come with their numbers, and the subscriber's sequences stay where they are.
#[tokio::test]
async fn check_names_sequences_that_lag_behind_and_what_moves_them() {
    let bed = Bed::bare_with(
        "CREATE TABLE a (id serial PRIMARY KEY, v int);
         CREATE TABLE b (tenant int, id int GENERATED ALWAYS AS IDENTITY, PRIMARY KEY (tenant, id));
         CREATE SEQUENCE \"Free\" INCREMENT -1;
         CREATE TABLE c (id bigint DEFAULT nextval('\"Free\"') PRIMARY KEY, v int);
         CREATE TABLE d (id serial PRIMARY KEY, v int);
         CREATE SEQUENCE n; CREATE TABLE e (id numeric DEFAULT nextval('n') PRIMARY KEY, v int);
         CREATE TABLE f (id serial, v int, PRIMARY KEY (id, v)) PARTITION BY LIST (v);
         CREATE TABLE f1 PARTITION OF f FOR VALUES IN (1);
         CREATE TABLE f2 (v int, id int, PRIMARY KEY (id, v));
         ALTER TABLE f ATTACH PARTITION f2 FOR VALUES IN (2)",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    let inserts = "INSERT INTO a (v) SELECT generate_series(1, 500);
        INSERT INTO b SELECT generate_series(1, 9); INSERT INTO c (v) SELECT generate_series(1, 9);
        INSERT INTO e (v) SELECT generate_series(1, 9); INSERT INTO f (v) SELECT 2";
    publisher.run(inserts).await;
    publisher.run("INSERT INTO d (v) VALUES (1)").await;
    publisher.run("TRUNCATE d RESTART IDENTITY").await;
    pipeline.catch_up().await;
    let checked = pipeline.succeed(&["check"]).await.stdout;
    let names = "lag behind the rows (5): public.a_id_seq of public.a.id, public.b_id_seq of \
                 public.b.id, public.\"Free\" of public.c.id, public.n of public.e.id, \
                 public.f_id_seq of public.f.id\n";
    assert!(checked.contains(names), "{checked}");
    let remedy: String = checked
        .lines()
        .filter(|line| line.contains("SELECT setval"))
        .collect();
    let subscriber = bed.subscriber().await;
    subscriber.run(&remedy).await;
    let checked = pipeline.succeed(&["check"]).await.stdout;
    assert!(!checked.contains("sequences"), "{checked}");
    // The cut-over: each side would go on alike.
    pipeline.terminate().await;
    bed.both(&inserts.replace("500", "1")).await;
    bed.both("INSERT INTO d (v) VALUES (1)").await;
    bed.assert_equal().await;
}

#[tokio::test]
async fn status_shows_where_a_stream_is() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    // The counters of a lane are written once a second.
    let lane = until("the transaction is counted", PATIENCE, async || {
        let status = pipeline.succeed(&["status", "--json"]).await.json();
        let lane = find_lane(&status).unwrap_or_else(|| panic!("no lane in {status}"));
        (lane["transactions_applied"] == 1).then(|| lane.clone())
    })
    .await;
    for key in [
        "state",
        "since",
        "reason",
        "published_lsn",
        "confirmed_lsn",
        "applied_lsn",
        "flushed_lsn",
        "lag_bytes",
        "lag_ms",
        "transactions_applied",
    ] {
        assert!(lane.get(key).is_some(), "{key} is missing in {lane}");
    }
    assert_eq!(lane["state"], "running");
    pipeline.terminate().await;
}

/// The first object in which a lane's state stands, wherever the output keeps it.
fn find_lane(value: &Value) -> Option<&Value> {
    match value {
        Value::Object(object) if object.contains_key("applied_lsn") => Some(value),
        Value::Object(object) => object.values().find_map(find_lane),
        Value::Array(items) => items.iter().find_map(find_lane),
        _ => None,
    }
}

#[tokio::test]
async fn wait_ends_with_3_when_the_time_is_over() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = bed.write(&bed.config(), "walbraid");
    run(&config, &["setup"]).await.expect(0);
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    run(&config, &["wait", "--timeout", "1"]).await.expect(3);
    // A subscriber that takes connections, and says nothing.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "subscriber.url=postgres://{}/d",
        silent.local_addr().unwrap()
    );
    run(&config, &["wait", "--timeout", "1", "--set", &url])
        .await
        .expect(3);
    run(&config, &["wait", "--lsn", "0/1", "--timeout", "60"])
        .await
        .expect(0);
}

#[tokio::test]
async fn a_second_member_stands_by_and_takes_over() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config
        .set("kafka", "session.timeout.ms", 3000)
        .set("kafka", "heartbeat.interval.ms", 500);
    let mut pipeline = bed.pipeline_with(&config).await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    config.text("kafka", "group.instance.id", "second");
    let second = bed.write(&config, "second");
    let mut stand_by = Process::start(&second, &["consume"]);
    // Whoever is not heard for three seconds loses the lane to the other.
    stand_by.expect(&[LANE]);
    pipeline.consumer().expect(&[LANE]);
    let group = format!("walbraid.{}", bed.name);
    eventually("two members", async || bed.topic.members(&group).await == 2).await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up().await;
    pipeline.kill_consumer().await;
    publisher.run("INSERT INTO t VALUES (3)").await;
    pipeline.catch_up_equal(&bed).await;
    stand_by.terminate().await;
    pipeline.terminate().await;
}
