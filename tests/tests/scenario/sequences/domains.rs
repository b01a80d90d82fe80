//! A column whose type is a domain over numbers is treated like a column of the base type.

use walbraid_tests::bed::Bed;
use walbraid_tests::text::AssertText;

use super::{last_value, replicating};

const SCHEMA: &str = "
CREATE DOMAIN number AS int CHECK (VALUE < 1000000); CREATE DOMAIN ticket AS number;
CREATE SEQUENCE a_seq; CREATE TABLE a (id number PRIMARY KEY DEFAULT nextval('a_seq'));
CREATE SEQUENCE b_seq; CREATE TABLE b (id ticket PRIMARY KEY DEFAULT nextval('b_seq'))";

const FILL: &str = "
INSERT INTO a SELECT FROM generate_series(1, 9); INSERT INTO b SELECT FROM generate_series(1, 9)";

async fn assert_next_ids(bed: &Bed, expected: &str) {
    let subscriber = bed.subscriber().await;
    for table in ["a", "b"] {
        let insert = format!("INSERT INTO {table} DEFAULT VALUES RETURNING id::text");
        assert_eq!(subscriber.value(&insert).await, expected, "{table}");
    }
}

#[tokio::test]
async fn check_reports_the_lagging_sequences_of_domain_columns() {
    let bed = Bed::bare_with(SCHEMA).await;
    let mut pipeline = bed.pipeline().await;
    bed.run_on_publisher(FILL).await;
    pipeline.catch_up().await;
    let checked = pipeline.succeed(&["check"]).await.stdout;
    checked.assert_has(&["public.a_seq of public.a.id", "public.b_seq of public.b.id"]);
    let remedies = checked
        .lines()
        .filter(|line| line.contains("SELECT setval"));
    let remedies = String::from_iter(remedies);
    bed.run_on_subscriber(&remedies).await;
    pipeline.terminate().await;
    assert_next_ids(&bed, "10").await;
}

#[tokio::test]
async fn rows_raise_the_sequence_of_a_nested_domain() {
    let bed = Bed::bare_with(SCHEMA).await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    let insert = "INSERT INTO b VALUES (500)";
    bed.run_on_publisher(insert).await;
    pipeline.catch_up().await;
    assert_eq!(last_value(&bed.subscriber().await, "b_seq").await, 1_500);
    pipeline.terminate().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn cutover_sets_a_sequence_back_if_a_domain_refuses_its_values() {
        let bed = Bed::bare_with(SCHEMA).await;
        let ahead = "SELECT setval('a_seq', 5000000), setval('b_seq', 5000000)";
        bed.run_on_subscriber(ahead).await;
        let mut pipeline = bed.pipeline().await;
        bed.run_on_publisher(FILL).await;
        pipeline.catch_up().await;
        let command = ["cutover", "--quiet-period=0"];
        pipeline.succeed(&command).await;
        assert_next_ids(&bed, "10").await;
        pipeline.await_end().await;
    }
}
