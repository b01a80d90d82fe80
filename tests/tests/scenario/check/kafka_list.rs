//! `check` and the rehearsal name what a provider's Kafka lacks, and the printed list supplies it.

mod long {
    use std::path::Path;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::wait::eventually;

    /// A broker applies new topics and ACLs a moment after it has accepted them.
    async fn await_report(file: &Path, command: &[&str], is_wanted: impl Fn(&str) -> bool) {
        eventually("the report is as expected", async || {
            let outcome = run(file, command).await;
            let report = format!("{}{}", outcome.stdout, outcome.stderr);
            eprintln!("{report}");
            is_wanted(&report)
        })
        .await;
    }

    #[tokio::test]
    async fn the_printed_list_suffices_and_each_gap_is_named() {
        let (bed, kafka) = tokio::join!(
            async { Bed::new().await.bare() },
            SecuredKafka::with_policy(&[])
        );
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let main = format!("{}-serverless-capped", bed.name);
        let mut config = bed.config();
        config
            .text("kafka", "topic", &main)
            .set("kafka", "retention_ms", 604_800_000)
            .text("export", "topic_prefix", &bed.name)
            .text("export", "format", "json");
        kafka.configure(&mut config, "admin");
        let admin = bed.write(&config, "admin");
        run(&admin, &["check"]).await.expect(0);
        for (setting, reason) in [
            ("kafka.retention_ms=-1", "30 days at most"),
            ("kafka.topic=crowded", "maximum number of partitions"),
        ] {
            let report = run(&admin, &["check", "--set", setting]).await.expect(2);
            assert!(report.stdout.contains(reason), "{}", report.stdout);
        }
        let pipeline = bed.set_up(&config).await;

        kafka.configure(&mut config, "alice");
        let alice = bed.write(&config, "alice");
        let list = run(&alice, &["init", "--print-kafka"])
            .await
            .expect(0)
            .stdout;
        let apply = async |words: &str| {
            let lines = Vec::from_iter(list.lines().filter(|line| line.contains(words)));
            kafka.apply_commands("alice", &lines.join("\n")).await;
        };
        apply("kafka-acls.sh").await;
        let table = format!("{}.public.t", bed.name);
        let gap = format!("\"{table}\" does not exist, and the Kafka user may not create it");
        await_report(&alice, &["check"], |report| report.contains(&gap)).await;
        apply(&format!("--if-not-exists --topic {table}")).await;
        await_report(&alice, &["check"], |report| report.starts_with("passed")).await;

        run(&alice, &["setup"]).await.expect(0);
        let process = Process::start(&alice, &["run"]);
        bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
        pipeline.catch_up_equal(&bed).await;

        let rehearsal = ["cutover", "--check", "--reverse"];
        let gap = format!("\"{main}_reverse\" does not exist");
        await_report(&alice, &rehearsal, |report| report.contains(&gap)).await;
        apply(&format!("--if-not-exists --topic {main}_reverse")).await;
        await_report(&alice, &rehearsal, |report| !report.contains("Kafka user")).await;
        run(&alice, &rehearsal).await.expect(0);
        process.terminate().await;
    }
}
