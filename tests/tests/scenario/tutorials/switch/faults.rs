//! A switch that is killed, or whose commands fail or hang, at every step.
//!
//! The faults follow each other on one pair of servers, behind two PgBouncers. The commands are
//! the guide's, inside a script that fails or waits where the test has left a file.

mod long {
    use std::path::PathBuf;
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::pooler::{PgBouncer, add_switch_commands, read_guide_block, write_script};
    use walbraid_tests::process::{Process, run, signal_process};
    use walbraid_tests::receipts::ReceiptClients;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::wait::{PATIENCE, eventually, moment, until};

    use crate::ddl::commands::assert_has;
    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::switch::{
        COMPLETE, LOAD, PAUSE_LIMIT, await_exit, is_open, read_privileges, start_migration,
    };

    const ABANDONED: &str = "The clients are on the publisher. Nothing was switched.";
    const UNFINISHED: &str = "The clients may be paused.";
    const KILL_DELAY_MAX_MS: u64 = 800;

    /// A point is `before_ACTION` or `after_ACTION`. The script waits while `held` exists.
    const COMMANDS: &str = r#"#!/bin/bash
        set -e; cd "$(dirname "$0")"
        pass() {
            if [[ -e fail_$1 ]]; then exit 1; fi
            if [[ -e hold_$1 ]]; then
                rm "hold_$1"; echo $$ >held.new; mv held.new held
                while [[ -e held ]]; do sleep 0.02; done
            fi
        }
        pass "before_$1"; PATH=$PWD:$PATH ./poolers "$@"; pass "after_$1""#;

    /// Stands in for ssh. Each host is a PgBouncer's directory.
    const SSH: &str = "#!/bin/bash\ncd \"$3\" && exec sh -c \"$4\"";

    #[derive(Clone, Copy, Debug)]
    enum EarlyFault {
        KillWhilePreparing,
        PauseFails,
        ClientStaysInTransaction,
        Termination,
        Migration,
        KillWhileClosed,
        PauseAndResumeFail,
    }

    struct FaultySwitch {
        clients: ReceiptClients,
        poolers: [PgBouncer; 2],
        reader: TutorialReader,
        config: PathBuf,
        /// Those on the first publisher's database, before any attempt.
        privileges: String,
    }

    impl FaultySwitch {
        async fn start() -> Self {
            let reader = start_migration().await;
            let start = || PgBouncer::start(&reader.bed.publisher_url, "app");
            let poolers = [start().await, start().await];
            let hosts = poolers.each_ref().map(|one| one.directory());
            let script = read_guide_block("Usage: poolers ")
                .replace("pool1.example", hosts[0].to_str().unwrap())
                .replace("pool2.example", hosts[1].to_str().unwrap());
            write_script(&reader.locate("poolers"), &script);
            write_script(&reader.locate("ssh"), SSH);
            write_script(&reader.locate("commands"), COMMANDS);
            let config = reader.locate("walbraid.toml");
            add_switch_commands(&config, &reader.locate("commands"), PAUSE_LIMIT);
            let urls = poolers.each_ref().map(|one| one.url.as_str());
            Self {
                clients: ReceiptClients::start(&urls, LOAD).await,
                privileges: read_privileges(&reader.bed.publisher().await).await,
                poolers,
                reader,
                config,
            }
        }

        fn create(&self, file: &str) {
            std::fs::write(self.reader.locate(file), "").unwrap();
        }

        fn remove(&self, file: &str) {
            std::fs::remove_file(self.reader.locate(file)).unwrap();
        }

        fn launch(&self, options: &[&str]) -> Process {
            let arguments = [&["cutover", "--switch", "--reverse"], options].concat();
            let mut command = Process::start(&self.config, &arguments);
            command.expect_in_log("");
            command
        }

        /// Starts the command, and waits until its script is held at `point`.
        async fn launch_until(&self, point: &str) -> Process {
            self.launch_with_until(&[], point).await
        }

        async fn launch_with_until(&self, options: &[&str], point: &str) -> Process {
            self.create(&format!("hold_{point}"));
            let mut command = self.launch(options);
            until(point, PATIENCE * 4, async || {
                assert!(command.is_running(), "it ended before {point}");
                self.reader.locate("held").exists().then_some(())
            })
            .await;
            command
        }

        /// Runs the command while its script fails at these points.
        async fn fail_at(&self, points: &[&str], verdict: &str) {
            let files = Vec::from_iter(points.iter().map(|point| format!("fail_{point}")));
            for file in &files {
                self.create(file);
            }
            expect_end(self.launch(&[]), 2, verdict).await;
            for file in &files {
                self.remove(file);
            }
        }

