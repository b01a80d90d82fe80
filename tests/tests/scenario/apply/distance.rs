//! A distant subscriber checks the row counts itself.

mod long {
    use std::time::Duration;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::proxy::Proxy;
    use walbraid_tests::session::with_port;

    #[tokio::test]
    async fn a_batch_that_misses_a_row_does_not_commit_unnoticed() {
        let bed = Bed::bare_with(
            "CREATE TABLE whole (id int PRIMARY KEY, v int);
             CREATE TABLE holed (id text PRIMARY KEY, v int);
             CREATE TABLE few (id int PRIMARY KEY, v int); INSERT INTO few VALUES (1, 0), (2, 0);
             INSERT INTO whole SELECT generate_series(1, 3000), 0; INSERT INTO holed TABLE whole",
        )
        .await;
        let (publisher, subscriber) = bed.sessions().await;
        subscriber.run("DELETE FROM holed WHERE id = '77'").await;
        let port = subscriber.value("SHOW port").await;
        let proxy = Proxy::to(&format!("127.0.0.1:{port}")).await;
        let url = with_port(&bed.subscriber_url, proxy.port());
        let mut pipeline = bed
            .set_up(bed.config().text("subscriber", "url", &url))
            .await;
        proxy.pass(Duration::from_millis(12));
        pipeline.start();
        publisher
            .run(
                "UPDATE whole SET v = 1; DELETE FROM whole WHERE id % 9 = 0;
             INSERT INTO whole SELECT generate_series(-99, -1); DELETE FROM whole WHERE id < 0;
             UPDATE few SET v = 1; DELETE FROM few WHERE id = 2",
            )
            .await;
        pipeline.catch_up().await;
        // A rolled-back attempt would have left dead rows before the live one.
        assert_eq!(subscriber.value("SELECT ctid FROM few").await, "(0,3)");
        pipeline.consumer().expect_in_log("holed");
        publisher
            .run("UPDATE holed SET v = 2; DELETE FROM holed WHERE id LIKE '9%'")
            .await;
        publisher.run("UPDATE whole SET v = 3").await;
        pipeline.catch_up().await;
        let marked = "SELECT string_agg(table_name, ' ') FROM walbraid.out_of_sync";
        assert_eq!(subscriber.value(marked).await, "holed");
        subscriber.run("INSERT INTO holed VALUES ('77', 2)").await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }
}
