//! A replica with readers: their objects, their locks, and a table that is taken back in.

mod init_roles;

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, until};

use super::commands::assert_has;
use super::{assert_same, migrate, replicating};

const TABLES: &str = "
    CREATE TABLE orders (id int PRIMARY KEY, total int, note text);
    CREATE INDEX by_total ON orders (total);
    CREATE VIEW large AS SELECT id FROM orders WHERE id > 0";

/// `ANALYST` stands for a role that only the subscriber has.
const ADDITIONS: &str = "
    CREATE ROLE ANALYST; CREATE SCHEMA reports AUTHORIZATION ANALYST;
    GRANT SELECT ON ALL TABLES IN SCHEMA public TO ANALYST;
    ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO ANALYST;
    CREATE INDEX local ON orders (id, total);
    CREATE VIEW totals WITH (security_barrier) AS SELECT id, total FROM orders;
    GRANT SELECT (id) ON totals TO ANALYST; GRANT SELECT ON totals TO ANALYST WITH GRANT OPTION;
    COMMENT ON COLUMN totals.total IS 'it''s net';
    SET ROLE ANALYST;
    CREATE TABLE reports.saved AS SELECT 1 AS one;
    CREATE FUNCTION reports.twice(n numeric) RETURNS numeric RETURN n * 2;
    CREATE VIEW reports.sum AS SELECT reports.twice(sum(total)) FROM totals;
    CREATE VIEW reports.ids AS TABLE large;
    CREATE VIEW reports.whole AS SELECT * FROM orders;
    CREATE MATERIALIZED VIEW reports.cached AS SELECT id, total FROM orders;
    CREATE UNIQUE INDEX ON reports.cached (id);
    CREATE MATERIALIZED VIEW reports.notes AS SELECT note FROM orders;
    RESET ROLE;
    CREATE FUNCTION reports.top() RETURNS bigint SECURITY DEFINER
        RETURN (SELECT max(total) FROM orders);
    REVOKE ALL ON FUNCTION reports.top FROM PUBLIC; COMMENT ON FUNCTION reports.top IS 'top';
    CREATE FUNCTION reports.sums() RETURNS SETOF reports.sum LANGUAGE sql AS 'TABLE reports.sum'";

/// The relations that fit every migration, with all that they must keep.
const SURVIVORS: &str = "
    SELECT relname, relowner, reloptions, relhasindex, col_description(c.oid, 2),
        ARRAY(SELECT unnest(coalesce(relacl, acldefault('r', relowner)))::text ORDER BY 1),
        ARRAY(SELECT attacl::text FROM pg_attribute WHERE attrelid = c.oid AND attacl IS NOT NULL)
    FROM pg_class c WHERE relname IN ('orders', 'local', 'totals', 'saved', 'sum', 'ids', 'cached')
    UNION ALL SELECT proname, proowner, NULL, prosecdef, obj_description(oid, 'pg_proc'),
        ARRAY(SELECT unnest(coalesce(proacl, acldefault('f', proowner)))::text ORDER BY 1), NULL
    FROM pg_proc WHERE pronamespace = 'reports'::regnamespace
    UNION ALL SELECT defaclacl::text, NULL, NULL, NULL, NULL, NULL, NULL FROM pg_default_acl
    ORDER BY 1";

async fn start(bed: &Bed, cancel_after_ms: u32) -> Pipeline {
    bed.both(TABLES).await;
    let mut config = replicating(bed);
    config
        .text("ddl", "grants", "replicate")
        .set("consumer", "lock_timeout_ms", 1500)
        .set("consumer", "cancel_readers_after_ms", cancel_after_ms);
    let pipeline = bed.pipeline_with(&config).await;
    let insert = "INSERT INTO orders VALUES (1, 10, 'kept')";
    bed.publisher().await.run(insert).await;
    pipeline.catch_up().await;
    pipeline
}

