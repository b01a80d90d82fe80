//! The commands before and after a clone joins its stream.

mod inheritance;
mod random;

mod long {
    use std::path::Path;

    use serde_json::{Value, json};
    use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
    use walbraid_tests::cluster::{CloneMethod, ClusterBed};
    use walbraid_tests::oracle;
    use walbraid_tests::process::run;
    use walbraid_tests::session::Session;

    use crate::ddl::commands::assert_has;
    use crate::ddl::replicating;

    const TABLES: &str = "
        CREATE TABLE events (n int); ALTER TABLE events REPLICA IDENTITY FULL;
        CREATE INDEX ON events (n);
        CREATE TABLE jobs (id int PRIMARY KEY);
        CREATE TABLE queue (id int PRIMARY KEY); TRUNCATE queue;
        CREATE TABLE notes (id int PRIMARY KEY, body text);
        INSERT INTO events VALUES (0)";

    const WAITS: &str = "waits for a clone";

    async fn list_marked(pipeline: &Pipeline) -> Vec<Value> {
        let status = pipeline.succeed(&["status", "--json"]).await.json();
        assert_eq!(status["awaited_clone"], Value::Null);
        let marks = status["out_of_sync"].as_array().unwrap().iter();
        marks.map(|mark| mark["table"].clone()).collect()
    }

    async fn assert_removed(bed: &Bed) {
        let traces = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'
                      UNION ALL SELECT nspname FROM pg_namespace WHERE nspname = 'walbraid_ddl'";
        let traces = bed.publisher().await.rows(traces).await;
        assert!(traces.is_empty(), "{traces:?}");
        assert!(!bed.topic.exists().await);
    }

    /// Runs the commands while no server is at `subscriber.url`, and removes the stream again.
    async fn abandon_stream(bed: &Bed, pipeline: &Pipeline) {
        pipeline.succeed(&["setup", "--for-clone"]).await;
        let again = pipeline.succeed(&["setup", "--for-clone"]).await;
        assert!(again.stdout.contains("already set up"), "{}", again.stdout);
        for command in [&["status"][..], &["check"], &["doctor", "--max-age=3600"]] {
            let report = pipeline.succeed(command).await.stdout;
            assert!(report.contains(WAITS), "{report}");
        }
        let alone = bed.write(bed.config().remove_section("subscriber"), "alone");
        let removed = run(&alone, &["teardown"]).await.expect(0).stdout;
        assert!(removed.contains(".subscribers"), "{removed}");
        assert_removed(bed).await;
    }

    /// A copy of a subscriber is refused, and is not trusted once it has lost its state.
    async fn join_copy_of_subscriber(copy: &Session, file: &Path) {
        let join = ["setup", "--from-clone"];
        for command in [&join[..], &["teardown"]] {
            let refusal = run(file, command).await.expect(19).stderr;
            assert_has(&refusal, &["copy of another subscriber", ".second"]);
        }
        // As after a restore from a dump.
        copy.run(
            "UPDATE walbraid.lanes SET anchor = NULL;
             SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin",
        )
        .await;
        for command in [&join[..], &["setup"]] {
            assert_has(&run(file, command).await.expect(37).stderr, &["anchor"]);
        }
        copy.run("DROP SCHEMA walbraid CASCADE").await;
        let joined = run(file, &join).await.expect(0).stdout;
        assert_has(&joined, &["cannot be proven", "marked  4 tables"]);
        let moved = run(file, &["setup", "--from-clone=0/1"]).await.expect(2);
        assert_has(&moved.stderr, &["has stored position"]);
        run(file, &["teardown", "--yes"]).await.expect(0);
    }

    /// A copy with the original's configuration cannot end the stream that the original consumes.
    async fn spare_original(cluster: &ClusterBed, original: &Pipeline) {
        let copy = cluster.server("third");
        copy.clone_from("clone", CloneMethod::BaseBackup).await;
        let url = format!("--set=subscriber.url={}", copy.url());
        let teardown = ["teardown", "--yes", "--without-slot", &url];
        for command in [&teardown, &["resync", "--all", "--yes", &url]] {
            let refusal = original.run(command).await.expect(19).stderr;
            assert_has(&refusal, &["copy of another subscriber", "last used in"]);
        }
        // As in a copy that is older than schema version 7.
        let forget = "UPDATE walbraid.lanes SET location_server = NULL";
        Session::open(&copy.url()).await.run(forget).await;
        let refusal = original.run(&teardown).await.expect(19).stderr;
        assert_has(&refusal, &["copy of another subscriber", "holds no lane"]);
    }

