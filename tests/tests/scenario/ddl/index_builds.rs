//! The subscriber builds the publisher's concurrent indexes beside the stream.
//!
//! A build waits for every older snapshot, so an open one keeps it running as long as a test needs.

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, until};

use super::{assert_same, migrate, replicating, reports};
use crate::ddl::commands::assert_has;

const WAIT_TIMED_OUT: i32 = 3;

const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, a int NOT NULL, b int);
    CREATE TABLE other (id int PRIMARY KEY)";
const ROWS: &str = "INSERT INTO t SELECT i, i, i FROM generate_series(1, 100) i";

/// A running stream whose table `t` has rows.
struct IndexedStream {
    pipeline: Pipeline,
    publisher: Session,
    subscriber: Session,
    /// The subscriber's session that holds the old snapshot.
    reader: Session,
    bed: Bed,
}

impl IndexedStream {
    async fn start() -> Self {
        let bed = Bed::new().await.bare();
        bed.both(SCHEMA).await;
        let config = replicating(&bed);
        Self::start_with(bed, &config).await
    }

    async fn start_with(bed: Bed, config: &Config) -> Self {
        let pipeline = bed.pipeline_with(config).await;
        let publisher = bed.publisher().await;
        publisher.run(ROWS).await;
        pipeline.catch_up().await;
        Self {
            pipeline,
            publisher,
            subscriber: bed.subscriber().await,
            reader: bed.subscriber().await,
            bed,
        }
    }

    async fn until(&self, query: &str) {
        until(query, PATIENCE, async || {
            self.subscriber.holds(query).await.then_some(())
        })
        .await;
    }

    /// Runs the script, and returns the process of the build once it waits for the snapshot.
    async fn stall(&self, script: &str) -> String {
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT";
        self.reader.run(begin).await;
        migrate(&self.publisher, script).await;
        self.find_stalled_build("0").await
    }

    async fn find_stalled_build(&self, earlier_pid: &str) -> String {
        let select = format!(
            "SELECT pid FROM pg_stat_progress_create_index WHERE datname = current_database()
                 AND phase = 'waiting for old snapshots' AND pid <> {earlier_pid}"
        );
        until("a build waits for the snapshot", PATIENCE, async || {
            self.subscriber.rows(&select).await.pop()?.pop()?
        })
        .await
    }

    /// Shows that the stream is not held up.
    async fn replicate_row(&self, id: u32) {
        let insert = format!("INSERT INTO t VALUES ({id}, {id}); INSERT INTO other VALUES ({id})");
        self.publisher.run(&insert).await;
        self.until(&format!("SELECT count(*) = 1 FROM other WHERE id = {id}"))
            .await;
    }

    /// Lets the builds end, after which both sides must be equal.
    async fn release(&self) {
        self.reader.run("COMMIT").await;
        assert_same(&self.bed, &self.pipeline).await;
        let left = "SELECT (SELECT count(*) FROM pg_index WHERE NOT indisvalid)
            + (SELECT count(*) FROM walbraid.deferred_ddl)";
        assert_eq!(self.subscriber.value(left).await, "0");
        assert_eq!(reports(&self.bed).await, "");
    }

    async fn finish(mut self) {
        self.release().await;
        self.pipeline.terminate().await;
    }
}

