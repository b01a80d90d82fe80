//! `setup --from-clone` removes or refuses what a clone inherits, and trusts no unproven position.

mod long {
    use std::path::Path;

    use walbraid_tests::clients::Client;
    use walbraid_tests::cluster::{CloneMethod, ClusterBed};
    use walbraid_tests::process::{Outcome, Process, run};
    use walbraid_tests::session::{Session, with_database};
    use walbraid_tests::text::AssertText;

    use crate::ddl::commands::assert_has;

    const LEFTOVERS: &str = "SELECT concat_ws(' ',
        (SELECT string_agg(nspname, ' ') FROM pg_namespace WHERE nspname LIKE 'walbraid\\_%'
            AND nspname <> 'walbraid_views'),
        (SELECT string_agg(evtname, ' ') FROM pg_event_trigger),
        (SELECT string_agg(pubname, ' ') FROM pg_publication),
        (SELECT string_agg(slot_name, ' ') FROM pg_replication_slots),
        (SELECT string_agg(gid, ' ') FROM pg_prepared_xacts),
        (SELECT string_agg(subname, ' ') FROM pg_subscription WHERE subenabled))";

    async fn run_psql(url: &str, script: &Path) -> Outcome {
        let variables = [("URL", url), ("SCRIPT", script.to_str().unwrap())];
        let programs = Client::find("pg_dump").await;
        (programs.shell(r#"psql -X -q -f "$SCRIPT" "$URL""#, &variables)).await
    }

    /// Creates the application and a role that is no superuser, and runs `init` for a clone.
    async fn initialize(rig: &ClusterBed, file: &Path) {
        let (bed, name) = (&rig.bed, &rig.bed.name);
        let application = format!(
            "DROP PUBLICATION everything; CREATE USER {name} IN ROLE auth_trust; CREATE ROLE app;
             ALTER DATABASE {name} OWNER TO app; SET ROLE app;
             CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
             CREATE SCHEMA side; CREATE TABLE side.notes AS SELECT 1 AS id;
             CREATE TABLE side.empty (id int); CREATE TABLE side.later (id int);
             CREATE TABLE side.words (
                 a text COLLATE \"de-x-icu\" PRIMARY KEY CHECK (a > 'a'),
                 b text COLLATE \"sv-x-icu\" CHECK (b <> ''))"
        );
        bed.run_on_publisher(&application).await;
        let line = format!(
            "init --goal replica --clone --owner app --schema public --stream {name} \
             --publisher {} --subscriber {} --kafka {} --registry {}",
            rig.server("publisher").url_as(name),
            rig.server("clone").url_as(name),
            bed.topic.kafka,
            bed.stack.addresses.registry_url
        );
        let steps = run(file, &Vec::from_iter(line.split(' '))).await.expect(0);
        assert_has(&steps.stdout, &["setup --for-clone", "setup --from-clone"]);
        let script = file.with_extension("publisher.sql");
        run_psql(&bed.publisher_url, &script).await.expect(0);
    }

    /// The clone's undo also covers the publisher's script.
    async fn tear_down_and_undo(file: &Path, url: &str, clone: &Session) {
        run(file, &["teardown", "--yes"]).await.expect(0);
        let undo = run(file, &["init", "--print-sql", "subscriber", "--undo"]).await;
        let script = file.with_extension("undo.sql");
        std::fs::write(&script, undo.expect(0).stdout).unwrap();
        run_psql(url, &script).await.expect(0);
        let is_plain = "SELECT NOT rolreplication AND NOT pg_has_role(oid, 'pg_read_all_data', \
                        'USAGE') FROM pg_roles WHERE rolname = current_database()";
        clone.assert_true(is_plain).await;
    }

    #[tokio::test]
    async fn a_disk_snapshot_is_refused_repaired_marked_and_verified() {
        let rig = ClusterBed::for_clone(18).await.bare();
        let (bed, directory) = (&rig.bed, tempfile::tempdir().unwrap());
        let file = directory.path().join("walbraid.toml");
        initialize(&rig, &file).await;
        run(&file, &["setup", "--for-clone"]).await.expect(0);
        let producer = Process::start(&file, &["produce"]);
        let publisher = bed.publisher().await;
        let prepare = "BEGIN; INSERT INTO t VALUES (2); PREPARE TRANSACTION 'it''s open'";
        publisher.run(prepare).await;
        let absent = with_database(&bed.publisher_url, "absent");
        let subscribe = format!(
            "CREATE SUBSCRIPTION feed CONNECTION '{absent}' PUBLICATION p WITH (connect = false);
             ALTER SUBSCRIPTION feed ENABLE"
        );
        let elsewhere = with_database(&bed.publisher_url, "postgres");
        Session::open(&elsewhere).await.run(&subscribe).await;
        let server = rig.make_clone(CloneMethod::DiskSnapshot).await;
        let later = "INSERT INTO side.later VALUES (1)";
        publisher.run("COMMIT PREPARED 'it''s open'").await;
        publisher.run(later).await;

        let (clone, url) = (server.session().await, &bed.subscriber_url);
        let script = file.with_extension("subscriber.sql");
        run_psql(url, &script).await.expect(0);
        // As without --clone, the role may not remove the capture.
        clone.run("DROP SCHEMA walbraid_clone CASCADE").await;
        let absent_standby = "ALTER SYSTEM SET synchronous_standby_names = 'absent'";
        clone.run(absent_standby).await;
        let other_library = "UPDATE pg_collation SET collversion = '0.1' WHERE collprovider = 'i'";
        clone.run(other_library).await;
        let index_file = "SELECT pg_relation_filenode('side.words_pkey')";
        let inherited_file = clone.value(index_file).await;
        clone.run("SELECT pg_reload_conf()").await;
        let refusal = run(&file, &["setup", "--from-clone"]).await.expect(2);
        let repairs = [
            "synchronous_standby_names",
            "pg_drop_replication_slot",
            "ROLLBACK PREPARED",
        ];
        assert_has(&refusal.stderr, &repairs);
        assert_has(&refusal.stderr, &["DISABLE", "signing key"]);
        let collation = [
            "REINDEX INDEX for side.words_pkey.",
            "satisfy constraint words_a_check on side.words.",
            "ALTER COLLATION \"de-x-icu\" REFRESH VERSION;",
        ];
        assert_has(&refusal.stderr, &collation);
        assert!(!refusal.stderr.contains("sv-x-icu"), "{}", refusal.stderr);
        clone
            .assert_true("SELECT to_regnamespace('walbraid') IS NULL")
            .await;
        let repair = directory.path().join("repair.sql");
        std::fs::write(&repair, refusal.stdout).unwrap();
        let mistake = run_psql(&bed.publisher_url, &repair).await.expect(3);
        assert_has(&mistake.stderr, &["for another server"]);
        run_psql(url, &repair).await.expect(0);
        assert_ne!(clone.value(index_file).await, inherited_file);
        run_psql(url, &script).await.expect(0);
        run(&file, &["setup", "--from-clone"]).await.expect(0);
        run_psql(url, &script).await.expect(0);
        assert_eq!(clone.value(LEFTOVERS).await, "");

        let mut consumer = Process::start(&file, &["consume"]);
        consumer.expect_event("table_out_of_sync");
        let stale = "[--accept stale:side.notes]";
        let marked = ["[--accept mark:public.t]", "walbraid verify", stale];
        for command in ["cutover", "promote"] {
            // A comparison would clear the marks.
            let mut arguments = vec![command, "--check"];
            arguments.extend((command == "cutover").then_some("--no-verify"));
            let refusal = run(&file, &arguments).await.expect(8).stdout;
            assert_has(&refusal, &marked);
            assert_eq!(refusal.contains("stale:side.later"), command == "cutover");
            assert!(!refusal.contains("stale:side.empty"), "{refusal}");
            assert!(!refusal.contains("stale:public"), "{refusal}");
        }
        run(&file, &["verify"]).await.expect(0);
        assert_eq!(clone.value("SELECT sum(id) FROM t").await, "3");
        let refusal = run(&file, &["cutover", "--check"]).await.expect(8).stdout;
        refusal.assert_has(&[stale]);
        refusal.assert_lacks(&["mark:"]);
        consumer.terminate().await;
        producer.terminate().await;
        tear_down_and_undo(&file, url, &clone).await;
    }

    #[tokio::test]
    async fn a_clone_inherits_nothing_of_an_export_and_a_harmful_publication_is_an_obstacle() {
        let rig = ClusterBed::for_clone(18).await.bare();
        let bed = &rig.bed;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("walbraid.toml");
        initialize(&rig, &file).await;
        let indexed = "SET ROLE app; CREATE TABLE u (a int NOT NULL UNIQUE, b int NOT NULL UNIQUE);
            ALTER TABLE u REPLICA IDENTITY USING INDEX u_b_key";
        bed.run_on_publisher(indexed).await;
        let events = directory.path().join("events.toml");
        let url = rig.server("publisher").url_as("exporter");
        let line = format!("init --goal export --whole-rows --stream events --publisher {url}");
        run(&events, &Vec::from_iter(line.split(' ')))
            .await
            .expect(0);
        let export_script = events.with_extension("publisher.sql");
        run_psql(&bed.publisher_url, &export_script).await.expect(0);
        run(&file, &["setup", "--for-clone"]).await.expect(0);
        let producer = Process::start(&file, &["produce"]);
        bed.run_on_publisher("INSERT INTO t VALUES (2)").await;
        let server = rig.make_clone(CloneMethod::PromotedStandby).await;
        let script = file.with_extension("subscriber.sql");
        run_psql(&bed.subscriber_url, &script).await.expect(0);
        let clone = server.session().await;
        let identities = "SELECT string_agg(relreplident::text, '' ORDER BY relname)
            FROM pg_class WHERE relname IN ('t', 'u')";
        assert_eq!(clone.value(identities).await, "ff");
        run(&file, &["setup", "--from-clone"]).await.expect(0);
        assert_eq!(clone.value(LEFTOVERS).await, "");
        assert_eq!(clone.value(identities).await, "di");
        assert!(clone.holds("SELECT to_regrole('exporter') IS NULL").await);

        let consumer = Process::start(&file, &["consume"]);
        run(&file, &["schema", "diff"]).await.expect(0);
        run_psql(&bed.subscriber_url, &export_script)
            .await
            .expect(0);
        assert_eq!(clone.value(identities).await, "ff");
        run(&file, &["schema", "diff"]).await.expect(0);
        let harmful = "ALTER TABLE side.empty ADD twice int GENERATED ALWAYS AS (id * 2) STORED;
            ALTER TABLE side.empty REPLICA IDENTITY FULL;
            CREATE PUBLICATION theirs FOR TABLE side.empty";
        clone.run(harmful).await;
        let refusal = run(&file, &["cutover", "--check"]).await.expect(8).stdout;
        assert_has(
            &refusal,
            &["fail on side.empty", "schema:publication theirs"],
        );
        assert_eq!(refusal.matches("schema:").count(), 1, "{refusal}");
        consumer.terminate().await;
        producer.terminate().await;
    }

    #[tokio::test]
    async fn an_idle_publisher_is_no_clone_and_a_crash_hides_no_write() {
        let rig = ClusterBed::for_clone(18).await.bare();
        let bed = &rig.bed;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("walbraid.toml");
        initialize(&rig, &file).await;
        run(&file, &["setup", "--for-clone"]).await.expect(0);
        let producer = Process::start(&file, &["produce"]);
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (2)").await;
        let server = rig.make_clone(CloneMethod::PromotedStandby).await;
        let script = file.with_extension("subscriber.sql");
        run_psql(&bed.subscriber_url, &script).await.expect(0);
        server.session().await.run("INSERT INTO t VALUES (3)").await;
        server.crash().await;
        let joined = run(&file, &["setup", "--from-clone"]).await.expect(0);
        assert_has(&joined.stdout, &["marked ", "public.t", "has restarted"]);

        producer.terminate().await;
        let is_idle = "SELECT NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)
            AND 'walbraid produce' <> ALL (SELECT application_name FROM pg_stat_activity)";
        publisher.await_true(is_idle).await;
        let refusal = run_psql(&bed.publisher_url, &script).await.expect(3);
        assert_has(&refusal.stderr, &["this server is the publisher"]);
    }
}
