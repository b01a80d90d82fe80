//! Migrations of tables that await a copy, or whose rows a migration makes differ.

use walbraid_tests::bed::Bed;

use crate::ddl::{assert_same, migrate, replicating};
use crate::table_sync::own_rows::{VIA_ROOT, follow};

#[tokio::test]
async fn a_new_serial_key_names_the_same_rows_in_another_physical_order() {
    let bed = Bed::new().await.bare();
    let schema = "CREATE TABLE visits (page int); ALTER TABLE visits REPLICA IDENTITY FULL;
        INSERT INTO visits SELECT generate_series(1, 9)";
    let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, schema).await;
    let reorder = "UPDATE visits SET page = page WHERE page = 1";
    bed.run_on_subscriber(reorder).await;
    let script = "ALTER TABLE visits ADD id bigserial PRIMARY KEY, REPLICA IDENTITY DEFAULT
        DELETE FROM visits WHERE page = 5";
    migrate(&bed.publisher().await, script).await;
    assert_same(&bed, &pipeline).await;
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::bed::Pipeline;
    use walbraid_tests::log::event;

    use super::*;
    use crate::ddl::commands::assert_has;
    use crate::table_sync::own_rows::{ARCHIVE, TABLES, list_marked, list_values, migrate_both};

    const TASKS: &str = "CREATE TYPE state AS ENUM ('open', 'done');
        CREATE TABLE tasks (id int, day int, state state DEFAULT 'open', owner text DEFAULT '7',
            PRIMARY KEY (id, day)) PARTITION BY LIST (day);
        CREATE TABLE early PARTITION OF tasks FOR VALUES IN (0);
        CREATE TABLE late PARTITION OF tasks FOR VALUES IN (1);
        INSERT INTO tasks SELECT g, g % 2, 'open', nullif(g % 3, 0) FROM generate_series(1, 6) g";

    /// All of the script reaches the consumer before a copy's snapshot does.
    async fn migrate_at_once(bed: &Bed, pipeline: &mut Pipeline, script: &str) {
        pipeline.terminate_producer().await;
        migrate(&bed.publisher().await, script).await;
        pipeline.start_producer();
        pipeline.catch_up().await;
    }

    #[tokio::test]
    async fn constraints_follow_their_backfill_while_a_table_awaits_its_copy() {
        for cause in [
            "ALTER TYPE state RENAME VALUE 'open' TO 'draft'; ALTER TYPE state ADD VALUE 'open'",
            "TRUNCATE early",
        ] {
            let bed = Bed::new().await.bare();
            let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TASKS).await;
            let script = format!(
                "{cause}
                 UPDATE tasks SET owner = id; ALTER TABLE tasks ALTER owner SET NOT NULL
                 ALTER TABLE tasks ADD CHECK (owner = id::text)
                 ALTER TABLE tasks RENAME owner TO keeper
                 ALTER TABLE tasks ADD UNIQUE (keeper, day)"
            );
            migrate_at_once(&bed, &mut pipeline, &script).await;
            assert_same(&bed, &pipeline).await;
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn a_local_row_that_violates_a_new_constraint_does_not_stop_the_stream() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TABLES).await;
        let subscriber = bed.subscriber().await;
        subscriber.run("INSERT INTO keyed VALUES (9, -9)").await;
        let failed = event("deferred_ddl_failed");
        pipeline.consumer().expect_in_log(failed.clone());
        let script = "ALTER TABLE keyed ADD CHECK (n > 0)\nINSERT INTO keyed VALUES (5, 5)";
        migrate(&bed.publisher().await, script).await;
        pipeline.consumer().wait_for_log(failed).await;
        assert_eq!(list_values(&bed, "n", "keyed").await, "-9 1 2 3 4 5");
        subscriber.run("DELETE FROM keyed WHERE id = 9").await;
        pipeline.restart_consumer().await;
        let is_checked = "SELECT NOT EXISTS (TABLE walbraid.deferred_ddl)";
        subscriber.await_true(is_checked).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_constraint_that_has_failed_is_checked_again_after_a_copy() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TABLES).await;
        let local = "INSERT INTO keyed VALUES (9, -9)";
        bed.run_on_subscriber(local).await;
        let failed = event("deferred_ddl_failed");
        pipeline.consumer().expect_in_log(failed.clone());
        migrate(
            &bed.publisher().await,
            "ALTER TABLE keyed ADD CHECK (n > 0)",
        )
        .await;
        pipeline.consumer().wait_for_log(failed).await;
        pipeline.succeed(&["resync", "keyed", "--yes"]).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn equal_numbers_of_rows_do_not_let_a_migration_remove_a_local_row() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TABLES).await;
        let local = "INSERT INTO keyed VALUES (9, 99); DELETE FROM keyed WHERE id = 4";
        bed.run_on_subscriber(local).await;
        let rewrite = "ALTER TABLE keyed ALTER n TYPE uuid USING gen_random_uuid()";
        bed.run_on_publisher(rewrite).await;
        assert_has(&pipeline.consumer().stops(26).await, &["walbraid resync"]);
        assert_eq!(list_values(&bed, "n", "keyed").await, "1 2 3 99");
    }

    #[tokio::test]
    async fn an_archive_keeps_rows_that_come_and_go_between_migrations() {
        let bed = Bed::new().await.bare();
        let options = format!("{ARCHIVE}, publish_generated_columns = stored");
        let mut pipeline = follow(&bed, &replicating(&bed), &options, TABLES).await;
        let publisher = bed.publisher().await;
        publisher.run("CREATE TYPE state AS ENUM ('open')").await;
        let script = "DELETE FROM @ WHERE id = 1
            ALTER TABLE @ ADD state state, ADD twice int GENERATED ALWAYS AS (2 * id) STORED
            ALTER TABLE @ ADD token float8 DEFAULT random()
            INSERT INTO @ (id, n, state) VALUES (5, 5, 'open'); UPDATE @ SET n = 20 WHERE id = 2
            ALTER TABLE @ RENAME n TO amount; ALTER TABLE @ RENAME id TO n
            DELETE FROM @ WHERE n IN (2, 5)
            ALTER TABLE @ ADD rank int; UPDATE @ SET rank = n
            ALTER TABLE @ ALTER rank SET NOT NULL, ADD CHECK (rank IS NOT NULL)
            INSERT INTO @ (n, amount, state, rank) VALUES (6, 6, 'open', 6)
            DELETE FROM @ WHERE n = 6";
        pipeline.terminate_producer().await;
        migrate_both(&bed, script).await;
        let relabel = "ALTER TYPE state RENAME VALUE 'open' TO 'new'";
        publisher.run(relabel).await;
        pipeline.start_producer();
        pipeline.catch_up().await;
        for table in ["keyed", "keyless"] {
            let rows = list_values(&bed, "concat_ws(':', twice, amount, state)", table).await;
            assert_eq!(rows, "10:5:new 12:6:new 2:1 4:20 6:3 8:4", "{table}");
        }
        assert_eq!(list_marked(&bed).await, "");
        pipeline.succeed(&["schema", "diff"]).await;

        // No archived value is given up for a new type, and no hint proposes that.
        let rewrite = "ALTER TABLE keyed ALTER amount TYPE uuid USING gen_random_uuid()";
        publisher.run(rewrite).await;
        let message = pipeline.consumer().stops(26).await;
        assert_has(&message, &["walbraid help archive"]);
        assert!(!message.contains("resync"), "{message}");
    }

    #[tokio::test]
    async fn the_first_remedy_for_a_reused_key_keeps_the_archived_row() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), ARCHIVE, TABLES).await;
        let reuse = "DELETE FROM keyed WHERE id = 1; INSERT INTO keyed VALUES (1, 10)";
        bed.run_on_publisher(reuse).await;
        let message = pipeline.consumer().stops(27).await;
        let first = "HINT:  `walbraid conflicts` shows the local row. To keep it";
        assert_has(&message, &[first]);
        let renumber = "UPDATE keyed SET id = -1 WHERE id = 1";
        bed.run_on_subscriber(renumber).await;
        pipeline.start_consumer();
        pipeline.catch_up().await;
        assert_eq!(list_values(&bed, "n", "keyed").await, "1 2 3 4 10");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_kept_partition_follows_a_dropped_default_and_a_new_type() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), ARCHIVE, TASKS).await;
        let script = "ALTER TABLE tasks ADD token float8 DEFAULT random()
            INSERT INTO tasks VALUES (8, 0)
            DROP TABLE early
            ALTER TABLE tasks ALTER owner DROP DEFAULT
            ALTER TABLE tasks ALTER owner TYPE int USING owner::int";
        migrate_at_once(&bed, &mut pipeline, script).await;
        assert_eq!(list_values(&bed, "id", "early").await, "2 4 6 8");
        assert_eq!(list_values(&bed, "sum(owner)", "tasks").await, "13");
        assert_eq!(list_marked(&bed).await, "");
        pipeline.terminate().await;
    }
}
