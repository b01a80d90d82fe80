//! The edges of the comparison: objects without a schema, kinds that it lacks, and excepted tables.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::text::AssertText;

use super::{NONE, differences};

const CUTOVER: [&str; 3] = ["cutover", "--quiet-period", "0"];

#[tokio::test]
async fn a_switch_is_not_safe_while_the_subscriber_would_behave_differently() {
    let bed = Bed::bare_with(
        "CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE c (id int PRIMARY KEY REFERENCES t);
         CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN END'",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    let has_schemas = "SELECT current_setting('server_version_num')::int >= 150000";
    if publisher.holds(has_schemas).await {
        let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR TABLES IN SCHEMA public");
        let replace = format!("DROP PUBLICATION {PUBLICATION}; {publish}");
        publisher.run(&replace).await;
    }
    let mut pipeline = bed.pipeline().await;
    let trigger = "CREATE EVENT TRIGGER audit ON table_rewrite EXECUTE FUNCTION audit()";
    let grant = "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO pg_monitor";
    publisher.run(&format!("{trigger}; {grant}")).await;
    subscriber.run("ALTER TABLE c DISABLE TRIGGER ALL").await;
    let refused = pipeline.exit_with(8, &CUTOVER).await.stdout;
    refused.assert_has(&[
        "default privileges",
        "internal triggers",
        "event trigger audit",
    ]);
    pipeline.succeed(&["schema", "apply", "--yes"]).await;
    assert!(
        subscriber
            .try_rows("INSERT INTO c VALUES (1)")
            .await
            .is_err()
    );
    let verdict = pipeline.succeed(&["schema", "diff"]).await.stdout;
    let expected = "not compared: event trigger audit, which the subscriber lacks\n\
                    The compared objects are equal, but those above were not compared.\n";
    assert_eq!(verdict, expected);
    pipeline.exit_with(8, &CUTOVER).await;
    subscriber.run(trigger).await;
    let safe = pipeline.succeed(&CUTOVER).await.stdout;
    assert!(safe.contains("not compared: event trigger audit"), "{safe}");
    pipeline.await_end().await;
}

mod long {
    use walbraid_tests::stack::Stack;

    use super::*;

    #[tokio::test]
    async fn tables_that_a_publication_excepts_are_not_demanded() {
        let bed = Bed::on(Stack::own(19, 19).await).await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let schema = format!(
            "CREATE TABLE private (id serial PRIMARY KEY); CREATE VIEW v AS TABLE private;
             CREATE TABLE p (id int) PARTITION BY LIST (id); CREATE TABLE p1 PARTITION OF p DEFAULT;
             DROP PUBLICATION {PUBLICATION};
             CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES EXCEPT (TABLE private, p)"
        );
        bed.run_on_publisher(&schema).await;
        let mut pipeline = bed.pipeline().await;
        assert_eq!(differences(&pipeline).await, NONE);
        pipeline.succeed(&CUTOVER).await;
        pipeline.await_end().await;
    }
}
