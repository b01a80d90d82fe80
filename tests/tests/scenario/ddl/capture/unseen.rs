//! The capture is trusted only for what it recorded.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;

use crate::ddl::{migrate, replicating};

const MARKED: &str = "SELECT coalesce(string_agg(DISTINCT table_name, ' '), '')
                      FROM walbraid.out_of_sync";

/// Creates these tables on both sides, each with one row on the publisher.
async fn create_tables(bed: &Bed, names: &str) {
    let publisher = bed.publisher().await;
    for name in names.split(' ') {
        let create = format!("CREATE TABLE {name} (id int PRIMARY KEY, a int, b int)");
        bed.both(&create).await;
        let insert = format!("INSERT INTO {name} VALUES (1, 5, 6)");
        publisher.run(&insert).await;
    }
}

/// Sets up a stream whose tables are copied, and stops it. All later commands then lie between two
/// inventories.
async fn set_up_stopped(bed: &Bed) -> Pipeline {
    let mut config = replicating(bed);
    config.set("ddl", "drift_interval_ms", 0);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    pipeline.terminate().await;
    pipeline
}

/// Starts the stream, and asserts which tables it marks. One inventory sets all marks.
async fn assert_marked(bed: &Bed, pipeline: &mut Pipeline, expected: &str) {
    pipeline.start_producer();
    pipeline.start_consumer();
    let (marked, subscriber) = (event("table_out_of_sync"), bed.subscriber().await);
    pipeline.consumer().expect_in_log(marked.clone());
    pipeline.consumer().wait_for_log(marked.clone()).await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.value(MARKED).await, expected);
    let count = pipeline.consumer().count_in_log(marked);
    assert_eq!(count, expected.split(' ').count(), "a mark came and went");
}

#[tokio::test]
async fn only_the_tables_that_changed_unseen_are_marked() {
    let bed = Bed::new().await;
    create_tables(
        &bed,
        "rewritten hidden indexed retyped swapped readded unpruned",
    )
    .await;
    create_tables(&bed, "migrated compacted clustered truncated cascaded").await;
    bed.both("ALTER TABLE unpruned ADD CONSTRAINT small CHECK (a < 9)")
        .await;
    let mut pipeline = set_up_stopped(&bed).await;
    let unseen = "SET event_triggers = off
        ALTER TABLE rewritten ALTER a TYPE int USING a * 100
        ALTER TABLE indexed ALTER a TYPE int USING a * 100
        ALTER TABLE retyped ALTER a TYPE bigint USING a * 100
        ALTER TABLE swapped RENAME a TO c; ALTER TABLE swapped RENAME b TO a
        ALTER TABLE swapped RENAME c TO b
        ALTER TABLE readded DROP a
        ALTER TABLE unpruned DROP CONSTRAINT small
        BEGIN; ALTER TABLE hidden ALTER a TYPE int USING a * 100; RESET event_triggers";
    let captured = "ALTER TABLE hidden ALTER a SET NOT NULL; COMMIT
        CREATE INDEX CONCURRENTLY ON indexed (a)
        ALTER TABLE retyped ADD c int
        ALTER TABLE readded ADD a int
        ALTER TABLE unpruned ADD c int
        ALTER TABLE migrated ALTER a TYPE numeric; ALTER TABLE migrated ALTER a TYPE int
        ALTER TABLE compacted ADD c int DEFAULT 7; ALTER TABLE compacted ALTER c DROP DEFAULT
        VACUUM FULL compacted
        ALTER TABLE compacted RENAME a TO former
        ALTER TABLE clustered ALTER a SET NOT NULL
        CLUSTER clustered USING clustered_pkey
        ALTER TABLE clustered ALTER a SET DEFAULT 1
        TRUNCATE truncated; INSERT INTO truncated VALUES (2, 2, 2)
        ALTER TABLE truncated DROP a
        CREATE SEQUENCE s; ALTER TABLE cascaded ALTER a SET DEFAULT nextval('s')
        DROP SEQUENCE s CASCADE
        VACUUM FULL cascaded";
    migrate(&bed.publisher().await, &format!("{unseen}\n{captured}")).await;
    let expected = "hidden indexed readded retyped rewritten swapped";
    assert_marked(&bed, &mut pipeline, expected).await;
    let reported = "SELECT string_agg(object, ', ') FROM walbraid.ddl_reports
                    WHERE command = 'UNSEEN DDL'";
    let reported = bed.subscriber().await.value(reported).await;
    assert_eq!(reported, "table public.unpruned");
    pipeline.terminate().await;
}

mod long {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::soak;
    use walbraid_tests::stack::{Server, Stack};
    use walbraid_tests::wait::{PATIENCE, until};

    use super::*;
    use crate::ddl::assert_same;
    use crate::schema_diff::random::choose;

