//! A published schema that is dropped and created again returns to the stream, or is reported.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::clients::Client;
    use walbraid_tests::config::Config;
    use walbraid_tests::stack::{Server, Stack};

    use crate::backups::bed_for;
    use crate::ddl::{assert_same, migrate, replicating};

    const RESET: &str = "DROP SCHEMA app CASCADE; CREATE SCHEMA app";

    async fn publish_schemas(bed: &Bed, keyless_tables: &str) -> Config {
        bed.both("CREATE SCHEMA app; CREATE TABLE kept (id int PRIMARY KEY)")
            .await;
        let replace = format!(
            "DROP PUBLICATION {PUBLICATION};
             CREATE PUBLICATION {PUBLICATION} FOR TABLES IN SCHEMA public, app"
        );
        bed.publisher().await.run(&replace).await;
        let mut config = replicating(bed);
        config.text("publisher", "keyless_tables", keyless_tables);
        config
    }

    #[tokio::test]
    async fn a_schema_returns_only_to_the_stream_and_unless_it_was_removed() {
        let bed = Bed::on(Stack::own(18, 18).await).await.bare();
        let _pipeline = bed.set_up(&publish_schemas(&bed, "full").await).await;
        let before = "CREATE PUBLICATION unrelated FOR TABLES IN SCHEMA app; DROP SCHEMA app";
        bed.publisher().await.run(before).await;
        bed.stack.kill(Server::Publisher).await;
        bed.stack.start(Server::Publisher).await;
        let publisher = bed.publisher().await;
        let select = "SELECT coalesce(string_agg(pubname, ' '), '')
            FROM pg_publication p JOIN pg_publication_namespace ON pnpubid = p.oid
            WHERE pnnspid = 'app'::regnamespace";
        let add = format!("ALTER PUBLICATION {PUBLICATION} ADD TABLES IN SCHEMA app");
        let remove = add.replace("ADD", "DROP");
        let replace = format!("DROP PUBLICATION {PUBLICATION}; CREATE PUBLICATION {PUBLICATION}");
        for (script, expected) in [
            ("CREATE SCHEMA app".to_owned(), PUBLICATION),
            (format!("{RESET}\n{add}"), PUBLICATION),
            (format!("{RESET}; {add}"), PUBLICATION),
            (
                "ALTER SCHEMA app RENAME TO former; CREATE SCHEMA app".to_owned(),
                PUBLICATION,
            ),
            (format!("{remove}\n{RESET}"), ""),
            (format!("{add}\n{RESET}"), PUBLICATION),
            (format!("DROP SCHEMA app; {replace}; CREATE SCHEMA app"), ""),
        ] {
            migrate(&publisher, &script).await;
            assert_eq!(publisher.value(select).await, expected, "{script}");
        }
    }

    #[tokio::test]
    async fn a_schema_arrives_after_a_reset_a_restore_and_a_swap() {
        let programs = Client::find("pg_dump").await;
        let bed = bed_for(&programs).await.bare();
        let mut pipeline = bed
            .pipeline_with(&publish_schemas(&bed, "full").await)
            .await;
        pipeline.catch_up().await;
        let publisher = bed.publisher().await;
        let update = "UPDATE app.keyless SET n = n + 1";
        let reset = format!(
            "{RESET}; CREATE TABLE app.keyless (n int); INSERT INTO app.keyless VALUES (1)"
        );
        publisher.run(&reset).await;
        publisher.run(update).await;
        assert_same(&bed, &pipeline).await;

        let restore = r#"pg_dump -n app -Fc -f dump "$URL"; pg_restore --clean -d "$URL" dump"#;
        let outcome = programs
            .shell(restore, &[("URL", bed.publisher_url.as_str())])
            .await;
        assert_eq!(outcome.expect(0).stderr, "");
        publisher.run(update).await;
        assert_same(&bed, &pipeline).await;
        let select = "SELECT n FROM app.keyless";
        assert_eq!(bed.subscriber().await.value(select).await, "3");

        let swap = "CREATE SCHEMA stage; CREATE TABLE stage.keyless AS SELECT 10 AS n
            DROP SCHEMA app CASCADE; ALTER SCHEMA stage RENAME TO app";
        migrate(&publisher, swap).await;
        publisher.run(update).await;
        assert_same(&bed, &pipeline).await;
        assert_eq!(bed.subscriber().await.value(select).await, "11");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_schema_that_cannot_return_is_reported() {
        // The capture's record shows the intent in one case, and the request of init in the other.
        for (mode, requested) in [("replicate", "public"), ("off", "app")] {
            let bed = Bed::new().await.bare();
            let mut config = publish_schemas(&bed, "refuse").await;
            config.text("ddl", "mode", mode);
            let pipeline = bed.set_up(&config).await;
            let keys = std::fs::read_to_string(&pipeline.config).unwrap();
            let request = serde_json::json!({"schemas": [requested], "publication": PUBLICATION});
            let text = format!("# For walbraid init --print-sql: {request}\n{keys}");
            std::fs::write(&pipeline.config, text).unwrap();
            let reset = format!("{RESET}; CREATE TABLE app.t (n int); UPDATE app.t SET n = 1");
            bed.publisher().await.run(&reset).await;
            let report = pipeline.run(&["check"]).await.stdout;
            assert!(report.contains("ADD TABLES IN SCHEMA"), "{mode}: {report}");
        }
    }
}