#[tokio::test]
async fn rows_pass_a_concurrent_build_and_a_change_of_its_table_waits() {
    let mut stream = IndexedStream::start().await;
    let script = "CREATE UNIQUE INDEX CONCURRENTLY by_a ON t (a)
        CREATE INDEX CONCURRENTLY by_b ON t (b)
        COMMENT ON INDEX by_a IS 'running'; COMMENT ON INDEX by_b IS 'waiting'
        ALTER TABLE other ADD note text";
    let pid = stream.stall(script).await;
    stream.replicate_row(101).await;
    let pipeline = &stream.pipeline;
    let waited = pipeline.run(&["wait", "--timeout", "1"]).await;
    let waited = waited.expect(WAIT_TIMED_OUT).stderr;
    assert_has(&waited, &["index public.by_a on public.t is being built"]);
    let status = pipeline.run(&["status", "--json"]).await.expect(0).stdout;
    let builds = &status.parse::<Value>().unwrap()["index_builds"];
    let reader = stream.reader.value("SELECT pg_backend_pid()").await;
    assert_eq!(builds[0]["pid"].to_string(), pid);
    assert_eq!(builds[0]["blocked_by"].to_string(), format!("[{reader}]"));
    assert_eq!(builds[1]["index"], "public.by_b");

    // The rows precede the change, so its transaction has locks that the build would wait for.
    let script = "UPDATE t SET b = 0; ALTER TABLE t REPLICA IDENTITY USING INDEX by_a
        ALTER TABLE t ADD CONSTRAINT unique_a UNIQUE USING INDEX by_a
        ALTER TABLE t RENAME b TO c; UPDATE t SET id = -id";
    migrate(&stream.publisher, script).await;
    let consumer = stream.pipeline.consumer();
    consumer.wait_for_log(event("ddl_awaits_index")).await;
    stream.release().await;
    let consumer = stream.pipeline.consumer();
    assert_eq!(consumer.count_in_log(event("index_build_started")), 2);
    assert_eq!(consumer.count_in_log(event("index_built")), 2);
    stream.pipeline.terminate().await;
}

mod long {
    use walbraid_tests::process::Process;

    use super::*;
    use crate::ddl::with_lanes;

    const DIFFERENT: i32 = 7;

    #[tokio::test]
    async fn a_drop_cancels_a_build_and_a_truncate_or_a_kill_restarts_it() {
        let mut stream = IndexedStream::start().await;
        stream
            .stall("CREATE INDEX CONCURRENTLY gone ON t (a)")
            .await;
        stream.publisher.run("DROP INDEX CONCURRENTLY gone").await;
        stream.replicate_row(101).await;
        stream.release().await;

        let pid = stream
            .stall("CREATE INDEX CONCURRENTLY killed ON t (a)")
            .await;
        stream.pipeline.restart_consumer().await;
        stream.find_stalled_build(&pid).await;
        stream.replicate_row(102).await;
        stream.release().await;

        stream
            .stall("CREATE INDEX CONCURRENTLY emptied ON t (b)")
            .await;
        stream.publisher.run("TRUNCATE t").await;
        stream.replicate_row(103).await;
        stream.release().await;

        stream
            .stall("CREATE INDEX CONCURRENTLY last ON t (a, b)")
            .await;
        let script = "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, a int)";
        stream.publisher.run(script).await;
        stream.replicate_row(104).await;
        stream.finish().await;
    }

    #[tokio::test]
    async fn renames_during_a_build_reach_an_ordinary_role_and_a_failure_is_reported() {
        let bed = Bed::new().await.bare();
        let (subscriber, role) = (bed.subscriber().await, &bed.name);
        let grants = format!(
            "CREATE ROLE {role} LOGIN PASSWORD 'secret'; GRANT CREATE ON DATABASE {role} TO {role};
             GRANT CREATE ON SCHEMA public TO {role}"
        );
        for session in [&bed.publisher().await, &subscriber] {
            let create = format!(
                "{grants}; SET ROLE {role}; {SCHEMA}; CREATE TYPE mood AS ENUM ('sad', 'glad');
                 ALTER TABLE t ADD m mood; RESET ROLE"
            );
            session.run(&create).await;
        }
        let grant = format!(
            "LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE;
             GRANT SET ON PARAMETER session_replication_role TO {role}"
        );
        subscriber.run(&grant).await;
        let mut config = replicating(&bed);
        let url = crate::ddl::commands::as_role(&bed.subscriber_url, role);
        config.text("subscriber", "url", &url);
        let mut stream = IndexedStream::start_with(bed, &config).await;
        let consumer = stream.pipeline.consumer();
        consumer.expect_in_log(event("origins_not_permitted"));
        let script = "CREATE INDEX CONCURRENTLY first ON t (a)
            CREATE INDEX CONCURRENTLY sad ON t (a) WHERE m = 'sad'
            ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'
            ALTER INDEX sad RENAME TO blue; ALTER TABLE t RENAME TO u; ALTER TABLE u RENAME TO t";
        stream.stall(script).await;
        let waiting = event("ddl_awaits_index").with("public.sad");
        stream.pipeline.consumer().wait_for_log(waiting).await;
        stream.release().await;

        subscriber.run("UPDATE t SET b = 7654321").await;
        let create = "CREATE UNIQUE INDEX CONCURRENTLY refused ON t (b)";
        stream.publisher.run(create).await;
        stream.pipeline.catch_up().await;
        assert_eq!(
            reports(&stream.bed).await,
            "CREATE INDEX: index public.refused"
        );
        assert!(
            subscriber
                .holds("SELECT to_regclass('refused') IS NULL")
                .await
        );
        assert_eq!(stream.pipeline.consumer().count_in_log("7654321"), 0);
        stream.pipeline.terminate().await;
    }

