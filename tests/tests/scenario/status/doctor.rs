//! `doctor` finds planted trouble, and nothing on healthy servers.

use std::path::Path;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::{Outcome, run};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};

async fn doctor(url: &str, options: &[&str]) -> Outcome {
    let arguments = [&["doctor", "--url", url], options].concat();
    run(Path::new("absent.toml"), &arguments).await
}

fn servers(outcome: &Outcome) -> Value {
    let report = serde_json::from_str::<Value>(&outcome.stdout);
    report.unwrap_or_else(|_| panic!("{outcome:?}"))["servers"].take()
}

/// The position of the finding of this kind that mentions all `texts`.
fn find(server: &Value, kind: &str, texts: &[&str]) -> usize {
    let mut findings = server["findings"].as_array().unwrap().iter();
    findings
        .position(|one| one["kind"] == kind && texts.iter().all(|t| one.to_string().contains(t)))
        .unwrap_or_else(|| panic!("no {kind} with {texts:?} in {server:#}"))
}

/// A session that has run `sql`, and the statement that ends it.
async fn session(url: &str, sql: &str) -> (Session, String) {
    let session = Session::open(url).await;
    let pid = session.value("SELECT pg_backend_pid()").await;
    session.run(sql).await;
    (session, format!("pg_terminate_backend({pid})"))
}

/// Streams WAL as a standby does, and reports `xmin` as its feedback.
async fn standby(admin: &Session, slot: &str, xmin: u32) -> TcpStream {
    let frame =
        |tag: &[u8], body: &[u8]| [tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat();
    let address = format!("127.0.0.1:{}", admin.value("SHOW port").await);
    let lsn = admin.value("SELECT pg_current_wal_flush_lsn()").await;
    let mut socket = TcpStream::connect(address).await.unwrap();
    let startup = frame(b"", b"\0\x03\0\0user\0postgres\0replication\0true\0\0");
    socket.write_all(&startup).await.unwrap();
    assert_eq!(socket.read_u8().await.unwrap(), b'R');
    let start = frame(b"Q", format!("START_REPLICATION {slot} {lsn}\0").as_bytes());
    let feedback = frame(
        b"d",
        &[&b"h"[..], &[0; 8], &xmin.to_be_bytes(), &[0; 12]].concat(),
    );
    socket.write_all(&[start, feedback].concat()).await.unwrap();
    socket
}

#[tokio::test]
async fn the_consumer_and_doctor_name_the_transaction_that_hides_an_index() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int, v int); INSERT INTO t SELECT generate_series(1, 50), 0")
        .await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher.run("ALTER TABLE t ADD PRIMARY KEY (id)").await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let (old, fix) = session(&bed.subscriber_url, "BEGIN").await;
    let xid = format!("xid {}", old.value("SELECT txid_current()").await);
    subscriber.run("UPDATE t SET v = v").await;
    subscriber.run("ALTER TABLE t ADD PRIMARY KEY (id)").await;
    publisher.run("UPDATE t SET v = 1").await;
    pipeline.start();
    let report = servers(&doctor(&bed.subscriber_url, &["--json"]).await);
    find(
        &report[0],
        "indcheckxmin",
        &["t_pkey", "broken HOT chains", &xid, &fix],
    );
    let consumer = pipeline.consumer().expect_event("index_unusable");
    consumer
        .wait_for_log(event("index_unusable").with(&xid))
        .await;
    assert_eq!(
        consumer.count_in_log(event("index_unusable").with("public.t_pkey")),
        1
    );
    pipeline.terminate().await;
    let refused = doctor("postgres://u:hunter2@127.0.0.1:port/x", &[])
        .await
        .stops(2);
    assert!(!refused.contains("hunter2"), "{refused}");
}

