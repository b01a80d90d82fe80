//! Waits between lanes in dependency order. With three lanes, tenant `n` is in lane `n % 3`.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::process::run;
use walbraid_tests::session::Session;
use walbraid_tests::text::AssertText;

const TABLES: &str = "
CREATE TABLE account (tenant int PRIMARY KEY, balance int NOT NULL, email text UNIQUE);
CREATE TABLE note (tenant int, id int, body text, PRIMARY KEY (tenant, id));
INSERT INTO account SELECT i, 0, 'mail ' || i FROM generate_series(0, 8) i";

fn config(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .set("kafka", "partitions", 3)
        .text("lanes", "order", "dependency")
        .text("lanes", "key", "tenant")
        .set("consumer", "workers", 2)
        .set("consumer", "lock_timeout_ms", 0);
    config
}

/// Starts a pipeline whose producer has seen both tables, so that no barrier follows.
async fn start(bed: &Bed, config: &Config) -> Pipeline {
    let pipeline = bed.pipeline_with(config).await;
    let first = format!("{}; INSERT INTO note VALUES (8, 0, 'first')", credit(8));
    bed.run_on_publisher(&first).await;
    pipeline.catch_up().await;
    pipeline
}

fn credit(tenant: u32) -> String {
    format!("UPDATE account SET balance = balance + 1 WHERE tenant = {tenant}")
}

/// Blocks lane 0 with a row lock, until the returned session commits.
async fn block_lane_0(bed: &Bed) -> Session {
    let holder = bed.subscriber().await;
    holder
        .run("BEGIN; SELECT FROM account WHERE tenant = 0 FOR UPDATE")
        .await;
    bed.run_on_publisher(&credit(0)).await;
    holder
}

async fn waits_for_lane_0(subscriber: &Session, lane: u32, reason: &str) {
    let sql = format!(
        "SELECT count(*) = 1 FROM walbraid.lanes
         WHERE lane = {lane} AND reason LIKE '%waits for lane 0 %: {reason}'"
    );
    subscriber.await_true(&sql).await;
}

async fn finish(bed: &Bed, mut pipeline: Pipeline) {
    pipeline.finish_equal(bed).await;
}

#[tokio::test]
async fn a_blocked_lane_holds_up_only_its_dependents_and_explain_names_the_table() {
    let bed = Bed::bare_with(TABLES).await;
    let mut pipeline = start(&bed, &config(&bed)).await;
    let (publisher, subscriber) = bed.sessions().await;
    let holder = block_lane_0(&bed).await;
    publisher.run(&credit(3)).await;
    publisher
        .run(&format!("{}; {}", credit(1), credit(3)))
        .await;
    for id in 1..=8 {
        publisher
            .run(&format!("INSERT INTO note VALUES (2, {id})"))
            .await;
    }
    subscriber.await_true("SELECT count(*) = 9 FROM note").await;
    waits_for_lane_0(&subscriber, 1, "public.account (row)").await;
    subscriber
        .assert_value("SELECT sum(balance) FROM account", "1")
        .await;
    holder.run("COMMIT").await;
    subscriber
        .await_true("SELECT sum(balance) = 5 FROM account")
        .await;
    pipeline.terminate().await;
    bed.assert_equal().await;

    let report = pipeline.succeed(&["explain", "--json"]).await.json();
    assert_eq!(report["skew"]["ratio"], 2.25, "{report}");
    assert_eq!(report["skew"]["table"], "public.note", "{report}");
    let mut waits = report["lanes"][1]["cross_lane_waits"]
        .as_array()
        .unwrap()
        .iter();
    let wait = waits.find(|wait| wait["cause"] == "row").unwrap();
    assert_eq!(wait["table"], "public.account", "{report}");
    assert!(wait["waited_ms"].as_u64() > Some(0), "{report}");
    let text = pipeline.succeed(&["explain"]).await.stdout;
    text.assert_has(&[
        "lane 2 has 2.25 times the average, mostly from public.note",
        "public.account (row): 1 dependent transactions, 1 waits",
    ]);
}

mod long {
    use walbraid_tests::bank;
    use walbraid_tests::process::{Process, peak_resident_bytes};
    use walbraid_tests::trouble::LANE;
    use walbraid_tests::watch::Watch;

    use super::*;

    async fn start_with_committed_offsets(bed: &Bed) -> Pipeline {
        bed.both(TABLES).await;
        let mut config = config(bed);
        config.set("producer", "heartbeat_interval_ms", 100);
        let mut pipeline = start(bed, &config).await;
        // The consumer commits its offsets when it stops.
        pipeline.terminate().await;
        pipeline.start();
        pipeline
    }

