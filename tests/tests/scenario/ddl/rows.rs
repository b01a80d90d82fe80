//! Rows in a transaction with schema changes behave like all other rows.

mod long {
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::config::Config;
    use walbraid_tests::log::event;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::{assert_same, copied_again, replicating};

    const ROW_REFUSED: i32 = 27;
    const CONFLICT: i32 = 40;

    const TWO_TABLES: &str = "
        CREATE TABLE a (id int PRIMARY KEY, v text); CREATE TABLE b (LIKE a INCLUDING ALL);
        INSERT INTO a SELECT i, 'old' FROM generate_series(1, 50) i; INSERT INTO b TABLE a";

    const FAMILY: &str = "
        CREATE TABLE parents (id int PRIMARY KEY);
        CREATE TABLE children (id int PRIMARY KEY REFERENCES parents);
        INSERT INTO parents VALUES (1); INSERT INTO children VALUES (1)";

    /// A schema change that concerns none of the tables.
    const DDL: &str = "CREATE TABLE other (id int PRIMARY KEY)";

    const MARKS: &str = "SELECT table_name, cause FROM walbraid.out_of_sync";

    const CONFLICTS: &str = "SELECT table_name, conflict_type, outcome FROM walbraid.conflicts";

    /// A stream that has copied the tables of `schema`. The subscriber has then run `local`.
    async fn start(
        schema: &str,
        local: &str,
        configure: impl Fn(&mut Config) -> &mut Config,
    ) -> (Bed, Pipeline) {
        let bed = Bed::new().await.bare();
        bed.both(schema).await;
        let (subscriber, mut config) = (bed.subscriber().await, replicating(&bed));
        let tables = "SELECT string_agg(tablename, ',') FROM pg_tables WHERE schemaname = 'public'";
        let tables = subscriber.value(tables).await;
        subscriber.run(&format!("TRUNCATE {tables}")).await;
        let pipeline = bed.pipeline_with(configure(&mut config)).await;
        pipeline.catch_up().await;
        subscriber.run(local).await;
        (bed, pipeline)
    }

    /// Runs `rows` in a transaction that begins with a schema change.
    async fn write_after_ddl(bed: &Bed, rows: &str) {
        bed.publisher().await.run(&format!("{DDL}; {rows}")).await;
    }

    /// The subscriber's result, sorted, in one line.
    async fn select(bed: &Bed, query: &str) -> String {
        let all = "coalesce(string_agg(r::text, ' ' ORDER BY r::text), '')";
        let select = format!("SELECT {all} FROM ({query}) r");
        bed.subscriber().await.value(&select).await
    }

    async fn until_selected(bed: &Bed, query: &str, expected: &str) {
        until(query, PATIENCE, async || {
            (select(bed, query).await == expected).then_some(())
        })
        .await;
    }

