//! `check` passes only what it has seen or tried, and its report stays short.

mod kafka_list;
pub(crate) mod table_checks;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::front::Front;
use walbraid_tests::text::AssertText;

/// A stream whose topic holds two transactions that no consumer has applied.
async fn backlog(bed: &Bed) -> Pipeline {
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.start_producer();
    bed.until_confirmed(&publisher.value("SELECT pg_current_wal_lsn()").await)
        .await;
    pipeline.terminate().await;
    pipeline
}

#[tokio::test]
async fn expired_records_fail_only_if_they_were_not_applied() {
    let check = async |is_applied, code, level: &str| {
        let bed = Bed::new().await.bare();
        let mut pipeline = backlog(&bed).await;
        let end = bed.topic.end_after(1).await;
        pipeline.succeed(&["check"]).await;
        assert_eq!(bed.topic.end_after(1).await, end, "check wrote a record");
        let line = format!("{level:<7}  kafka: unapplied records");
        if is_applied {
            pipeline.start();
            pipeline.catch_up().await;
            bed.run_on_publisher("INSERT INTO t VALUES (3)").await;
            pipeline.catch_up().await;
        }
        for first in [end - 1, end] {
            bed.topic.delete_before(first).await;
            let report = pipeline.exit_with(code, &["check"]).await.stdout;
            assert!(report.contains(&line), "{report}");
        }
    };
    tokio::join!(check(false, 34, "error"), check(true, 0, "ok"));
}

#[tokio::test]
async fn lost_schemas_are_reported() {
    let bed = Bed::new().await.bare();
    let pipeline = backlog(&bed).await;
    let by_id = Front::of(&bed.stack.addresses.registry_url).await;
    let registry = Front::of(&by_id.url).await;
    let url = format!("registry.url={}", registry.url);
    let check = async |code, line: &str| {
        let report = pipeline
            .exit_with(code, &["check", "--set", &url])
            .await
            .stdout;
        assert!(report.contains(line), "{report}");
    };
    check(0, "ok       registry: schemas").await;
    by_id.refuse("GET", "/schemas/ids/", 404);
    registry.refuse("GET", "/versions/", 404);
    check(0, "warning  registry: schemas").await;
    registry.refuse("GET", "/versions", 404);
    check(25, "The registry has lost its data").await;
}

#[tokio::test]
async fn findings_on_many_tables_are_grouped_and_their_sql_fixes_them() {
    let bed = Bed::new().await.bare();
    let create = |number| format!("CREATE TABLE \"My app\".\"T;{number}\" (id int);");
    let tables: String = (0..120).map(create).collect();
    bed.both(&format!("CREATE SCHEMA \"My app\"; {tables}"))
        .await;
    let (publisher, subscriber) = bed.sessions().await;
    let role = &bed.name;
    subscriber
        .run(&format!("CREATE ROLE {role} LOGIN PASSWORD 'secret'"))
        .await;
    let (_, address) = bed.subscriber_url.split_once('@').unwrap();
    let url = format!("postgres://{role}:secret@{address}");
    let pipeline = bed.not_set_up(bed.config().text("subscriber", "url", &url));
    let paste = async |report: &str| {
        for line in report.lines().map(str::trim) {
            if line.starts_with("GRANT") {
                subscriber.run(line).await;
            } else if line.starts_with("ALTER TABLE") {
                publisher.run(line).await;
            }
        }
    };
    let report = pipeline.exit_with(12, &["check"]).await.stdout;
    assert!(report.lines().count() < 70, "{report}");
    paste(&report).await;
    let report = pipeline.succeed(&["check", "--verbose"]).await.stdout;
    assert!(report.contains("have no replica identity"), "{report}");
    paste(&report).await;
    let report = pipeline.succeed(&["check"]).await.stdout;
    assert!(!report.contains("have no replica identity"), "{report}");
    assert!(report.lines().count() < 40, "{report}");
    subscriber
        .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
        .await;
}

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::process::run;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::wait::{PATIENCE, until};

    #[tokio::test]
    async fn each_missing_kafka_acl_fails_the_check() {
        let (bed, kafka) = tokio::join!(async { Bed::new().await.bare() }, SecuredKafka::start(1));
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut config = bed.config();
        kafka.configure(&mut config, "admin");
        bed.set_up(&config).await;
        kafka.configure(&mut config, "alice");
        let file = bed.write(&config, "alice");
        let (topic, group) = (&bed.topic.name, &format!("walbraid.{}", bed.name));
        let problems = [
            "DESCRIBE_CONFIGS",
            "lacks WRITE",
            "lacks READ on consumer group",
        ];
        for (resource, name, operation, fixed) in [
            ("topic", topic, "READ", 0),
            ("group", group, "DESCRIBE", 0),
            ("topic", topic, "DESCRIBE_CONFIGS", 1),
            ("topic", topic, "WRITE", 2),
            ("group", group, "READ", 3),
        ] {
            kafka.allow("alice", resource, name, operation).await;
            let left = &problems[fixed..];
            let outcome = until("check reports the missing ACLs", PATIENCE, async || {
                let outcome = run(&file, &["check"]).await;
                eprintln!("{}", outcome.stdout);
                let found = problems
                    .iter()
                    .filter(|text| outcome.stdout.contains(**text));
                found.eq(left).then_some(outcome)
            });
            outcome.await.expect(if left.is_empty() { 0 } else { 38 });
        }
    }
}

