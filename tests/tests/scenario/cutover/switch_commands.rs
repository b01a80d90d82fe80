//! The commands of `--switch`, and what can happen while they run.

mod long {
    use std::fs;
    use std::path::PathBuf;

    use serde_json::{Value, json};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::process::{Process, run, signal_process};
    use walbraid_tests::wait::eventually;

    use crate::ddl::commands::assert_has;

    const END_SESSIONS: &str = "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity
        WHERE datname = current_database() AND application_name = 'walbraid cutover'";

    /// A stream whose commands record their calls.
    struct RecordedSwitch {
        pipeline: Pipeline,
        calls: PathBuf,
        held: PathBuf,
    }

    impl RecordedSwitch {
        async fn start(bed: &Bed) -> Self {
            bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
            let mut config = bed.config();
            let calls = bed.write(&config, "calls");
            fs::write(&calls, "").unwrap();
            for step in ["pause", "switch", "resume"] {
                let command = format!("echo {step} | tee -a '{}'", calls.display());
                config.text("cutover", &format!("{step}_command"), &command);
            }
            config.text("cutover", "pause_limit", "60s");
            let mut pipeline = bed.pipeline_with(&config).await;
            pipeline.consumer().expect_in_log("");
            pipeline.catch_up().await;
            Self {
                pipeline,
                held: calls.with_extension("held"),
                calls,
            }
        }

        fn take_calls(&self) -> String {
            let calls = fs::read_to_string(&self.calls).unwrap();
            fs::write(&self.calls, "").unwrap();
            Vec::from_iter(calls.lines()).join(" ")
        }

        /// Starts a switch, and waits until it runs the command of `step`.
        async fn hold_in(&self, step: &str, options: &[&str]) -> Process {
            let held = self.held.display();
            let hold = format!(
                "--set=cutover.{step}_command=touch '{held}'; \
                 while [ -e '{held}' ]; do sleep 0.02; done"
            );
            let arguments = [&["cutover", "--switch", hold.as_str()], options].concat();
            let mut command = Process::start(&self.pipeline.config, &arguments);
            command.expect_in_log("");
            eventually(step, async || {
                assert!(command.is_running(), "{:?}", command.log());
                self.held.exists()
            })
            .await;
            command
        }

        /// Lets the held command end. Returns the exit code and the output of the switch.
        async fn release(&self, mut command: Process) -> (i32, String) {
            fs::remove_file(&self.held).unwrap();
            (command.end().await, command.log().join("\n"))
        }
    }

    #[tokio::test]
    async fn a_lost_session_goes_back_before_the_decision_and_forward_after_it() {
        let bed = Bed::new().await.bare();
        let mut switch = RecordedSwitch::start(&bed).await;
        let subscriber = bed.subscriber().await;

        let first = switch.hold_in("pause", &[]).await;
        let second = switch.pipeline.run(&["cutover", "--switch"]).await;
        assert_has(&second.stops(31), &["another cutover"]);
        subscriber.run(END_SESSIONS).await;
        let (code, output) = switch.release(first).await;
        assert_ne!(code, 0);
        assert_has(&output, &["The clients are on the publisher."]);
        assert_eq!(switch.take_calls(), "resume");
        bed.run_on_publisher("INSERT INTO t VALUES (1)").await;

        // Another timeline stands for a failover, which may have lost a decision.
        switch.hold_in("pause", &[]).await.kill().await;
        fs::remove_file(&switch.held).unwrap();
        let fail_over = "UPDATE walbraid.streams SET switch_timeline = switch_timeline + 1";
        subscriber.run(fail_over).await;
        let refused = switch.pipeline.run(&["cutover", "--switch"]).await;
        assert_has(&refused.expect(8).stdout, &["[--accept failover]"]);
        assert_eq!(switch.take_calls(), "");

        let command = switch.hold_in("switch", &["--accept=failover"]).await;
        subscriber.run(END_SESSIONS).await;
        signal_process(command.pid(), "HUP");
        command.wait_for_log("ignored   a signal").await;
        let late = "BEGIN READ WRITE; INSERT INTO t VALUES (2); COMMIT";
        bed.run_on_publisher(late).await;
        let (code, output) = switch.release(command).await;
        assert_eq!(code, 8, "{output}");
        assert_has(
            &output,
            &["[--accept late-writes]", "on the subscriber, but"],
        );
        assert_eq!(switch.take_calls(), "resume pause resume");
        assert_eq!(subscriber.value("SELECT array_agg(id) FROM t").await, "{1}");

        switch.pipeline.terminate_producer().await;
        let finish = ["cutover", "--switch", "--accept=late-writes", "--json"];
        let finished = switch.pipeline.succeed(&finish).await.stdout;
        let expected =
            json!({"clients": "subscriber", "complete": true, "pause_ms": null, "pause_steps": []});
        let finished: Value = serde_json::from_str(&finished).unwrap();
        assert_eq!(finished["switch"], expected);
        assert_eq!(switch.take_calls(), "");
        assert_eq!(switch.pipeline.consumer.take().unwrap().end().await, 0);
    }

