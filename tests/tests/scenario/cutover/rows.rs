//! A cutover rests on compared rows, and does not stop the applications for a long comparison.

use serde_json::Value;
use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};

use crate::ddl::commands::assert_has;

const CUTOVER: [&str; 2] = ["cutover", "--quiet-period=0"];
const ACCOUNTS: &str = "CREATE TABLE account (id int PRIMARY KEY, balance int);
    INSERT INTO account SELECT generate_series(1, 100), 100";

async fn cut_over(pipeline: &Pipeline, options: &[&str], code: i32) -> String {
    let command = [&CUTOVER, options].concat();
    pipeline.exit_with(code, &command).await.stdout
}

#[tokio::test]
async fn wrong_rows_are_refused_also_after_a_rehearsal_unless_the_comparison_is_declined() {
    let bed = Bed::bare_with(ACCOUNTS).await;
    let mut pipeline = bed.pipeline().await;
    cut_over(&pipeline, &["--check"], 0).await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run("UPDATE account SET balance = 0 WHERE id = 7; INSERT INTO account VALUES (4711, 1)")
        .await;
    let refusal = cut_over(&pipeline, &[], 8).await;
    assert_has(&refusal, &["1 changed, 0 missing, 1 extra", "NOT safe"]);

    // The stream continues, and the publisher takes writes.
    bed.run_on_publisher("DELETE FROM account WHERE id = 1")
        .await;
    pipeline.catch_up().await;
    cut_over(&pipeline, &["--no-verify", "--verify"], 8).await;
    cut_over(&pipeline, &["--no-verify"], 8).await;
    let report = cut_over(&pipeline, &["--no-verify", "--accept=rows"], 0).await;
    let verdict = report.lines().last().unwrap();
    assert_has(verdict, &["It is safe", "NOT compared (--no-verify)"]);
    subscriber
        .assert_value("SELECT count(*) FROM account", "100")
        .await;
    pipeline.await_end().await;
}

#[tokio::test]
async fn a_comparison_of_nothing_is_not_equal() {
    let bed = Bed::bare_with(ACCOUNTS).await;
    let archive = format!("ALTER PUBLICATION {PUBLICATION} SET (publish = 'insert, update')");
    bed.run_on_publisher(&archive).await;
    let mut pipeline = bed.pipeline().await;
    let outcome = pipeline.run(&["verify", "--json"]).await;
    assert_ne!(outcome.code, 0);
    assert_eq!(outcome.stdout.parse::<Value>().unwrap()["equal"], false);
    let hinted = ["verify", "--table", "*.*", "--ignore-extra"];
    pipeline.succeed(&hinted).await;
    cut_over(&pipeline, &["--check"], 8).await;
    let report = cut_over(&pipeline, &["--check", "--accept=rows"], 0).await;
    assert_has(report.lines().last().unwrap(), &["NOT compared"]);
    pipeline.terminate().await;
}

mod long {
    use super::*;

    /// The time for which one server hashes the slow table. It is well over the limit of a cutover.
    const SLOW_SECONDS: f64 = 5.0;

    /// Fills a table that is small on disk, but slow to compare, because its numbers are long.
    async fn create_slow_table(bed: &Bed) {
        let publisher = bed.publisher().await;
        let probe = "SELECT sum(hashtext(ROW(n * 1e131000)::text)) FROM generate_series(1, 500) n";
        // Other tests would lengthen the wall time, and so make the table too small.
        let read_cpu_seconds = async || {
            let select =
                "SELECT split_part(pg_read_file('/proc/self/schedstat'), ' ', 1)::int8 / 1e9";
            publisher.value(select).await.parse::<f64>().unwrap()
        };
        let before = read_cpu_seconds().await;
        for _ in 0..5 {
            publisher.run(probe).await;
        }
        let seconds = (read_cpu_seconds().await - before) / 5.0;
        bed.both(&format!(
            "CREATE TABLE slow (id int PRIMARY KEY, n numeric);
             INSERT INTO slow SELECT n, n * 1e131000 FROM generate_series(1, {:.0}) n; ANALYZE",
            500.0 * SLOW_SECONDS / seconds
        ))
        .await;
    }

    #[tokio::test]
    async fn a_recent_result_counts_for_a_slow_table_until_the_subscriber_is_written_to() {
        let bed = Bed::bare_with(ACCOUNTS).await;
        create_slow_table(&bed).await;
        let mut pipeline = bed.pipeline().await;
        let subscriber = bed.subscriber().await;
        cut_over(&pipeline, &["--check"], 0).await;
        let report_writes = "SELECT pg_stat_force_next_flush()";
        let damage = format!("UPDATE slow SET n = 0 WHERE id = 1; {report_writes}");
        subscriber.run(&damage).await;
        let refusal = cut_over(&pipeline, &[], 8).await;
        assert_has(&refusal, &["[--accept rows:public.slow]"]);

        let repair = format!("UPDATE slow SET n = 1e131000 WHERE id = 1; {report_writes}");
        subscriber.run(&repair).await;
        pipeline.succeed(&["verify"]).await;
        let report: Value = cut_over(&pipeline, &["--json"], 0).await.parse().unwrap();
        assert_eq!(report["rows"]["compared"], true);
        assert!(report["rows"]["earlier_result"].is_string(), "{report}");
        assert_has(&report["steps"].to_string(), &["not read again: 1 table"]);
        pipeline.await_end().await;
    }

    #[tokio::test]
    async fn a_recent_result_does_not_hide_a_loss_that_the_polls_missed() {
        let bed = Bed::new().await.bare();
        create_slow_table(&bed).await;
        let mut pipeline = bed.pipeline().await;
        cut_over(&pipeline, &["--check"], 0).await;
        pipeline.terminate_producer().await;
        let publisher = bed.publisher().await;
        for step in [
            "ALTER TABLE slow SET UNLOGGED",
            "DELETE FROM slow WHERE id = 1",
            "ALTER TABLE slow SET LOGGED",
            "VACUUM FULL slow",
        ] {
            publisher.run(step).await;
        }
        pipeline.start_producer();
        pipeline.catch_up().await;
        let refusal = cut_over(&pipeline, &[], 8).await;
        assert_has(&refusal, &["0 changed, 0 missing, 1 extra", "NOT safe"]);
        pipeline.terminate().await;
    }
}
