//! `check`, `verify`, `wait` and the help start with what matters, and stay short with many tables.

use std::path::Path;

use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;
use walbraid_tests::text::AssertText;

const PREFIX: &str = "customer_subscription_invoice_adjustments";

fn create_tables(count: usize) -> String {
    let create = |number| format!("CREATE TABLE {PREFIX}_{number} (id int PRIMARY KEY);");
    (0..count).map(create).collect()
}

#[tokio::test]
async fn check_counts_missing_tables_before_setup_and_calls_them_errors_afterwards() {
    let bed = Bed::new().await.bare();
    bed.run_on_publisher(&create_tables(137)).await;
    let pipeline = bed.not_set_up(&bed.config());
    let report = pipeline.exit_with(26, &["check"]).await.stdout;
    let head = "not set up: 137 tables to create; otherwise 0 errors, 0 warnings\n\
                missing  subscriber: 137 tables; run `walbraid setup --create-schema`\n";
    assert!(report.starts_with(head), "{report}");
    assert!(!report.contains(PREFIX), "{report}");
    let report = pipeline.exit_with(26, &["check", "--verbose"]).await.stdout;
    assert_eq!(report.matches(PREFIX).count(), 137, "{report}");
    let report = pipeline.exit_with(26, &["check", "--json"]).await.stdout;
    assert_eq!(report.parse::<Value>().unwrap()["errors"], 137);

    let subscriber = bed.subscriber().await;
    subscriber.run(&create_tables(137)).await;
    pipeline.succeed(&["setup"]).await;
    let report = pipeline.succeed(&["check"]).await.stdout;
    assert!(report.starts_with("passed: 0 errors, "), "{report}");
    subscriber.run(&format!("DROP TABLE {PREFIX}_5")).await;
    let report = pipeline.exit_with(26, &["check"]).await.stdout;
    let lines = Vec::from_iter(report.lines());
    assert!(lines[0].starts_with("failed: 1 error, "), "{report}");
    assert!(lines[1].starts_with("error "), "{report}");
    assert!(lines[1].contains(&format!("{PREFIX}_5")), "{report}");
    // Findings that are printed as one entry count once.
    let more = format!("DROP TABLE {PREFIX}_6, {PREFIX}_7, {PREFIX}_8");
    subscriber.run(&more).await;
    let report = pipeline.exit_with(26, &["check"]).await.stdout;
    assert!(report.starts_with("failed: 1 error, "), "{report}");
    assert!(report.contains("tables do not exist (4): "), "{report}");
}

#[tokio::test]
async fn verify_lists_what_differs_and_counts_the_rest() {
    let bed = Bed::bare_with(&create_tables(20)).await;
    bed.both(&format!("INSERT INTO {PREFIX}_1 VALUES (1), (2)"))
        .await;
    let pipeline = bed.set_up(&bed.config()).await;
    let verify = async |options: &[&str], code| {
        let outcome = pipeline.run(&[&["verify"], options].concat()).await;
        Vec::from_iter(outcome.expect(code).stdout.lines().map(str::to_owned))
    };
    let lines = verify(&[], 0).await;
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(
        lines[0].starts_with("equal: 20 tables, 2 rows (at LSN "),
        "{lines:#?}"
    );
    assert_eq!(verify(&["--verbose"], 0).await.len(), 21);

    let subscriber = bed.subscriber().await;
    subscriber.run(&format!("DROP TABLE {PREFIX}_2")).await;
    let lines = verify(&[], 26).await;
    let verdict = "incomplete: 1 of 20 tables could not be compared";
    assert!(lines[0].starts_with(verdict), "{lines:#?}");
    subscriber
        .run(&format!("INSERT INTO {PREFIX}_7 VALUES (9)"))
        .await;
    let lines = verify(&[], 26).await;
    let expected = [
        "different: 1 of 20 tables, and 1 could not be compared (at LSN ",
        &format!("different public.{PREFIX}_7: "),
        "          extra   id=\"9\"",
        &format!("marked    public.{PREFIX}_7: "),
        &format!("error     public.{PREFIX}_2: "),
        "equal     the rest: 18 tables, 2 rows",
        "Fix rows with ",
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, start) in lines.iter().zip(expected) {
        assert!(line.starts_with(start), "{start}: {lines:#?}");
    }
}