        /// The held script must end without being released.
        async fn await_script_end(&self) {
            let pid = std::fs::read_to_string(self.reader.locate("held")).unwrap();
            eventually("the command ends with walbraid", async || {
                // A zombie has no command line.
                let line = std::fs::read(format!("/proc/{}/cmdline", pid.trim()));
                line.unwrap_or_default().is_empty()
            })
            .await;
            self.remove("held");
        }

        async fn kill_at(&self, point: &str) {
            self.launch_until(point).await.kill().await;
            self.await_script_end().await;
        }

        async fn assert_unfinished(&self) {
            let status = run(&self.config, &["status"]).await;
            assert_has(&status.stdout, &["cutover --switch"]);
        }

        /// The clients write to the old server, and the stream replicates that.
        async fn assert_abandoned(&self) {
            self.clients.await_progress().await;
            run(&self.config, &["wait"]).await.expect(0);
            let bed = &self.reader.bed;
            let port = bed.publisher().await.value("SHOW port").await;
            let is_old = format!("SELECT bool_and(port = {port}) FROM receipts_0");
            let subscriber = bed.subscriber().await;
            subscriber.assert_true(&is_old).await;
            let slots = "SELECT count(*) FROM pg_replication_slots";
            assert_eq!(subscriber.value(slots).await, "0");
            let publisher = bed.publisher().await;
            publisher
                .assert_value(&format!("{slots} WHERE NOT temporary"), "1")
                .await;
            assert_eq!(read_privileges(&publisher).await, self.privileges);
            let status = run(&self.config, &["status"]).await.expect(0).stdout;
            assert!(!status.contains("cutover --switch"), "{status}");
        }

