//! A lane that meets an error: what its row and metrics say, and `consumer.on_error = "wait"`.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::{LogPattern, event};
use walbraid_tests::process::{Process, await_route};
use walbraid_tests::session::Session;
use walbraid_tests::trouble::{LANE, TARGET};
use walbraid_tests::wait::{PATIENCE, eventually, until};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int)";
const REFUSE: &str = "ALTER TABLE t ADD CONSTRAINT small CHECK (v < 10)";
const ACCEPT: &str = "ALTER TABLE t DROP CONSTRAINT small";
/// The error of a consumer whose lanes all wait for a repair.
fn waits() -> LogPattern {
    event("lane_stopped").with("is_confined=false")
}

/// Keeps every version of the lanes' rows, so that no state is too brief to be seen.
const HISTORY: &str = "
CREATE SCHEMA probe;
CREATE TABLE probe.history (n serial, lane int, epoch int8, state text, since timestamptz);
CREATE FUNCTION probe.keep() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
    INSERT INTO probe.history VALUES (DEFAULT, NEW.lane, NEW.epoch, NEW.state, NEW.since);
    RETURN NULL;
END $$;
CREATE TRIGGER keep AFTER UPDATE ON walbraid.lanes FOR EACH ROW EXECUTE FUNCTION probe.keep();
ALTER TABLE walbraid.lanes ENABLE ALWAYS TRIGGER keep";

fn serving(bed: &Bed) -> Config {
    let mut config = bed.config();
    config.text("metrics", "listen", "127.0.0.1:0");
    config
}

fn waiting(bed: &Bed) -> Config {
    let mut config = serving(bed);
    config.text("consumer", "on_error", "wait");
    config
}

/// Waits until the process serves this value of a gauge of lane 0.
pub(crate) async fn await_gauge(process: &Process, name: &str, value: u8) {
    let series = format!("walbraid_consumer_{name}{{");
    let ending = format!("lane=\"0\"}} {value}");
    eventually(&format!("{name} is {value}"), async || {
        let text = await_route(process, "/metrics", 200).await;
        let is_it = |line: &str| line.starts_with(&series) && line.ends_with(&ending);
        text.lines().any(is_it)
    })
    .await;
}

/// Waits until a lane has stopped and has been taken `attempts` more times.
async fn await_attempts(subscriber: &Session, attempts: u32) {
    let sql = format!(
        "SELECT coalesce(max(epoch) - min(epoch) >= {attempts}, false) FROM probe.history
         WHERE lane = (SELECT max(lane) FROM probe.history WHERE state = 'stopped')
           AND state = 'stopped'"
    );
    subscriber.await_true(&sql).await;
}

/// Since its first stop, each lane has been stopped without a break and with one `since`.
async fn assert_steady(subscriber: &Session) {
    let versions = "SELECT DISTINCT lane, state, since FROM probe.history h
        WHERE n >= (SELECT min(n) FROM probe.history WHERE lane = h.lane AND state = 'stopped')";
    let rows = subscriber.rows(versions).await;
    let lanes = format!("SELECT count(DISTINCT lane) FROM ({versions}) v");
    assert_eq!(
        rows.len().to_string(),
        subscriber.value(&lanes).await,
        "{rows:?}"
    );
}

/// Waits until the consumer waits at an error that contains `text`, and returns the row's reason.
async fn await_stop(pipeline: &Pipeline, subscriber: &Session, text: &str) -> String {
    until(text, PATIENCE, async || {
        let lane = pipeline.lane().await;
        let has_text = lane["reason"].as_str()?.contains(text);
        (has_text && lane["state"] == "stopped" && lane["consumer_running"] == true).then_some(())
    })
    .await;
    let reason = "SELECT reason FROM walbraid.lanes WHERE lane = 0";
    let reason = subscriber.value(reason).await;
    assert!(!reason.contains("restart"), "{reason}");
    reason
}

