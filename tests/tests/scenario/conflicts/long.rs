//! One-way conflict scenarios that restart the consumer or start servers.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::eventually;

use super::{brief, recorded, rows, skip_error};

/// A conflict type, the subscriber's change, and the publisher's. Each starts from (1, 1), (2, 2).
const CASES: &[(&str, &str, &str)] = &[
    (
        "update_origin_differs",
        "UPDATE t SET v = 5 WHERE id = 1",
        "UPDATE t SET v = 6 WHERE id = 1",
    ),
    (
        "delete_origin_differs",
        "UPDATE t SET v = 5 WHERE id = 1",
        "DELETE FROM t WHERE id = 1",
    ),
    ("update_missing", "SELECT", "UPDATE unsent SET v = 6"),
    (
        "delete_missing",
        "DELETE FROM t",
        "DELETE FROM t WHERE id = 1",
    ),
    (
        "insert_exists",
        "INSERT INTO t VALUES (3, 3)",
        "INSERT INTO t VALUES (3, 4)",
    ),
    (
        "update_exists",
        "INSERT INTO t VALUES (3, 3)",
        "UPDATE t SET v = 3 WHERE id = 1",
    ),
    (
        "multiple_unique_conflicts",
        "INSERT INTO t VALUES (3, 3), (4, 4)",
        "INSERT INTO t VALUES (3, 4)",
    ),
    (
        "update_deleted",
        "DELETE FROM t",
        "UPDATE t SET v = 6 WHERE id = 1",
    ),
];

/// The conflict counters of the database's subscription that are above zero.
async fn native_conflicts(native: &Session) -> String {
    let query = "SELECT coalesce(string_agg(substr(key, 7), ' ' ORDER BY key COLLATE \"C\"), '')
        FROM pg_stat_subscription_stats s, jsonb_each_text(to_jsonb(s))
        WHERE subname = current_database() AND key LIKE 'confl%' AND value <> '0'";
    native.value(query).await
}

