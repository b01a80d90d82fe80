//! `cutover --reverse` beside the tutorial's path, and the reverse stream of a switch.

mod long {
    use std::path::PathBuf;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::commands::assert_has;
    use crate::ddl::replicating;
    use crate::export::reader::FoldingReader;
    use crate::tutorials::reader::{TutorialReader, WITH_EXPORT};
    use crate::tutorials::{WORK, await_exit, switch};

    const REVERSE: &str = "walbraid cutover --quiet-period 0 --reverse";

    const SWITCH: [&str; 3] = ["cutover", "--switch", "--reverse"];
    const ROWS: &str = "SELECT (SELECT string_agg(t::text, ' ' ORDER BY id) FROM t)
        || (SELECT string_agg(log::text, ' ' ORDER BY id) FROM log)";

    /// A switch that has stopped after its point of no return, before it finished the reverse
    /// stream. The old server was written to after that stream's slot was created, and the new one
    /// has been migrated and written to since the switch.
    struct StoppedSwitch {
        bed: Bed,
        forward: Process,
        file: PathBuf,
        reverse_file: PathBuf,
        slot: String,
    }

    impl StoppedSwitch {
        async fn start() -> Self {
            let bed = Bed::with_tables(
                "CREATE TABLE t (id serial PRIMARY KEY); CREATE TABLE log (id int);
                 ALTER TABLE log REPLICA IDENTITY FULL",
            )
            .await;
            let mut config = replicating(&bed);
            let file = bed.write(&config, "walbraid");
            let [pausing, paused, resumable] =
                ["pausing", "paused", "resumable"].map(|name| file.with_extension(name));
            let pause = format!(
                "touch '{}'; until test -e '{}'; do sleep 0.05; done",
                pausing.display(),
                paused.display()
            );
            let resume = format!("test -e '{}'", resumable.display());
            config
                .text("cutover", "pause_command", &pause)
                .text("cutover", "switch_command", "true")
                .text("cutover", "resume_command", &resume)
                .text("cutover", "pause_limit", "60s");
            let pipeline = bed.set_up(&config).await;
            let mut forward = Process::start(&file, &["run"]);
            forward.expect_in_log("");
            pipeline.succeed(&["wait"]).await;

            let reverse_file = file.with_extension("reverse.toml");
            let last_writes = async {
                let is_pausing = async || pausing.exists().then_some(());
                until("the pause begins", PATIENCE, is_pausing).await;
                let insert = "INSERT INTO t DEFAULT VALUES; INSERT INTO log VALUES (1), (2)";
                bed.run_on_publisher(insert).await;
                std::fs::write(&paused, "").unwrap();
            };
            let (stopped, ()) = tokio::join!(pipeline.run(&SWITCH), last_writes);
            assert_has(&stopped.expect(2).stdout, &["NOT complete"]);
            std::fs::write(resumable, "").unwrap();
            let migration = "INSERT INTO log VALUES (3); ALTER TABLE t ADD note text;
                INSERT INTO t (note) VALUES ('new')";
            bed.run_on_subscriber(migration).await;
            Self {
                slot: format!("{}_reverse", bed.name),
                bed,
                forward,
                file,
                reverse_file,
            }
        }

        /// Runs the reverse stream until the old server has each row once, and removes it.
        async fn assert_way_back(mut self) {
            assert_eq!(self.forward.end().await, 0);
            let (file, new) = (&self.reverse_file, self.bed.subscriber().await);
            let reverse = Process::start(file, &["run"]);
            new.run("INSERT INTO log VALUES (4)").await;
            run(file, &["wait", "--timeout=60"]).await.expect(0);
            let rows = self.bed.publisher().await.value(ROWS).await;
            assert_eq!(rows, new.value(ROWS).await);
            assert!(rows.ends_with(",new)(1) (2) (3) (4)"), "{rows}");
            run(file, &["status", "--strict"]).await.expect(0);
            reverse.terminate().await;
            new.until_free(&self.slot).await;
            run(file, &["teardown", "--yes"]).await.expect(0);
        }
    }

