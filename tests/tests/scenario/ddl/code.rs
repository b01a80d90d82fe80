//! An application's code replicates with the defaults, keeps its meaning, and runs as its owner.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;

use super::commands::assert_has;
use super::{SUBSCRIBER_SHAPE, assert_same, migrate, reports};

const MISSING_RIGHT: i32 = 12;

/// `@` stands for the bed's name.
const APPLICATION: &str = "
    CREATE EXTENSION citext; CREATE TABLE orders (id int PRIMARY KEY, total int, mail citext)
    INSERT INTO orders VALUES (1, 100, 'ann'), (2, 900, 'Unknown')
    CREATE VIEW contacts AS SELECT id, nullif(mail, 'unknown') AS mail FROM orders
    CREATE MATERIALIZED VIEW z AS SELECT count(mail) FROM contacts
    CREATE MATERIALIZED VIEW a AS TABLE z
    CREATE TABLE events (id int, n int) PARTITION BY LIST (id)
    CREATE TABLE events_1 PARTITION OF events FOR VALUES IN (1)
    CREATE INDEX z_id ON events (id); CREATE INDEX a_id ON events (id DESC)";

/// Returns a session of the ordinary role that owns the publisher's database, after its script.
async fn install(bed: &Bed, script: &str) -> Session {
    let owner = "CREATE ROLE @_app; ALTER DATABASE @ OWNER TO @_app;
        REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT CREATE ON SCHEMA public TO @_app;
        SET ROLE @_app";
    let session = bed.publisher().await;
    session.run(&owner.replace('@', &bed.name)).await;
    migrate(&session, script).await;
    session
}

async fn assert_answers(bed: &Bed, relations: &[&str]) {
    let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
    for relation in relations {
        let select = format!("SELECT t::text FROM {relation} t ORDER BY 1");
        assert_eq!(
            subscriber.rows(&select).await,
            publisher.rows(&select).await,
            "{relation}"
        );
    }
}

/// The output of `status --strict`, which must fail.
async fn read_unhealthy(pipeline: &Pipeline) -> String {
    let status = pipeline.run(&["status", "--strict"]).await;
    assert_ne!(status.code, 0, "{}", status.stdout);
    status.stdout
}

async fn upgrade_application(bed: Bed) {
    let application = install(&bed, APPLICATION).await;
    let mut pipeline = bed.pipeline().await;
    assert_same(&bed, &pipeline).await;
    assert_answers(&bed, &["contacts", "a"]).await;
    let subscriber = bed.subscriber().await;
    let escapes = include_str!("code/escapes.sql").replace('@', &bed.name);
    subscriber.run(&escapes).await;

    let upgrade = include_str!("code/upgrade.sql").replace('@', &bed.name);
    migrate(&application, &upgrade).await;
    assert_same(&bed, &pipeline).await;
    assert_answers(&bed, &["people", "revenue", "totals", "closed.v"]).await;
    pipeline.run(&["status", "--strict"]).await.expect(0);
    assert_eq!(reports(&bed).await, "");
    let facts =
        "SELECT (SELECT count(*) FROM reports.known), (SELECT count(*) FROM reports.listed),
        reports.top(), (SELECT count(*) FROM reports.cached), to_regclass('reports.by_total'),
        (SELECT convalidated FROM pg_constraint WHERE conname = 'paid'),
        (SELECT is_called FROM reports.calls), (SELECT is_called FROM reports.escapes)";
    let facts = subscriber
        .value(&format!("SELECT f::text FROM ({facts}) f"))
        .await;
    assert_eq!(facts, "(4,6,900,5,reports.by_total,t,t,f)");
    pipeline.terminate().await;
}

#[tokio::test]
async fn an_untrusted_owners_code_replicates_and_no_code_leaves_its_role() {
    upgrade_application(Bed::new().await).await;
}