async fn compare_with_native(version: u32) {
    let stack = Stack::own(version, version).await;
    let other = Bed::on(stack.between(&stack, &stack)).await.bare();
    let bed = Bed::on(stack.between(&stack, &stack)).await.bare();
    let (publisher, ours) = bed.sessions().await;
    let native = other.subscriber().await;
    for session in [&publisher, &ours, &native] {
        session
            .run("CREATE TABLE t (id int PRIMARY KEY, v int UNIQUE)")
            .await;
        session
            .run("CREATE TABLE unsent (id int PRIMARY KEY, v int)")
            .await;
    }
    native
        .run("ALTER SYSTEM SET wal_retrieve_retry_interval = 100")
        .await;
    native.run("SELECT pg_reload_conf()").await;
    publisher.run("INSERT INTO unsent VALUES (1, 1)").await;
    let mut config = bed.config();
    config.set("conflicts", "track_deletes", true);
    for conflict in [
        "insert_exists",
        "update_exists",
        "multiple_unique_conflicts",
    ] {
        config.text("conflicts", conflict, "skip");
    }
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_event("table_out_of_sync");
    let (name, url) = (&other.name, &bed.publisher_url);
    let retain = if version >= 19 {
        ", retain_dead_tuples"
    } else {
        ""
    };
    let subscribe = format!("CREATE SUBSCRIPTION {name} CONNECTION '{url}'");
    native
        .run(&format!(
            "{subscribe} PUBLICATION {PUBLICATION} WITH (copy_data = off{retain})"
        ))
        .await;
    let mut expected = Vec::new();
    let cases = if version >= 19 {
        &CASES[7..]
    } else {
        &CASES[..7]
    };
    for (conflict, local, remote) in cases {
        publisher
            .run("TRUNCATE t; INSERT INTO t VALUES (1, 1), (2, 2)")
            .await;
        let reset = "SELECT pg_xact_commit_timestamp(xmin) FROM t WHERE id = 2";
        let is_reset = format!("SELECT '{}' IN ({reset})", publisher.value(reset).await);
        ours.await_true(&is_reset).await;
        native.await_true(&is_reset).await;
        // An open transaction keeps the native subscription from forgetting dead rows.
        let holder = other.subscriber().await;
        holder.run("BEGIN; SELECT pg_current_xact_id()").await;
        ours.run(local).await;
        native.run(local).await;
        publisher.run(remote).await;
        expected.push(*conflict);
        expected.sort_unstable();
        eventually(conflict, async || {
            native_conflicts(&native).await == expected.join(" ")
        })
        .await;
        native.run("DELETE FROM t WHERE id > 2").await;
        pipeline.catch_up().await;
        let records = recorded(&pipeline).await;
        assert_eq!(records.len(), expected.len(), "{records:?}");
        assert_eq!(records.last().unwrap()["conflict_type"], *conflict);
    }
    native.run(&format!("DROP SUBSCRIPTION {name}")).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn types_match_a_native_subscription() {
    compare_with_native(18).await;
    compare_with_native(19).await;
}

#[tokio::test]
async fn large_prepared_and_unmappable_transactions_are_resolved_or_skipped() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE u (LIKE t INCLUDING ALL)")
        .await;
    let (publisher, subscriber) = bed.sessions().await;
    subscriber
        .run("INSERT INTO t VALUES (3000, ''); INSERT INTO u VALUES (3000, '')")
        .await;
    let mut config = bed.config();
    config
        .set("publisher", "two_phase", true)
        .set("consumer", "workers", 4)
        .set("consumer", "memory_bytes", 8 << 20)
        .text("consumer", "on_missing", "error")
        .set("conflicts", "log_rows_max", 4)
        .text("conflicts.tables.u", "insert_exists", "apply_remote")
        .text("conflicts.tables.u", "update_missing", "apply_or_skip");
    let mut pipeline = bed.pipeline_with(&config).await;
    let many = "SELECT i, repeat('x', 1000) FROM generate_series(1, 3000) i";
    let gid = format!("'{} large'", bed.name);
    for table in ["u", "t"] {
        publisher
            .run(&format!(
                "BEGIN; INSERT INTO {table} {many}; PREPARE TRANSACTION {gid}"
            ))
            .await;
        publisher.run(&format!("COMMIT PREPARED {gid}")).await;
    }
    skip_error(&mut pipeline, 27, "conflict=insert_exists").await;
    publisher
        .run("UPDATE t SET v = 'secret' WHERE id = 1")
        .await;
    skip_error(&mut pipeline, 40, "was not found").await;
    publisher
        .run("TRUNCATE u; CREATE TABLE w AS SELECT 1 AS id; DROP TABLE w")
        .await;
    skip_error(&mut pipeline, 26, "does not exist").await;
    subscriber
        .await_true("SELECT count(*) = 3003 FROM walbraid.skipped_changes")
        .await;
    subscriber
        .assert_value("SELECT sum(length(v)) FROM u", "3000000")
        .await;
    assert_eq!(rows(&subscriber, "t").await, "(3000,\"\")");
    let expected = [
        "u insert_exists applied",
        "t insert_exists stopped",
        "t update_missing stopped",
    ];
    assert_eq!(brief(&recorded(&pipeline).await), expected);

    publisher
        .run("ALTER TABLE u ALTER v SET STORAGE EXTERNAL")
        .await;
    publisher
        .run("INSERT INTO u VALUES (-1, 'short'), (-2, repeat('y', 9000))")
        .await;
    pipeline.catch_up().await;
    subscriber.run("DELETE FROM u").await;
    pipeline
        .consumer()
        .expect_in_log("resolution=apply_or_skip");
    publisher.run("UPDATE u SET id = -id").await;
    pipeline.catch_up().await;
    assert_eq!(rows(&subscriber, "u").await, "(1,short)");
    subscriber
        .await_true("SELECT count(*) = 4 FROM walbraid.conflicts")
        .await;
    assert_eq!(
        brief(&recorded(&pipeline).await)[3],
        "u update_missing skipped"
    );
    pipeline.terminate().await;
}

