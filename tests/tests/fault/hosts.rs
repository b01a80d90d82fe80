//! A primary freezes and its standby is promoted, or an address leads to the standby too early.

mod long {
    use walbraid_tests::log::event;
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::stack::Server;
    use walbraid_tests::standby::StandbyBed;
    use walbraid_tests::trouble::CARRYING;
    use walbraid_tests::wait::PATIENCE;

    async fn follow_failover(side: Server) {
        let standby = StandbyBed::new(side).await;
        let process = standby.start_stream().await;
        standby.fail_over(PATIENCE).await;
        process.await_event("primary_replaced").await;
        // A new process knows nothing of the frozen first host.
        for command in ["wait", "status", "verify"] {
            run(&standby.config_path(), &[command]).await.expect(0);
        }
        process.terminate().await;
    }

    #[tokio::test]
    async fn a_frozen_publisher_is_left_for_its_promoted_standby() {
        follow_failover(Server::Publisher).await;
    }

    #[tokio::test]
    async fn a_frozen_subscriber_is_left_for_its_promoted_standby() {
        follow_failover(Server::Subscriber).await;
    }

    #[tokio::test]
    async fn a_producer_of_ddl_waits_at_a_standby_until_it_is_promoted() {
        let standby = StandbyBed::new(Server::Publisher).await;
        let mut config = standby.bed.config();
        config.set("publisher", "failover", true);
        let mut pipeline = standby.bed.pipeline_with(&config).await;
        let publisher = standby.bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        pipeline.catch_up().await;
        standby.await_standby().await;
        pipeline.kill_producer().await;

        let address = format!("--set=publisher.url={}", standby.standby_url);
        let mut producer = Process::start(&pipeline.config, &["produce", &address]);
        producer.expect(&[CARRYING]).expect_in_log("");
        let waiting = event("retry_started").with("publisher is a standby");
        producer.wait_for_log(waiting).await;
        for command in ["check", "setup", "status", "wait", "verify"] {
            let outcome = pipeline.run(&[command, &address]).await;
            let said = outcome.stdout + &outcome.stderr;
            assert!(said.contains("is a standby"), "{command}: {said}");
            assert!(!said.contains("resync --all"), "{command}: {said}");
        }
        standby.fail_over(PATIENCE).await;
        producer.recovers(CARRYING, 1..=1).await;
        producer.terminate().await;
        pipeline.consumer().expect_in_log("");
        pipeline.terminate().await;
    }
}