    /// Kills the producer once everything is in the topic, and waits for its successor's history.
    async fn restart_producer(bed: &Bed, pipeline: &mut Pipeline) {
        let publisher = bed.publisher().await;
        let lsn = publisher.value("SELECT pg_current_wal_lsn()").await;
        bed.until_confirmed(&lsn).await;
        pipeline.restart_producer().await;
        pipeline
            .producer()
            .await_event("routing_keys_recovered")
            .await;
    }

    #[tokio::test]
    async fn a_backlog_that_is_too_large_to_recover_is_waited_for() {
        let bed = Bed::new().await.bare();
        let mut pipeline = start_with_committed_offsets(&bed).await;
        let (publisher, subscriber) = bed.sessions().await;
        let holder = block_lane_0(&bed).await;
        let backlog = "DO $$ BEGIN FOR n IN 0..99 LOOP
            INSERT INTO note SELECT 0, n * 40 + i, repeat('x', 20000) FROM generate_series(1, 40) i;
            COMMIT; END LOOP; END $$";
        publisher.run(backlog).await;
        restart_producer(&bed, &mut pipeline).await;
        publisher
            .run(&format!("{}; {}", credit(1), credit(0)))
            .await;
        waits_for_lane_0(&subscriber, 1, "public.account (forgotten)").await;
        let peak_bytes = peak_resident_bytes(pipeline.producer().pid()).unwrap();
        assert!(peak_bytes < 200_000_000, "{peak_bytes}");
        holder.run("COMMIT").await;
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn after_a_producer_restart_a_blocked_lane_still_holds_up_only_its_dependents() {
        let bed = Bed::new().await.bare();
        let mut pipeline = start_with_committed_offsets(&bed).await;
        let (publisher, subscriber) = bed.sessions().await;
        let holder = block_lane_0(&bed).await;
        publisher.run(&credit(3)).await;
        // More than a lane's newest records, so only the group's offsets lead to all of them.
        let backlog = "DO $$ BEGIN
            SET synchronous_commit = off;
            FOR id IN 1..1500 LOOP INSERT INTO note VALUES (0, id); COMMIT; END LOOP;
            RESET synchronous_commit; END $$";
        publisher.run(backlog).await;
        for round in 1..=2 {
            publisher.run(&credit(6)).await;
            restart_producer(&bed, &mut pipeline).await;
            for tenant in [1, 2] {
                let insert = format!("INSERT INTO note VALUES ({tenant}, {round})");
                publisher.run(&insert).await;
            }
            let applied = format!("SELECT count(*) = 2 FROM note WHERE id = {round}");
            subscriber.await_true(&applied).await;
        }
        publisher
            .run(&format!("{}; {}", credit(1), credit(3)))
            .await;
        publisher.run(&credit(2)).await;
        waits_for_lane_0(&subscriber, 1, "public.account (row)").await;
        let credited = "SELECT array_agg(tenant ORDER BY tenant) = '{2,8}' FROM account \
                        WHERE balance > 0";
        subscriber.await_true(credited).await;
        holder.run("COMMIT").await;
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn an_error_counts_only_after_all_lanes_and_dag_shows_edges_between_lanes() {
        let bed = Bed::bare_with(TABLES).await;
        let pipeline = start(&bed, &config(&bed)).await;
        let (publisher, subscriber) = bed.sessions().await;
        let path = pipeline.config.clone();
        let arguments = ["dag", "--transactions", "1", "--timeout", "60"];
        let dag = tokio::spawn(async move { run(&path, &arguments).await });
        subscriber
            .await_true("SELECT count(began_at) = 3 FROM walbraid.recordings")
            .await;
        let holder = bed.subscriber().await;
        holder
            .run("BEGIN; SELECT FROM account WHERE tenant = 0 FOR UPDATE")
            .await;
        // The released value is not in the WAL, so the producer sees no dependency.
        publisher
            .run("UPDATE account SET email = NULL WHERE tenant = 0")
            .await;
        publisher
            .run("UPDATE account SET email = 'mail 0' WHERE tenant = 1")
            .await;
        publisher
            .run(&format!("{}; {}", credit(2), credit(0)))
            .await;
        waits_for_lane_0(&subscriber, 1, "public.account (retry)").await;
        holder.run("COMMIT").await;
        let dag = dag.await.unwrap().expect(0).stdout;
        dag.assert_has(&["in lane 0, public.account (row)", "(23505)"]);
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn the_subscribers_own_indexes_and_triggers_wait_for_all_lanes_unless_declared_safe() {
        let bed = Bed::bare_with(TABLES).await;
        bed.both(
            "CREATE EXTENSION citext;
             CREATE TABLE audited (tenant int); CREATE TABLE safe (tenant int, mail citext UNIQUE)",
        )
        .await;
        let (publisher, subscriber) = bed.sessions().await;
        let own = "CREATE UNIQUE INDEX ON note (body);
            CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
            CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit();
            CREATE TRIGGER audit AFTER INSERT ON safe FOR EACH ROW EXECUTE FUNCTION audit();
            ALTER TABLE audited ENABLE ALWAYS TRIGGER audit;
            ALTER TABLE safe ENABLE ALWAYS TRIGGER audit";
        subscriber.run(own).await;
        let mut config = config(&bed);
        config
            .set("consumer", "workers", 1)
            .text("consumer", "parallel_safe", "public.safe");
        let pipeline = start(&bed, &config).await;
        let holder = block_lane_0(&bed).await;
        publisher.run("INSERT INTO safe VALUES (1, 'a')").await;
        publisher.run("INSERT INTO audited VALUES (1)").await;
        publisher
            .run("INSERT INTO note VALUES (2, 1, 'second')")
            .await;
        waits_for_lane_0(&subscriber, 1, "public.audited (subscriber_trigger)").await;
        waits_for_lane_0(&subscriber, 2, "public.note (subscriber_index)").await;
        assert_eq!(subscriber.value("SELECT tenant FROM safe").await, "1");
        holder.run("COMMIT").await;
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn a_large_transaction_releases_its_locks_while_it_waits_for_another_lane() {
        let bed = Bed::bare_with(TABLES).await;
        let pipeline = start(&bed, &config(&bed)).await;
        let (publisher, subscriber) = bed.sessions().await;
        let holder = block_lane_0(&bed).await;
        let large = |tenant| {
            format!(
                "INSERT INTO note SELECT {tenant}, i, repeat('x', 20000) \
                     FROM generate_series(1, 1000) i"
            )
        };
        publisher
            .run(&format!("{}; {}; {}", credit(1), large(1), credit(0)))
            .await;
        publisher.run(&large(2)).await;
        waits_for_lane_0(&subscriber, 1, "public.account (row)").await;
        subscriber
            .run("SELECT FROM account WHERE tenant = 1 FOR UPDATE NOWAIT")
            .await;
        subscriber
            .await_true("SELECT count(*) = 1001 FROM note")
            .await;
        holder.run("COMMIT").await;
        finish(&bed, pipeline).await;
    }

    /// In each of two lanes, the second transaction takes a lock that the other lane's first needs.
    #[tokio::test]
    async fn a_lock_cycle_through_two_lanes_is_broken() {
        let bed = Bed::bare_with(TABLES).await;
        let (publisher, subscriber) = bed.sessions().await;
        let trigger = "CREATE SEQUENCE locked;
            CREATE FUNCTION lock() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN
                WHILE NEW.id = 1 AND (SELECT last_value < 2 FROM public.locked) LOOP
                    PERFORM pg_sleep(0.01);
                END LOOP;
                PERFORM pg_advisory_xact_lock((NEW.tenant + NEW.id) % 2);
                PERFORM nextval('public.locked');
                RETURN NEW;
            END $$;
            CREATE TRIGGER lock BEFORE INSERT ON note
                FOR EACH ROW WHEN (NEW.id > 0) EXECUTE FUNCTION lock();
            ALTER TABLE note ENABLE ALWAYS TRIGGER lock";
        subscriber.run(trigger).await;
        let mut config = config(&bed);
        config
            .set("consumer", "group", 1)
            .text("consumer", "parallel_safe", "public.note");
        let pipeline = start(&bed, &config).await;
        for row in ["0, 1", "1, 1", "0, 2", "1, 2"] {
            publisher
                .run(&format!("INSERT INTO note VALUES ({row})"))
                .await;
        }
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn transfers_between_members_stay_consistent_through_restarts_and_lost_sessions() {
        let bed = Bed::bare_with(bank::SCHEMA).await;
        let mut config = config(&bed);
        config.text("lanes", "key", "id");
        let mut pipeline = bed.pipeline_with(&config).await;
        let mut second = Process::start(&pipeline.config, &["consume"]);
        second.expect(&[LANE]);
        pipeline.consumer().expect(&[LANE]);
        let subscriber = bed.subscriber().await;
        let shared = "SELECT count(DISTINCT member) = 2 AND bool_and(state = 'running') \
                      FROM walbraid.lanes";
        subscriber.await_true(shared).await;
        bank::open(&bed.publisher().await).await;
        let watch = Watch::start(&bed.subscriber_url, bank::INVARIANT).await;
        bank::load(&bed.publisher_url, 1, 1, 300).await;
        let terminate = "SELECT count(pg_terminate_backend(pid)) > 0 FROM pg_stat_activity
            WHERE datname = current_database() AND application_name LIKE 'walbraid % peers'";
        subscriber.await_true(terminate).await;
        bank::load(&bed.publisher_url, 2, 1, 300).await;
        pipeline.restart_producer().await;
        bank::load(&bed.publisher_url, 3, 1, 300).await;
        pipeline.catch_up().await;
        bank::load(&bed.publisher_url, 4, 1, 300).await;
        second.kill().await;
        finish(&bed, pipeline).await;
        watch.finish().await;
    }
}
