//! A subscriber keeps its position through `pg_upgrade`, but not through a dump.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::clients::Client;
    use walbraid_tests::stack::Server;

    use crate::backups::bed_for;
    use crate::ddl::commands::assert_has;

    const WRITERS: &str = "SELECT DISTINCT xmin::text FROM t WHERE id = 1";

    /// The anchor as 0.3.0 leaves it: only an origin.
    const RELEASED_ANCHOR: &str = "UPDATE walbraid.lanes
        SET anchor = NULL, anchor_system_identifier = NULL, anchor_xmin = NULL";

    /// A restore writes this row again, and so does pg_repack.
    const REWRITE: &str = "UPDATE walbraid.version SET version = version";

    const OTHER_CLUSTER: &str = "UPDATE walbraid.lanes SET anchor_system_identifier = 1";

    async fn insert(bed: &Bed, id: u32) {
        let insert = format!("INSERT INTO t VALUES ({id})");
        bed.run_on_publisher(&insert).await;
    }

    #[tokio::test]
    async fn the_stream_continues_after_pg_upgrade_and_stops_after_a_restore() {
        let programs = Client::find_version("pg_upgrade", 18).await;
        let bed = bed_for(&programs).await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut pipeline = bed.set_up(&bed.config()).await;
        bed.run_on_subscriber(RELEASED_ANCHOR).await;
        pipeline.start();
        insert(&bed, 1).await;
        pipeline.catch_up().await;
        pipeline.terminate_consumer().await;
        let writers = bed.subscriber().await.rows(WRITERS).await;
        insert(&bed, 2).await;
        bed.stack.upgrade(Server::Subscriber, programs.major).await;

        let subscriber = bed.subscriber().await;
        subscriber
            .run("VACUUM (FULL, FREEZE) walbraid.version")
            .await;
        let by_time = ["consume", "--set", "conflicts.policy=last_update_wins"];
        let refused = pipeline.exit_with(37, &by_time).await.stderr;
        assert_has(&refused, &["cannot detect conflicts"]);
        assert_eq!(subscriber.value("SELECT count(*) FROM t").await, "1");

        // A repack is harmless once a consumer has seen the new cluster.
        for (id, statement) in [(3, "SELECT"), (4, REWRITE)] {
            subscriber.run(statement).await;
            insert(&bed, id).await;
            pipeline.spawn_consumer().await_event("lane_taken").await;
            pipeline.catch_up().await;
            pipeline.terminate_consumer().await;
        }
        bed.assert_equal().await;
        assert_eq!(subscriber.rows(WRITERS).await, writers);

        // A restore into a new cluster, in which the database and the table get their former OIDs.
        subscriber.run(&format!("{REWRITE}; {OTHER_CLUSTER}")).await;
        let refused = pipeline.exit_with(37, &["consume"]).await.stderr;
        assert_has(&refused, &["anchor", "resync --all"]);
        pipeline.terminate().await;
    }
}
