//! The tutorials' terminal stays readable, and a step that was left out is named.

mod long {
    use std::fs;

    use crate::ddl::commands::assert_has;
    use crate::tutorials::reader::TutorialReader;

    const TABLES: usize = 40;

    /// Runs `run &` and `wait` on one pseudo-terminal.
    const AT_TERMINAL: &str = r#"python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' \
        bash -c 'walbraid run & walbraid wait --timeout 100; kill $! && wait' </dev/null"#;

    #[tokio::test]
    async fn the_first_steps_print_a_few_lines_for_many_tables() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        let application = reader.open_application(&reader.bed.publisher_url).await;
        let create = |number| format!("CREATE TABLE many{number} (id serial PRIMARY KEY);");
        application
            .run(&String::from_iter((0..TABLES).map(create)))
            .await;
        let steps = reader.follow_until("walbraid init").await.stdout;
        assert_has(&steps, &["list of changes at the top of each script"]);

        for server in ["publisher", "subscriber"] {
            let file = format!("walbraid.{server}.sql");
            let script = fs::read_to_string(reader.locate(&file)).unwrap();
            let undo = format!("walbraid init --print-sql {server} --undo");
            let undo = reader.type_command(&undo).await.expect(0).stdout;
            for text in [script, undo] {
                let (summary, _) = text.split_once("\n\n").unwrap();
                assert!(summary.lines().count() < 25, "{summary}");
                let changes = ["role walbraid", "REPLICATION", "closes this database"];
                assert_has(summary, &changes);
            }
            let refused = reader.type_command("walbraid setup --create-schema=all");
            let refused = refused.await;
            assert_ne!(refused.code, 0);
            let checked = reader.type_command("walbraid check").await.stdout;
            assert_has(&refused.stderr, &["have an administrator run walbraid."]);
            assert_has(&checked, &[&format!("have an administrator run {file}")]);
            reader.follow_until(&file).await;
        }

        reader.follow_until("walbraid setup").await;
        let screen = reader.type_command(AT_TERMINAL).await.expect(0).stdout;
        assert_has(&screen, &["has caught up", "table_ready"]);
        assert!(screen.lines().count() < 20, "{screen}");
        // Each log line first erases the progress bar.
        for line in screen.lines().filter(|line| line.contains("INFO")) {
            let (_, shown) = line.rsplit_once("\r\x1b[2K").unwrap();
            assert!(
                shown.contains("INFO") && !shown.contains("wait ["),
                "{line}"
            );
        }
    }
}
