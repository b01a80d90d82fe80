//! Separate processes through a switch, and the export through the clean-up.

mod long {
    use walbraid_tests::process::{Process, run};

    use crate::ddl::commands::assert_has;
    use crate::export::reader::FoldingReader;
    use crate::tutorials::WORK;
    use crate::tutorials::reader::{TutorialReader, WITH_EXPORT};
    use crate::tutorials::switch::{COMPLETE, is_open};

    const SWITCH: &str = "walbraid cutover --switch --reverse --set cutover.pause_limit=60s \
        --set cutover.pause_command=true --set cutover.switch_command=true \
        --set cutover.resume_command=true";
    const WAIT: [&str; 2] = ["wait", "--timeout=100"];
    const TEARDOWN: [&str; 2] = ["teardown", "--yes"];
    const SLOTS: &str =
        "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";

    #[tokio::test]
    async fn separate_processes_end_with_the_switch_and_the_clean_up_keeps_the_export() {
        let mut reader = TutorialReader::open("migration.md", None).await;
        reader.adapt("--goal migration", WITH_EXPORT);
        reader.follow_until("walbraid wait").await;
        reader.background.take().unwrap().terminate().await;
        let file = reader.locate("walbraid.toml");
        let text = std::fs::read_to_string(&file).unwrap();
        let sections = text
            .split("\n[")
            .filter(|one| !one.starts_with("subscriber]"));
        let producer_file = reader.locate("producer.toml");
        std::fs::write(&producer_file, Vec::from_iter(sections).join("\n[")).unwrap();
        let start_all = || {
            [
                (&producer_file, "produce"),
                (&file, "consume"),
                (&file, "export"),
            ]
            .map(|(file, verb)| Process::start(file, &[verb]))
        };
        let processes = [start_all(), start_all()];
        run(&file, &WAIT).await.expect(0);
        let switched = reader.type_command(SWITCH).await.expect(0);
        assert_has(&switched.stdout, &[COMPLETE]);
        for mut process in processes.into_iter().flatten().chain(start_all()) {
            assert_eq!(process.expect_in_log("").end().await, 0);
        }

        let bed = &reader.bed;
        let old = bed.publisher().await;
        old.run("SELECT pg_create_logical_replication_slot('left_behind', 'pgoutput')")
            .await;
        let reverse = reader.locate("walbraid.reverse.toml");
        let report = run(&reverse, &TEARDOWN).await.expect(0).stdout;
        assert_has(
            &report,
            &["removed section [subscriber]", "slot \"left_behind\""],
        );
        // Reopening the database has ended its sessions.
        let old = bed.publisher().await;
        old.run("SELECT pg_drop_replication_slot('left_behind')")
            .await;
        assert!(is_open(&bed.publisher_url).await);
        let repeated = run(&reverse, &TEARDOWN).await.expect(0).stdout;
        assert_has(&repeated, &["kept the export"]);

        reader
            .open_application(&bed.subscriber_url)
            .await
            .run(WORK)
            .await;
        let process = Process::start(&reverse, &["run"]);
        run(&reverse, &WAIT).await.expect(0);
        run(&reverse, &["status", "--strict"]).await.expect(0);
        process.terminate().await;
        let new = bed.subscriber().await;
        let mut events = FoldingReader::new(bed);
        events.read().await;
        for table in ["orders", "visits"] {
            assert_eq!(events.find_difference(&new, table).await, None);
        }
        run(&reverse, &["teardown", "--export-only"])
            .await
            .expect(0);
        run(&reverse, &TEARDOWN).await.expect(0);
        assert_eq!(new.value(SLOTS).await, "0");
    }
}
