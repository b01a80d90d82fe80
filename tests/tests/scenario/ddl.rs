//! `ddl.mode = "replicate"`: a migration of the publisher alone reaches the subscriber.

mod access;
pub(crate) mod capture;
mod cascade;
mod code;
pub(crate) mod commands;
mod copies;
mod index_builds;
mod lost_schemas;
mod mappings;
mod mentions;
mod pending;
mod publications;
pub(crate) mod random;
mod readers;
mod renames;
mod rows;
mod transactions;
mod trust;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::session::Session;

const SUBSCRIBER_SHAPE: i32 = 26;

pub(crate) fn replicating(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .text("ddl", "mode", "replicate")
        .text("snapshot", "mode", "initial");
    config
}

pub(crate) fn with_lanes(mut config: Config, order: &str) -> Config {
    config
        .set("kafka", "partitions", 4)
        .text("lanes", "order", order);
    config
}

/// Runs each line by itself.
pub(crate) async fn migrate(session: &Session, script: &str) {
    for line in script.lines().map(str::trim).filter(|one| !one.is_empty()) {
        session.run(line).await;
    }
}

/// The rows and the schemas are equal, and no table is marked.
pub(crate) async fn assert_same(bed: &Bed, pipeline: &Pipeline) {
    pipeline.catch_up().await;
    bed.assert_equal().await;
    pipeline.run(&["schema", "diff"]).await.expect(0);
    let marks = "SELECT table_name, cause FROM walbraid.out_of_sync";
    assert_eq!(
        bed.subscriber().await.rows(marks).await,
        Vec::<Vec<_>>::new()
    );
}

/// The tables that were copied for another reason than `setup`.
async fn copied_again(bed: &Bed) -> String {
    let select = "SELECT coalesce(string_agg(table_name, ' ' ORDER BY table_name), '')
                  FROM walbraid.table_sync WHERE reason <> 'initial'";
    bed.subscriber().await.value(select).await
}

async fn reports(bed: &Bed) -> String {
    let select = "SELECT coalesce(string_agg(command || ': ' || object, E'\\n' ORDER BY 1), '')
                  FROM walbraid.ddl_reports";
    bed.subscriber().await.value(select).await
}

const MIGRATIONS: &str = include_str!("ddl/migrations.sql");

#[tokio::test]
async fn migrations_arrive_and_only_an_irreproducible_rewrite_is_copied() {
    let bed = Bed::new().await.bare();
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    migrate(&bed.publisher().await, MIGRATIONS).await;
    assert_same(&bed, &pipeline).await;
    assert_eq!(copied_again(&bed).await, "computed volatile");
    assert_eq!(reports(&bed).await, "");
    pipeline.terminate().await;
}