    /// The objects that the audit would report, and the tables whose trail has broken.
    const SUSPECTED: &str = "SELECT concat(
        ARRAY(SELECT unseen::regclass
              FROM walbraid_ddl.find_unseen(walbraid_ddl.list_known_tops())),
        ARRAY(SELECT tab::regclass FROM walbraid_ddl.read_trails() WHERE since <> 0))";

    const OTHER_COMMANDS: &str =
        "CREATE SCHEMA side; CREATE TABLE side.t (id int PRIMARY KEY, a text)
        CREATE TABLE tree (id int PRIMARY KEY) PARTITION BY LIST (id)
        CREATE TABLE side.leaf PARTITION OF tree FOR VALUES IN (1)
        CREATE PUBLICATION listed FOR TABLE tree, side.t
        ALTER SCHEMA side RENAME TO other
        ALTER TABLE tree RENAME TO trunk
        ALTER TABLE trunk DETACH PARTITION other.leaf CONCURRENTLY
        ALTER TABLE trunk ATTACH PARTITION other.leaf FOR VALUES IN (1)
        ALTER PUBLICATION listed DROP TABLE trunk
        CREATE INDEX CONCURRENTLY i ON other.t (a)
        REINDEX TABLE CONCURRENTLY other.t
        DROP INDEX CONCURRENTLY other.i
        GRANT SELECT (a) ON other.t TO PUBLIC
        VACUUM FULL other.t
        GRANT SELECT (id) ON trunk, other.leaf TO PUBLIC
        REVOKE ALL ON other.leaf FROM pg_monitor; TRUNCATE other.leaf
        CREATE DOMAIN other.d AS int; ALTER TABLE other.t ADD d other.d
        DROP DOMAIN other.d CASCADE
        DROP PUBLICATION listed
        DROP SCHEMA other CASCADE";

    #[tokio::test]
    async fn captured_commands_break_no_trail_and_leave_nothing_to_the_audit() {
        let seed = std::env::var("WALBRAID_SEED").map_or(1, |seed| seed.parse().unwrap());
        eprintln!("seed {seed}");
        for major in [14, 18] {
            let bed = Bed::on(Stack::own(major, 18).await).await.bare();
            bed.set_up(&replicating(&bed)).await;
            let (publisher, mut random) = (bed.publisher().await, StdRng::seed_from_u64(seed));
            let scripts = [OTHER_COMMANDS, include_str!("../migrations.sql")];
            for command in scripts.into_iter().flat_map(str::lines) {
                migrate(&publisher, command).await;
                assert_eq!(publisher.value(SUSPECTED).await, "{}{}", "{command}");
            }
            let templates = Vec::from_iter(include_str!("../commands.sql").lines());
            for _ in 0..soak::count(40, 300) {
                let template = templates[random.random_range(..templates.len())];
                let command = choose(template, &mut random);
                if publisher.try_rows(&command).await.is_err() {
                    publisher.run("ROLLBACK").await;
                }
                assert_eq!(publisher.value(SUSPECTED).await, "{}{}", "{command}");
            }
        }
    }

    #[tokio::test]
    async fn a_concurrent_repack_causes_no_mark_and_hides_no_rewrite() {
        let bed = Bed::on(Stack::own(19, 19).await).await;
        let names = "repacked migrated vacuumed rewritten unlogged";
        create_tables(&bed, names).await;
        for name in names.split(' ') {
            let toasted = format!("ALTER TABLE {name} ADD note text DEFAULT 'n'");
            bed.both(&toasted).await;
        }
        let mut pipeline = set_up_stopped(&bed).await;
        let script = "REPACK (CONCURRENTLY) repacked
            ALTER TABLE migrated ALTER a TYPE numeric; ALTER TABLE migrated ALTER a TYPE int
            REPACK (CONCURRENTLY) migrated
            ALTER TABLE migrated ADD c int; ALTER TABLE migrated DROP b
            ALTER TABLE vacuumed ALTER a TYPE numeric; ALTER TABLE vacuumed ALTER a TYPE int
            REPACK (CONCURRENTLY) vacuumed
            VACUUM FULL vacuumed
            SET event_triggers = off
            ALTER TABLE rewritten ALTER a TYPE int USING a * 100
            REPACK (CONCURRENTLY) rewritten
            ALTER TABLE unlogged SET UNLOGGED; UPDATE unlogged SET a = 7
            ALTER TABLE unlogged SET LOGGED";
        migrate(&bed.publisher().await, script).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        let marked = event("table_out_of_sync");
        pipeline.consumer().expect_in_log(marked.clone());
        pipeline.consumer().wait_for_log(marked.clone()).await;
        pipeline.catch_up().await;
        // An automatic copy may have cleared a mark by now.
        let was_marked = |name: &&str| {
            let line = marked.clone().with(&format!("table public.{name} "));
            pipeline.consumer().count_in_log(line) > 0
        };
        let found = Vec::from_iter(names.split(' ').filter(was_marked));
        assert_eq!(found, ["rewritten", "unlogged"]);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_command_that_waited_for_an_unseen_one_does_not_hide_it() {
        let bed = Bed::new().await;
        create_tables(&bed, "t").await;
        let mut pipeline = set_up_stopped(&bed).await;
        let (unseen, captured) = (bed.publisher().await, bed.publisher().await);
        let rewrite = "ALTER TABLE t ALTER a TYPE int USING a * 100";
        unseen
            .run(&format!("SET event_triggers = off; BEGIN; {rewrite}"))
            .await;
        tokio::join!(captured.run("ALTER TABLE t ADD c int"), async {
            wait_for_waiter(&bed).await;
            unseen.run("COMMIT").await;
        });
        assert_marked(&bed, &mut pipeline, "t").await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_mark_survives_the_drops_and_renames_that_came_before_it() {
        let bed = Bed::new().await;
        create_tables(&bed, "blue green").await;
        let mut pipeline = set_up_stopped(&bed).await;
        let script = "INSERT INTO blue VALUES (2); ALTER TABLE blue RENAME TO old
            ALTER TABLE green RENAME TO blue; DROP TABLE old
            SET event_triggers = off; ALTER TABLE blue ALTER a TYPE int USING a * 100";
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        migrate(&publisher, script).await;
        // The consumer then reads the inventory together with the schema changes.
        pipeline.start_producer();
        let lsn = publisher.value("SELECT pg_current_wal_lsn()").await;
        bed.until_confirmed(&lsn).await;
        pipeline.start_consumer();
        let marked = event("table_out_of_sync");
        pipeline.consumer().expect_in_log(marked.clone());
        pipeline.consumer().wait_for_log(marked).await;
        pipeline.catch_up().await;
        let altered = format!("{MARKED} WHERE cause = 'altered'");
        assert_eq!(subscriber.value(&altered).await, "blue");
        pipeline.terminate().await;
    }

    async fn wait_for_waiter(bed: &Bed) {
        let publisher = bed.publisher().await;
        let waits = "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND locktype = 'relation'";
        until("a command waits for the table", PATIENCE, async || {
            publisher.holds(waits).await.then_some(())
        })
        .await;
    }

    async fn crash(bed: &Bed) {
        bed.stack.kill(Server::Publisher).await;
        bed.stack.start(Server::Publisher).await;
    }

    #[tokio::test]
    async fn a_crash_does_not_hide_an_unseen_rewrite() {
        let bed = Bed::on(Stack::own(18, 18).await).await;
        create_tables(&bed, "unseen migrated").await;
        let mut pipeline = set_up_stopped(&bed).await;
        let rewrite = "SET event_triggers = off; ALTER TABLE unseen ALTER a TYPE int USING a * 100";
        bed.publisher().await.run(rewrite).await;
        crash(&bed).await;
        let script = "ALTER TABLE unseen ALTER a SET NOT NULL
            ALTER TABLE migrated ALTER a TYPE numeric; ALTER TABLE migrated ALTER a TYPE int";
        migrate(&bed.publisher().await, script).await;
        assert_marked(&bed, &mut pipeline, "unseen").await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_prepared_migration_that_outlives_a_crash_is_sent_once() {
        let bed = Bed::on(Stack::own(18, 18).await).await;
        create_tables(&bed, "t blue green undone").await;
        let mut pipeline = set_up_stopped(&bed).await;
        let prepared = "BEGIN; ALTER TABLE t RENAME a TO former; ALTER TABLE t RENAME b TO a
            ALTER TABLE blue RENAME TO old; ALTER TABLE green RENAME TO blue
            CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new VALUES (1)
            PREPARE TRANSACTION 'first'
            BEGIN; ALTER TABLE undone DROP a; PREPARE TRANSACTION 'second'";
        migrate(&bed.publisher().await, prepared).await;
        crash(&bed).await;
        let script = "CREATE TABLE rebuilds_the_shadow (id int PRIMARY KEY)
            COMMIT PREPARED 'first'
            ROLLBACK PREPARED 'second'
            ALTER TABLE t ADD later int; ALTER TABLE blue ADD later int
            ALTER TABLE new ADD later int; ALTER TABLE undone ADD later int";
        let publisher = bed.publisher().await;
        migrate(&publisher, script).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;

        let prepared = "BEGIN; ALTER TABLE t RENAME a TO b; PREPARE TRANSACTION 'last'";
        publisher.run(prepared).await;
        crash(&bed).await;
        let (publisher, waiting) = (bed.publisher().await, bed.publisher().await);
        publisher.run("CREATE SCHEMA rebuilds_the_shadow").await;
        // A command that has waited for it cannot be described alone, and becomes a loss.
        tokio::join!(waiting.run("CREATE INDEX ON t (id)"), async {
            wait_for_waiter(&bed).await;
            publisher.run("COMMIT PREPARED 'last'").await;
        });
        pipeline.start_producer();
        pipeline.start_consumer();
        let marked = event("table_out_of_sync");
        pipeline.consumer().expect_in_log(marked.clone());
        pipeline.consumer().wait_for_log(marked.with("40001")).await;
        pipeline.catch_up().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }
}
