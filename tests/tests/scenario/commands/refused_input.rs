//! Names, files and topics that must not be taken as they are.

use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;
use walbraid_tests::text::AssertText;
use walbraid_tests::topic::Topic;

#[tokio::test]
async fn control_characters_in_a_name_reach_no_output() {
    let bed = Bed::new().await.bare();
    let create = "CREATE TABLE \"a\x1b[2J\u{9b}\r\nforged\" (id int)";
    bed.run_on_publisher(create).await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    pipeline.start_producer();
    let insert = create
        .replace("CREATE TABLE", "INSERT INTO")
        .replace("(id int)", "VALUES (1)");
    bed.run_on_publisher(&insert).await;
    for arguments in [
        &["check"][..],
        &["check", "--json"],
        &["consume"],
        &["consume", "--log-format", "json"],
        &["resync", "--all"],
        &["tail"],
        &["tail", "--json"],
    ] {
        let outcome = pipeline.run(arguments).await;
        let text = outcome.stdout + &outcome.stderr;
        assert!(text.contains("forged"), "{arguments:?}: {text}");
        assert!(
            !text.replace('\n', "").contains(char::is_control),
            "{arguments:?}: {text:?}"
        );
        assert!(!text.contains("\nforged"), "{arguments:?}: {text}");
    }
    pipeline.terminate().await;
}

#[tokio::test]
async fn an_endless_configuration_file_is_refused() {
    let error = run("/dev/zero".as_ref(), &["check"]).await.expect(2).stderr;
    assert!(error.contains("limit of 1 MiB"), "{error}");
}

#[tokio::test]
async fn a_compacted_side_topic_is_refused_and_a_broker_gives_its_reason() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config.set("kafka", "replication_factor", 9);
    let outcome = bed.not_set_up(&config).run(&["setup"]).await;
    outcome
        .stderr
        .assert_has(&["Kafka reported: ", "only 1 broker"]);

    let pipeline = bed.set_up(&bed.config()).await;
    let control = Topic {
        kafka: bed.topic.kafka.clone(),
        name: format!("{}.control", bed.topic.name),
    };
    control.create(1).await;
    control.configure("cleanup.policy", "compact").await;
    for arguments in [&["check"][..], &["resync", "t", "--yes"]] {
        let outcome = pipeline.run(arguments).await;
        let text = outcome.stdout + &outcome.stderr;
        assert!(
            outcome.code != 0 && text.contains("cleanup.policy \"compact\""),
            "{text}"
        );
    }
}