    #[tokio::test]
    async fn the_indexes_of_partitions_are_attached_after_their_builds() {
        let stream = IndexedStream::start().await;
        let script = "CREATE TABLE p (id int PRIMARY KEY, a int) PARTITION BY LIST (id)
            CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1)
            CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2)
            CREATE TABLE empty PARTITION OF p FOR VALUES IN (3)
            INSERT INTO p VALUES (1, 1), (2, 2)
            CREATE INDEX whole ON ONLY p (a)";
        migrate(&stream.publisher, script).await;
        let script = ["p1", "p2", "empty"].map(|name| {
            format!(
                "CREATE INDEX CONCURRENTLY of_{name} ON {name} (a)
                 ALTER INDEX whole ATTACH PARTITION of_{name}\n"
            )
        });
        stream.stall(&script.concat()).await;
        stream.replicate_row(101).await;
        stream.release().await;
        let attached =
            "SELECT string_agg(inhrelid::regclass::text, ' ' ORDER BY inhrelid::regclass::text)
            FROM pg_inherits WHERE inhparent = 'whole'::regclass";
        assert_eq!(
            stream.subscriber.value(attached).await,
            "of_empty of_p1 of_p2"
        );
        stream.finish().await;
    }

    #[tokio::test]
    async fn a_build_yields_to_a_copy_and_a_change_does_not_wait_for_both() {
        let mut stream = IndexedStream::start().await;
        let resync = ["resync", "--yes", "public.t"];
        let pid = stream
            .stall("CREATE UNIQUE INDEX CONCURRENTLY by_a ON t (a)")
            .await;
        stream.pipeline.run(&resync).await.expect(0);
        let consumer = stream.pipeline.consumer();
        consumer.wait_for_log(event("table_ready")).await;
        stream.find_stalled_build(&pid).await;
        stream.release().await;

        // The copy's snapshot waits for this transaction. The subscriber's rows are not unique.
        stream.subscriber.run("UPDATE t SET b = 0").await;
        let (create, writer) = (
            "CREATE UNIQUE INDEX CONCURRENTLY by_b ON t (b)",
            stream.bed.publisher().await,
        );
        stream.pipeline.consumer.take().unwrap().terminate().await;
        stream.publisher.run(create).await;
        stream.pipeline.run(&resync).await.expect(0);
        writer.run("BEGIN; INSERT INTO other VALUES (0)").await;
        stream.pipeline.start_consumer();
        stream.replicate_row(101).await;
        let status = stream.pipeline.run(&["status"]).await.stdout;
        assert_has(
            &status,
            &["index public.by_b on public.t is built once its table is copied"],
        );
        let adopt = "ALTER TABLE t ADD UNIQUE USING INDEX by_b";
        stream.publisher.run(adopt).await;
        stream.replicate_row(102).await;
        writer.run("COMMIT").await;
        stream.reader.run("BEGIN").await;
        stream.finish().await;
    }

    #[tokio::test]
    async fn a_unique_build_outlasts_a_rebalance_while_lanes_hand_values_on() {
        let bed = Bed::new().await.bare();
        bed.both(SCHEMA).await;
        let mut config = with_lanes(replicating(&bed), "dependency");
        config.set("consumer", "workers", 2);
        let mut stream = IndexedStream::start_with(bed, &config).await;
        let pid = stream
            .stall("CREATE UNIQUE INDEX CONCURRENTLY by_b ON t (b)")
            .await;
        let member = Process::start(&stream.pipeline.config, &["consume"]);
        member.wait_for_log(event("lane_taken")).await;
        let hand_on = "DO $$ BEGIN FOR i IN 1..600 LOOP
            UPDATE t SET b = NULL WHERE b = i % 7; COMMIT;
            UPDATE t SET b = i % 7 WHERE id = 1 + i * 13 % 20; COMMIT; END LOOP; END $$";
        stream.publisher.run(hand_on).await;
        stream.replicate_row(101).await;
        assert_eq!(stream.find_stalled_build("0").await, pid);
        stream.publisher.run("ALTER TABLE t ADD c int").await;
        stream.release().await;
        let consumer = stream.pipeline.consumer();
        let starts =
            [&member, &*consumer].map(|one| one.count_in_log(event("index_build_started")));
        assert_eq!(starts, [0, 1]);
        member.terminate().await;
        stream.pipeline.terminate().await;
    }

    #[tokio::test]
    async fn commands_wait_for_a_build_and_leave_the_index_to_a_consumer_that_is_away() {
        let mut stream = IndexedStream::start().await;
        let pid = stream
            .stall("CREATE INDEX CONCURRENTLY by_a ON t (a)")
            .await;
        let pipeline = &stream.pipeline;
        let shown = pipeline.run(&["schema", "diff"]).await.expect(DIFFERENT);
        let shown = shown.stdout + &shown.stderr;
        assert_has(&shown, &["index public.by_a on public.t is being built"]);
        let apply = ["schema", "apply", "--yes", "--timeout", "1"];
        pipeline.run(&apply).await.expect(WAIT_TIMED_OUT);
        let cutover = pipeline
            .run(&["cutover", "--check", "--timeout", "1"])
            .await;
        assert_has(
            &cutover.expect(WAIT_TIMED_OUT).stdout,
            &["pending ", "the build of index public.by_a"],
        );
        pipeline.run(&["verify"]).await.expect(0);
        assert_eq!(stream.find_stalled_build("0").await, pid);

        stream.pipeline.consumer.take().unwrap().terminate().await;
        let is_idle = "SELECT count(*) = 0 FROM pg_stat_progress_create_index
            WHERE datname = current_database()";
        stream.until(is_idle).await;
        stream.pipeline.run(&apply).await;
        let stored = "SELECT count(*) FROM walbraid.deferred_ddl";
        assert_eq!(stream.subscriber.value(stored).await, "1");
        stream.pipeline.start_consumer();
        stream.finish().await;
    }

    #[tokio::test]
    async fn the_stored_statement_also_runs_as_earlier_releases_run_it() {
        let mut stream = IndexedStream::start().await;
        stream
            .stall("CREATE UNIQUE INDEX CONCURRENTLY by_a ON t (a)")
            .await;
        stream.pipeline.consumer.take().unwrap().kill().await;
        let stored = "SELECT statement FROM walbraid.deferred_ddl";
        let statement = stream.subscriber.value(stored).await;
        let run = format!(
            "BEGIN; SET LOCAL search_path = pg_catalog; {statement}\n;
             DELETE FROM walbraid.deferred_ddl; COMMIT"
        );
        stream.subscriber.run(&run).await;
        stream.pipeline.start_consumer();
        stream.finish().await;
    }
}
