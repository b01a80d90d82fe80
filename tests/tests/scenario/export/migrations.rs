//! Migrations that change rows without events, and work tables.

use std::collections::BTreeSet;

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;

use super::reader::FoldingReader;
use super::{TABLE, alone, events, read_marks, set_level, start, start_marking, wait};
use crate::debezium::topics::EventTopics;

const MIGRATIONS: &str = include_str!("migrations.sql");
const CREATE: &str = "CREATE TYPE @_kind AS ENUM ('a');
    CREATE TABLE @ (id int PRIMARY KEY, v int, price numeric(8, 2), note varchar(9), kind @_kind);
    INSERT INTO @ SELECT g, g * 10, g / 8.0, 'n', 'a' FROM generate_series(1, 3) g";
const PARTITIONED: &str = "CREATE TABLE @ (id int PRIMARY KEY, v int, note text)
    PARTITION BY LIST (id); CREATE TABLE @_a PARTITION OF @ FOR VALUES IN (1, 2);
    CREATE TABLE @_b PARTITION OF @ FOR VALUES IN (3);
    INSERT INTO @ SELECT g, g FROM generate_series(1, 3) g; ANALYZE @";

/// Exactly the tables that need it are marked, the others add up, and so do all after the repair.
async fn check_migrations(has_ddl: bool, on_rewrite: &str) {
    let bed = Bed::new().await.bare();
    let (publisher, _topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
    let lines = MIGRATIONS.lines().filter(|line| !line.starts_with("--"));
    let split = |line: &'static str| <[_; 3]>::try_from(Vec::from_iter(line.splitn(3, ' ')));
    let cases = Vec::from_iter(lines.map(|line| split(line).unwrap()));
    for [_, table, _] in &cases {
        set_level(&bed, table, "BACKWARD").await;
        if !table.starts_with("new_") {
            let create = if table.starts_with("part_") {
                PARTITIONED
            } else {
                CREATE
            };
            publisher.run(&create.replace('@', table)).await;
        }
    }
    publisher
        .run("CREATE PUBLICATION roots FOR ALL TABLES WITH (publish_via_partition_root)")
        .await;
    let mut config = alone(&bed);
    config.text("publisher", "publication", "roots").text(
        "export",
        "exclude_tables",
        "public.hidden*",
    );
    config
        .text("export", "format", "avro")
        .text("export", "on_rewrite", on_rewrite);
    if has_ddl {
        config.text("ddl", "mode", "replicate");
    }
    let pipeline = bed.set_up(&config).await;
    let mut process = start_marking(&pipeline, "run");
    process.expect_event("table_replaced");
    wait(&pipeline).await;
    for [_, table, migration] in &cases {
        publisher
            .run(&migration.replace("NEW", CREATE).replace('@', table))
            .await;
        publisher
            .run(&format!(
                "UPDATE {table} SET note = 'm' WHERE ctid = '(0,1)'"
            ))
            .await;
    }
    wait(&pipeline).await;

    let (marks, mut reader) = (read_marks(&pipeline).await, FoldingReader::new(&bed));
    reader.read().await;
    let (mut faults, mut repair) = (Vec::new(), vec!["export", "--again"]);
    for &[effect, table, _] in &cases {
        // Only a replicated command shows that a cast had no USING expression, or that a new table
        // was unlogged only before its events.
        let needs_rows = ["values", "emptied"].contains(&effect) || effect == "cast" && !has_ddl;
        let needs_mark = effect == "deletes" || needs_rows && on_rewrite == "mark";
        if marks.contains_key(table) != needs_mark && (has_ddl || effect != "doubt") {
            faults.push(format!("{table} has the mark {:?}", marks.get(table)));
        }
        if marks.contains_key(table) {
            repair.push(table);
        } else {
            faults.extend(reader.find_difference(&publisher, table).await);
        }
    }
    pipeline.succeed(&repair).await;
    wait(&pipeline).await;
    let rewound = reader.follow_rewinds(&pipeline).await;
    assert!(rewound.len() < marks.len() / 2, "{rewound:?}");
    wait(&pipeline).await;
    reader.read().await;
    for table in marks.keys() {
        faults.extend(reader.find_difference(&publisher, table).await);
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert_eq!(read_marks(&pipeline).await, [].into());
    process.terminate().await;
}

#[tokio::test]
async fn with_replicated_ddl_new_rows_repair_every_migration_that_needs_no_deletes() {
    check_migrations(true, "again").await;
}

#[tokio::test]
async fn work_tables_and_scratch_tables_get_no_topic_and_stop_nothing() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    publisher
        .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'secret')"))
        .await;
    let pipeline = bed
        .set_up(alone(&bed).text("export", "exclude_columns", "public.t.v"))
        .await;
    let process = start(&pipeline, "run");
    for statements in [
        "CREATE SCHEMA repack; CREATE TABLE repack.table_16999 AS TABLE t;
         CREATE TABLE repack.log_16999 (id serial PRIMARY KEY, old t)",
        "INSERT INTO repack.log_16999 (old) SELECT t FROM t;
         CREATE TABLE scratch (LIKE t); ALTER TABLE scratch REPLICA IDENTITY FULL;
         INSERT INTO scratch TABLE t; UPDATE scratch SET id = 2;
         INSERT INTO t TABLE scratch; DROP TABLE scratch",
    ] {
        publisher.run(statements).await;
        wait(&pipeline).await;
    }
    assert_eq!(events(&bed, "t").await, ["r 1", "c 2"]);
    process.terminate().await;
    let all = EventTopics::new(&bed, &bed.name).read().await;
    let topics = BTreeSet::from_iter(all.iter().map(|event| event.topic.as_str()));
    assert_eq!(topics, ["public.t"].into());
}

