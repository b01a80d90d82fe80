//! Drift from any cause shows in `status`, and nothing else does.

mod pieces;

use std::cell::Cell;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::wait::{PATIENCE, until};

use crate::ddl::commands::assert_has;
use crate::ddl::replicating;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, a int, b int)";

fn watching(bed: &Bed) -> Config {
    let mut config = replicating(bed);
    config.set("ddl", "drift_interval_ms", 100);
    config
}

/// Waits until `status` shows drift in exactly these objects, and returns its JSON.
pub(crate) async fn wait_for_drift(pipeline: &Pipeline, expected: &[&str]) -> Value {
    until(
        &format!("the drift is {expected:?}"),
        PATIENCE,
        async || {
            let status = pipeline.run(&["status", "--json"]).await.expect(0);
            let status: Value = status.stdout.parse().unwrap();
            let drift = status["drift"].as_array()?.iter();
            let mut objects = Vec::from_iter(drift.filter_map(|one| one["object"].as_str()));
            objects.sort_unstable();
            (objects == expected).then(|| status.clone())
        },
    )
    .await
}

async fn wait_for_metric(address: SocketAddr, expected: usize) {
    until("the metric counts the drift", PATIENCE, async || {
        let (mut socket, mut text) = (TcpStream::connect(address).ok()?, String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        socket.read_to_string(&mut text).ok()?;
        let name = "walbraid_consumer_schema_drift{stream=";
        let line = text.lines().find(|line| line.starts_with(name))?;
        line.ends_with(&format!(" {expected}")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn changes_by_hand_are_drift_until_they_are_repaired_or_accepted() {
    let bed = Bed::new().await.bare();
    let (role, subscriber) = (&bed.name, bed.subscriber().await);
    bed.both(&format!(
        "{TABLE}; ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (a > 0);
         CREATE TABLE u (id int PRIMARY KEY)"
    ))
    .await;
    let mut config = watching(&bed);
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    config.set("ddl", "accepted_drift", r#"["index public.local_*"]"#);
    let mut pipeline = bed.set_up(&config).await;
    pipeline.start_producer();
    let consume = ["consume", &format!("--set=metrics.listen={address}")];
    pipeline.consumer = Some(Process::start(&pipeline.config, &consume));
    pipeline.consumer().expect_in_log(event("schema_drift"));
    let reported = "CREATE RULE r AS ON DELETE TO u DO ALSO NOTIFY gone";
    bed.publisher().await.run(reported).await;
    pipeline.catch_up().await;
    let deliberate = format!(
        "CREATE UNIQUE INDEX local_a ON t (a); CREATE ROLE {role}; GRANT SELECT ON t, u TO {role}"
    );
    let by_hand = "ALTER TABLE t DISABLE ROW LEVEL SECURITY; ALTER POLICY p ON t USING (true);
        GRANT SELECT ON u TO PUBLIC; ALTER TABLE t DROP b";
    subscriber.run(&format!("{deliberate}; {by_hand}")).await;
    let objects = [
        "column public.t.b",
        "policy p ON public.t",
        "table public.t",
        "table public.u",
    ];
    let status = wait_for_drift(&pipeline, &objects).await;
    assert_eq!(status["health"], "unhealthy");
    let text = pipeline.run(&["status"]).await.expect(0).stdout;
    let expected = [
        "is not healthy: schema drift in 4 objects: table public.t differs in row security",
        "drift: table public.u grants more on the subscriber to PUBLIC",
        "ddl.accepted_drift",
    ];
    assert_has(&text, &expected);
    wait_for_metric(address, 4).await;

    let repair = "ALTER TABLE t ENABLE ROW LEVEL SECURITY; ALTER POLICY p ON t USING (a > 0);
        REVOKE SELECT ON u FROM PUBLIC; ALTER TABLE t ADD b int";
    subscriber.run(repair).await;
    assert_eq!(wait_for_drift(&pipeline, &[]).await["health"], "healthy");
    wait_for_metric(address, 0).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_comparison_that_waits_for_one_view_holds_no_table_of_another() {
    let bed = Bed::new().await.bare();
    bed.both(&format!(
        "{TABLE}; CREATE VIEW first AS SELECT a FROM t; CREATE VIEW second AS SELECT 1"
    ))
    .await;
    let pipeline = bed.not_set_up(&bed.config());
    let (holder, publisher) = (bed.publisher().await, bed.publisher().await);
    holder.run("BEGIN; LOCK second").await;
    let held = "SELECT (SELECT count(*) FROM pg_locks
                        WHERE pid = wanted.pid AND relation = 't'::regclass)
        FROM pg_locks wanted JOIN pg_database d ON d.oid = database
        WHERE datname = current_database() AND relation = 'second'::regclass AND waitstart < now()";
    let was_seen = Cell::new(false);
    // The command gives up after its lock timeout.
    let compare = async {
        while !was_seen.get() {
            pipeline.run(&["schema", "diff"]).await;
        }
    };
    let observe = async {
        let count = until("the comparison waits", PATIENCE, async || {
            publisher.rows(held).await.concat().pop().flatten()
        })
        .await;
        was_seen.set(true);
        holder.run("ROLLBACK").await;
        count
    };
    assert_eq!(tokio::join!(compare, observe).1, "0");
}

mod long {
    use walbraid_tests::process::run;

    use super::*;
    use crate::ddl::commands::as_role;
    use crate::ddl::migrate;

    #[tokio::test]
    async fn tuning_and_uncompared_objects_are_notes_and_a_report_explains_what_it_needs() {
        let bed = Bed::new().await.bare();
        let view = "CREATE MATERIALIZED VIEW m AS SELECT 1 AS one";
        bed.both(&format!("{TABLE}; CREATE INDEX t_a ON t (a); {view}"))
            .await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let mut config = watching(&bed);
        config.text("publisher", "publication", "listed");
        let listed = "CREATE PUBLICATION listed FOR TABLES IN SCHEMA public";
        publisher.run(listed).await;
        let mut pipeline = bed.set_up(&config).await;
        let script = "REFRESH MATERIALIZED VIEW m
            CREATE SCHEMA side; CREATE TABLE side.u (id int); CREATE VIEW v AS TABLE side.u
            CREATE TYPE shell
            CLUSTER t USING t_a";
        migrate(&publisher, script).await;
        let by_hand = "CREATE INDEX local ON t (b); DROP MATERIALIZED VIEW m";
        subscriber.run(by_hand).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.consumer().expect_in_log(event("schema_drift"));
        let is_audited = "SELECT count(*) = 0 FROM walbraid_ddl.find_unseen(ARRAY['t'::regclass])";
        until("the audit has seen CLUSTER", PATIENCE, async || {
            publisher.holds(is_audited).await.then_some(())
        })
        .await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        pipeline.catch_up().await;
        wait_for_drift(&pipeline, &["materialized view public.m"]).await;

        subscriber.run(view).await;
        let status = wait_for_drift(&pipeline, &[]).await;
        assert_eq!(status["health"], "healthy");
        assert_eq!(status["schema_notes"].as_array().unwrap().len(), 2);
        let mut reports = status["ddl_reports"].as_array().unwrap().iter();
        assert!(reports.all(|one| one["object"] != "table public.t"));
        let notes = [
            "2 notes on the schema",
            "note: index public.t_a differs in clustered",
            "note: type public.shell is not compared, and the subscriber lacks it",
        ];
        assert_has(&pipeline.run(&["status"]).await.expect(0).stdout, &notes);
        let checked = pipeline.run(&["check"]).await.expect(0).stdout;
        assert_has(&checked, &["not compared: type public.shell"]);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn check_warns_if_spellings_cannot_be_compared() {
        let bed = Bed::new().await.bare();
        let (name, subscriber) = (&bed.name, bed.subscriber().await);
        let pipeline = bed.not_set_up(&replicating(&bed));
        let restricted = format!(
            "CREATE ROLE {name} LOGIN PASSWORD 'secret';
             REVOKE TEMPORARY ON DATABASE {name} FROM PUBLIC"
        );
        subscriber.run(&restricted).await;
        let url = format!("subscriber.url={}", as_role(&bed.subscriber_url, name));
        let checked = pipeline.run(&["check", "--set", &url]).await.stdout;
        let grant = format!("GRANT TEMPORARY ON DATABASE {name} TO {name};");
        assert_has(&checked, &[&grant]);
    }

    #[tokio::test]
    async fn an_unseen_change_is_drift_and_one_in_flight_is_not() {
        let bed = Bed::new().await.bare();
        bed.both(TABLE).await;
        let mut pipeline = bed.pipeline_with(&watching(&bed)).await;
        pipeline.consumer().expect_in_log(event("schema_drift"));
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let script = "CREATE INDEX in_flight ON t (a)
            SET event_triggers = off; CREATE VIEW unseen AS SELECT 1";
        migrate(&publisher, script).await;
        let waits = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database()
            AND application_name = 'walbraid drift' AND backend_start < now() - interval '2 s'";
        until("the monitor waits for the stream", PATIENCE, async || {
            subscriber.holds(waits).await.then_some(())
        })
        .await;
        wait_for_drift(&pipeline, &[]).await;
        pipeline.start_producer();
        let found = event("schema_drift").with("view public.unseen is missing");
        pipeline.consumer().wait_for_log(found).await;
        wait_for_drift(&pipeline, &["view public.unseen"]).await;
        assert_eq!(pipeline.consumer().count_in_log("in_flight"), 0);
        pipeline.run(&["schema", "apply", "--yes"]).await.expect(0);
        assert_eq!(wait_for_drift(&pipeline, &[]).await["health"], "healthy");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn drift_shows_although_the_consumer_cannot_reach_the_publisher() {
        let bed = Bed::new().await.bare();
        let open = "CREATE TABLE u (id int PRIMARY KEY); GRANT SELECT ON u TO PUBLIC";
        bed.both(&format!("{TABLE}; {open}")).await;
        let mut pipeline = bed.set_up(&watching(&bed)).await;
        pipeline.start_producer();
        let mut config = watching(&bed);
        config.remove_section("publisher");
        let alone = bed.write(&config, "consumer");
        pipeline.consumer = Some(Process::start(&alone, &["consume"]));
        pipeline.catch_up().await;
        let unseen = "SET event_triggers = off; CREATE INDEX unseen ON t (a);
            REVOKE SELECT ON u FROM PUBLIC; ALTER TABLE u ENABLE ROW LEVEL SECURITY";
        bed.publisher().await.run(unseen).await;
        until("the audit reports the table", PATIENCE, async || {
            let text = run(&alone, &["status"]).await.expect(0).stdout;
            let line = "schema drift in 2 objects: table public.t changed on the publisher without";
            text.contains(line).then_some(())
        })
        .await;
        let subscriber = bed.subscriber().await;
        let is_closed = "SELECT relrowsecurity AND NOT has_table_privilege('public', oid, 'SELECT')
                         FROM pg_class WHERE oid = 'u'::regclass";
        assert!(subscriber.holds(is_closed).await);
        subscriber.run("ALTER TABLE u ADD a int").await;
        let objects = [
            "column public.u.a",
            "index public.unseen",
            "table public.t",
            "table public.u",
        ];
        wait_for_drift(&pipeline, &objects).await;
        pipeline
            .run(&["schema", "apply", "--yes", "--allow-drop"])
            .await
            .expect(0);
        assert_eq!(wait_for_drift(&pipeline, &[]).await["health"], "healthy");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn the_comparison_gives_way_to_a_migration() {
        let bed = Bed::new().await.bare();
        bed.both(&format!(
            "{TABLE}; CREATE VIEW first AS SELECT a FROM t; CREATE VIEW second AS SELECT 1;
             CREATE OR REPLACE VIEW first AS SELECT a FROM t, second"
        ))
        .await;
        let mut pipeline = bed.pipeline_with(&watching(&bed)).await;
        pipeline
            .consumer()
            .expect_in_log(event("schemas_not_compared"));
        pipeline.catch_up().await;
        let (holder, publisher) = (bed.publisher().await, bed.publisher().await);
        holder.run("BEGIN; LOCK second").await;
        // Every object's comparison depends on this schema.
        publisher.run("COMMENT ON SCHEMA public IS 'changed'").await;
        // The comparison prints the first view, and has just begun to wait for the second.
        let holds_table = "SELECT count(*) > 0 FROM pg_locks held JOIN pg_locks wanted USING (pid)
            WHERE held.relation = 't'::regclass AND wanted.relation = 'second'::regclass
                AND wanted.waitstart > clock_timestamp() - interval '500 ms'";
        until("the comparison holds the table", PATIENCE, async || {
            publisher.holds(holds_table).await.then_some(())
        })
        .await;
        publisher
            .run("SET lock_timeout = '1500ms'; ALTER TABLE t ADD c int")
            .await;
        holder.run("ROLLBACK").await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_repaired_unseen_change_ends_while_other_drift_remains() {
        let bed = Bed::new().await.bare();
        let stored = "CREATE TYPE pair AS (x int); CREATE TABLE u (id int PRIMARY KEY, p pair[])";
        bed.both(&format!("{TABLE}; {stored}")).await;
        let mut pipeline = bed.pipeline_with(&watching(&bed)).await;
        pipeline.consumer().expect_in_log(event("schema_drift"));
        pipeline.catch_up().await;
        let subscriber = bed.subscriber().await;
        subscriber.run("CREATE UNIQUE INDEX other ON u (p)").await;
        bed.both(
            "SET event_triggers = off; ALTER TABLE t ADD CHECK (a > 0);
             ALTER TYPE pair ADD ATTRIBUTE y int",
        )
        .await;
        wait_for_drift(&pipeline, &["index public.other", "type public.pair"]).await;
        pipeline.terminate().await;
    }
}