#[tokio::test]
async fn what_cannot_converge_fails_check_and_stops_the_stream() {
    let bed = Bed::bare_with(
        "CREATE TABLE t (id serial PRIMARY KEY, v int UNIQUE);
         CREATE TABLE keyless AS SELECT 1 AS v; ALTER TABLE keyless REPLICA IDENTITY FULL;
         CREATE TABLE doc (id int PRIMARY KEY, v int, body text);
         ALTER TABLE doc ALTER body SET STORAGE EXTERNAL;
         INSERT INTO doc VALUES (1, 1, repeat('secret', 2000))",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    let mut config = bed.config();
    config.text("conflicts", "policy", "last_update_wins");
    let mut pipeline = bed.pipeline_with(&config).await;
    let check = ["check", "--set", "conflicts.feedback_slots=typo"];
    let report = pipeline.exit_with(2, &check).await.stdout;
    report.assert_has(&[
        "changes would loop",
        "slot \"typo\" does not exist",
        "public.t_id_seq can generate the same value",
        "public.keyless: it has no primary key",
        "ALTER TABLE public.doc REPLICA IDENTITY FULL",
        "public.t has a unique index besides",
    ]);
    publisher.run("ALTER SEQUENCE t_id_seq INCREMENT 2").await;
    subscriber
        .run("ALTER SEQUENCE t_id_seq INCREMENT 2 RESTART 2")
        .await;
    assert!(!pipeline.run(&check).await.stdout.contains("t_id_seq"));

    subscriber
        .run("INSERT INTO t VALUES (2, 7); UPDATE doc SET v = 2")
        .await;
    for (change, code, error) in [
        ("INSERT INTO t VALUES (1, 7)", 27, "cannot converge"),
        ("UPDATE keyless SET v = 2", 40, "primary key"),
        ("UPDATE doc SET v = 3", 40, "TOAST"),
    ] {
        publisher.run(change).await;
        skip_error(&mut pipeline, code, error).await;
    }

    // A replication origin lets the publisher commit with any time.
    let origin = |call: &str| format!("SELECT pg_replication_origin_{call}('{}');", bed.name);
    publisher
        .run(&(origin("create") + &origin("session_setup")))
        .await;
    let commit_in = async |offset: &str, change: &str| {
        let time = format!("SELECT pg_replication_origin_xact_setup('0/1', now() + '{offset}')");
        publisher.run(&format!("{time}; {change}")).await;
    };
    commit_in("1 hour", "INSERT INTO t VALUES (3, 3)").await;
    skip_error(&mut pipeline, 40, "clock skew").await;
    commit_in("4 s", "INSERT INTO t VALUES (5, 5)").await;
    subscriber.await_true("SELECT count(*) = 2 FROM t").await;
    subscriber
        .assert_true("SELECT max(pg_xact_commit_timestamp(xmin)) < now() FROM t")
        .await;
    commit_in(
        "-1 hour",
        "UPDATE t SET v = 6 WHERE id = 5; INSERT INTO t VALUES (2, 8)",
    )
    .await;
    pipeline.catch_up().await;
    assert_eq!(rows(&subscriber, "t").await, "(2,7) (5,6)");
    let tie = subscriber
        .value("SELECT pg_xact_commit_timestamp(xmin) FROM t WHERE id = 2")
        .await;
    let at_tie = format!("SELECT pg_replication_origin_xact_setup('0/1', '{tie}')");
    publisher
        .run(&format!("{at_tie}; UPDATE t SET v = 9 WHERE id = 2"))
        .await;
    pipeline.catch_up().await;
    let node = "SELECT system_identifier FROM pg_control_system()";
    let publisher_wins = publisher.value(node).await > subscriber.value(node).await;
    assert_eq!(
        subscriber.holds("SELECT v = 9 FROM t WHERE id = 2").await,
        publisher_wins
    );
    publisher
        .run(&format!(
            "SELECT pg_replication_origin_session_reset(); {}",
            origin("drop")
        ))
        .await;
    pipeline.terminate().await;

    publisher.run("UPDATE t SET v = 10 WHERE id = 2").await;
    subscriber.run("ALTER TABLE t ALTER v TYPE bigint").await;
    pipeline.start();
    pipeline.consumer().expect_event("table_out_of_sync");
    let message = pipeline.consumer().stops(40).await;
    assert!(message.contains("rewrote the local row"), "{message}");
}

#[tokio::test]
async fn a_change_that_would_lose_to_a_concurrent_repack_names_that_command() {
    let bed = Bed::on(Stack::own(19, 19).await).await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)")
        .await;
    let mut config = bed.config();
    config.text("conflicts", "policy", "last_update_wins");
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.finish().await;
    bed.run_on_publisher("UPDATE t SET v = 2").await;
    bed.run_on_subscriber("REPACK (CONCURRENTLY) t").await;
    pipeline.start();
    let message = pipeline.consumer().stops(40).await;
    assert!(message.contains("REPACK (CONCURRENTLY)"), "{message}");
}

/// The local INSERT has committed, but stays invisible while it waits for a synchronous standby.
#[tokio::test]
async fn a_delete_waits_for_an_older_invisible_insert() {
    let bed = Bed::on(Stack::own(14, 14).await).await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    let mut config = bed.config();
    config.text("conflicts", "policy", "last_update_wins");
    let pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    let set = async |setting: &str| {
        subscriber.run(&format!("ALTER SYSTEM SET {setting}")).await;
        subscriber.run("SELECT pg_reload_conf()").await;
        // The checkpointer is the process that enables synchronous replication.
        subscriber.run("CHECKPOINT").await;
    };
    set("synchronous_commit = local").await;
    set("synchronous_standby_names = absent").await;
    let waits_in = async |event: &str| {
        let query =
            format!("SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = '{event}'");
        subscriber.await_true(&query).await;
    };
    let writer = bed.subscriber().await;
    let insert = writer.run("SET synchronous_commit = on; INSERT INTO t VALUES (1)");
    let delete = async {
        waits_in("SyncRep").await;
        publisher.run("DELETE FROM t").await;
        waits_in("PgSleep").await;
        set("synchronous_standby_names = ''").await;
    };
    tokio::join!(insert, delete);
    pipeline.catch_up().await;
    assert_eq!(rows(&subscriber, "t").await, "");
}

