//! Work that the stream has yet to do is reported once, and not as differences.

mod long {
    use serde_json::Value;
    use walbraid_tests::bed::Bed;

    use crate::ddl::commands::assert_has;
    use crate::ddl::replicating;

    const REHEARSAL: [&str; 4] = ["cutover", "--check", "--timeout", "1"];

    #[tokio::test]
    async fn a_migration_in_the_backlog_is_pending_and_hides_no_lasting_obstacle() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
        let mut config = replicating(&bed);
        config.text("sequences", "mode", "replicate");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.catch_up().await;
        pipeline.consumer.take().unwrap().terminate().await;

        // A backlog of rows explains no difference.
        subscriber.run("CREATE UNIQUE INDEX extra ON t (id)").await;
        publisher
            .run("INSERT INTO t DEFAULT VALUES; SELECT lo_create(0)")
            .await;
        let refusal = pipeline.run(&REHEARSAL).await.stdout;
        assert_has(&refusal, &["[--accept schema:public.extra]"]);
        assert!(!refusal.contains("\npending "), "{refusal}");

        publisher
            .run(
                "CREATE TABLE u (id serial PRIMARY KEY); INSERT INTO u DEFAULT VALUES;
                 ALTER TABLE t ADD v int, ALTER id TYPE bigint;
                 CREATE MATERIALIZED VIEW m AS TABLE u",
            )
            .await;
        let refusal = pipeline.run(&REHEARSAL).await.expect(3).stdout;
        let lines = refusal.lines();
        let words = Vec::from_iter(lines.filter_map(|line| line.split(' ').next()));
        let expected = ["waiting", "failed", "pending", "refused", "The"];
        assert_eq!(words, expected, "{refusal}");
        assert_has(&refusal, &["[--accept large-objects]", "rehearsal failed"]);
        let json = pipeline.run(&[&REHEARSAL[..], &["--json"]].concat()).await;
        let json: Value = json.stdout.parse().unwrap();
        assert_eq!(json["obstacles"][0]["kind"], "pending", "{json}");
        for command in [&["check"][..], &["schema", "diff"]] {
            let report = pipeline.run(command).await.stdout;
            assert_eq!(report.matches("unfinished work").count(), 1, "{report}");
            assert!(!report.contains("schema apply"), "{report}");
        }

        pipeline.start_consumer();
        pipeline.catch_up().await;
        let refusal = pipeline.run(&["cutover", "--check"]).await.expect(8).stdout;
        assert_has(&refusal, &["[--accept schema:public.extra]"]);
        assert!(!refusal.contains("\npending "), "{refusal}");
        pipeline.terminate().await;
    }
}