#[tokio::test]
async fn run_keeps_producing_while_its_consumer_waits_and_resumes_after_the_repair() {
    let bed = Bed::bare_with(TABLE).await;
    let (publisher, subscriber) = bed.sessions().await;
    let pipeline = bed.set_up(&waiting(&bed)).await;
    subscriber.run(&format!("{HISTORY}; {REFUSE}")).await;
    let mut process = Process::start(&pipeline.config, &["run"]);
    process.expect_in_log(waits());
    publisher.run("INSERT INTO t VALUES (1, 1)").await;
    publisher.run("INSERT INTO t VALUES (2, 20)").await;
    let reason = await_stop(&pipeline, &subscriber, "\"small\"").await;
    assert!(reason.contains("retries by itself"), "{reason}");
    publisher.run("INSERT INTO t VALUES (3, 3)").await;
    let lsn = publisher.value("SELECT pg_current_wal_lsn()").await;
    bed.until_confirmed(&lsn).await;
    await_attempts(&subscriber, 3).await;
    pipeline.exit_with(4, &["status", "--check"]).await;
    pipeline.exit_with(4, &["wait", "--timeout", "1"]).await;
    await_gauge(&process, "stopped", 1).await;
    await_gauge(&process, "running", 0).await;
    assert_steady(&subscriber).await;
    assert_eq!(subscriber.value("SELECT count(*) FROM t").await, "1");

    subscriber.run(ACCEPT).await;
    pipeline.catch_up().await;
    pipeline.reason_of("running").await;
    await_gauge(&process, "stopped", 0).await;
    await_gauge(&process, "running", 1).await;
    let mut log = process.log();
    log.retain(|line| line.contains("walbraid_consumer"));
    let stop = log.iter().position(|line| waits().matches(line)).unwrap();
    let is_quiet = matches!(&log[stop + 1..], [line] if event("lane_resumed").matches(line));
    assert!(is_quiet, "{log:#?}");
    bed.assert_equal().await;
    process.terminate().await;
}