#[tokio::test]
async fn only_a_costly_and_needless_full_identity_is_named() {
    let bed = Bed::new().await.bare();
    for table in ["costly", "narrow", "keyless", "unkeyed_copy", "filtered"] {
        bed.both(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, n int, body text);
             ALTER TABLE {table} REPLICA IDENTITY FULL, ALTER body SET STORAGE EXTERNAL;
             INSERT INTO {table} VALUES (1, 1, repeat('x', 9000))"
        ))
        .await;
    }
    bed.both("TRUNCATE narrow; ALTER TABLE keyless DROP CONSTRAINT keyless_pkey")
        .await;
    bed.run_on_subscriber("ALTER TABLE unkeyed_copy DROP CONSTRAINT unkeyed_copy_pkey")
        .await;
    let publisher = bed.publisher().await;
    publisher
        .run("CREATE PUBLICATION other FOR TABLE filtered WHERE (n > 0)")
        .await;
    let pipeline = bed.not_set_up(&bed.config());
    let check = async |options: &[&str]| {
        let arguments = [&["check"], options].concat();
        pipeline.run(&arguments).await.stdout
    };
    let report = check(&[]).await;
    let remedy = "ALTER TABLE public.costly REPLICA IDENTITY DEFAULT";
    report.assert_has(&["needless for 1 table: public.costly\n"]);
    assert!(report.contains(remedy), "{report}");
    for setting in [
        "export.topic_prefix=shop",
        "conflicts.policy=last_update_wins",
    ] {
        let report = check(&["--set", setting]).await;
        assert!(report.contains("publisher: connection"), "{report}");
        assert!(!report.contains("old rows"), "{report}");
    }
    // The capture would set FULL again for another stream's export, although it has no record.
    for (exported, is_named) in [("public.costly", false), ("public.narrow", true)] {
        let tables = format!("--set=export.include_tables={exported}");
        let print = [
            "setup",
            "--print-capture",
            "--set=ddl.mode=replicate",
            "--set=export.topic_prefix=other",
            "--set=export.whole_rows=true",
            &tables,
        ];
        let script = pipeline.succeed(&print).await.stdout;
        publisher.run(&script).await;
        let report = check(&[]).await;
        assert!(report.contains("publisher: connection"), "{report}");
        assert_eq!(report.contains("old rows"), is_named, "{report}");
        assert_eq!(report.contains(remedy), is_named, "{report}");
    }
    publisher.run(remedy).await;
    assert!(!check(&[]).await.contains("old rows"));
}
