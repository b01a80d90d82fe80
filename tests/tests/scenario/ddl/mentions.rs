//! The functions and types that only the text of a function names.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;

    use crate::ddl::capture::drift::wait_for_drift;
    use crate::ddl::commands::assert_has;
    use crate::ddl::{SUBSCRIBER_SHAPE, assert_same, migrate, replicating, reports};

    const HELPERS: &str = r#"
        CREATE SCHEMA lib; CREATE SCHEMA other; CREATE TYPE lib.span AS RANGE (subtype = int);
        CREATE FUNCTION lib."Base rate"() RETURNS int IMMUTABLE RETURN 1;
        CREATE FUNCTION lib.rates() RETURNS int RETURN 0;
        CREATE FUNCTION other.rate() RETURNS int RETURN 0;
        CREATE FUNCTION lib.rate() RETURNS int LANGUAGE sql IMMUTABLE SET search_path = lib
            AS 'SELECT /* " */ "Base rate"()';
        CREATE FUNCTION tax(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE
            AS 'DECLARE s lib.span; BEGIN RETURN n * LIB.Rate(); END';
        CREATE PUBLICATION listed FOR TABLE t"#;

    const MIGRATIONS: &str = r#"
        ALTER TABLE t ADD tax int GENERATED ALWAYS AS (tax(id)) STORED; INSERT INTO t VALUES (1)
        DROP FUNCTION lib."Base rate"
        CREATE FUNCTION lib."Base rate"() RETURNS int IMMUTABLE RETURN 2; INSERT INTO t VALUES (2)
        CREATE OR REPLACE FUNCTION lib."Base rate"() RETURNS int IMMUTABLE RETURN 3
        INSERT INTO t VALUES (3)
        CREATE FUNCTION lib.next() RETURNS int LANGUAGE sql AS 'SELECT lib."Base rate"() + 1'
        ALTER FUNCTION lib.rate RENAME TO former; ALTER FUNCTION lib.next RENAME TO rate
        INSERT INTO t VALUES (4)"#;

    #[tokio::test]
    async fn a_function_that_only_a_text_calls_is_replicated_and_compared() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let publisher = bed.publisher().await;
        let subscriber = bed.subscriber().await;
        publisher.run(HELPERS).await;
        let mut config = replicating(&bed);
        config.text("publisher", "publication", "listed");
        config.set("ddl", "drift_interval_ms", 100);
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.consumer().expect_in_log(event("schema_drift"));
        pipeline.catch_up().await;
        migrate(&publisher, MIGRATIONS).await;
        assert_same(&bed, &pipeline).await;
        let taxes = "SELECT array_agg(tax ORDER BY id) FROM t";
        assert_eq!(subscriber.value(taxes).await, "{1,4,9,16}");
        assert_eq!(reports(&bed).await, "");
        let is_minimal = "SELECT num_nulls(to_regproc('lib.rates'), to_regnamespace('other')) = 2";
        assert!(subscriber.holds(is_minimal).await);

        subscriber.run(r#"DROP FUNCTION lib."Base rate""#).await;
        wait_for_drift(&pipeline, &["function lib.Base rate()"]).await;
        pipeline.run(&["schema", "apply", "--yes"]).await.expect(0);
        assert!(subscriber.holds("SELECT tax(1) = 4").await);

        let unqualified = "CREATE FUNCTION is_taxed(n int) RETURNS bool LANGUAGE plpgsql
            AS 'BEGIN RETURN tax(n) > 0; END'";
        // The search path leaves out a schema in which an untrusted role can create functions.
        let open = format!(
            "CREATE ROLE {0}; GRANT CREATE ON SCHEMA public TO {0}",
            bed.name
        );
        subscriber.run(&open).await;
        publisher.run(unqualified).await;
        let check = "ALTER TABLE t ADD CHECK (is_taxed(id))";
        publisher.run(check).await;
        let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
        assert_has(
            &message,
            &["function tax(integer) does not exist", "SET search_path"],
        );
    }
}
