//! The tutorial of a live migration, with many tables that have no key.

mod long {
    use walbraid_tests::pooler::{PgBouncer, add_switch_commands};

    use crate::ddl::commands::assert_has;
    use crate::tutorials::WORK;
    use crate::tutorials::reader::TutorialReader;
    use crate::tutorials::switch::{PAUSE_LIMIT, await_exit};

    const IDENTITIES: &str = "SELECT relname, relreplident FROM pg_class
        WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' ORDER BY 1";

    async fn follow_briefly(reader: &mut TutorialReader, steps: &[&str]) {
        for step in steps {
            let outcome = reader.follow_until(step).await;
            assert!(
                (outcome.stdout + &outcome.stderr).lines().count() <= 30,
                "{step}"
            );
        }
    }

    #[tokio::test]
    async fn a_live_migration_prints_little_and_leaves_only_the_export() {
        let mut reader = TutorialReader::open("live-migration.md", None).await;
        let url = reader.bed.publisher_url.clone();
        let create = |number| format!("CREATE TABLE keyless{number} (id int);");
        reader
            .open_application(&url)
            .await
            .run(&String::from_iter((0..40).map(create)))
            .await;
        let identities = reader.bed.publisher().await.rows(IDENTITIES).await;
        follow_briefly(&mut reader, &["psql", "setup", "init"]).await;
        let mut former = reader.background.take().unwrap();
        follow_briefly(&mut reader, &["psql", "psql", "setup", "wait", "psql"]).await;
        let pooler = PgBouncer::start(&url, "app").await;
        add_switch_commands(
            &reader.locate("walbraid.toml"),
            &pooler.directory().join("pooler"),
            PAUSE_LIMIT,
        );
        let rehearsal = reader.follow_until("--check").await.stdout;
        assert!(!rehearsal.contains("advisory lock"), "{rehearsal}");
        assert!(!rehearsal.contains("walbraid produce"), "{rehearsal}");
        follow_briefly(&mut reader, &["--switch"]).await;
        await_exit(&mut reader).await;
        assert_eq!(former.expect_in_log("").end().await, 0);
        reader.follow_into_background();
        let export = reader.background.take().unwrap();
        reader.follow_until("wait").await;
        let report = reader.follow_until("teardown").await.stdout;
        assert_has(&report, &["kept replication origin", "kept consumer group"]);
        assert!(report.lines().count() <= 30, "{report}");
        follow_briefly(&mut reader, &["psql", "psql"]).await;
        let old = reader.bed.publisher().await;
        assert_eq!(old.rows(IDENTITIES).await, identities);
        // The test stack has roles of its own whose names start with walbraid.
        let roles = "SELECT rolname FROM pg_roles WHERE rolname IN ('walbraid', 'walbraid_events')";
        assert_eq!(old.rows(roles).await, [[None; 1]; 0]);

        reader
            .type_command("walbraid --config events.moved.toml wait")
            .await
            .expect(0);
        export.terminate().await;
        let removal = "walbraid --config events.moved.toml teardown
            walbraid --config events.moved.toml init --print-sql publisher --undo |
            psql postgres://admin@db2.example/shop";
        reader.type_command(removal).await.expect(0);
        assert_eq!(
            reader.bed.subscriber().await.rows(IDENTITIES).await,
            identities
        );
    }

    #[tokio::test]
    async fn an_export_moves_to_a_database_of_another_name() {
        let mut reader = TutorialReader::open("live-migration.md", None).await;
        let new = reader.bed.subscriber().await;
        new.run("CREATE DATABASE renamed").await;
        reader.follow_until("events.toml setup").await;
        reader.follow_into_background();
        let mut former = reader.background.take().unwrap();
        for last in ["walbraid.publisher.sql", "walbraid wait"] {
            reader.adapt("db2.example/shop", "db2.example/renamed");
            reader.follow_until(last).await;
        }
        let truncate = "psql postgres://app:secret@db1.example/shop -c 'TRUNCATE visits'
            walbraid --config events.toml wait";
        reader.type_command(truncate).await.expect(0);
        let cutover = "walbraid cutover --quiet-period 0 --move-export events.toml";
        let refused = reader.type_command(&format!("{cutover} --check")).await;
        let script = "events.move.db2.example.renamed.sql";
        let refused = refused.expect(8);
        let marked = "the events of public.visits may be incomplete";
        assert_has(&refused.stdout, &[&reader.localize(script), marked]);
        assert!(!refused.stderr.contains("export_incomplete"));
        let clear = "walbraid --config events.toml export --clear-mark visits";
        reader.type_command(clear).await.expect(0);
        let prepare = format!("psql postgres://admin@db2.example/renamed -f {script}");
        reader.type_command(&prepare).await.expect(0);
        reader.type_command(cutover).await.expect(0);
        assert_eq!(former.expect_in_log("").end().await, 0);

        await_exit(&mut reader).await;
        reader.start("walbraid --config events.moved.toml run");
        let work = format!("psql postgres://app:secret@db2.example/renamed -c '{WORK}'");
        reader.type_command(&work).await.expect(0);
        let check = "walbraid --config events.moved.toml wait
            walbraid --config events.moved.toml status --strict";
        reader.type_command(check).await.expect(0);
        reader.background.take().unwrap().terminate().await;
    }
}
