//! Rows that only the subscriber has survive whatever walbraid does without a confirmation.

mod commands;
mod migrations;
mod partition_files;

use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;

use crate::ddl::{migrate, replicating};

/// Copies the schema and the rows, under a publication with these options.
async fn follow(bed: &Bed, config: &Config, options: &str, schema: &str) -> Pipeline {
    let publish = format!("ALTER PUBLICATION {PUBLICATION} SET ({options}); {schema}");
    bed.run_on_publisher(&publish).await;
    let mut pipeline = bed.not_set_up(config);
    pipeline.succeed(&["setup", "--create-schema"]).await;
    pipeline.start();
    pipeline.consumer().expect_event("table_out_of_sync");
    pipeline.catch_up().await;
    pipeline
}

/// The values of `expression` in the subscriber's table, in order.
async fn list_values(bed: &Bed, expression: &str, table: &str) -> String {
    let select = format!(
        "SELECT coalesce(string_agg(v::text, ' ' ORDER BY v), '')
         FROM (SELECT {expression} AS v FROM {table}) t"
    );
    bed.subscriber().await.value(&select).await
}

async fn list_marked(bed: &Bed) -> String {
    list_values(bed, "DISTINCT table_name", "walbraid.out_of_sync").await
}

const ARCHIVE: &str = "publish = 'insert, update'";
const VIA_ROOT: &str = "publish_via_partition_root";

const TABLES: &str = r"
    CREATE TABLE keyed (id int PRIMARY KEY, n int, note text DEFAULT E'a\tb\\c\n');
    CREATE TABLE keyless (LIKE keyed INCLUDING DEFAULTS); ALTER TABLE keyless REPLICA IDENTITY FULL;
    INSERT INTO keyed SELECT g, g FROM generate_series(1, 4) g; INSERT INTO keyless TABLE keyed";

/// Runs each line for both [`TABLES`].
async fn migrate_both(bed: &Bed, script: &str) {
    for table in ["keyed", "keyless"] {
        migrate(&bed.publisher().await, &script.replace('@', table)).await;
    }
}