    #[tokio::test]
    async fn a_missing_row_is_recorded_and_marks_only_its_table() {
        let (bed, mut pipeline) = start(TWO_TABLES, "DELETE FROM a WHERE id = 7", |config| {
            config.text("conflicts", "insert_exists", "apply_remote")
        })
        .await;
        for name in ["table_out_of_sync", "conflict_resolved", "row_missing"] {
            pipeline.consumer().expect_in_log(event(name));
        }
        write_after_ddl(&bed, "UPDATE a SET v = 'new'; UPDATE b SET v = 'new'").await;
        let counts = "SELECT count(*) FROM (TABLE a UNION ALL TABLE b) t WHERE v = 'new'";
        until_selected(&bed, counts, "(99)").await;
        assert_eq!(select(&bed, MARKS).await, "(a,update_missing)");
        until_selected(&bed, CONFLICTS, "(a,update_missing,skipped)").await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_missing_row_stops_the_stream_if_it_is_an_error() {
        let (bed, mut pipeline) = start(TWO_TABLES, "DELETE FROM a WHERE id = 7", |config| {
            config.text("consumer", "on_missing", "error")
        })
        .await;
        write_after_ddl(&bed, "UPDATE a SET v = 'new'").await;
        let message = pipeline.consumer().stops(CONFLICT).await;
        assert!(message.contains("public.a"), "{message}");
        assert_eq!(select(&bed, CONFLICTS).await, "(a,update_missing,stopped)");
        assert_eq!(select(&bed, "SELECT to_regclass('other')").await, "()");
    }

    #[tokio::test]
    async fn a_duplicate_key_is_a_recorded_conflict() {
        let local = "INSERT INTO a VALUES (60, 'secret here')";
        let (bed, mut pipeline) = start(TWO_TABLES, local, |config| config).await;
        let insert = "INSERT INTO a SELECT i, 'secret there' FROM generate_series(51, 99) i";
        write_after_ddl(&bed, insert).await;
        let message = pipeline.consumer().stops(ROW_REFUSED).await;
        for text in ["conflict=insert_exists", "walbraid skip --lsn"] {
            assert!(message.contains(text), "{message}");
        }
        assert_eq!(pipeline.consumer().count_in_log("secret"), 0);
        assert_eq!(select(&bed, CONFLICTS).await, "(a,insert_exists,stopped)");
        assert_eq!(select(&bed, "SELECT to_regclass('other')").await, "()");
    }

    #[tokio::test]
    async fn a_duplicate_key_is_resolved_as_configured() {
        let local = "INSERT INTO a VALUES (60, 'here')";
        let (bed, mut pipeline) = start(TWO_TABLES, local, |config| {
            config.text("conflicts", "insert_exists", "apply_remote")
        })
        .await;
        let rows = "INSERT INTO a SELECT i, 'there' FROM generate_series(51, 99) i;
            ALTER TABLE a ADD w int; UPDATE a SET w = id; ALTER TABLE a DROP v";
        write_after_ddl(&bed, rows).await;
        assert_same(&bed, &pipeline).await;
        assert_eq!(select(&bed, CONFLICTS).await, "(a,insert_exists,applied)");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn pending_triggers_stop_the_next_schema_change_until_they_are_immediate() {
        let define = |timing: &str| {
            format!(
                "DROP TRIGGER IF EXISTS late ON a;
                 CREATE CONSTRAINT TRIGGER late AFTER INSERT ON a DEFERRABLE INITIALLY {timing}
                     FOR EACH ROW EXECUTE FUNCTION nothing();
                 ALTER TABLE a ENABLE ALWAYS TRIGGER late"
            )
        };
        let local = format!(
            "CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql
                 AS 'BEGIN RETURN NULL; END'; {}",
            define("DEFERRED")
        );
        let (bed, mut pipeline) = start(TWO_TABLES, &local, |config| config).await;
        let rows = "INSERT INTO a VALUES (51, 'new'); ALTER TABLE a ALTER v SET NOT NULL";
        write_after_ddl(&bed, rows).await;
        let message = pipeline.consumer().stops(26).await;
        for text in ["pending trigger events", "INITIALLY IMMEDIATE"] {
            assert!(message.contains(text), "{message}");
        }
        bed.subscriber().await.run(&define("IMMEDIATE")).await;
        pipeline.start_consumer();
        pipeline.catch_up().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_truncate_is_one_statement_for_all_its_tables() {
        let (bed, mut pipeline) = start(FAMILY, "", |config| config).await;
        write_after_ddl(&bed, "TRUNCATE parents, children").await;
        assert_same(&bed, &pipeline).await;
        // A DELETE would have left the page.
        let size = "SELECT pg_relation_size('parents')";
        assert_eq!(select(&bed, size).await, "(0)");
        pipeline.terminate().await;
    }

    const LOCAL_CHILD: &str =
        "CREATE TABLE local (id int REFERENCES parents); INSERT INTO local VALUES (1)";

    #[tokio::test]
    async fn a_truncate_cascades_if_it_is_configured_to() {
        let (bed, mut pipeline) = start(FAMILY, LOCAL_CHILD, |config| {
            config.set("consumer", "truncate_cascade", true)
        })
        .await;
        write_after_ddl(&bed, "TRUNCATE parents, children").await;
        pipeline.catch_up().await;
        let all = "TABLE parents UNION ALL TABLE children UNION ALL TABLE local";
        assert_eq!(select(&bed, all).await, "");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_truncate_leaves_no_local_row_without_its_parent() {
        let (bed, mut pipeline) = start(FAMILY, LOCAL_CHILD, |config| config).await;
        write_after_ddl(&bed, "TRUNCATE parents, children").await;
        let message = pipeline.consumer().stops(41).await;
        assert!(message.contains("consumer.truncate_cascade"), "{message}");
        assert_eq!(select(&bed, "TABLE parents").await, "(1)");
    }

    #[tokio::test]
    async fn a_truncate_names_a_table_that_is_copied_afterwards() {
        let (bed, mut pipeline) = start(FAMILY, "", |config| config).await;
        let rows = "ALTER TABLE children ADD r float8 DEFAULT random(); TRUNCATE parents, children;
            INSERT INTO parents VALUES (2); INSERT INTO children VALUES (2)";
        write_after_ddl(&bed, rows).await;
        assert_same(&bed, &pipeline).await;
        assert_eq!(copied_again(&bed).await, "children");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn rows_of_a_table_that_is_being_copied_are_parked_unless_it_changes() {
        let (bed, mut pipeline) = start(TWO_TABLES, "", |config| config).await;
        pipeline.terminate().await;
        let rows = "UPDATE a SET v = 'new'; UPDATE b SET v = 'new';
            ALTER TABLE b ADD CHECK (v = 'new'); DELETE FROM a WHERE id = 1";
        write_after_ddl(&bed, rows).await;
        let lsn = "SELECT pg_current_wal_lsn()";
        let lsn = bed.publisher().await.value(lsn).await;
        pipeline.start_producer();
        bed.until_confirmed(&lsn).await;
        pipeline.producer.take().unwrap().terminate().await;
        let resync = ["resync", "--yes", "public.a", "public.b"];
        pipeline.run(&resync).await.expect(0);
        pipeline.start_consumer();
        until_selected(&bed, "SELECT to_regclass('other')", "(other)").await;
        let parked = "SELECT table_name FROM walbraid.parked p
                      JOIN walbraid.table_sync t ON t.id = p.table_id";
        assert_eq!(select(&bed, parked).await, "(a) (a)");
        pipeline.start_producer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn rows_of_an_excluded_table_are_left_out() {
        let (bed, mut pipeline) = start(TWO_TABLES, "", |config| {
            config.set("consumer", "exclude_tables", "[\"public.b\"]")
        })
        .await;
        bed.subscriber().await.run("DROP TABLE b").await;
        let rows = "UPDATE b SET v = 'new'; TRUNCATE a, b; INSERT INTO a VALUES (1, 'new')";
        write_after_ddl(&bed, rows).await;
        pipeline.catch_up().await;
        assert_eq!(select(&bed, "TABLE a").await, "(1,new)");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_backfill_is_batched() {
        let (bed, mut pipeline) = start(TWO_TABLES, "", |config| config).await;
        let rows = "INSERT INTO a SELECT i, md5(i::text) FROM generate_series(51, 30000) i;
            ALTER TABLE a ADD w int; UPDATE a SET w = id; ALTER TABLE a ALTER w SET NOT NULL";
        write_after_ddl(&bed, rows).await;
        assert_same(&bed, &pipeline).await;
        let statements = "SELECT count(DISTINCT cmin::text) < 300 FROM a";
        assert!(bed.subscriber().await.holds(statements).await);
        assert_eq!(copied_again(&bed).await, "");
        pipeline.terminate().await;
    }
}