mod long {
    use std::time::Duration;

    use walbraid_tests::process::signal_process;
    use walbraid_tests::wait::{eventually, moment};

    use super::*;
    use crate::export::reader::assert_adds_up;

    /// Nothing shows when the exporter has found a copy in the control topic.
    const CONTROL_DELAY: Duration = Duration::from_secs(5);

    /// Pairs of changes that each need the table's rows again.
    const CHANGE_PAIRS: [[&str; 2]; 2] = [
        [
            "ALTER TABLE t ADD a int DEFAULT 1",
            "ALTER TABLE t ADD b int DEFAULT 2",
        ],
        [
            "TRUNCATE t; INSERT INTO t VALUES (3, 'd')",
            "TRUNCATE t; INSERT INTO t VALUES (4, 'e')",
        ],
    ];

    #[tokio::test]
    async fn an_export_that_lags_keeps_a_copy_that_already_has_the_next_change() {
        let bed = Bed::new().await.bare();
        let (publisher, _topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 'a'), (2, 'b')"))
            .await;
        let mut config = alone(&bed);
        config.text("ddl", "mode", "replicate");
        config.text("export", "on_rewrite", "again");
        let pipeline = bed.set_up(&config).await;
        let process = start(&pipeline, "run");
        publisher.run("UPDATE t SET v = 'c' WHERE id = 1").await;
        wait(&pipeline).await;
        let count = |name| process.count_in_log(event(name));
        let await_more = async |name, before| {
            eventually(name, async || count(name) > before).await;
        };
        let walsender = format!(
            "SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{}'",
            bed.name
        );

        let (blocker, mut copy_counts) = (bed.publisher().await, Vec::new());
        for [first, second] in CHANGE_PAIRS {
            let (requests, copies) = (count("export_again_started"), count("table_read_started"));
            // The snapshot waits for this transaction.
            blocker.run("BEGIN; SELECT pg_current_xact_id()").await;
            publisher.run(first).await;
            await_more("export_again_started", requests).await;
            let pid = publisher.value(&walsender).await.parse().unwrap();
            signal_process(pid, "STOP");
            publisher.run(second).await;
            blocker.run("COMMIT").await;
            await_more("table_read_started", copies).await;
            moment(CONTROL_DELAY).await;
            signal_process(pid, "CONT");

            wait(&pipeline).await;
            assert_adds_up(&bed, &["t"]).await;
            copy_counts.push(count("table_read_started") - copies);
        }
        assert_eq!(copy_counts, [1, 1]);
        assert_eq!(read_marks(&pipeline).await, [].into());
        process.terminate().await;
    }

    #[tokio::test]
    async fn a_listed_table_that_is_dropped_before_its_key_is_read_has_its_events() {
        let bed = Bed::new().await.bare();
        let (publisher, _topics) = (bed.publisher().await, EventTopics::new(&bed, &bed.name));
        publisher
            .run(&format!("{TABLE}; ALTER TABLE t REPLICA IDENTITY FULL"))
            .await;
        let pipeline = bed
            .set_up(alone(&bed).text("export", "snapshot", "never"))
            .await;
        let process = start_marking(&pipeline, "run");
        wait(&pipeline).await;
        publisher
            .run("INSERT INTO t VALUES (1, 'a'); DROP TABLE t")
            .await;
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, ["c 1 a"]);
        process.terminate().await;
    }

    #[tokio::test]
    async fn with_replicated_ddl_each_migration_that_changes_rows_marks_its_table() {
        check_migrations(true, "mark").await;
    }

    #[tokio::test]
    async fn without_replicated_ddl_each_migration_that_may_change_rows_marks_its_table() {
        check_migrations(false, "mark").await;
    }

    #[tokio::test]
    async fn without_replicated_ddl_new_rows_repair_every_migration_that_needs_no_deletes() {
        check_migrations(false, "again").await;
    }
}