#[tokio::test]
async fn an_automatic_copy_keeps_a_local_row_and_removes_the_publishers() {
    let bed = Bed::new().await.bare();
    let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TABLES).await;
    // The counts stay equal.
    let local = "UPDATE keyed SET id = 9 WHERE id = 4; INSERT INTO keyless VALUES (9, 9)";
    bed.run_on_subscriber(local).await;
    pipeline.terminate_producer().await;
    let script = "ALTER TABLE @ ADD token float8 DEFAULT random(); DELETE FROM @ WHERE id = 1
        UPDATE @ SET id = 5 WHERE id = 2
        ALTER TABLE @ ADD later int";
    migrate_both(&bed, script).await;
    pipeline.start_producer();
    pipeline.catch_up().await;
    for table in ["keyed", "keyless"] {
        assert_eq!(list_values(&bed, "id", table).await, "3 4 5 9", "{table}");
    }
    assert_eq!(list_marked(&bed).await, "");
    pipeline.succeed(&["verify", "--ignore-extra"]).await;
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::wait::eventually;

    use super::*;
    use crate::ddl::assert_same;
    use crate::ddl::commands::assert_has;

    #[tokio::test]
    async fn an_archive_gets_the_rows_that_are_purged_during_a_copy() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), ARCHIVE, TABLES).await;
        pipeline.terminate_producer().await;
        let script = "DELETE FROM @ WHERE id = 1
            ALTER TABLE @ ADD token float8 DEFAULT random(); INSERT INTO @ VALUES (5, 5)
            UPDATE @ SET n = 10 * n WHERE id IN (2, 5)
            ALTER TABLE @ ALTER id TYPE bigint
            DELETE FROM @ WHERE id IN (2, 5)";
        migrate_both(&bed, script).await;
        pipeline.start_producer();
        pipeline.catch_up().await;
        for table in ["keyed", "keyless"] {
            assert_eq!(
                list_values(&bed, "n", table).await,
                "1 3 4 20 50",
                "{table}"
            );
        }
        assert_eq!(list_marked(&bed).await, "");

        // No cast gives the archived rows such values.
        migrate_both(
            &bed,
            "DELETE FROM keyless; ALTER TABLE @ ALTER n TYPE bigint USING -n",
        )
        .await;
        pipeline.catch_up().await;
        assert_eq!(list_values(&bed, "n", "keyed").await, "-4 -3 1 20 50");
        assert_eq!(list_values(&bed, "n", "keyless").await, "1 3 4 20 50");
        assert_eq!(list_marked(&bed).await, "keyed keyless");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn changes_stay_parked_while_a_new_key_would_select_archived_rows() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), ARCHIVE, TABLES).await;
        pipeline.consumer().expect_event("table_copy_failed");
        migrate_both(&bed, "DELETE FROM @ WHERE id < 3").await;
        let script = "ALTER TABLE keyed ALTER id TYPE int USING id - 2
            ALTER TABLE keyless ADD number serial PRIMARY KEY, REPLICA IDENTITY DEFAULT
            UPDATE keyed SET n = 30 WHERE n = 3";
        migrate(&bed.publisher().await, script).await;
        let failed = event("table_copy_failed").with("keyed");
        pipeline.consumer().wait_for_log(failed).await;
        assert_eq!(list_values(&bed, "n", "keyed").await, "1 2 3 4");
        assert_eq!(list_marked(&bed).await, "keyed");
        let remedy = "UPDATE keyed SET id = id - 2";
        bed.run_on_subscriber(remedy).await;
        eventually("the copies are loaded", async || {
            list_marked(&bed).await.is_empty()
        })
        .await;
        pipeline.catch_up().await;
        assert_eq!(list_values(&bed, "n", "keyed").await, "1 2 4 30");
        assert_eq!(list_values(&bed, "number", "keyless").await, "-2 -1 1 2");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_kept_partition_that_misses_a_conversion_is_marked() {
        let bed = Bed::new().await.bare();
        let schema = "CREATE TABLE t (id int PRIMARY KEY, n int) PARTITION BY LIST (id);
            CREATE TABLE early PARTITION OF t FOR VALUES IN (1);
            CREATE TABLE late PARTITION OF t FOR VALUES IN (2);
            INSERT INTO t VALUES (1, 1), (2, 2)";
        let mut pipeline = follow(&bed, &replicating(&bed), ARCHIVE, schema).await;
        let script = "DROP TABLE early\nALTER TABLE t ALTER n TYPE int USING 100 * n";
        migrate(&bed.publisher().await, script).await;
        pipeline.catch_up().await;
        assert_eq!(list_values(&bed, "n", "t").await, "1 200");
        assert_eq!(list_marked(&bed).await, "early");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_archive_keeps_a_table_that_no_inventory_has_listed() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), ARCHIVE, TABLES).await;
        pipeline.terminate_producer().await;
        let script = "CREATE TABLE brief (id int PRIMARY KEY); INSERT INTO brief VALUES (1)
            DROP TABLE brief";
        migrate(&bed.publisher().await, script).await;
        pipeline.start_producer();
        assert_has(&pipeline.consumer().stops(26).await, &["it is an archive"]);
        assert_eq!(list_values(&bed, "id", "brief").await, "1");
    }

    #[tokio::test]
    async fn a_replica_follows_a_rewrite_of_its_key() {
        let bed = Bed::new().await.bare();
        let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TABLES).await;
        for script in [
            "ALTER TABLE @ ALTER id TYPE int USING id + 100; DELETE FROM @ WHERE n = 1",
            "ALTER TABLE @ ALTER id TYPE uuid USING gen_random_uuid()",
        ] {
            migrate_both(&bed, script).await;
            assert_same(&bed, &pipeline).await;
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_migration_that_would_lose_a_local_row_stops_until_a_resync() {
        for change in ["uuid USING gen_random_uuid()", "varchar(1)"] {
            let bed = Bed::new().await.bare();
            let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, TABLES).await;
            bed.run_on_subscriber("INSERT INTO keyed VALUES (9, 99)")
                .await;
            bed.run_on_publisher(&format!("ALTER TABLE keyed ALTER n TYPE {change}"))
                .await;
            assert_has(&pipeline.consumer().stops(26).await, &["walbraid resync"]);
            assert_eq!(list_values(&bed, "n", "keyed").await, "1 2 3 4 99");
            let warning = ["DELETES rows that only the subscriber has: 1 row of public.keyed."];
            assert_has(
                &pipeline.run(&["resync", "keyed", "keyless"]).await.stderr,
                &warning,
            );
            let confirmed = pipeline.run(&["resync", "keyed", "--yes"]).await;
            assert_has(&confirmed.expect(0).stdout, &warning);
            pipeline.start_consumer();
            assert_same(&bed, &pipeline).await;
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn a_lost_partition_takes_only_its_rows_from_an_unpartitioned_table() {
        for mode in ["replicate", "off"] {
            let bed = Bed::new().await.bare();
            let schema = "CREATE TABLE t (id int PRIMARY KEY) PARTITION BY RANGE (id);
                CREATE TABLE low PARTITION OF t FOR VALUES FROM (MINVALUE) TO (3);
                CREATE TABLE high PARTITION OF t FOR VALUES FROM (3) TO (9) PARTITION BY LIST (id);
                CREATE TABLE odd PARTITION OF high FOR VALUES IN (3, 5);
                CREATE TABLE even PARTITION OF high FOR VALUES IN (4, 6);
                INSERT INTO t SELECT generate_series(1, 6)";
            bed.run_on_subscriber("CREATE TABLE t (id int PRIMARY KEY)")
                .await;
            let mut config = replicating(&bed);
            if mode == "off" {
                config.remove_section("ddl");
            }
            let mut pipeline = follow(&bed, &config, VIA_ROOT, schema).await;
            bed.run_on_publisher("DROP TABLE low").await;
            pipeline.catch_up().await;
            assert_eq!(list_values(&bed, "id", "t").await, "3 4 5 6");
            assert_eq!(list_marked(&bed).await, "");
            bed.run_on_subscriber("INSERT INTO t VALUES (7)").await;
            bed.run_on_publisher("TRUNCATE odd").await;
            pipeline.catch_up().await;
            assert_eq!(list_values(&bed, "id", "t").await, "4 6 7");
            assert_eq!(list_marked(&bed).await, "t");
            pipeline.terminate().await;
        }
    }
}