    #[tokio::test]
    async fn a_switch_sends_back_exactly_what_followed_it_although_the_slot_goes_back() {
        let switch = StoppedSwitch::start().await;
        let (file, slot) = (&switch.reverse_file, &switch.slot);
        let refused = run(file, &["setup"]).await;
        assert_ne!(refused.code, 0, "{}", refused.stdout);
        let refused = run(file, &["produce"]).await;
        assert_ne!(refused.code, 0, "{}", refused.stderr);
        let text = std::fs::read_to_string(file).unwrap();
        assert_has(&text, &["\"cutover.switch_command\" is left out"]);

        let new = switch.bed.subscriber().await;
        let copy = |from: &str, to: &str| {
            format!("SELECT pg_copy_logical_replication_slot('{from}', '{to}')")
        };
        let drop = |name: &str| format!("SELECT pg_drop_replication_slot('{name}')");
        let early = format!("{}_early", switch.bed.name);
        new.run(&copy(slot, &early)).await;
        run(&switch.file, &SWITCH).await.expect(0);
        let is_advanced = format!(
            "SELECT a.confirmed_flush_lsn > b.confirmed_flush_lsn
             FROM pg_replication_slots a, pg_replication_slots b
             WHERE (a.slot_name, b.slot_name) = ('{slot}', '{early}')"
        );
        new.assert_true(&is_advanced).await;
        // A crash or a failover can set the slot back like this.
        for statement in [drop(slot), copy(&early, slot), drop(&early)] {
            new.run(&statement).await;
        }
        switch.assert_way_back().await;
    }

    #[tokio::test]
    async fn a_switch_that_lost_the_reverse_slot_says_so_and_its_remedy_works() {
        let switch = StoppedSwitch::start().await;
        let new = switch.bed.subscriber().await;
        let drop = format!("SELECT pg_drop_replication_slot('{}')", switch.slot);
        new.run(&drop).await;
        let report = run(&switch.file, &SWITCH).await.expect(8).stdout;
        assert_has(&report, &["does not exist", "resync --all"]);
        let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
        assert_eq!(new.value(slots).await, "0");
        let resync = ["resync", "--all", "--yes"];
        run(&switch.reverse_file, &resync).await.expect(0);
        switch.assert_way_back().await;
    }