#[tokio::test]
async fn row_code_needs_trust_and_then_finds_the_applications_names() {
    let bed = Bed::new().await;
    let functions = "CREATE FUNCTION half(int) RETURNS int IMMUTABLE RETURN $1 / 2
        CREATE FUNCTION f(int) RETURNS int IMMUTABLE LANGUAGE plpgsql \
            AS 'BEGIN RETURN half($1); END'
        CREATE TABLE t (id int PRIMARY KEY CHECK (f(id) > 0), \
            g int GENERATED ALWAYS AS (f(id)) STORED)
        CREATE INDEX ON t (f(id)); INSERT INTO t VALUES (2), (4)";
    let application = install(&bed, functions).await;
    let (mut config, owner) = (bed.config(), format!("{}_app", bed.name));
    let refusal = bed.not_set_up(&config).run(&["setup"]).await;
    let remedies = [
        &format!("WALBRAID_DDL_TRUSTED_ROLES={owner}"),
        &format!("help replica`, with --owner {owner}"),
        "function public.half(integer)",
    ];
    assert_has(&refusal.stops(MISSING_RIGHT), &remedies);
    let is_unchanged = "SELECT NOT EXISTS (SELECT FROM pg_namespace WHERE nspname ~ '^walbraid')";
    assert!(
        application.holds(is_unchanged).await && bed.subscriber().await.holds(is_unchanged).await
    );

    config.set("ddl", "drift_interval_ms", 100);
    let distrusting = bed.write(&config, "distrusting");
    config.set("ddl", "trusted_roles", format!("[\"{owner}\"]"));
    let mut pipeline = bed.pipeline_with(&config).await;
    let script = "INSERT INTO t VALUES (6)
        ALTER TABLE t ADD CHECK (f(id) < 9); INSERT INTO t VALUES (8)";
    migrate(&application, script).await;
    assert_same(&bed, &pipeline).await;
    pipeline.run(&["status", "--strict"]).await.expect(0);

    pipeline.config = distrusting;
    pipeline.restart_consumer().await;
    let drift = event("schema_drift").with("runs while rows are applied");
    pipeline.consumer().expect_in_log(drift.clone());
    pipeline.consumer().wait_for_log(drift).await;
    assert_has(&read_unhealthy(&pipeline).await, &["ddl.trusted_roles"]);
    pipeline.consumer().expect_in_log(" ERROR ");
    let replace = "CREATE OR REPLACE FUNCTION half(int) RETURNS int IMMUTABLE RETURN 1";
    application.run(replace).await;
    let reason = pipeline.reason_of("stopped").await;
    assert_has(&reason, &["function public.half is not replicated"]);
    assert!(bed.subscriber().await.holds("SELECT half(8) = 4").await);
}

mod long {
    use walbraid_tests::stack::Stack;

    use super::*;

    #[tokio::test]
    async fn the_sandbox_holds_on_every_version() {
        for major in 14..=19 {
            upgrade_application(Bed::on(Stack::own(major, major).await).await).await;
        }
    }

