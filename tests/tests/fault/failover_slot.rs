//! The slot under a cluster manager, and its protection against a failover.

mod long {
    use serde_json::{Value, json};
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::process::run;
    use walbraid_tests::session::Session;
    use walbraid_tests::stack::{Server, Stack};
    use walbraid_tests::standby::StandbyBed;
    use walbraid_tests::wait::eventually;

    #[tokio::test]
    async fn setup_adopts_a_slot_of_patroni_only_if_nothing_has_read_it() {
        let bed = Bed::on(Stack::exclusive().await)
            .await
            .without(&["snapshot.mode"])
            .watched();
        bed.both("CREATE TABLE t (id int)").await;
        let config = bed.config();
        let (file, name) = (bed.write(&config, "walbraid"), &bed.name);
        let patroni = bed.publisher().await;
        patroni
            .run("SET application_name = 'Patroni heartbeat'")
            .await;
        let create = format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')");
        patroni.run(&create).await;
        bed.both("INSERT INTO t VALUES (1)").await;
        // The server decodes only flushed WAL.
        patroni.run("CHECKPOINT").await;
        let read = format!(
            "SELECT FROM pg_logical_slot_get_binary_changes('{name}', NULL, NULL,
                 'proto_version', '1', 'publication_names', '{PUBLICATION}')"
        );
        patroni.run(&read).await;
        for command in ["check", "setup"] {
            run(&file, &[command]).await.expect(19);
        }

        let drop = format!("SELECT pg_drop_replication_slot('{name}')");
        patroni.run(&drop).await;
        patroni.run(&create).await;
        // The slot has this row, which the subscriber must not get a second time.
        bed.both("INSERT INTO t VALUES (2)").await;
        let report = run(&file, &["check"]).await.expect(0).stdout;
        assert!(report.contains("Patroni drops slot"), "{report}");
        let mut pipeline = bed.pipeline_with(&config).await;
        patroni.run("INSERT INTO t VALUES (3)").await;
        pipeline.catch_up_equal(&bed).await;
        let is_ordinary =
            format!("SELECT NOT failover FROM pg_replication_slots WHERE slot_name = '{name}'");
        patroni.assert_true(&is_ordinary).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn check_and_status_tell_whether_the_standby_could_take_over() {
        let pair = StandbyBed::new(Server::Publisher).await;
        let process = pair.start_stream().await;
        let file = pair.config_path();
        let await_state = async |expected: Value| {
            eventually("status shows the protection", async || {
                let report = run(&file, &["status", "--json"]).await.json();
                report["failover"] == expected
            })
            .await;
        };
        let own = format!("ALTER TABLE t OWNER TO {}", pair.bed.name);
        pair.bed.run_on_subscriber(&own).await;
        let report = run(&file, &["check"]).await.expect(0).stdout;
        assert!(report.contains("sync_replication_slots = on"), "{report}");

        let standby = Session::open(&pair.standby_url).await;
        standby
            .run("ALTER SYSTEM SET sync_replication_slots = on")
            .await;
        standby.run("SELECT pg_reload_conf()").await;
        await_state(json!({"state": "protected", "problems": []})).await;

        let primary = pair.bed.publisher().await;
        primary
            .run("ALTER SYSTEM RESET synchronized_standby_slots")
            .await;
        primary.run("SELECT pg_reload_conf()").await;
        let problem = "synchronized_standby_slots is empty";
        await_state(json!({"state": "at_risk", "problems": [problem]})).await;
        process.terminate().await;
    }
}
