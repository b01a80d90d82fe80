//! Copies and the stream read the publisher's standby, with the roles that `init` creates.

mod long {
    use walbraid_tests::bed::{PUBLICATION, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::cluster::{ClusterBed, StandbyOptions};
    use walbraid_tests::log::event;
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::wait::eventually;

    use crate::ddl::commands::{as_role, assert_has};
    use crate::teardown::leaving::InitializedStream;

    const TABLES: &str = "
        CREATE TABLE t (id int PRIMARY KEY, v text);
        CREATE TABLE other (id int PRIMARY KEY, v text)";
    const SLOT_ON_STANDBY: &str = "--slot-on-standby";
    const TIMELINE: i32 = 30;

    /// Starts a standby, publishes `tables`, and sets up a stream with these options of `init`.
    async fn set_up(rig: &ClusterBed, tables: &str, options: &[&str]) -> Pipeline {
        let (bed, programs) = (&rig.bed, Client::find("psql").await);
        let standby = rig.start_standby(StandbyOptions::PROTECTED).await;
        let url = as_role(&standby.url(), &bed.name);
        let common = ["--standby", &url, "--publication", PUBLICATION];
        // Like `verify`, the scrub reads the primary.
        let options = [&common[..], &["--set=consumer.scrub_percent=0"], options].concat();
        let stream = InitializedStream::new(bed, &programs, &bed.name, &options).await;
        let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR {tables}");
        bed.run_on_publisher(&publish).await;
        for server in ["publisher", "subscriber"] {
            stream.run_script(server, &[]).await.expect(0);
        }
        let password = format!("ALTER ROLE {} PASSWORD 'secret'", bed.name);
        bed.both(&password).await;
        standby.await_replay("publisher").await;
        let pipeline = bed.not_set_up(&bed.config());
        std::fs::copy(&stream.file, &pipeline.config).unwrap();
        pipeline.succeed(&["setup"]).await;
        pipeline
    }

    fn start_producer_with(pipeline: &mut Pipeline, setting: &str) {
        let arguments = ["produce", "--set", setting];
        pipeline.producer = Some(Process::start(&pipeline.config, &arguments));
    }

    async fn fill(publisher: &Session, table: &str, rows: u32) {
        let select = format!("SELECT n, repeat('x', 200) FROM generate_series(1, {rows}) n");
        publisher
            .run(&format!("INSERT INTO {table} {select}"))
            .await;
    }

    /// Fails unless the standby has scanned the table, and the primary has read none of its rows.
    /// The processes must have ended, so that their sessions have reported their statistics.
    async fn assert_scanned_on_standby(rig: &ClusterBed, table: &str) {
        let scanned = format!(
            "SELECT seq_tup_read > 0 FROM pg_stat_user_tables WHERE relid = '{table}'::regclass"
        );
        let standby = rig.server("standby").session().await;
        standby.await_true(&scanned).await;
        assert!(!rig.bed.publisher().await.holds(&scanned).await, "{table}");
    }

    /// The primary's log and its catalog show no logical slot, not even a temporary one.
    async fn assert_no_decoding_on_primary(rig: &ClusterBed) {
        let slots = "SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'";
        assert_eq!(rig.bed.publisher().await.value(slots).await, "0");
        let decodes = |server| {
            rig.server(server)
                .read_log()
                .contains("logical decoding found")
        };
        assert!(decodes("standby") && !decodes("publisher"));
    }

    #[tokio::test]
    async fn a_copy_waits_for_a_standby_whose_replay_is_paused() {
        let rig = ClusterBed::with_subscriber(18).await.bare();
        let (bed, publisher) = (&rig.bed, rig.bed.publisher().await);
        bed.both(TABLES).await;
        fill(&publisher, "t", 2_000).await;
        let mut pipeline = set_up(&rig, "TABLE t", &[]).await;
        let grant = format!("GRANT ALL ON other TO {}", bed.name);
        bed.both(&grant).await;
        pipeline.start();
        pipeline.catch_up().await;

        // The stream applies these rows before the request, and the standby lacks them.
        let standby = rig.server("standby").session().await;
        standby.run("SELECT pg_wal_replay_pause()").await;
        publisher.run("SET enable_seqscan = off").await;
        let change = |first: u32| {
            format!(
                "UPDATE t SET v = 'changed' WHERE id = {first};
                 DELETE FROM t WHERE id = {first} + 1;
                 INSERT INTO t VALUES (-{first}, 'new')"
            )
        };
        publisher.run(&change(1)).await;
        fill(&publisher, "other", 500).await;
        pipeline.catch_up().await;
        bed.run_on_subscriber("DELETE FROM t WHERE id > 1500").await;
        pipeline.succeed(&["resync", "t", "--yes"]).await;
        let awaited = event("standby_replay_awaited");
        pipeline.producer().expect_in_log(awaited);
        pipeline.consumer().expect_in_log("");
        let mut id = 1;
        eventually("status says why the copy waits", async || {
            id += 2;
            publisher.run(&change(id)).await;
            let status = pipeline.run(&["status", "--json"]).await.stdout;
            status.contains("until the standby has replayed")
        })
        .await;

        let add = format!("ALTER PUBLICATION {PUBLICATION} ADD TABLE other");
        publisher.run(&add).await;
        standby.run("SELECT pg_wal_replay_resume()").await;
        publisher.run(&change(id + 2)).await;
        let ready = event("table_ready").with("public.other");
        pipeline.consumer().wait_for_log(ready).await;
        pipeline.finish().await;
        for table in ["t", "other"] {
            assert_scanned_on_standby(&rig, table).await;
        }
        bed.assert_equal().await;
    }

    #[tokio::test]
    async fn a_copy_and_the_slot_survive_a_restart_during_migrations_and_vacuum() {
        let rig = ClusterBed::with_subscriber(16).await.bare();
        let (bed, publisher) = (&rig.bed, rig.bed.publisher().await);
        let name = &bed.name;
        bed.both(&format!(
            "CREATE ROLE {name}_app; ALTER DATABASE {name} OWNER TO {name}_app;
             SET ROLE {name}_app; {TABLES}"
        ))
        .await;
        fill(&publisher, "t", 80_000).await;
        let owner = format!("--owner={name}_app");
        let options = [SLOT_ON_STANDBY, "--set=ddl.mode=replicate", &owner];
        let mut pipeline = set_up(&rig, "ALL TABLES", &options).await;
        start_producer_with(&mut pipeline, "snapshot.max_bytes_per_second=6000000");
        pipeline.start_consumer();
        pipeline.producer().expect_in_log("");
        pipeline.consumer().expect_in_log("");
        let started = event("table_read_started");
        pipeline.producer().wait_for_log(started).await;

        let standby = rig.server("standby");
        standby.kill().await;
        publisher.run("SET enable_seqscan = off").await;
        for round in 1..=3 {
            for statement in [
                format!("ALTER TABLE t ADD c{round} int DEFAULT {round}"),
                format!("UPDATE t SET c{round} = id WHERE id < {round} * 100"),
                format!("DELETE FROM t WHERE id BETWEEN {round}000 AND {round}500"),
                format!("CREATE TABLE new_{round} (id int PRIMARY KEY)"),
                format!("INSERT INTO new_{round} VALUES (1)"),
                format!("ALTER TABLE new_{round} RENAME id TO key"),
                "VACUUM t, pg_class, pg_attribute".to_owned(),
            ] {
                publisher.run(&statement).await;
            }
            match round {
                1 => standby.start().await,
                2 => standby.restart().await,
                _ => {}
            }
        }
        pipeline.catch_up().await;
        let copies = pipeline
            .producer()
            .count_in_log(event("table_read_started"));
        assert!(copies > 1, "the copy was not interrupted");
        let lost = event("retry_started").with("standby cannot be reached");
        assert!(pipeline.producer().count_in_log(lost) > 0);
        assert_no_decoding_on_primary(&rig).await;
        pipeline.terminate().await;
        assert_scanned_on_standby(&rig, "t").await;
        bed.assert_equal().await;
    }

    #[tokio::test]
    async fn a_standby_serves_a_backlog_and_is_not_read_after_its_own_promotion() {
        let rig = ClusterBed::with_subscriber(18).await.bare();
        let bed = &rig.bed;
        bed.both(TABLES).await;
        let mut pipeline = set_up(&rig, "ALL TABLES", &[SLOT_ON_STANDBY]).await;
        pipeline.start();
        pipeline.catch_up().await;

        pipeline.terminate_producer().await;
        let backlog = "
            DO $$ BEGIN FOR n IN 1..400 LOOP
                INSERT INTO t SELECT n * 10 + i, 'small' FROM generate_series(0, 9) i;
                COMMIT;
            END LOOP; PERFORM pg_sleep(1); END $$";
        bed.run_on_publisher(backlog).await;
        let standby = rig.server("standby");
        standby.await_replay("publisher").await;
        start_producer_with(&mut pipeline, "producer.catch_up_bytes=50000");
        let producer = pipeline.producer();
        producer.await_event("catch_up_ended").await;
        assert_eq!(producer.count_in_log(event("catch_up_refused")), 0);
        producer.expect_in_log("");

        // The walsender is not affected by this, but the claim's polls are.
        rig.server("publisher").restart().await;
        fill(&bed.publisher().await, "other", 10).await;
        let claims = || {
            pipeline
                .producer
                .as_ref()
                .unwrap()
                .count_in_log(event("lanes_claimed"))
        };
        eventually("the producer reconnects", async || claims() > 1).await;
        pipeline.catch_up_equal(bed).await;
        assert_no_decoding_on_primary(&rig).await;

        pipeline.consumer().expect_in_log("");
        standby.promote().await;
        let insert = "INSERT INTO other VALUES (-1, 'written apart')";
        standby.session().await.run(insert).await;
        let said = pipeline.producer().stops(TIMELINE).await;
        assert_has(&said, &["standby has been promoted", "drop it there"]);
        bed.assert_equal().await;

        // The promotion turns out to be a failover.
        let url = as_role(&standby.url(), &bed.name);
        start_producer_with(&mut pipeline, &format!("publisher.url={url}"));
        let subscriber = bed.subscriber().await;
        let select = "SELECT EXISTS (SELECT FROM other WHERE id = -1)";
        subscriber.await_true(select).await;
        pipeline.terminate().await;
    }
}