        /// Returns whether the switch is left unfinished, for the next attempt to find.
        async fn inject(&self, fault: EarlyFault) -> bool {
            let (reader, bed) = (&self.reader, &self.reader.bed);
            match fault {
                EarlyFault::KillWhilePreparing => {
                    // The reverse stream's slot waits for this transaction.
                    let (open, observer) = (bed.subscriber().await, bed.subscriber().await);
                    open.run("BEGIN; SELECT pg_current_xact_id()").await;
                    let command = self.launch(&[]);
                    let waits = "SELECT EXISTS (SELECT FROM pg_replication_slots
                                                WHERE confirmed_flush_lsn IS NULL)";
                    observer.await_true(waits).await;
                    command.kill().await;
                    open.run("ROLLBACK").await;
                    self.clients.await_progress().await;
                    return true;
                }
                EarlyFault::PauseFails => self.fail_at(&["after_pause"], ABANDONED).await,
                EarlyFault::ClientStaysInTransaction => {
                    // The script waits first, so that a repetition has resumed the clients.
                    // On a busy machine too, a drain must fit into half of the limit.
                    let limit = ["--set=cutover.pause_limit=15s"];
                    let command = self.launch_with_until(&limit, "before_pause").await;
                    let client = reader.open_application(&self.poolers[0].url).await;
                    client.run("BEGIN; SELECT 1").await;
                    self.remove("held");
                    let output = expect_end(command, 3, ABANDONED).await;
                    let pid = client.value("SELECT pg_backend_pid()").await;
                    assert_has(&output, &[&format!("session {pid} (role \"app\"")]);
                    client.run("COMMIT").await;
                }
                EarlyFault::Termination => {
                    let command = self.launch_until("after_pause").await;
                    signal_process(command.pid(), "TERM");
                    expect_end(command, 1, ABANDONED).await;
                    self.await_script_end().await;
                }
                EarlyFault::Migration => {
                    let command = self.launch_until("before_pause").await;
                    let owner = reader.open_application(&bed.publisher_url).await;
                    owner.run("ALTER TABLE orders ADD note text").await;
                    self.remove("held");
                    expect_end(command, 8, ABANDONED).await;
                }
                EarlyFault::KillWhileClosed => {
                    // A frozen stream keeps the switch in its drain.
                    let command = self.launch_until("before_pause").await;
                    let stream = reader.background.as_ref().unwrap();
                    stream.pause();
                    self.clients.await_progress().await;
                    self.remove("held");
                    let closed = format!(
                        "SELECT EXISTS (SELECT FROM pg_db_role_setting, pg_database d
                         WHERE d.oid = setdatabase AND datname = '{}'
                             AND 'default_transaction_read_only=on' = ANY (setconfig))",
                        bed.name
                    );
                    // Sessions in the closed database are ended.
                    let observer = Session::open(&bed.stack.addresses.publisher_url).await;
                    observer.await_true(&closed).await;
                    command.kill().await;
                    stream.resume();
                    self.assert_unfinished().await;
                    return true;
                }
                EarlyFault::PauseAndResumeFail => {
                    let command = self.launch_until("before_pause").await;
                    self.create("fail_after_pause");
                    self.create("fail_before_resume");
                    self.remove("held");
                    expect_end(command, 2, UNFINISHED).await;
                    self.remove("fail_after_pause");
                    self.remove("fail_before_resume");
                    self.assert_unfinished().await;
                    return true;
                }
            }
            false
        }

        /// One switch meets every fault after the point of no return.
        async fn inject_late_faults(&self) {
            self.kill_at("before_point").await;
            self.assert_unfinished().await;
            let paused = self.clients.count_acknowledged();

            // The first PgBouncer is switched. The second cannot load its files.
            let settings = self.poolers[1].directory().join("pgbouncer.ini");
            let text = std::fs::read_to_string(&settings).unwrap();
            std::fs::write(&settings, format!("not a setting\n{text}")).unwrap();
            expect_end(self.launch(&[]), 2, UNFINISHED).await;
            std::fs::write(&settings, text).unwrap();

            self.kill_at("before_resume").await;
            self.fail_at(&["before_resume"], UNFINISHED).await;
            self.assert_unfinished().await;
            assert_eq!(self.clients.count_acknowledged(), paused);

            self.kill_at("after_resume").await;
            self.clients.await_progress().await;
            self.assert_unfinished().await;
        }

        /// Kills the command at a random moment of its pause, or of what remains to be done.
        async fn kill_at_random(&self, random: &mut StdRng) {
            self.create("hold_after_pause");
            let (mut command, held) = (self.launch(&[]), self.reader.locate("held"));
            until("it pauses or continues", PATIENCE * 2, async || {
                let continues = command.count_in_log("an unfinished switch") > 0;
                (held.exists() || continues || !command.is_running()).then_some(())
            })
            .await;
            let release = || {
                for file in ["hold_after_pause", "held"] {
                    drop(std::fs::remove_file(self.reader.locate(file)));
                }
            };
            release();
            let delay_ms = random.random_range(0..KILL_DELAY_MAX_MS);
            moment(Duration::from_millis(delay_ms)).await;
            if command.is_running() {
                command.kill().await;
            }
            release();
        }

        /// Finishes the switch, and starts its reverse stream from `file`.
        async fn finish(&mut self, file: &str) {
            expect_end(self.launch(&[]), 0, COMPLETE).await;
            await_exit(&mut self.reader).await;
            self.clients.await_progress().await;
            // A finished switch runs no command.
            self.create("fail_before_point");
            expect_end(self.launch(&[]), 0, COMPLETE).await;
            self.remove("fail_before_point");
            self.config = self.reader.locate(file);
            self.reader.start(&format!("walbraid --config {file} run"));
            run(&self.config, &["wait"]).await.expect(0);
        }
    }

    async fn expect_end(mut command: Process, code: i32, verdict: &str) -> String {
        assert_eq!(command.end_within(PATIENCE * 2).await, code, "{verdict}");
        let output = command.log().join("\n");
        assert_has(&output, &[verdict]);
        output
    }

    #[tokio::test]
    async fn no_fault_of_a_switch_loses_a_write_or_fails_a_client() {
        let seed = std::env::var("WALBRAID_SEED");
        let seed = seed.map_or_else(|_| rand::random(), |seed| seed.parse::<u64>().unwrap());
        eprintln!("WALBRAID_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let mut switch = FaultySwitch::start().await;
        let of_subscriber = read_privileges(&switch.reader.bed.subscriber().await).await;
        let mut faults = [
            EarlyFault::KillWhilePreparing,
            EarlyFault::PauseFails,
            EarlyFault::ClientStaysInTransaction,
            EarlyFault::Termination,
            EarlyFault::Migration,
            EarlyFault::KillWhileClosed,
            EarlyFault::PauseAndResumeFail,
        ];
        faults.shuffle(&mut random);
        for fault in faults {
            eprintln!("--- {fault:?}");
            if !switch.inject(fault).await {
                switch.assert_abandoned().await;
            }
        }
        switch.inject_late_faults().await;
        switch.finish("walbraid.reverse.toml").await;
        assert!(!is_open(&switch.reader.bed.publisher_url).await);

        for _ in 0..soak::count(1, 12) {
            switch.kill_at_random(&mut random).await;
        }
        switch.finish("walbraid.reverse.reverse.toml").await;
        switch.clients.stop().await;
        run(&switch.config, &["wait"]).await.expect(0);
        let reader = &mut switch.reader;
        for server in [reader.bed.publisher().await, reader.bed.subscriber().await] {
            switch.clients.assert_received(&server, 2).await;
        }
        assert!(!is_open(&reader.bed.subscriber_url).await);
        reader.background.take().unwrap().terminate().await;
        run(&switch.config, &["teardown", "--yes"]).await.expect(0);
        assert!(is_open(&reader.bed.subscriber_url).await);
        assert_eq!(
            read_privileges(&reader.bed.publisher().await).await,
            switch.privileges
        );
        assert_eq!(
            read_privileges(&reader.bed.subscriber().await).await,
            of_subscriber
        );
    }
}