    #[tokio::test]
    async fn unreplicated_data_ends_the_pause_and_late_writes_mark_the_reverse_stream() {
        let bed = Bed::bare_with(
            "CREATE UNLOGGED TABLE basket (id int PRIMARY KEY);
             CREATE TABLE u (id int PRIMARY KEY); CREATE TABLE untouched (id int PRIMARY KEY)",
        )
        .await;
        let mut switch = RecordedSwitch::start(&bed).await;

        let command = switch.hold_in("pause", &[]).await;
        let unreplicated = "INSERT INTO basket VALUES (1); SELECT lo_create(0)";
        bed.run_on_publisher(unreplicated).await;
        let (code, output) = switch.release(command).await;
        assert_eq!(code, 8, "{output}");
        let waivers = [
            "[--accept unlogged:public.basket]",
            "[--accept large-objects]",
        ];
        assert_has(&output, &waivers);
        assert_has(&output, &["cutover.pause_command", "Nothing was switched."]);

        let options = ["--reverse", "--accept=unlogged", "--accept=large-objects"];
        let command = switch.hold_in("switch", &options).await;
        let old = bed.publisher().await;
        for table in ["t", "u"] {
            let late = format!("BEGIN READ WRITE; INSERT INTO {table} VALUES (1); COMMIT");
            old.run(&late).await;
        }
        let (code, output) = switch.release(command).await;
        assert_eq!(code, 8, "{output}");
        assert_has(&output, &["marked    public.t, public.u as", "resync"]);
        assert!(old.try_rows("SELECT").await.is_err());
        let old = bed.publisher().await;
        // The reverse stream's rows reach the old server too, but are no late writes.
        let back = switch.pipeline.config.with_extension("reverse.toml");
        let mut reverse = Process::start(&back, &["run"]);
        reverse.expect_in_log("");
        let new = bed.subscriber().await;
        new.run("INSERT INTO untouched VALUES (1)").await;
        run(&back, &["wait"]).await.expect(0);
        // Changes that remain in the slot would count as writes to unknown tables.
        let end = old.value("SELECT pg_current_wal_lsn()").await;
        bed.until_confirmed(&end).await;
        switch.pipeline.terminate_producer().await;
        let finish = ["cutover", "--switch", "--accept=late-writes"];
        switch.pipeline.succeed(&finish).await;
        assert_eq!(switch.pipeline.consumer.take().unwrap().end().await, 0);

        let refusal = run(&back, &["cutover", "--check"]).await.expect(8).stdout;
        assert_has(&refusal, &["mark:public.t]", "mark:public.u]"]);
        assert!(!refusal.contains("mark:public.untouched"), "{refusal}");
        let old = bed.publisher().await;
        assert_eq!(old.value("SELECT count(*) FROM t").await, "1");
        let resync = ["resync", "--yes", "public.t", "public.u"];
        run(&back, &resync).await.expect(0);
        run(&back, &["wait"]).await.expect(0);
        let left = "SELECT count(*) + (SELECT count(*) FROM walbraid.out_of_sync) FROM t";
        assert_eq!(old.value(left).await, "0");
        reverse.terminate().await;
        run(&back, &["teardown", "--yes"]).await.expect(0);
    }

    #[tokio::test]
    async fn a_promotion_moves_the_clients_only_when_it_is_safe() {
        let bed = Bed::new().await.bare();
        let mut switch = RecordedSwitch::start(&bed).await;
        switch.pipeline.terminate().await;
        let promote = async |options: &[&str]| {
            let arguments = [&["promote", "--switch"], options].concat();
            switch.pipeline.run(&arguments).await
        };
        promote(&["--check"]).await.expect(0);
        assert_ne!(promote(&[]).await.code, 0, "the publisher is running");
        let failing = "--set=cutover.switch_command=false";
        let failed = promote(&["--force", failing]).await.expect(2);
        assert_has(&failed.stdout, &["may NOT have moved"]);
        assert_eq!(switch.take_calls(), "");

        let moved = promote(&["--json"]).await.expect(0).stdout;
        let moved: Value = serde_json::from_str(&moved).unwrap();
        assert_eq!(moved["switch"]["clients"], "subscriber");
        assert_eq!(switch.take_calls(), "switch resume");
    }
}
