//! The consumer's periodic queries get no response.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::wait::{PATIENCE, eventually, until};

    /// The transaction of the poll for a hold, while it waits for a lock.
    const BLOCKED_POLL: &str = "
        SELECT virtualtransaction FROM pg_locks
        WHERE relation = 'walbraid.holds_writer'::regclass AND NOT granted
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

    /// A mapper that awaited its polls would pass no attempt. One attempt can fail, because the
    /// mapper does wait for a poll that is overdue, and the poll's lock timeout ends it.
    #[tokio::test]
    async fn a_row_is_applied_while_the_response_to_a_poll_is_held_back() {
        let bed = Bed::new().await.unwatched("one row is written at a time");
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut pipeline = bed.pipeline().await;
        let (publisher, subscriber) = bed.sessions().await;
        let locker = bed.subscriber().await;
        publisher.run("INSERT INTO t VALUES (0)").await;
        pipeline.catch_up().await;
        let mut id = 0;
        eventually("a row overtakes a poll", async || {
            id += 1;
            locker
                .run("BEGIN; LOCK walbraid.holds_writer IN SHARE MODE")
                .await;
            let poll = until("a poll waits", PATIENCE, async || {
                subscriber.rows(BLOCKED_POLL).await.pop()
            })
            .await;
            publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
            let arrived = format!("SELECT count(*) = 1 FROM t WHERE id = {id}");
            let has_overtaken = until("the row or the poll is done", PATIENCE, async || {
                let has_arrived = subscriber.holds(&arrived).await;
                let is_waiting = subscriber.rows(BLOCKED_POLL).await.contains(&poll);
                (has_arrived || !is_waiting).then_some(has_arrived && is_waiting)
            })
            .await;
            locker.run("ROLLBACK").await;
            subscriber.await_true(&arrived).await;
            has_overtaken
        })
        .await;
        pipeline.terminate().await;
    }
}