#[tokio::test]
async fn an_inherited_check_becomes_not_valid_with_its_column_rewritten() {
    let bed = Bed::new().await.bare();
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    let script = r#"CREATE TABLE sales (id int PRIMARY KEY, cents int) PARTITION BY RANGE (id)
        ALTER TABLE sales ADD CONSTRAINT "It's paid" CHECK (cents > 0) NOT VALID
        COMMENT ON CONSTRAINT "It's paid" ON sales IS 'it''s kept'
        CREATE TABLE rest PARTITION OF sales DEFAULT PARTITION BY RANGE (id)
        CREATE TABLE leaf PARTITION OF rest DEFAULT
        INSERT INTO sales VALUES (1, 5)
        ALTER TABLE sales ALTER cents TYPE int USING cents * 100"#;
    migrate(&bed.publisher().await, script).await;
    assert_same(&bed, &pipeline).await;
    let checks = "SELECT conrelid::regclass::text, convalidated::text,
                         obj_description(oid, 'pg_constraint')
                  FROM pg_constraint WHERE conname LIKE '%paid' ORDER BY 1";
    let expected = bed.publisher().await.rows(checks).await;
    assert_eq!(bed.subscriber().await.rows(checks).await, expected);
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_kind_that_is_not_carried_is_reported() {
    let bed = Bed::new().await.bare();
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    let script = "CREATE TABLE t (id int PRIMARY KEY)
        CREATE RULE r AS ON DELETE TO t DO INSTEAD NOTHING
        GRANT EXECUTE ON FUNCTION pg_ls_waldir TO pg_read_all_stats";
    migrate(&bed.publisher().await, script).await;
    pipeline.catch_up().await;
    let expected = "CREATE RULE: rule r on public.t\nGRANT: function pg_catalog.pg_ls_waldir()";
    let found = reports(&bed).await;
    let mut lines = Vec::from_iter(found.lines());
    lines.sort_unstable();
    assert_eq!(lines.join("\n"), expected);

    // A report ends with its object, whatever words and dots the names have.
    let script = r#"CREATE TABLE "a.b" (id int PRIMARY KEY); GRANT SELECT ON "a.b" TO pg_monitor
        CREATE RULE "x on y" AS ON DELETE TO "a.b" DO INSTEAD NOTHING
        ALTER TABLE "a.b" DISABLE RULE "x on y"
        DROP TABLE "a.b", t"#;
    migrate(&bed.publisher().await, script).await;
    pipeline.catch_up().await;
    assert_eq!(
        reports(&bed).await,
        "GRANT: function pg_catalog.pg_ls_waldir()"
    );
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::{PATIENCE, until};

    use super::*;

    #[tokio::test]
    async fn migrations_arrive_through_lanes_in_both_orders() {
        for order in ["total", "dependency"] {
            let bed = Bed::new().await.bare();
            let mut pipeline = bed
                .pipeline_with(&with_lanes(replicating(&bed), order))
                .await;
            migrate(&bed.publisher().await, MIGRATIONS).await;
            assert_same(&bed, &pipeline).await;
            assert_eq!(copied_again(&bed).await, "computed volatile");
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn a_failed_statement_stops_until_someone_has_made_the_change() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY, a int)").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        let subscriber = bed.subscriber().await;
        let policy = "CREATE TABLE mine (); CREATE POLICY p ON mine USING (1 IN (SELECT a FROM t))";
        subscriber.run(policy).await;
        let migration =
            "INSERT INTO t VALUES (1, 1); ALTER TABLE t ADD b int; ALTER TABLE t DROP a";
        bed.publisher().await.run(migration).await;
        let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
        let statement = r#"ALTER TABLE "public"."t" DROP COLUMN IF EXISTS "a""#;
        assert!(message.contains(statement), "{message}");
        let dependent = r#""mine" depends on column"#;
        assert!(message.contains(dependent), "{message}");
        assert_eq!(subscriber.value("SELECT count(*) FROM t").await, "0");
        subscriber.run("DROP TABLE mine").await;
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_extension_arrives_and_the_capture_publishes_no_table() {
        let bed = Bed::new().await.bare();
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let publisher = bed.publisher().await;
        let script = "CREATE EXTENSION citext
            CREATE TABLE t (name citext PRIMARY KEY)
            INSERT INTO t VALUES ('A')";
        migrate(&publisher, script).await;
        assert_same(&bed, &pipeline).await;
        let published = "SELECT string_agg(tablename, ' ') FROM pg_publication_tables";
        assert_eq!(publisher.value(published).await, "t");

        // A row that directly follows a command without effect is not one of that command.
        let subscriber = bed.subscriber().await;
        let last_applied = "SELECT commit_lsn::text FROM walbraid.ddl_state";
        let before = subscriber.value(last_applied).await;
        let temporary = "BEGIN; CREATE TEMPORARY TABLE draft ON COMMIT DROP AS SELECT 'B' AS name;
            INSERT INTO t SELECT name FROM draft; COMMIT";
        publisher.run(temporary).await;
        pipeline.catch_up().await;
        assert_eq!(subscriber.value(last_applied).await, before);
        let existing = "BEGIN; CREATE EXTENSION IF NOT EXISTS citext;
            SAVEPOINT s; INSERT INTO t VALUES ('C'); COMMIT";
        publisher.run(existing).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_command_while_the_capture_is_disabled_is_reported_and_marked() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline
            .consumer()
            .expect_in_log(event("table_out_of_sync"));
        pipeline.catch_up().await;
        let script = "ALTER EVENT TRIGGER walbraid_ddl_drop DISABLE
            DROP TABLE t
            ALTER EVENT TRIGGER walbraid_ddl_drop ENABLE ALWAYS
            CREATE TABLE u (id int PRIMARY KEY)";
        migrate(&bed.publisher().await, script).await;
        pipeline
            .consumer()
            .wait_for_log(event("table_out_of_sync").with("table public.t "))
            .await;
        pipeline
            .consumer()
            .wait_for_log("the capture was disabled")
            .await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn the_capture_survives_a_crash_of_the_publisher() {
        use walbraid_tests::stack::Server;
        let bed = Bed::on(Stack::own(18, 18).await).await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY, a int); CREATE INDEX i ON t (a)")
            .await;
        let mut pipeline = bed.set_up(&replicating(&bed)).await;
        bed.stack.kill(Server::Publisher).await;
        bed.stack.start(Server::Publisher).await;
        let script = "DROP INDEX CONCURRENTLY i
            ALTER TABLE t RENAME a TO b
            INSERT INTO t VALUES (1, 2)";
        migrate(&bed.publisher().await, script).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_command_with_an_outdated_snapshot_succeeds_and_its_loss_is_marked() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY, a int)").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let (early, other) = (bed.publisher().await, bed.publisher().await);
        early
            .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            .await;
        other.run("ALTER TABLE t ADD b int").await;
        pipeline.catch_up().await;
        let marked = event("table_out_of_sync");
        pipeline.consumer().expect_in_log(marked.clone());
        early
            .run("ALTER TABLE t ALTER b SET DEFAULT 1; COMMIT")
            .await;
        pipeline.consumer().wait_for_log(marked.with("40001")).await;
        let is_repaired = "SELECT NOT EXISTS (TABLE walbraid.out_of_sync)";
        until("the table is copied again", PATIENCE, async || {
            let subscriber = bed.subscriber().await;
            subscriber.holds(is_repaired).await.then_some(())
        })
        .await;
        pipeline.catch_up().await;
        assert_eq!(reports(&bed).await, "ALTER TABLE: unknown objects");
        pipeline.run(&["schema", "diff"]).await.expect(7);
        let apply = ["schema", "apply", "--yes", "--forget-reports"];
        pipeline.run(&apply).await.expect(0);
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }
}
