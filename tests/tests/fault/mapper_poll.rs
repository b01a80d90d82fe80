//! The consumer's periodic queries get no response.

mod long {
    use std::time::Duration;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::wait::{PATIENCE, moment, until};

    /// Whether the poll for a hold waits for a lock.
    const IS_BLOCKED: &str = "
        SELECT count(*) > 0 FROM pg_locks
        WHERE relation = 'walbraid.holds_writer'::regclass AND NOT granted
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

    /// A mapper that awaited its polls would pass no attempt. One attempt can fail, because the
    /// mapper does wait for a poll that is overdue.
    #[tokio::test]
    async fn a_row_is_applied_while_the_response_to_a_poll_is_held_back() {
        let bed = Bed::new().await.unwatched("one row is written at a time");
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut pipeline = bed.pipeline().await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let locker = bed.subscriber().await;
        publisher.run("INSERT INTO t VALUES (0)").await;
        pipeline.catch_up().await;
        let mut id = 0;
        until("a row overtakes a poll", PATIENCE, async || {
            id += 1;
            locker
                .run("BEGIN; LOCK walbraid.holds_writer IN SHARE MODE")
                .await;
            until("a poll waits", PATIENCE, async || {
                subscriber.holds(IS_BLOCKED).await.then_some(())
            })
            .await;
            publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
            moment(Duration::from_secs(1)).await;
            let arrived = format!("SELECT count(*) = 1 FROM t WHERE id = {id}");
            let has_arrived = subscriber.holds(&arrived).await;
            locker.run("ROLLBACK").await;
            until("the row arrives", PATIENCE, async || {
                subscriber.holds(&arrived).await.then_some(())
            })
            .await;
            has_arrived.then_some(())
        })
        .await;
        pipeline.terminate().await;
    }
}