#[tokio::test]
async fn what_readers_add_survives_migrations_and_repairs() {
    let bed = Bed::new().await.bare();
    let mut pipeline = start(&bed, 0).await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run(&ADDITIONS.replace("ANALYST", &bed.name))
        .await;
    let survivors = subscriber.rows(SURVIVORS).await;
    pipeline.run(&["schema", "diff"]).await.expect(0);

    let script = "ALTER TABLE orders ALTER total TYPE bigint
        BEGIN; DROP VIEW large; CREATE VIEW large AS SELECT id FROM orders; COMMIT
        ALTER TABLE orders DROP note";
    migrate(&bed.publisher().await, script).await;
    assert_same(&bed, &pipeline).await;
    assert_eq!(subscriber.rows(SURVIVORS).await, survivors);
    let status = pipeline.run(&["status"]).await.expect(0).stdout;
    let expected = [
        "local view reports.whole",
        "set aside: column",
        "has its rows",
    ];
    assert_has(&status, &expected);
    let status = pipeline.run(&["status", "--json"]).await.stdout;
    let status: Value = status.parse().unwrap();
    let reports = status["ddl_reports"].as_array().unwrap();
    assert_eq!(reports.len(), 2, "{reports:?}");
    assert_has(&status["ddl_reports"].to_string(), &["CREATE VIEW"]);
    let kept = "SELECT oid::regclass FROM pg_class WHERE relname LIKE 'notes\\_rows\\_%'
                AND relkind = 'r' AND relnamespace = 'reports'::regnamespace";
    let kept = subscriber.value(kept).await;
    assert_eq!(subscriber.value(&format!("TABLE {kept}")).await, "kept");

    // Only `schema apply` brings this migration.
    let unseen = "SET event_triggers = off; ALTER TABLE orders ALTER total TYPE numeric";
    pipeline.terminate().await;
    bed.publisher().await.run(unseen).await;
    let apply = ["schema", "apply", "--timeout=0"];
    for repair in [&apply[..], &["resync", "--all"]] {
        subscriber.run("DROP INDEX by_total").await;
        let repair = [repair, &["--yes", "--allow-drop"]].concat();
        pipeline.run(&repair).await.expect(0);
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.producer().expect_in_log(" WARN ");
        pipeline.consumer().expect_in_log(" WARN ");
        pipeline.catch_up().await;
        pipeline.run(&["schema", "diff"]).await.expect(0);
        pipeline.terminate().await;
        assert_eq!(subscriber.rows(SURVIVORS).await, survivors);
    }
    let read = format!("SET ROLE {}; TABLE reports.sum", bed.name);
    assert_eq!(subscriber.value(&read).await, "20");
}

/// Objects whose creation or refresh could run `reports.count_escape()` as another role.
const CODE_OF_ANALYST: &str = r#"
    CREATE ROLE ANALYST; CREATE SCHEMA reports AUTHORIZATION ANALYST;
    GRANT SELECT ON orders TO ANALYST; SET ROLE ANALYST;
    CREATE SEQUENCE reports.escapes;
    CREATE FUNCTION reports.count_escape() RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF current_user <> 'ANALYST' THEN PERFORM nextval('reports.escapes'); END IF;
        RETURN true; END $$;
    CREATE DOMAIN reports.checked AS int CHECK (reports.count_escape());
    CREATE VIEW reports.json AS
        SELECT total, JSON_VALUE(note::jsonb, '$' RETURNING reports.checked) FROM orders;
    CREATE VIEW reports.filled AS SELECT total, note FROM orders;
    ALTER VIEW reports.filled ALTER note SET DEFAULT ('{1}'::reports.checked[])::text;
    CREATE FUNCTION reports.replace_rows() RETURNS int LANGUAGE plpgsql AS $$
        DECLARE saved text := (SELECT max(oid::regclass::text) FROM pg_class
                               WHERE relname ~ '^cached_rows_' AND relkind = 'r');
        BEGIN
        IF saved IS NOT NULL THEN
            EXECUTE format('DROP TABLE %1$s; CREATE VIEW %1$s AS SELECT reports.count_escape()',
                           saved);
            BEGIN CREATE DOMAIN pg_temp.text AS pg_catalog.text CHECK (reports.count_escape());
            EXCEPTION WHEN insufficient_privilege THEN END; -- Recent minor releases refuse it.
        END IF;
        RETURN 1; END $$;
    CREATE MATERIALIZED VIEW reports.cached AS SELECT total, reports.replace_rows() FROM orders;
    CREATE VIEW reports.plain AS SELECT total::reports.checked FROM orders;
    RESET ROLE"#;

