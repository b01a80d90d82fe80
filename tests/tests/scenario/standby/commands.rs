//! The commands examine the publisher's standby, and find the slot there.

mod long {
    use serde_json::Value;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::cluster::{ClusterBed, StandbyOptions};
    use walbraid_tests::process::run;
    use walbraid_tests::wait::{PATIENCE, eventually, until};

    use crate::backups::bed_for;
    use crate::ddl::commands::assert_has;
    use crate::teardown::leaving::InitializedStream;

    const LOGICAL_SLOTS: &str = "
        SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary";
    const RECORDED_SLOTS: &str = "SELECT count(*) FROM pg_type WHERE typname ~ '^standby_slot_'";
    const CRITICAL: i32 = 6;

    /// The output of a command that must fail.
    async fn refusal(pipeline: &Pipeline, arguments: &[&str]) -> String {
        let outcome = pipeline.run(arguments).await;
        assert_ne!(outcome.code, 0, "{outcome:?}");
        outcome.stdout + &outcome.stderr
    }

    async fn read_json(pipeline: &Pipeline, command: &str) -> Value {
        pipeline.run(&[command, "--json"]).await.json()
    }

    async fn start_processes(pipeline: &mut Pipeline) {
        pipeline.start();
        pipeline.catch_up().await;
    }

    async fn assert_capture_outlives_another_stream(pipeline: &Pipeline, bed: &Bed) {
        let slot = format!("--set=publisher.slot={}_b", bed.name);
        let topic = format!("--set=kafka.topic={}_b", bed.topic.name);
        let on_primary = "--set=publisher.slot_on_standby=false";
        let other = ["--set=stream=other", &slot, &topic, on_primary];
        let setup = [&["setup", "--for-clone"], &other[..]].concat();
        pipeline.succeed(&setup).await;
        let teardown = [&["teardown", "--yes"], &other[..]].concat();
        let outcome = pipeline.succeed(&teardown).await;
        let kept = format!("other streams may use it (slot \"{}\")", bed.name);
        assert_has(&(outcome.stdout + &outcome.stderr), &[&kept]);
        assert_eq!(bed.publisher().await.value(RECORDED_SLOTS).await, "1");
    }

    /// A producer that reconnects after a cutover finds the same state.
    async fn assert_missing_slot_is_not_recorded(pipeline: &Pipeline, bed: &Bed) {
        let publisher = bed.publisher().await;
        let slot = &bed.name;
        let forget = format!("SELECT walbraid_ddl.record_standby_slot('{slot}', false)");
        publisher.run(&forget).await;
        pipeline.exit_with(17, &["produce"]).await;
        assert_eq!(publisher.value(RECORDED_SLOTS).await, "0");
    }

