//! The other commands beside a switch that was interrupted, and after it has finished.

mod long {
    use serde_json::Value;
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;
    use walbraid_tests::process::{Process, run};

    use crate::ddl::commands::assert_has;
    use crate::ddl::replicating;

    #[tokio::test]
    async fn commands_name_the_remedy_and_run_keeps_its_producer_until_the_switch_ends() {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut config = replicating(&bed);
        config
            .text("cutover", "pause_command", "true")
            .text("cutover", "switch_command", "true")
            .text("cutover", "resume_command", "true")
            .text("cutover", "pause_limit", "60s");
        let pipeline = bed.set_up(&config).await;
        let start = async || {
            bed.publisher().await.until_free(&bed.name).await;
            let mut process = Process::start(&pipeline.config, &["run"]);
            process.expect_in_log("");
            process
        };
        let process = start().await;
        pipeline.catch_up().await;
        let failing = "--set=cutover.switch_command=false";
        let switch = ["cutover", "--switch", "--reverse", failing];
        pipeline.exit_with(2, &switch).await;
        process.await_event("stream_switching").await;
        process.terminate().await;
        let mut process = start().await;
        process.await_event("stream_switching").await;

        let status = pipeline.run(&["status", "--json", "--check"]).await;
        let status: Value = serde_json::from_str(&status.expect(4).stdout).unwrap();
        assert_eq!(status["health"], "unhealthy");
        let unfinished = &status["switch"];
        assert_eq!(unfinished["phase"], "decided");
        assert_eq!(unfinished["running"], false);
        let command = unfinished["command"].as_str().unwrap();
        let remedy = [
            "\"decided\"",
            "may be paused",
            "cutover --switch --reverse=",
        ];
        let lost = bed.lose_publisher();
        for report in [&["status", lost.as_str()][..], &["check"], &["doctor"]] {
            let outcome = pipeline.run(report).await;
            assert_ne!(outcome.code, 0, "{report:?}");
            assert_has(&outcome.stdout, &remedy);
        }
        for refused in [
            "setup",
            "teardown --yes",
            "resync --all --yes",
            "promote --force",
            "skip --lsn 0/1",
        ] {
            let arguments = Vec::from_iter(refused.split(' '));
            assert_has(&pipeline.fail(2, &arguments).await, &remedy);
        }
        let back = pipeline.config.with_extension("reverse.toml");
        let refusal = run(&back, &["teardown", "--yes"]).await.stops(2);
        assert_has(&refusal, &remedy);
        assert!(!refusal.contains("--config FILE"), "{refusal}");
        pipeline.fail(31, &["wait"]).await;

        let words = command.split(' ').skip_while(|word| *word != "cutover");
        pipeline.succeed(&Vec::from_iter(words)).await;
        assert_eq!(process.end().await, 0);
        assert_eq!(process.count_in_log(event("stream_switched")), 1);
        let name = back.file_name().unwrap().to_str().unwrap();
        for command in ["status", "wait"] {
            let error = pipeline.fail(37, &[command]).await;
            assert_has(&error, &["has been reversed", name]);
        }
        run(&back, &["teardown", "--yes"]).await.expect(0);
        let untraced = pipeline.fail(37, &["cutover", "--switch"]).await;
        assert_has(&untraced, &["leaves nothing to do"]);
    }
}
