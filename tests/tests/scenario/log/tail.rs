//! `tail` prints each transaction once, in commit order, with only Kafka and the registry.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;
use walbraid_tests::text::AssertText;

fn without_databases(bed: &Bed) -> PathBuf {
    bed.write(
        bed.config()
            .remove_section("publisher")
            .remove_section("subscriber"),
        "tail",
    )
}

async fn until_produced(bed: &Bed) {
    let lsn = bed
        .publisher()
        .await
        .value("SELECT pg_current_wal_flush_lsn()")
        .await;
    bed.until_confirmed(&lsn).await;
}

async fn tail(config: &Path, options: &[&str]) -> Vec<Value> {
    let printed = run(config, &[&["tail", "--json"], options].concat())
        .await
        .expect(0)
        .stdout;
    printed
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[tokio::test]
async fn changes_are_printed_with_their_names_and_values() {
    let bed = Bed::bare_with(
        r#"CREATE TABLE t (id int PRIMARY KEY, "a ""b" text, f float8, b bytea);
           CREATE TABLE big (id int PRIMARY KEY, v text);
           ALTER TABLE big ALTER v SET STORAGE EXTERNAL"#,
    )
    .await;
    let mut pipeline = bed
        .set_up(bed.config().set("producer", "record_bytes_max", 16384))
        .await;
    let publisher = bed.publisher().await;
    for sql in [
        r"INSERT INTO t VALUES (1, E'x\n\x1b', '-Infinity', '\x00ff'); DELETE FROM t",
        "INSERT INTO big VALUES (1, repeat('v', 50000))",
        "UPDATE big SET id = 2; TRUNCATE t",
    ] {
        publisher.run(sql).await;
    }
    pipeline.start_producer();
    until_produced(&bed).await;
    pipeline.terminate().await;
    let config = without_databases(&bed);
    let all = tail(&config, &[]).await;
    assert_eq!(all.len(), 3);
    let new = json!({"id": 1, "a \"b": "x\n\x1b", "f": "-Infinity", "b": "\\x00ff"});
    let changes = json!([
        {"operation": "insert", "schema": "public", "table": "t", "new": new},
        {"operation": "delete", "schema": "public", "table": "t", "old": {"id": 1}},
    ]);
    assert_eq!(all[0]["changes"], changes);
    assert_eq!(all[1]["changes"][0]["new"]["v"], "v".repeat(50_000));
    assert_eq!(all[2]["changes"][0]["unchanged"], json!(["v"]));
    let lsn = all[1]["end_lsn"].as_str().unwrap();
    assert_eq!(
        tail(&config, &["--lsn", lsn, "--limit", "1"]).await,
        all[1..2]
    );
    let text = run(&config, &["tail", "--table", "public.t"])
        .await
        .expect(0)
        .stdout;
    text.assert_has(&["  DELETE public.t old={id=1}\n", "TRUNCATE"]);
    assert!(!text.contains("big") && !text.contains('\x1b'), "{text}");
}

mod long {
    use walbraid_tests::process::Process;

    use super::*;

    #[tokio::test]
    async fn lanes_are_merged_searched_and_followed_across_producer_restarts() {
        let bed = Bed::bare_with("CREATE TABLE t (id serial PRIMARY KEY)").await;
        let mut settings = bed.config();
        let mut pipeline = bed.set_up(&settings).await;
        let (config, publisher) = (without_databases(&bed), bed.publisher().await);
        let follower = Process::start(&config, &["tail", "--follow", "--lsn", "0/1"]);
        pipeline.start_producer();
        for _ in 0..3 {
            publisher
                .run(
                    "DO $$ BEGIN FOR i IN 1..700 LOOP
                               INSERT INTO t DEFAULT VALUES; COMMIT; END LOOP; END $$",
                )
                .await;
            bed.write(
                settings
                    .set("kafka", "partitions", 3)
                    .text("lanes", "key", "id"),
                "walbraid",
            );
            pipeline.restart_producer().await;
            until_produced(&bed).await;
        }
        let all = tail(&config, &[]).await;
        let ids = all
            .iter()
            .map(|one| one["changes"][0]["new"]["id"].as_u64().unwrap());
        assert!(ids.eq(1..=2100));
        assert!(all.iter().any(|one| one["lane"] == 2));
        for from in [650, 1500, 2099] {
            let lsn = all[from]["commit_lsn"].as_str().unwrap();
            assert_eq!(tail(&config, &["--lsn", lsn]).await, all[from..]);
        }
        let late = Process::start(&config, &["tail", "--follow"]);
        late.wait_for_log("{id=2100}").await;
        publisher.run("INSERT INTO t DEFAULT VALUES").await;
        for (process, count) in [(follower, 2101..2102), (late, 2..302)] {
            process.wait_for_log("{id=2101}").await;
            assert!(count.contains(&process.count_in_log("INSERT")));
            process.terminate().await;
        }
        bed.topic.delete_before(300).await;
        let rest = tail(&config, &[]).await;
        assert!(rest.len() < all.len() && rest[..rest.len() - 1].ends_with(&all[1400..]));
        pipeline.terminate().await;
    }
}
