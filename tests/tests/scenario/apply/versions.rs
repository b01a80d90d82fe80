//! Every supported version of PostgreSQL, on both sides.

use walbraid_tests::bank;
use walbraid_tests::bed::Bed;
use walbraid_tests::soak;
use walbraid_tests::stack::Stack;

async fn check(bed: Bed) {
    bed.both(bank::SCHEMA).await;
    bed.both(
        "CREATE TABLE big (id int PRIMARY KEY, v text); ALTER TABLE big REPLICA IDENTITY FULL",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let found = crate::check::table_checks::problems(&pipeline, 0).await;
    assert!(found.is_empty(), "{found:?}");
    let session = bed.publisher().await;
    bank::open(&session).await;
    bank::load(&bed.publisher_url, rand::random(), 2, 100).await;
    session
        .run("INSERT INTO big SELECT i, repeat('y', i) FROM generate_series(1, 3000) i")
        .await;
    session
        .run("UPDATE big SET id = -id WHERE id < 100; TRUNCATE pending")
        .await;
    session.run("DELETE FROM big WHERE id > 9").await;
    session
        .run("SELECT pg_logical_emit_message(true, 'p', 'm')")
        .await;
    // An empty transaction: 14 sends it.
    session
        .run("BEGIN; CREATE TEMP TABLE none (id int); INSERT INTO none VALUES (1); COMMIT")
        .await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.restart_producer().await;
    pipeline.restart_consumer().await;
    session.run("INSERT INTO big VALUES (5000, 'after')").await;
    pipeline.catch_up_equal(&bed).await;
    // What is not committed is not waited for, though nobody else has the publisher's WAL flushed.
    session.run("BEGIN; DELETE FROM big").await;
    pipeline.succeed(&["wait", "--timeout", "60"]).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn from_the_oldest_to_the_newest() {
    check(Bed::on(Stack::own(14, 19).await).await).await;
}

#[tokio::test]
async fn from_the_newest_to_the_oldest() {
    check(Bed::on(Stack::own(19, 14).await).await).await;
}

#[tokio::test]
async fn between_versions_in_the_middle() {
    let pairs = soak::versions(&[(15, 17), (16, 15), (17, 16)], &[(14, 18), (18, 14)]);
    for (publisher, subscriber) in pairs {
        let bed = Bed::on(Stack::own(publisher, subscriber).await).await;
        check(bed.bare()).await;
    }
}

#[tokio::test]
async fn version_19_replicates_with_wal_level_replica() {
    let stack = Stack::own(19, 19).await;
    stack.configure_publisher(&[("wal_level", "replica")]).await;
    let bed = Bed::on(stack).await;
    bed.both(bank::SCHEMA).await;
    bed.not_set_up(&bed.config())
        .run(&["check"])
        .await
        .expect(0);
    let mut pipeline = bed.pipeline().await;
    bank::open(&bed.publisher().await).await;
    bank::load(&bed.publisher_url, 19, 2, 50).await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.succeed(&["check"]).await;
    pipeline.terminate().await;
    bed.publisher().await.until_free(&bed.name).await;
    pipeline.succeed(&["teardown"]).await;
}