#[tokio::test]
async fn a_timeout_of_wait_names_the_marked_table() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    let mut pipeline = bed
        .pipeline_with(config.text("snapshot", "mode", "initial"))
        .await;
    let said = pipeline.succeed(&["wait", "--timeout", "100"]).await.stdout;
    pipeline.terminate().await;
    bed.both("CREATE TABLE late (id int PRIMARY KEY)").await;
    let mark = format!(
        "INSERT INTO walbraid.out_of_sync (stream, table_schema, table_name, cause, subject, reason)
         VALUES ('{}', 'public', 'late', 'added', '', 'it joined the publication')",
        bed.name
    );
    bed.run_on_subscriber(&mark).await;
    // The lanes are past this position, so only the copy is missing.
    let message = pipeline
        .fail(3, &["wait", "--lsn", "0/1", "--timeout", "2"])
        .await;
    message.assert_has(&[
        "has not finished the copy of table public.late",
        "Table public.late is marked out of sync and waits for a copy: it joined the publication.",
    ]);
    let (first, last) = said.split_once('\n').unwrap();
    let lsn = first.strip_prefix("flushed ").unwrap();
    let start = format!("The subscriber has caught up to LSN {lsn}");
    assert!(last.starts_with(&start) && !said.contains("but"), "{said}");
}

#[tokio::test]
async fn wait_waits_for_index_builds_and_says_that_one_failed() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let rows = "INSERT INTO t VALUES (1, 0), (2, 0)";
    bed.run_on_publisher(rows).await;
    let mut config = bed.config();
    let mut pipeline = bed.set_up(config.text("snapshot", "mode", "initial")).await;
    let subscriber = bed.subscriber().await;
    let defer = format!(
        "CREATE TABLE busy (v int);
         INSERT INTO walbraid.deferred_ddl (stream, statement)
         SELECT '{}', unnest(ARRAY['CREATE INDEX ON public.busy (v)',
                                   'CREATE UNIQUE INDEX ON public.t (v)'])",
        bed.name
    );
    subscriber.run(&defer).await;
    let blocker = bed.subscriber().await;
    blocker.run("BEGIN; LOCK busy").await;
    pipeline.start();
    pipeline.consumer().expect_event("deferred_ddl_failed");
    let is_ready = "SELECT bool_and(state = 'ready') FROM walbraid.table_sync";
    subscriber.await_true(is_ready).await;
    let message = pipeline
        .fail(3, &["wait", "--lsn", "0/1", "--timeout", "1"])
        .await;
    message.assert_has(&["has not finished its index builds"]);
    drop(blocker);
    let said = pipeline.succeed(&["wait", "--timeout", "100"]).await.stdout;
    assert!(
        said.ends_with(", but 1 index or constraint statement failed.\n"),
        "{said}"
    );
    pipeline.terminate().await;
}

#[tokio::test]
async fn the_help_and_the_man_pages_have_groups_and_examples() {
    let absent = Path::new("absent.toml");
    let help = async |arguments: &[&str]| run(absent, arguments).await.expect(0).stdout;
    let overview = help(&["--help"]).await;
    overview.assert_has(&[
        "\nSet up a stream:\n  init ",
        "$ walbraid cutover --check",
        "--config <FILE>",
    ]);
    let diff = help(&["schema", "diff", "--help"]).await;
    assert!(diff.contains("$ walbraid schema diff --sql"), "{diff}");
    assert!(!diff.contains("schema apply"), "{diff}");

    let folder = tempfile::tempdir().unwrap();
    help(&["man", folder.path().to_str().unwrap()]).await;
    for (page, part) in [
        (
            "walbraid.1",
            ".SS Set up a stream\n.TP\n\\fBwalbraid\\-init\\fR(1)",
        ),
        (
            "walbraid-verify.1",
            ".SH EXAMPLES\n.TP\n\\fBwalbraid verify \\-\\-table",
        ),
        ("walbraid-schema-apply.1", "\\fBwalbraid schema apply\\fR"),
    ] {
        let text = std::fs::read_to_string(folder.path().join(page)).unwrap();
        assert!(text.contains(part), "{part}: {text}");
    }
}
