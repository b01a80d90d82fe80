//! The consumer keeps the mappings that a schema change does not outdate.

mod long {
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::{assert_same, replicating};

    const PARTITIONS: u32 = 40;

    /// Stops the pipeline, and returns how often the subscriber has looked up operator classes,
    /// which it does for each mapping. A session reports its counts when it ends.
    async fn count_lookups(bed: &Bed, pipeline: &mut Pipeline) -> i64 {
        pipeline.catch_up().await;
        pipeline.terminate().await;
        let subscriber = bed.subscriber().await;
        let has_ended = "SELECT count(*) = 0 FROM pg_stat_activity
                         WHERE datname = current_database() AND application_name LIKE 'walbraid%'";
        until("the consumer's sessions end", PATIENCE, async || {
            subscriber.holds(has_ended).await.then_some(())
        })
        .await;
        let select = "SELECT idx_scan FROM pg_stat_sys_tables WHERE relname = 'pg_opclass'";
        subscriber.value(select).await.parse().unwrap()
    }

    #[tokio::test]
    async fn a_new_partition_leaves_its_siblings_mapped_and_a_truncate_still_finds_it() {
        let bed = Bed::new().await.bare();
        let partition = |n: u32| format!("CREATE TABLE e{n} PARTITION OF e FOR VALUES IN ({n});");
        let partitions = String::from_iter((1..=PARTITIONS).map(partition));
        bed.both(&format!(
            "CREATE TABLE users (id int PRIMARY KEY);
             CREATE TABLE e (id int, round int, owner int REFERENCES users, PRIMARY KEY (id, round))
                 PARTITION BY LIST (id);
             {partitions}"
        ))
        .await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let publisher = bed.publisher().await;
        let mut counts = vec![count_lookups(&bed, &mut pipeline).await];
        for rounds in [1..=1, 2..=9] {
            pipeline.start_producer();
            pipeline.start_consumer();
            for round in rounds {
                publisher.run(&partition(PARTITIONS + round)).await;
                let rows = format!("SELECT generate_series(1, {PARTITIONS}), {round}");
                publisher.run(&format!("INSERT INTO e {rows}")).await;
            }
            counts.push(count_lookups(&bed, &mut pipeline).await);
        }
        let (one_round, eight_rounds) = (counts[1] - counts[0], counts[2] - counts[1]);
        assert!(eight_rounds < 3 * one_round, "{counts:?}");

        pipeline.start_producer();
        pipeline.start_consumer();
        for n in [100, 101] {
            publisher.run("INSERT INTO e VALUES (1, 0)").await;
            publisher.run(&partition(n)).await;
            publisher.run("TRUNCATE users, e").await;
        }
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }
}