#[tokio::test]
async fn check_and_setup_require_commit_timestamps() {
    let stack = Stack::own(17, 17).await;
    stack
        .configure_publisher(&[("track_commit_timestamp", "off")])
        .await;
    let bed = Bed::on(stack).await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    bed.run_on_subscriber(&format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES"))
        .await;
    let mut config = bed.config();
    config
        .text("publisher", "url", &bed.subscriber_url)
        .text("subscriber", "url", &bed.publisher_url)
        .set("conflicts", "track_deletes", true);
    let pipeline = bed.not_set_up(&config);
    let error = "track_commit_timestamp is off on the subscriber";
    assert!(
        pipeline
            .exit_with(41, &["check"])
            .await
            .stdout
            .contains(error)
    );
    assert!(pipeline.fail(41, &["setup"]).await.contains(error));
}

#[tokio::test]
async fn a_stopped_lane_resumes_after_skip() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let (publisher, subscriber) = bed.sessions().await;
    subscriber.run("INSERT INTO t VALUES (3)").await;
    let mut config = bed.config();
    config
        .set("kafka", "partitions", 3)
        .text("lanes", "order", "dependency")
        .text("lanes", "key", "id");
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_in_log("conflict=insert_exists");
    for id in 1..10 {
        publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
    }
    pipeline
        .consumer()
        .wait_for_log(event("lane_stopped").with("walbraid skip --lsn"))
        .await;
    let records = recorded(&pipeline).await;
    let lsn = records[0]["remote_commit_lsn"].as_str().unwrap();
    pipeline.consumer().expect_event("table_out_of_sync");
    pipeline.succeed(&["skip", "--lsn", lsn]).await;
    subscriber
        .await_true("SELECT count(*) = 1 FROM walbraid.skipped_changes")
        .await;
    subscriber.await_true("SELECT count(*) = 9 FROM t").await;
    assert_eq!(
        brief(&recorded(&pipeline).await),
        ["t insert_exists stopped"]
    );
    pipeline.terminate().await;
}

/// The copy commits after the update that follows its snapshot, and must not win against it.
#[tokio::test]
async fn copied_rows_lose_and_any_role_leaves_tombstones() {
    let bed = Bed::bare_with(
        "CREATE TABLE t (id int PRIMARY KEY, v int) PARTITION BY LIST (id);
         CREATE TABLE leaf PARTITION OF t DEFAULT; GRANT ALL ON t TO PUBLIC",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    let load = "INSERT INTO t VALUES (1, 1), (2, 1)";
    publisher
        .run("ALTER PUBLICATION everything SET (publish_via_partition_root)")
        .await;
    publisher.run(load).await;
    let mut config = bed.config();
    config.text("conflicts", "policy", "last_update_wins");
    let mut pipeline = bed.not_set_up(&config);
    let gate = pipeline.config.with_extension("copied");
    let copy = format!(
        "touch {0}; while [ -e {0} ]; do sleep 0.1; done",
        gate.display()
    );
    let setup = ["setup", "--copy", copy.as_str()];
    let copying = async {
        eventually("the copy runs", async || gate.exists()).await;
        publisher.run("UPDATE t SET v = 2").await;
        subscriber.run(load).await;
        std::fs::remove_file(&gate).unwrap();
    };
    tokio::join!(pipeline.run(&setup), copying).0.expect(0);
    subscriber
        .run(
            "ALTER TABLE t RENAME id TO renamed;
             SET ROLE pg_monitor; DELETE FROM t WHERE renamed = 2; RESET ROLE;
             ALTER TABLE t RENAME renamed TO id",
        )
        .await;
    pipeline.start();
    pipeline.consumer().expect_event("table_out_of_sync");
    pipeline.catch_up().await;
    assert_eq!(rows(&subscriber, "t").await, "(1,2)");
    assert_eq!(
        brief(&recorded(&pipeline).await),
        ["t update_deleted skipped"]
    );
    subscriber
        .run("GRANT USAGE ON SCHEMA walbraid TO pg_monitor; SET ROLE pg_monitor")
        .await;
    assert!(
        subscriber
            .try_rows("TABLE walbraid.conflicts")
            .await
            .is_err()
    );
    assert_eq!(rows(&subscriber, "walbraid.conflicts_writer").await, "");
    pipeline.terminate().await;
}