    #[tokio::test]
    async fn a_stream_waits_for_its_first_clone_and_a_second_one_joins_while_it_runs() {
        let cluster = ClusterBed::for_clone(18).await.bare();
        let (bed, publisher) = (&cluster.bed, cluster.bed.publisher().await);
        publisher.run(TABLES).await;
        let mut config = replicating(bed);
        config.set("kafka", "session.timeout.ms", 3000);
        let mut first = bed.not_set_up(&config);
        abandon_stream(bed, &first).await;

        first.run(&["setup", "--for-clone"]).await.expect(0);
        first.start_producer();
        publisher.run("INSERT INTO events VALUES (1)").await;
        cluster.make_clone(CloneMethod::PromotedStandby).await;
        publisher
            .run("ALTER TABLE events RENAME n TO m; INSERT INTO events VALUES (2); TRUNCATE queue")
            .await;
        let plain = ["setup", "--set", "snapshot.mode=never"];
        for (command, code) in [(&plain[..], 2), (&["consume"], 37)] {
            let refusal = first.run(command).await.expect(code).stderr;
            assert!(refusal.contains("--from-clone"), "{refusal}");
        }
        first.run(&["setup", "--from-clone"]).await.expect(0);
        let again = first.run(&["setup", "--from-clone=0/1"]).await.expect(0);
        assert_has(&again.stdout, &["already set up", "ignoring --from-clone"]);
        first.start_consumer();
        first.catch_up().await;
        spare_original(&cluster, &first).await;
        publisher.run("INSERT INTO events VALUES (4)").await;
        first.catch_up_equal(bed).await;
        assert!(list_marked(&first).await.is_empty());
        let copies = "SELECT FROM walbraid.table_sync";
        assert!(bed.subscriber().await.rows(copies).await.is_empty());

        let server = cluster.server("second");
        server
            .clone_from("publisher", CloneMethod::PromotedStandby)
            .await;
        let clone = server.session().await;
        let local_write = "INSERT INTO jobs VALUES (1); SELECT pg_stat_force_next_flush()";
        clone.run(local_write).await;
        let local_ddl = "TRUNCATE queue; ALTER TABLE notes DROP body, ADD body text";
        clone.run(local_ddl).await;
        publisher.run("INSERT INTO events VALUES (3)").await;
        config.text("subscriber", "url", &server.url());
        let same_group = bed.write(&config, "same_group");
        run(&same_group, &["setup", "--from-clone"]).await.stops(19);
        config.text("kafka", "group.id", &format!("{}.second", bed.name));
        let mut second = bed.not_set_up(&replicating(bed));
        second.config = bed.write(&config, "second");
        let joined = second.run(&["setup", "--from-clone"]).await.expect(0);
        assert_has(
            &joined.stdout,
            &["marked  3 tables", "jobs", "notes", "queue"],
        );
        second.spawn_consumer().expect_event("table_out_of_sync");
        clone.run("DELETE FROM jobs").await;
        second.catch_up().await;
        let marked = list_marked(&second).await;
        assert!(marked.contains(&json!("public.jobs")), "{marked:?}");
        assert!(!marked.contains(&json!("public.events")), "{marked:?}");
        let found = oracle::differences(&publisher, &clone, PUBLICATION).await;
        assert!(found.is_empty(), "{found:?}");

        second.terminate().await;
        let third = cluster.server("third");
        third.clone_from("second", CloneMethod::BaseBackup).await;
        config.text("subscriber", "url", &third.url());
        config.text("kafka", "group.id", &format!("{}.third", bed.name));
        join_copy_of_subscriber(&third.session().await, &bed.write(&config, "third")).await;

        let kept = second.run(&["teardown"]).await.expect(0).stdout;
        assert!(kept.contains("kept slot"), "{kept}");
        server.crash().await;
        let again = second.run(&["setup", "--from-clone"]).await.expect(2);
        assert_has(&again.stderr, &["followed this stream before"]);

        first.terminate().await;
        publisher.until_free(&bed.name).await;
        first.run(&["teardown"]).await.expect(0);
        assert_removed(bed).await;

        // A stream that is newer than the clone is not known to fit it.
        let created = first.run(&plain).await.expect(0).stdout;
        assert_has(&created, &["marked  4 tables", "older than the stream"]);
        assert_eq!(list_marked(&first).await.len(), 4);
    }
}