#[tokio::test]
async fn a_session_that_waits_for_a_lock_is_listed_once_and_not_as_a_long_transaction() {
    let bed = Bed::new().await.bare();
    let (url, admin) = (&bed.subscriber_url, bed.subscriber().await);
    admin.run("CREATE TABLE t (id int)").await;
    let (_holder, fix) = session(url, "BEGIN; TABLE t").await;
    let mut running = tokio::task::JoinSet::new();
    let mut pids = Vec::new();
    // The second statement queues behind the first.
    for sql in ["ALTER TABLE t ADD v int", "TABLE t"] {
        let waiter = Session::open(url).await;
        let pid: i32 = waiter
            .value("SELECT pg_backend_pid()")
            .await
            .parse()
            .unwrap();
        running.spawn(async move { drop(waiter.batch_execute(sql).await) });
        admin
            .await_true(&format!("SELECT pg_blocking_pids({pid}) <> '{{}}'"))
            .await;
        pids.push(pid);
    }
    let report = &servers(&doctor(url, &["--json"]).await)[0];
    find(report, "idle_transaction", &[&fix]);
    let [first, second] = [pids[0], pids[1]].map(|pid| {
        let findings = report["findings"].as_array().unwrap().iter();
        let own = Vec::from_iter(findings.filter(|one| one["pid"] == pid));
        let kinds = Vec::from_iter(own.iter().map(|one| &one["kind"]));
        assert_eq!(kinds, ["blocked_session"], "{report:#}");
        own[0]
    });
    assert!(first["sql"].to_string().contains(&fix), "{first:#}");
    assert!(first["holds"].to_string().contains("lock"), "{first:#}");
    assert_eq!(second["caused_by"][0], first["object"]);
}

mod long {
    use walbraid_tests::stack::Server;
    use walbraid_tests::text::AssertText;

    use super::*;

    const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 'a secret'";

    /// Assigns `count` transaction IDs to subtransactions.
    fn subtransactions(count: u32) -> String {
        format!(
            "DO $$ BEGIN FOR i IN 1..{count} LOOP BEGIN INSERT INTO log VALUES (1);
             EXCEPTION WHEN others THEN NULL; END; END LOOP; END $$"
        )
    }

    #[allow(clippy::too_many_lines, reason = "a table of cases")]
    async fn plant_and_fix(url: &str) {
        let admin = Session::open(url).await;
        for sql in [
            "CREATE TABLE t (id int, v int) WITH (fillfactor = 30); CREATE TABLE log (v int);
             CREATE TABLE locked (); INSERT INTO t SELECT generate_series(1, 3000), 0;
             CREATE ROLE guest LOGIN IN ROLE auth_trust",
            "SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')",
            "SELECT pg_create_physical_replication_slot('replica')",
            "BEGIN; LOCK locked; PREPARE TRANSACTION 'it''s'",
        ] {
            admin.run(sql).await;
        }
        admin
            .batch_execute("CREATE UNIQUE INDEX CONCURRENTLY broken ON t (v)")
            .await
            .unwrap_err();
        let idle = session(url, SNAPSHOT).await;
        let cursor = session(url, "BEGIN; DECLARE c CURSOR FOR TABLE t; FETCH c").await;
        let dump = session(&format!("{url}?application_name=pg_dump"), SNAPSHOT).await;
        let nested = session(url, &format!("BEGIN; {}", subtransactions(70))).await;
        let xmin = admin.value("SELECT txid_current()").await.parse().unwrap();
        let standbys = [
            standby(&admin, "", xmin).await,
            standby(&admin, "SLOT replica", xmin).await,
        ];
        for sql in [
            "UPDATE t SET v = v",
            "CREATE INDEX hidden ON t (id)",
            "VACUUM t",
        ] {
            admin.run(sql).await;
        }
        let mut running = tokio::task::JoinSet::new();
        for sql in [
            "SELECT pg_sleep(300)",
            "SELECT pg_create_logical_replication_slot('new', 'pgoutput', true)",
            "CREATE INDEX CONCURRENTLY building ON log (v)",
            "TABLE locked",
        ] {
            let session = Session::open(url).await;
            running.spawn(async move { drop(session.batch_execute(sql).await) });
        }
        admin
            .await_true("SELECT count(*) = 3 FROM pg_locks WHERE NOT granted")
            .await;
        admin
            .await_true("SELECT pg_stat_get_dead_tuples('t'::regclass) >= 3000")
            .await;

        let report = &servers(&doctor(url, &["--json"]).await.expect(5))[0];
        assert_eq!(report["not_visible"], serde_json::json!([]));
        assert!(!report.to_string().contains("a secret"));
        let rollback = "ROLLBACK PREPARED 'it''s'";
        let order = [
            find(
                report,
                "prepared_transaction",
                &[rollback, "on public.locked"],
            ),
            find(report, "idle_transaction", &[&idle.1]),
            find(report, "cursor", &[&cursor.1]),
            find(report, "pg_dump", &[&dump.1]),
            find(report, "standby_feedback", &["hot_standby_feedback:"]),
        ];
        assert!(order.is_sorted(), "{report:#}");
        find(report, "long_transaction", &["xmin"]);
        find(report, "standby_feedback", &["replica"]);
        find(
            report,
            "inactive_slot",
            &["forgotten", "catalog_xmin", "of WAL"],
        );
        find(report, "blocked_slot_creation", &["new", rollback]);
        find(
            report,
            "blocked_index_build",
            &["CONCURRENTLY public.building", &nested.1],
        );
        find(report, "blocked_session", &["public.locked", rollback]);
        find(
            report,
            "indcheckxmin",
            &["public.hidden", rollback, &nested.1],
        );
        find(report, "invalid_index", &["public.broken"]);
        assert_eq!(report.to_string().matches("invalid_index").count(), 1);
        find(report, "dead_rows", &["VACUUM public.t", rollback]);
        find(report, "subtransaction_overflow", &[]);
        let limited = doctor(&url.replace("postgres@", "guest@"), &[])
            .await
            .expect(5)
            .stdout;
        limited.assert_has(&["GRANT pg_read_all_stats TO guest", &idle.1, "public.hidden"]);

        // The printed statements fix everything, also what the first round leaves behind.
        drop(standbys);
        admin.run("UPDATE t SET v = id").await;
        until("the server is healthy", PATIENCE, async || {
            let report = servers(&doctor(url, &["--json"]).await);
            let findings = report[0]["findings"].as_array().unwrap();
            for sql in findings
                .iter()
                .flat_map(|one| one["sql"].as_array().unwrap())
            {
                drop(admin.batch_execute(sql.as_str().unwrap()).await);
            }
            findings.is_empty().then_some(())
        })
        .await;
    }