    #[tokio::test]
    async fn the_export_continues_through_two_reversals() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        reader.adapt("--goal migration", WITH_EXPORT);
        reader.follow_until("walbraid wait").await;
        let urls = [
            reader.bed.subscriber_url.clone(),
            reader.bed.publisher_url.clone(),
        ];
        let mut file = "walbraid.toml";
        let next_files = ["walbraid.reverse.toml", "walbraid.reverse.reverse.toml"];
        for (url, next_file) in urls.iter().zip(next_files) {
            let cutover = format!("{REVERSE} --config {file}");
            reader.type_command(&cutover).await.expect(0);
            await_exit(&mut reader).await;
            let again = reader.type_command(&cutover).await.expect(0);
            assert_has(&again.stdout, &["has been reversed", "It is safe"]);
            let setup = format!("walbraid setup --config {file} --set snapshot.mode=as_needed");
            assert_has(
                &reader.type_command(&setup).await.stops(2),
                &["the other way"],
            );
            let check = format!("walbraid check --config {file}");
            let checked = reader.type_command(&check).await.stdout;
            assert_has(&checked, &["the other way"]);
            file = next_file;
            reader.open_application(url).await.run(WORK).await;
            reader.start(&format!("walbraid --config {file} run"));
            let wait = format!("walbraid wait --timeout 100 --config {file}");
            reader.type_command(&wait).await.expect(0);
            reader.assert_equal().await;
        }
        let status = format!("walbraid status --strict --config {file}");
        reader.type_command(&status).await.expect(0);
        let (mut events, publisher) = (
            FoldingReader::new(&reader.bed),
            reader.bed.publisher().await,
        );
        events.read().await;
        // A repeated event of the table without a key would be a row too many.
        for table in ["orders", "visits"] {
            assert_eq!(events.find_difference(&publisher, table).await, None);
        }
        reader.background.take().unwrap().terminate().await;
    }

    #[tokio::test]
    async fn a_column_that_only_the_new_server_would_expose_is_an_obstacle_that_can_be_accepted() {
        let mut reader = TutorialReader::open_between("migration.md", 15, 18).await;
        let create = "CREATE TABLE people (id int PRIMARY KEY, secret text,
                          folded text GENERATED ALWAYS AS (lower(secret)) STORED)";
        let application = reader.open_application(&reader.bed.publisher_url).await;
        application.run(create).await;
        let goals =
            format!("{WITH_EXPORT} --whole-rows --set export.mask_columns=public.people.secret=4");
        reader.adapt("--goal migration", &goals);
        reader.follow_until("walbraid wait").await;
        let cutover = "walbraid cutover --quiet-period 0 --reverse";
        let waiver = "--accept reader:public.people";
        let refused = reader.type_command(cutover).await.expect(8);
        assert_has(&refused.stdout, &[waiver]);
        reader
            .type_command(&format!("{cutover} {waiver}"))
            .await
            .expect(0);
        await_exit(&mut reader).await;
        let check = reader
            .type_command("walbraid --config walbraid.reverse.toml check")
            .await;
        assert_has(&check.expect(26).stdout, &["generated from masked"]);
    }

    #[tokio::test]
    async fn the_own_export_moves_without_a_way_back() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        reader.adapt("--goal migration", WITH_EXPORT);
        reader.follow_until("walbraid wait").await;
        let refused = reader.type_command("walbraid cutover --check").await;
        assert_has(&refused.expect(8).stdout, &["--accept reader:export"]);
        let cutover = "walbraid cutover --quiet-period 0 --move-export walbraid.toml";
        let reversed = reader.type_command(&format!("{cutover} --reverse")).await;
        assert_has(&reversed.stops(2), &["continues in the reverse stream"]);
        let open = reader.bed.publisher().await;
        open.run("BEGIN; DELETE FROM visits").await;
        let failed = reader.type_command(cutover).await.expect(8);
        assert_has(&failed.stdout, &["still takes writes", "NOT safe"]);
        assert!(!reader.locate("walbraid.moved.toml").exists());
        open.run("ROLLBACK").await;
        let report = reader.type_command(cutover).await.expect(0).stdout;
        assert_has(&report, &["walbraid.moved.toml run", "source.lsn"]);
        reader.type_command(cutover).await.expect(0);
        switch::await_exit(&mut reader).await;
        reader
            .open_application(&reader.bed.subscriber_url)
            .await
            .run(WORK)
            .await;
        reader.start("walbraid --config walbraid.moved.toml run");
        for command in ["wait --timeout 100", "status --strict"] {
            let command = format!("walbraid --config walbraid.moved.toml {command}");
            reader.type_command(&command).await.expect(0);
        }
        let new = reader.bed.subscriber().await;
        let mut events = FoldingReader::new(&reader.bed);
        events.read().await;
        for table in ["orders", "visits"] {
            assert_eq!(events.find_difference(&new, table).await, None);
        }
        reader.background.take().unwrap().terminate().await;
    }

    #[tokio::test]
    async fn missing_privileges_are_an_obstacle_whose_remedy_works() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        reader.adapt("--goal migration", "--goal migration --no-reverse");
        reader.follow_until("walbraid wait").await;
        let refused = reader.type_command(REVERSE).await.expect(8).stdout;
        assert!(!reader.locate("walbraid.reverse.toml").exists());
        let hint = refused
            .split('`')
            .find(|part| part.contains("--print-sql"))
            .unwrap();
        for (server, host) in [("publisher", "db1"), ("subscriber", "db2")] {
            let print = hint.replace("SERVER", server);
            let script = format!("{print} | psql postgres://admin@{host}.example/shop");
            reader.type_command(&script).await.expect(0);
        }
        std::fs::write(reader.locate("taken.toml"), "mine").unwrap();
        let taken = reader.type_command(&format!("{REVERSE}=taken.toml")).await;
        assert_has(&taken.expect(8).stdout, &["\"taken.toml\" exists"]);

        // The slot cannot be created beside an open transaction. The stream must survive that.
        let open = reader.bed.subscriber().await;
        open.run("BEGIN; SELECT pg_current_xact_id()").await;
        let impatient = format!("{REVERSE} --set publisher.slot_lock_timeout_ms=200");
        let failed = reader.type_command(&impatient).await.expect(42).stdout;
        assert_has(&failed, &["removed   the reverse stream again", "NOT safe"]);
        open.run("ROLLBACK").await;
        reader
            .open_application(&reader.bed.publisher_url)
            .await
            .run(WORK)
            .await;
        reader.type_command(REVERSE).await.expect(0);
        await_exit(&mut reader).await;
        // The stream has been removed, so either part can be the first to fail.
        reader.start("walbraid run");
        await_exit(&mut reader).await;
        reader.assert_equal().await;
    }

    #[tokio::test]
    async fn a_stream_with_a_separate_producer_ends_and_sends_nothing_back() {
        let bed =
            Bed::with_tables("CREATE TABLE t (id serial PRIMARY KEY); CREATE TABLE log (id int)")
                .await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.producer().expect_in_log("");
        pipeline.catch_up().await;
        let cutover = ["cutover", "--quiet-period=0", "--reverse"];
        let unkeyed = pipeline.exit_with(8, &cutover).await.stdout;
        assert_has(&unkeyed, &["ALTER TABLE public.log REPLICA IDENTITY FULL"]);
        bed.run_on_publisher("ALTER TABLE log REPLICA IDENTITY FULL")
            .await;
        let report = pipeline.succeed(&cutover).await.stdout;
        assert_has(&report, &["removed   stream", "It is safe to switch"]);
        pipeline.await_end().await;

        let file = pipeline.config.with_extension("reverse.toml");
        let mut reverse = Process::start(&file, &["run"]);
        let new = bed.subscriber().await;
        new.run("ALTER TABLE t ADD note text; INSERT INTO log VALUES (1)")
            .await;
        run(&file, &["wait"]).await.expect(0);
        pipeline.succeed(&["consume"]).await;
        let resync = pipeline.run(&["resync", "--all", "--yes"]).await;
        assert_has(&resync.stops(37), &["the other way"]);
        for server in [&bed.publisher().await, &new] {
            let select = "SELECT (SELECT count(*) FROM log) + count(note) FROM t";
            assert_eq!(server.value(select).await, "1");
        }
        let check = pipeline.run(&["check"]).await.stdout;
        assert_has(&check, &["has been reversed"]);
        let restarted = pipeline.succeed(&["run"]).await.stderr;
        assert_has(&restarted, &["has been reversed"]);
        pipeline.succeed(&["teardown", "--yes"]).await;
        run(&file, &["cutover", "--verify", "--quiet-period=0"])
            .await
            .expect(0);
        assert_eq!(reverse.expect_in_log("").end().await, 0);
        run(&file, &["teardown", "--yes"]).await.expect(0);
    }

    #[tokio::test]
    async fn without_automatic_copies_a_schema_change_marks_its_table() {
        let bed =
            Bed::with_tables("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await;
        let mut config = replicating(&bed);
        let mut pipeline = bed
            .pipeline_with(config.text("snapshot", "mode", "never"))
            .await;
        let publisher = bed.publisher().await;
        publisher
            .run("ALTER TABLE t ADD note text; INSERT INTO t VALUES (2, 'new')")
            .await;
        pipeline.catch_up_equal(&bed).await;
        pipeline.succeed(&["status", "--strict"]).await;
        pipeline.consumer().expect_in_log("");
        publisher
            .run("ALTER TABLE t ADD chance float8 DEFAULT random()")
            .await;
        pipeline.catch_up().await;
        pipeline.succeed(&["status", "--check"]).await;
        let strict = pipeline.fail(4, &["status", "--strict"]).await;
        assert_has(&strict, &["not healthy", "1 table out of sync"]);
        pipeline.succeed(&["resync", "t", "--yes"]).await;
        pipeline.finish_equal(&bed).await;
    }

    #[tokio::test]
    async fn a_table_that_only_the_new_server_partitions_has_a_way_back() {
        const TABLE: &str = "CREATE TABLE receipts (id int PRIMARY KEY, cents int)";
        let mut reader = TutorialReader::open("migration.md", None).await;
        let old = reader.open_application(&reader.bed.publisher_url).await;
        old.run(TABLE).await;
        old.run("INSERT INTO receipts VALUES (1, 0), (2, 0)").await;
        reader.follow_until("walbraid.subscriber.sql").await;
        let new = reader.open_application(&reader.bed.subscriber_url).await;
        new.run(&format!(
            "{TABLE} PARTITION BY RANGE (id);
             CREATE TABLE receipts_1 PARTITION OF receipts FOR VALUES FROM (0) TO (10)"
        ))
        .await;
        // The subscriber is not empty, so the rest of its schema must be asked for.
        reader.adapt("walbraid setup", "walbraid setup --create-schema=all");
        reader.follow_until("walbraid wait").await;
        let accepted = "--accept schema:public.receipts --accept schema:public.receipts_1";
        let cutover = format!("{REVERSE} {accepted}");
        reader.type_command(&cutover).await.expect(0);
        await_exit(&mut reader).await;

        reader.start("walbraid --config walbraid.reverse.toml run");
        reader.background.as_mut().unwrap().expect_in_log("");
        new.run(
            "CREATE TABLE receipts_2 PARTITION OF receipts FOR VALUES FROM (10) TO (20);
             UPDATE receipts SET id = 11 WHERE id = 1; DELETE FROM receipts WHERE id = 2",
        )
        .await;
        let wait = "walbraid --config walbraid.reverse.toml wait";
        reader.type_command(wait).await.expect(0);
        let old = reader.bed.publisher().await;
        old.assert_value("SELECT array_agg(id) FROM receipts", "{11}")
            .await;
        reader.background.take().unwrap().terminate().await;
    }
}