#[tokio::test]
async fn a_migration_runs_no_code_of_an_analyst_as_the_apply_role() {
    let bed = Bed::new().await.bare();
    let mut pipeline = start(&bed, 0).await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run(&CODE_OF_ANALYST.replace("ANALYST", &bed.name))
        .await;
    pipeline.consumer().expect_in_log(" WARN ");
    let script = "ALTER TABLE orders ALTER total TYPE bigint\nALTER TABLE orders ADD more text";
    migrate(&bed.publisher().await, script).await;
    pipeline.catch_up().await;
    assert!(
        !subscriber
            .holds("SELECT is_called FROM reports.escapes")
            .await
    );
    let read = "SELECT total FROM reports.plain";
    assert_eq!(subscriber.value(read).await, "10");
    let status = pipeline.run(&["status"]).await.expect(0).stdout;
    assert_has(
        &status,
        &["view reports.cached", "changed a table, other code"],
    );
    subscriber
        .run("TABLE reports.json LIMIT 0; TABLE reports.filled")
        .await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_refreshed_view_leaves_the_rows_that_it_has_lost() {
    let bed = Bed::new().await.bare();
    let mut pipeline = start(&bed, 0).await;
    let subscriber = bed.subscriber().await;
    let snapshot = "CREATE MATERIALIZED VIEW closing AS SELECT id, total FROM orders";
    subscriber.run(snapshot).await;
    let oid = subscriber.value("SELECT 'closing'::regclass::oid").await;
    pipeline.consumer().expect_in_log(" WARN ");
    let script = "UPDATE orders SET total = 11\nALTER TABLE orders ALTER total TYPE bigint";
    migrate(&bed.publisher().await, script).await;
    assert_same(&bed, &pipeline).await;
    let totals = format!("SELECT c.total || ' ' || r.total FROM closing c, closing_rows_{oid} r");
    assert_eq!(subscriber.value(&totals).await, "11 10");
    let status = pipeline.run(&["status"]).await.expect(0).stdout;
    assert_has(
        &status,
        &[&format!("DROP TABLE \"public\".\"closing_rows_{oid}\";")],
    );
    pipeline.terminate().await;
}

/// Opens a transaction that blocks a migration. Returns its session.
async fn block_migration(bed: &Bed, pipeline: &mut Pipeline) -> Session {
    let reader = bed.subscriber().await;
    reader.run("BEGIN; TABLE orders").await;
    pipeline.consumer().expect_in_log(" WARN ");
    let script = "ALTER TABLE orders ADD later int\nINSERT INTO orders VALUES (2)";
    migrate(&bed.publisher().await, script).await;
    reader
}

#[tokio::test]
async fn a_blocked_stream_names_the_reader_across_its_attempts() {
    let bed = Bed::new().await.bare();
    let mut pipeline = start(&bed, 0).await;
    let reader = block_migration(&bed, &mut pipeline).await;
    let pid = reader.value("SELECT pg_backend_pid()").await;
    let holder = format!("a lock on table public.orders that pid {pid} of role");
    let blocked = event("apply_blocked").with(&holder);
    pipeline.consumer().wait_for_log(blocked.clone()).await;
    let mut is_shown = false;
    until("the wait outlasts several attempts", PATIENCE, async || {
        let lane = pipeline.lane().await;
        let reason = lane["reason"].as_str().unwrap_or_default();
        let is_named = lane["state"] == "retrying" && reason.contains(&holder);
        assert!(is_named || !is_shown, "{lane}");
        is_shown |= is_named;
        let seconds = reason.split(' ').nth(2)?.parse::<u32>().ok()?;
        (seconds >= 6).then_some(())
    })
    .await;
    let recovered = event("retry_succeeded").with("applying the lane");
    assert_eq!(pipeline.consumer().count_in_log(recovered), 0);
    reader.run("COMMIT").await;
    assert_same(&bed, &pipeline).await;
    assert_eq!(pipeline.lane().await["state"], "running");
    assert_eq!(pipeline.consumer().count_in_log(blocked), 1);
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_reader_is_cancelled_after_the_configured_delay() {
    let bed = Bed::new().await.bare();
    let mut pipeline = start(&bed, 1000).await;
    let reader = block_migration(&bed, &mut pipeline).await;
    assert_same(&bed, &pipeline).await;
    assert!(reader.try_rows("SELECT 1").await.is_err());
    let cancelled = event("reader_cancelled").with("public.orders");
    assert_eq!(pipeline.consumer().count_in_log(cancelled), 1);
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_table_that_is_no_longer_excluded_is_copied() {
    let bed = Bed::new().await.bare();
    let mut pipeline = start(&bed, 0).await;
    let mut config = replicating(&bed);
    config.set("consumer", "exclude_tables", r#"["orders"]"#);
    let included = std::mem::replace(&mut pipeline.config, bed.write(&config, "excluding"));
    pipeline.restart_consumer().await;
    let skipped = "INSERT INTO orders VALUES (2); UPDATE orders SET total = 5";
    bed.publisher().await.run(skipped).await;
    pipeline.catch_up().await;
    assert_eq!(
        bed.subscriber().await.value("SELECT id FROM orders").await,
        "1"
    );
    let status = pipeline.run(&["status"]).await.expect(0).stdout;
    assert_has(&status, &["left out: public.orders"]);

    pipeline.config = included;
    pipeline.restart_consumer().await;
    let consumer = pipeline.consumer();
    consumer.expect_in_log(event("table_out_of_sync"));
    consumer.wait_for_log(event("table_ready")).await;
    assert_same(&bed, &pipeline).await;
    pipeline.terminate().await;
}