    #[tokio::test]
    async fn every_version_reports_what_is_planted() {
        for (publisher, subscriber) in [(14, 19), (15, 18), (16, 17)] {
            let stack = Stack::own(publisher, subscriber).await;
            tokio::join!(
                plant_and_fix(&stack.addresses.publisher_url),
                plant_and_fix(&stack.addresses.subscriber_url)
            );
        }
    }

    #[tokio::test]
    async fn a_healthy_pair_is_quiet_until_its_limits_are_exceeded() {
        let bed = Bed::on(Stack::own(16, 18).await).await.bare();
        bed.both("CREATE TABLE log (v int)").await;
        let mut pipeline = bed.pipeline().await;
        bed.run_on_publisher(&subtransactions(100)).await;
        pipeline.catch_up().await;
        let report = servers(&pipeline.succeed(&["doctor", "--json"]).await);
        for server in [&report[0], &report[1]] {
            assert_eq!(server["findings"], serde_json::json!([]));
        }
        let report = pipeline
            .exit_with(5, &["doctor", "--json", "--max-wal", "0"])
            .await;
        find(&servers(&report)[0], "lagging_slot", &[&bed.name]);
        pipeline.terminate().await;

        let settings = [
            ("old_snapshot_threshold", "60"),
            ("autovacuum_freeze_max_age", "100000"),
            ("max_slot_wal_keep_size", "1"),
        ];
        bed.stack.configure_publisher(&settings).await;
        let old = session(&bed.publisher_url, "BEGIN; SELECT txid_current()").await;
        let admin = bed.publisher().await;
        admin.run("CREATE INDEX hidden ON log (v)").await;
        admin.run(&subtransactions(151_000)).await;
        admin.run("SELECT pg_switch_wal(); CHECKPOINT").await;
        let report = &servers(&pipeline.exit_with(6, &["doctor", "--json"]).await)[0];
        find(
            report,
            "old_snapshot_threshold",
            &["snapshot too old", "truncate"],
        );
        find(report, "indcheckxmin", &["old_snapshot_threshold", &old.1]);
        find(report, "wraparound", &[&bed.name, &old.1]);
        find(report, "invalidated_slot", &[&bed.name]);

        bed.stack.stop(Server::Subscriber).await;
        let report = servers(&pipeline.exit_with(10, &["doctor", "--json"]).await);
        find(&report[0], "invalidated_slot", &[]);
        assert!(report[1]["error"].is_string());
    }
}
