//! A gap in a sequence must not pass the range partitions that were made in advance.

mod long {
    use walbraid_tests::bed::Bed;

    use crate::sequences::{last_value, replicating};

    const SCHEMA: &str = "
        CREATE TABLE audit (id serial PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE audit_0 PARTITION OF audit FOR VALUES FROM (0) TO (100);
        CREATE TABLE audit_rest PARTITION OF audit DEFAULT";

    #[tokio::test]
    async fn a_cutover_leaves_no_gap_and_a_promotion_asks_for_a_partition() {
        let bed = Bed::bare_with(SCHEMA).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let fill = "INSERT INTO audit SELECT generate_series(1, 9)";
        bed.run_on_publisher(fill).await;
        pipeline.catch_up().await;
        let lost = bed.lose_publisher();
        let rehearsal = ["promote", "--check", &lost];
        let report = pipeline.exit_with(8, &rehearsal).await.stdout;
        assert!(report.contains("would continue at 1010"), "{report}");
        bed.both("CREATE TABLE audit_1 PARTITION OF audit FOR VALUES FROM (100) TO (2000)")
            .await;
        pipeline.catch_up().await;
        pipeline.succeed(&rehearsal).await;

        pipeline.succeed(&["cutover", "--quiet-period=0"]).await;
        let subscriber = bed.subscriber().await;
        assert_eq!(last_value(&subscriber, "audit_id_seq").await, 9);
        pipeline.await_end().await;
    }
}
