//! `cutover` says "safe" only for what it has checked.

use walbraid_tests::bed::{Bed, PUBLICATION};

#[tokio::test]
async fn uncompared_and_locked_tables_are_refused_and_sequences_follow_their_column() {
    let bed = Bed::new().await;
    let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
    publisher
        .run(&format!(
            "CREATE TABLE old (id serial PRIMARY KEY); ALTER TABLE old RENAME TO t;
             CREATE SEQUENCE invoice; CREATE SEQUENCE unused;
             SELECT setval('old_id_seq', 10), nextval('invoice');
             ALTER PUBLICATION {PUBLICATION} SET (publish = 'insert, update')"
        ))
        .await;
    subscriber
        .run("CREATE TABLE t (id serial PRIMARY KEY)")
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    let command = ["cutover", "--quiet-period", "0", "--verify"];
    let refusal = pipeline.run(&command).await.expect(8).stdout;
    assert!(refusal.contains("public.t was not compared"), "{refusal}");

    let report = pipeline.run(&command[..3]).await.expect(0).stdout;
    let warning = "only on the publisher: \"public\".\"invoice\"\n";
    assert!(report.contains(warning), "{report}");
    assert_eq!(subscriber.value("SELECT nextval('t_id_seq')").await, "11");
    pipeline.terminate().await;

    publisher.run("BEGIN; TRUNCATE t").await;
    let refusal = pipeline.run(&command).await.expect(8).stdout;
    assert!(refusal.contains("NOT safe"), "{refusal}");
}