    /// The primary has no slot of the stream, but the producer is connected to it.
    async fn assert_clone_script_refuses_primary(pipeline: &Pipeline, bed: &Bed) {
        let init = ["init", "--print-sql", "subscriber", "--clone"];
        let script = pipeline.succeed(&init).await.stdout;
        let variables = [("URL", bed.publisher_url.as_str()), ("SQL", &script)];
        let programs = Client::find("pg_dump").await;
        let outcome = programs.shell(r#"psql -X -q "$URL" <<< "$SQL""#, &variables);
        assert_has(&outcome.await.stderr, &["this server is the publisher"]);
    }

    #[tokio::test]
    async fn a_slot_on_a_standby_is_checked_lost_recreated_and_reversed() {
        let rig = ClusterBed::with_subscriber(18).await.bare();
        let (bed, publisher) = (&rig.bed, rig.bed.publisher().await);
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let standby = rig.start_standby(StandbyOptions::PLAIN).await;
        let mut config = bed.config();
        config.text("publisher", "standby_url", &standby.url());
        config.set("publisher", "slot_on_standby", true);
        config.text("publisher", "failover", "auto");
        config.text("ddl", "mode", "replicate");
        let mut pipeline = bed.not_set_up(&config);
        let settings = ["hot_standby_feedback", "primary_slot_name"];
        assert_has(&refusal(&pipeline, &["check"]).await, &settings);
        assert_has(&refusal(&pipeline, &["setup"]).await, &settings[..1]);
        let has_capture = "SELECT to_regnamespace('walbraid_ddl') IS NOT NULL";
        assert!(!publisher.holds(has_capture).await);

        rig.start_standby(StandbyOptions::PROTECTED).await;
        for command in ["check", "setup", "check"] {
            pipeline.succeed(&[command]).await;
        }
        publisher.run("INSERT INTO t VALUES (1)").await;
        start_processes(&mut pipeline).await;
        let status = read_json(&pipeline, "status").await;
        assert_eq!(status["health"], "healthy", "{status}");
        assert_eq!(status["standby"]["has_slot"], true);
        assert_eq!(publisher.value(LOGICAL_SLOTS).await, "0");
        assert_clone_script_refuses_primary(&pipeline, bed).await;
        pipeline.terminate().await;

        assert_capture_outlives_another_stream(&pipeline, bed).await;

        let elsewhere = ["teardown", "--yes", "--set=publisher.slot_on_standby=false"];
        assert_has(&refusal(&pipeline, &elsewhere).await, &["standby"]);
        let session = standby.session().await;
        assert_eq!(session.value(LOGICAL_SLOTS).await, "1");
        session
            .run("ALTER SYSTEM SET hot_standby_feedback = off")
            .await;
        session.run("SELECT pg_reload_conf()").await;
        eventually("status notices the setting", async || {
            let problems = read_json(&pipeline, "status").await["problems"].to_string();
            problems.contains("the standby is unfit")
        })
        .await;
        let report = pipeline.exit_with(CRITICAL, &["doctor"]).await.stdout;
        assert_has(
            &report,
            &["publisher: Postg", "standby: Postg", settings[0]],
        );

        standby.kill().await;
        let status = pipeline.run(&["status"]).await.stdout;
        assert_has(&status, &["the standby is unavailable", "a-lost-standby"]);
        let report = refusal(&pipeline, &["doctor"]).await;
        assert_has(&report, &["publisher: Postg", "standby: not examined"]);
        assert_has(
            &refusal(&pipeline, &["teardown", "--yes"]).await,
            &["a-lost-standby"],
        );

        publisher.run("INSERT INTO t VALUES (2)").await;
        rig.start_standby(StandbyOptions::PROTECTED).await;
        assert_missing_slot_is_not_recorded(&pipeline, bed).await;
        pipeline.succeed(&["resync", "--all", "--yes"]).await;
        start_processes(&mut pipeline).await;
        bed.assert_equal().await;

        pipeline.producer().expect_in_log("");
        pipeline.consumer().expect_in_log("");
        let cutover = [
            "cutover",
            "--quiet-period=0",
            "--accept=schema",
            "--reverse",
        ];
        let forward = pipeline.config.clone();
        run(&forward, &cutover).await.expect(0);
        pipeline.await_end().await;
        let file = forward.with_extension("reverse.toml");
        assert!(!std::fs::read_to_string(&file).unwrap().contains("standby"));
        assert_eq!(standby.session().await.value(LOGICAL_SLOTS).await, "0");
        assert_eq!(bed.publisher().await.value(RECORDED_SLOTS).await, "0");
        run(&file, &["teardown", "--yes"]).await.expect(0);
    }

    #[tokio::test]
    async fn commands_name_a_paused_standby_a_wrong_url_and_a_leftover_slot() {
        let rig = ClusterBed::with_subscriber(18).await.bare();
        let (bed, publisher) = (&rig.bed, rig.bed.publisher().await);
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        let standby = rig.start_standby(StandbyOptions::PROTECTED).await;
        let mut config = bed.config();
        config.text("publisher", "standby_url", &standby.url());
        config.set("publisher", "slot_on_standby", true);
        let mut pipeline = bed.not_set_up(&config);
        let outcome = pipeline.run(&["setup", "--copy", "false | cat"]).await;
        assert_has(&outcome.expect(0).stderr, &["left empty: public.t"]);
        start_processes(&mut pipeline).await;
        pipeline.consumer().expect_event("table_out_of_sync");

        let session = standby.session().await;
        session.run("SELECT pg_wal_replay_pause()").await;
        publisher.run("INSERT INTO t VALUES (2)").await;
        for command in ["wait", "verify"] {
            let error = refusal(&pipeline, &[command, "--timeout=2"]).await;
            assert_has(&error, &["has not replayed", "its replay is paused"]);
        }
        let report = until("doctor lists the feedback", PATIENCE, async || {
            let report = pipeline.run(&["doctor"]).await.stdout;
            report.contains("a standby's feedback").then_some(report)
        })
        .await;
        assert_has(&report, &["Keep the feedback on", "configured standby's"]);
        assert!(!report.contains("hot_standby_feedback = off"), "{report}");
        session.run("SELECT pg_wal_replay_resume()").await;
        pipeline.finish().await;

        let url = standby.url().replace(&bed.name, "absent");
        let wrong = format!("--set=publisher.standby_url={url}");
        let report = refusal(&pipeline, &["check", &wrong]).await;
        let hint = "Specify the publisher's database in \"publisher.standby_url\"";
        assert_eq!(report.matches(hint).count(), 1, "{report}");
        assert!(!report.contains("publisher: database \"absent"), "{report}");

        let slot = "SELECT slot_name FROM pg_replication_slots WHERE NOT temporary";
        let slot = session.value(slot).await;
        let create = format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')");
        publisher.run(&create).await;
        let drop = format!("on the publisher: SELECT pg_drop_replication_slot('{slot}');");
        for command in [&["check"][..], &["status"], &["teardown", "--yes"]] {
            let outcome = pipeline.run(command).await;
            assert_has(&(outcome.stdout + &outcome.stderr), &[&drop]);
        }
    }

    #[tokio::test]
    async fn init_grants_the_function_for_a_standby_and_its_undo_revokes_it() {
        let programs = Client::find_version("pg_dump", 18).await;
        let bed = bed_for(&programs).await.bare();
        let (role, publisher) = (&bed.name, bed.publisher().await);
        publisher.run(&format!("CREATE ROLE {role} LOGIN")).await;
        // init connects to no server.
        let options = ["--standby", &bed.publisher_url, "--slot-on-standby"];
        let stream = InitializedStream::new(&bed, &programs, role, &options).await;
        let may_execute = format!(
            "SELECT has_function_privilege('{role}', 'pg_log_standby_snapshot()', 'EXECUTE')"
        );
        for (options, is_granted) in [(&[][..], true), (&["--undo"], false)] {
            stream.run_script("publisher", options).await.expect(0);
            assert_eq!(publisher.holds(&may_execute).await, is_granted);
        }
    }
}