#[tokio::test]
async fn a_lane_that_waits_for_a_lock_is_retrying_in_the_metrics() {
    let bed = Bed::bare_with(&format!("{TABLE}; INSERT INTO t VALUES (1, 1)")).await;
    let mut config = serving(&bed);
    config.set("consumer", "lock_timeout_ms", 300);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect(&[TARGET]);
    let holder = bed.subscriber().await;
    holder.run("BEGIN; SELECT FROM t FOR UPDATE").await;
    bed.run_on_publisher("UPDATE t SET v = 2").await;
    await_gauge(pipeline.consumer(), "retrying", 1).await;
    holder.run("COMMIT").await;
    await_gauge(pipeline.consumer(), "retrying", 0).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_lane_that_loses_its_session_at_each_attempt_is_retrying() {
    let bed = Bed::bare_with(TABLE).await;
    let subscriber = bed.subscriber().await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect(&[LANE]);
    let hang_up = "CREATE FUNCTION hang_up() RETURNS trigger LANGUAGE plpgsql AS
            'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NEW; END';
        CREATE TRIGGER hang_up BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION hang_up();
        ALTER TABLE t ENABLE ALWAYS TRIGGER hang_up";
    subscriber.run(hang_up).await;
    bed.run_on_publisher("INSERT INTO t VALUES (1, 1)").await;
    subscriber
        .await_true("SELECT state = 'retrying' FROM walbraid.lanes")
        .await;
    subscriber.run("DROP TRIGGER hang_up ON t").await;
    pipeline.catch_up().await;
    pipeline.reason_of("running").await;
    pipeline.terminate().await;
}

mod long {
    use super::*;
    use crate::apply::subscriber::role;
    use crate::ddl::replicating;

    const SINCE: &str = "SELECT since FROM walbraid.lanes WHERE state = 'stopped'";

    #[tokio::test]
    async fn a_restart_that_meets_the_same_error_keeps_the_time_of_the_stop() {
        let bed = Bed::bare_with(TABLE).await;
        let (publisher, subscriber) = bed.sessions().await;
        subscriber.run(REFUSE).await;
        let mut pipeline = bed.pipeline().await;
        publisher.run("INSERT INTO t VALUES (1, 20)").await;
        publisher.run("INSERT INTO t VALUES (2, 30)").await;
        let message = pipeline.consumer().stops(27).await;
        assert!(message.contains("restart the consumer"), "{message}");
        let first = subscriber.value(SINCE).await;
        pipeline.spawn_consumer().stops(27).await;
        assert_eq!(subscriber.value(SINCE).await, first);

        // The next transaction violates the same constraint, which is a new stop.
        let widen = format!("{ACCEPT}, ADD CONSTRAINT small CHECK (v < 25)");
        subscriber.run(&widen).await;
        pipeline.spawn_consumer().stops(27).await;
        assert_ne!(subscriber.value(SINCE).await, first);
    }

    #[tokio::test]
    async fn retries_in_dependency_order_keep_the_time_of_the_stop() {
        let bed = Bed::bare_with(TABLE).await;
        let subscriber = bed.subscriber().await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 2)
            .text("lanes", "order", "dependency");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline
            .consumer()
            .expect_in_log(event("lane_stopped").with("is_confined=true"));
        subscriber.run(&format!("{HISTORY}; {REFUSE}")).await;
        bed.run_on_publisher("INSERT INTO t VALUES (1, 20)").await;
        await_attempts(&subscriber, 3).await;
        assert_steady(&subscriber).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_standby_takes_over_a_stop_of_several_lanes_without_a_break() {
        let bed = Bed::bare_with(TABLE).await;
        let (publisher, subscriber) = bed.sessions().await;
        let mut config = waiting(&bed);
        config.set("kafka", "partitions", 3);
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.consumer().expect_in_log(waits());
        subscriber.run(&format!("{HISTORY}; {REFUSE}")).await;
        for id in 1..=12 {
            publisher
                .run(&format!("INSERT INTO t VALUES ({id}, {id})"))
                .await;
        }
        await_attempts(&subscriber, 2).await;
        let mut second = Process::start(&pipeline.config, &["consume"]);
        second.expect_in_log(waits());
        await_attempts(&subscriber, 4).await;
        pipeline.terminate_consumer().await;
        second.wait_for_log(waits()).await;
        assert_steady(&subscriber).await;
        subscriber.run(ACCEPT).await;
        pipeline.catch_up().await;
        let all_run = "SELECT bool_and(state = 'running') FROM walbraid.lanes";
        subscriber.await_true(all_run).await;
        bed.assert_equal().await;
        second.terminate().await;
    }

    #[tokio::test]
    async fn a_large_transaction_is_stopped_only_until_an_attempt_gets_further() {
        let bed = Bed::new().await.bare();
        let more = "ALTER TABLE t ADD pad text; CREATE TABLE last (id int PRIMARY KEY)";
        bed.both(&format!("{TABLE}; {more}")).await;
        let subscriber = bed.subscriber().await;
        let mut config = waiting(&bed);
        let mut pipeline = bed
            .pipeline_with(config.set("consumer", "memory_bytes", 16 << 20))
            .await;
        pipeline.consumer().expect(&[TARGET]).expect_in_log(waits());
        subscriber.run(&format!("{HISTORY}; {REFUSE}")).await;
        let large = "INSERT INTO t SELECT i, i, repeat('x', 20000) FROM generate_series(1, 3000) i;
            INSERT INTO last VALUES (1)";
        bed.run_on_publisher(large).await;
        await_attempts(&subscriber, 3).await;
        assert_steady(&subscriber).await;
        let holder = bed.subscriber().await;
        holder.run("BEGIN; INSERT INTO last VALUES (1)").await;
        subscriber.run(ACCEPT).await;
        pipeline.consumer().await_event("lane_resumed").await;
        holder.run("ROLLBACK").await;
        pipeline.catch_up().await;
        assert_eq!(pipeline.consumer().count_in_log(waits()), 1);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn skip_resync_mark_synced_and_schema_apply_need_no_restart() {
        let bed = Bed::bare_with(TABLE).await;
        let (publisher, subscriber) = bed.sessions().await;
        let mut pipeline = bed.pipeline_with(&waiting(&bed)).await;
        let consumer = pipeline.consumer();
        consumer
            .expect_in_log(waits())
            .expect_event("table_out_of_sync");
        subscriber.run("INSERT INTO t VALUES (1, 0), (2, 0)").await;
        publisher.run("INSERT INTO t VALUES (1, 1)").await;
        publisher.run("INSERT INTO t VALUES (2, 2)").await;
        let reason = await_stop(&pipeline, &subscriber, "t_pkey").await;
        let (_, lsn) = reason.split_once("walbraid skip --lsn ").unwrap();
        let skipped = pipeline.succeed(&["skip", "--lsn", lsn]).await.stdout;
        assert!(skipped.contains("continues by itself"), "{skipped}");

        let next = format!(
            "SELECT state = 'stopped' AND reason NOT LIKE '%--lsn {lsn}' FROM walbraid.lanes"
        );
        subscriber.await_true(&next).await;
        let cleared = pipeline.succeed(&["mark-synced", "--all"]).await;
        assert!(cleared.stdout.contains("cleared"), "{}", cleared.stdout);
        pipeline.succeed(&["resync", "t", "--yes"]).await;
        pipeline.catch_up_equal(&bed).await;
        let stopped = "SELECT count(*) FROM walbraid.conflicts";
        assert_eq!(subscriber.value(stopped).await, "2");

        publisher
            .run("ALTER TABLE t ADD w int; INSERT INTO t VALUES (3, 3, 3)")
            .await;
        publisher.run("CREATE INDEX ON t (w)").await;
        await_stop(&pipeline, &subscriber, "\"w\"").await;
        pipeline.succeed(&["schema", "apply", "--yes"]).await;
        pipeline.catch_up().await;
        pipeline.succeed(&["schema", "diff"]).await;

        subscriber.run("INSERT INTO t VALUES (4, 0)").await;
        publisher.run("INSERT INTO t VALUES (4, 4)").await;
        await_stop(&pipeline, &subscriber, "t_pkey").await;
        pipeline.succeed(&["resync", "--all", "--yes"]).await;
        pipeline.consumer().expect(&[LANE]);
        pipeline.catch_up_equal(&bed).await;
        assert_eq!(pipeline.consumer().count_in_log(waits()), 4);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn teardown_refuses_a_waiting_consumer_which_exits_if_the_stream_is_gone() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        let mut pipeline = bed.pipeline_with(&waiting(&bed)).await;
        pipeline.consumer().expect_in_log(waits());
        publisher
            .run(&format!("{TABLE}; INSERT INTO t VALUES (1, 1)"))
            .await;
        await_stop(&pipeline, &subscriber, "does not exist").await;
        pipeline.terminate_producer().await;
        publisher.until_free(&bed.name).await;
        pipeline.consumer().wait_for_log(waits()).await;
        for _ in 0..5 {
            pipeline.fail(31, &["teardown", "--yes"]).await;
        }
        // The schema can go while the consumer records its next attempt.
        let unrecorded = event("conflicts_not_recorded");
        pipeline.consumer().expect_in_log(unrecorded);
        subscriber.run("DROP SCHEMA walbraid CASCADE").await;
        pipeline.consumer().expect(&[LANE]).stops(37).await;
    }

    #[tokio::test]
    async fn a_role_without_privileges_waits_for_its_grants() {
        let bed = Bed::bare_with(&format!("{TABLE}; CREATE TABLE owned ()")).await;
        let subscriber = bed.subscriber().await;
        let role = role(&bed, &subscriber, "t").await;
        let url = (bed.subscriber_url).replace("postgres@", &format!("{role}:{role}@"));
        let mut config = waiting(&bed);
        let mut pipeline = bed.set_up(config.text("subscriber", "url", &url)).await;
        let parameter = "LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE;";
        let privilege = "SET ON PARAMETER session_replication_role";
        let revoke = format!("{HISTORY}; {parameter} REVOKE {privilege} FROM {role}");
        subscriber.run(&revoke).await;
        pipeline.start();
        pipeline.consumer().expect_in_log(waits());
        await_stop(&pipeline, &subscriber, "session_replication_role").await;
        await_attempts(&subscriber, 2).await;
        assert_steady(&subscriber).await;
        subscriber
            .run(&format!("{parameter} GRANT {privilege} TO {role}"))
            .await;
        pipeline.reason_of("running").await;

        subscriber
            .run(&format!("REVOKE INSERT ON t FROM {role}"))
            .await;
        bed.run_on_publisher("INSERT INTO t VALUES (1, 1)").await;
        await_stop(&pipeline, &subscriber, "permission denied for table t").await;
        subscriber
            .run(&format!("GRANT INSERT ON t TO {role}"))
            .await;
        pipeline.catch_up().await;
        assert_eq!(pipeline.consumer().count_in_log(waits()), 2);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_refused_schema_change_and_a_failed_deferred_statement_are_retried() {
        let bed = Bed::bare_with(TABLE).await;
        let (publisher, subscriber) = bed.sessions().await;
        let mut config = replicating(&bed);
        let mut pipeline = bed
            .set_up(config.text("consumer", "on_error", "wait"))
            .await;
        let deferred = "CREATE SEQUENCE attempts; CREATE TABLE divisor AS SELECT 0 AS n;
            INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement)
            SELECT stream, 'public', 't',
                   'SELECT nextval(''public.attempts'') / n FROM public.divisor'
            FROM walbraid.streams";
        subscriber.run(deferred).await;
        pipeline.start();
        pipeline
            .consumer()
            .expect_in_log(waits())
            .expect_event("deferred_ddl_failed");
        subscriber
            .await_true("SELECT last_value >= 2 FROM attempts")
            .await;
        subscriber.run("UPDATE divisor SET n = 1").await;
        let is_done = "SELECT NOT EXISTS (TABLE walbraid.deferred_ddl)";
        subscriber.await_true(is_done).await;
        assert_eq!(
            pipeline
                .consumer()
                .count_in_log(event("deferred_ddl_failed")),
            1
        );
        pipeline.catch_up().await;

        let policy = "CREATE POLICY own ON t USING (v > 0)";
        subscriber.run(&format!("{HISTORY}; {policy}")).await;
        publisher.run("ALTER TABLE t ALTER v TYPE int8").await;
        publisher.run("INSERT INTO t VALUES (1, 1e12)").await;
        await_stop(&pipeline, &subscriber, "cannot change").await;
        await_attempts(&subscriber, 3).await;
        assert_steady(&subscriber).await;
        subscriber.run("DROP POLICY own ON t").await;
        pipeline.catch_up().await;
        subscriber.assert_true("SELECT v = 1e12 FROM t").await;
        assert_eq!(pipeline.consumer().count_in_log(waits()), 1);
        pipeline.terminate().await;
    }
}