    #[tokio::test]
    async fn the_first_row_code_of_a_running_stream_finds_its_names() {
        let bed = Bed::new().await;
        let mut pipeline = bed.pipeline().await;
        let script = "CREATE TABLE t (id int PRIMARY KEY)
            INSERT INTO t VALUES (2)
            CREATE FUNCTION half(int) RETURNS int RETURN $1 / 2
            CREATE FUNCTION f(int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN half($1); END'
            ALTER TABLE t ADD CHECK (f(id) > 0)
            INSERT INTO t VALUES (4)";
        migrate(&bed.publisher().await, script).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_superusers_objects_run_no_code_of_an_untrusted_owner() {
        let bed = Bed::new().await.without(&["consumer.on_error"]);
        let script = "CREATE FUNCTION f() RETURNS bool LANGUAGE sql AS 'SELECT true'";
        let application = install(&bed, script).await;
        let mut pipeline = bed.pipeline().await;
        let script = "CREATE TABLE t (id int PRIMARY KEY CONSTRAINT c CHECK (f()))
            CREATE MATERIALIZED VIEW m AS SELECT f()";
        migrate(&bed.publisher().await, script).await;
        pipeline.catch_up().await;
        let expected = [
            "constraint c ON public.t",
            "it would run function public.f()",
        ];
        assert_has(&read_unhealthy(&pipeline).await, &expected);

        // The subscriber's own function keeps its name, owner and body.
        let local = "CREATE FUNCTION nightly() RETURNS int RETURN 1";
        bed.subscriber().await.run(local).await;
        application.run(local).await;
        let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
        assert_has(&message, &["function public.nightly", "belongs to role"]);
    }

    /// After the schema, each paragraph has a line that an administrator runs on the subscriber,
    /// the application's migration, and the words that `status` then shows.
    #[tokio::test]
    async fn no_migration_of_an_untrusted_owner_runs_its_code_as_the_apply_role() {
        for row in include_str!("code/guards.sql").split("\n\n").skip(1) {
            let (local, rest) = row.split_once('\n').unwrap();
            let (migration, expected) = rest.rsplit_once("\n--").unwrap();
            let bed = Bed::new().await;
            let start = include_str!("code/guards.sql")
                .split("\n\n")
                .next()
                .unwrap();
            let application = install(&bed, &start.replace('@', &bed.name)).await;
            let mut pipeline = bed.pipeline().await;
            pipeline.catch_up().await;
            pipeline.consumer().expect_in_log(" ERROR ");
            let subscriber = bed.subscriber().await;
            subscriber.run(local).await;
            migrate(&application, migration).await;
            application.run("INSERT INTO t VALUES (2)").await;
            pipeline.run(&["wait", "--timeout=60"]).await;
            let status = pipeline.run(&["status"]).await.stdout;
            assert_has(&status, &[expected.trim()]);
            let is_unused = "SELECT NOT is_called FROM escapes";
            assert!(subscriber.holds(is_unused).await, "{row}");
        }
    }

    #[tokio::test]
    async fn a_slow_refresh_holds_up_no_row_and_a_failed_one_leaves_none() {
        let bed = Bed::new().await;
        let script = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)
            CREATE MATERIALIZED VIEW m AS SELECT id FROM t \
                WHERE pg_advisory_xact_lock(7)::text = ''";
        let application = install(&bed, script).await;
        let mut pipeline = bed.pipeline().await;
        pipeline.catch_up().await;
        let (blocker, subscriber) = (bed.subscriber().await, bed.subscriber().await);
        blocker.run("SELECT pg_advisory_lock(7)").await;
        let script = "INSERT INTO t VALUES (2); REFRESH MATERIALIZED VIEW m
            ALTER TABLE t ADD n int; CREATE TABLE arrived ()";
        migrate(&application, script).await;
        subscriber
            .await_true("SELECT to_regclass('arrived') IS NOT NULL")
            .await;
        let status = pipeline.run(&["status", "--strict", "--max-lag=1"]).await;
        assert_has(
            &status.stdout,
            &["materialized view public.m awaits its refresh"],
        );
        blocker.run("SELECT pg_advisory_unlock(7)").await;
        pipeline.catch_up().await;
        assert_answers(&bed, &["m"]).await;

        subscriber
            .run("CREATE UNIQUE INDEX local ON m ((1)) WHERE id > 1")
            .await;
        let script = "INSERT INTO t VALUES (3); REFRESH MATERIALIZED VIEW m";
        application.run(script).await;
        pipeline.catch_up().await;
        assert_has(&read_unhealthy(&pipeline).await, &["its refresh failed"]);
        assert!(subscriber.try_rows("TABLE m").await.is_err());
        subscriber.run("DROP INDEX local").await;
        application.run("REFRESH MATERIALIZED VIEW m").await;
        pipeline.catch_up().await;
        assert_answers(&bed, &["m"]).await;
        application
            .run("REFRESH MATERIALIZED VIEW m WITH NO DATA")
            .await;
        pipeline.catch_up().await;
        assert!(subscriber.try_rows("TABLE m").await.is_err());
        pipeline.run(&["status", "--strict"]).await.expect(0);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn other_operators_and_crossed_indexes_are_differences_that_apply_removes() {
        let bed = Bed::new().await;
        install(&bed, APPLICATION).await;
        let mut pipeline = bed.pipeline().await;
        pipeline.catch_up().await;
        pipeline.terminate().await;
        let damage = "SET search_path = pg_catalog; CREATE OR REPLACE VIEW public.contacts AS
                SELECT id, nullif(mail, 'unknown'::public.citext)::public.citext AS mail
                FROM public.orders;
            RESET search_path; DROP INDEX z_id, a_id;
            CREATE INDEX events_1_id_idx ON events_1 (id);
            CREATE INDEX events_1_id_idx1 ON events_1 (id DESC);
            CREATE INDEX a_id ON events (id DESC); CREATE INDEX z_id ON events (id)";
        bed.subscriber().await.run(damage).await;
        let differences = pipeline.run(&["schema", "diff"]).await.expect(7).stdout;
        assert_has(&differences, &["operators is", "attached to is"]);
        let apply = ["schema", "apply", "--yes", "--timeout=0"];
        pipeline.run(&apply).await.expect(0);
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        assert_answers(&bed, &["contacts", "a"]).await;
        pipeline.terminate().await;
    }
}
