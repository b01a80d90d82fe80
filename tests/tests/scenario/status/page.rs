//! The status page, rendered by Chromium.

mod browser;
mod stream;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, await_listener};
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::TARGET;

use self::browser::Browser;

async fn open_page(process: &Process) -> Browser {
    Browser::open(&(await_listener(process).await + "/")).await
}

#[tokio::test]
async fn the_status_page_shows_names_as_text_and_no_row_values() {
    let bed = Bed::new().await.bare();
    let table = "\"<img src=x onerror=alert(1)>\"";
    bed.both(&format!(
        "CREATE TABLE {table} (id text PRIMARY KEY, n int)"
    ))
    .await;
    let publisher = bed.publisher().await;
    publisher
        .run(&format!("INSERT INTO {table} VALUES ('private', 1)"))
        .await;
    let mut config = bed.config();
    config
        .text("snapshot", "mode", "initial")
        .text("metrics", "listen", "127.0.0.1:0");
    let pipeline = bed.set_up(&config).await;
    let mut process = Process::start(&pipeline.config, &["run"]);
    process.expect_in_log("onerror");
    pipeline.succeed(&["wait"]).await;
    bed.run_on_subscriber(&format!("DELETE FROM {table}")).await;
    publisher.run(&format!("UPDATE {table} SET n = 2")).await;
    pipeline.succeed(&["wait"]).await;

    let mut browser = open_page(&process).await;
    let drawn = ["Throughput: ", "Lag: ", "<td>update_missing</td><td>1</td>"];
    let page = browser.wait_for(&drawn).await;
    assert_eq!(page.matches("<polyline").count(), 2, "{page}");
    browser.assert_fits().await;
    for text in [
        &bed.name,
        "<td>0</td><td>running</td>",
        "1 of 1 copies finished; their rows: 1<",
        "WARN at",
        "&lt;img src=x",
    ] {
        assert!(page.contains(text), "{text} is not in {page}");
    }
    page.assert_lacks(&["<img", "private"]);
    process.terminate().await;
}

#[tokio::test]
async fn the_page_of_a_process_shows_a_retrying_lane() {
    let bed =
        Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)")
            .await;
    let mut config = bed.config();
    config
        .set("consumer", "lock_timeout_ms", 300)
        .text("metrics", "listen", "127.0.0.1:0");
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect(&[TARGET]);
    let holder = bed.subscriber().await;
    holder.run("BEGIN; SELECT FROM t FOR UPDATE").await;
    bed.run_on_publisher("UPDATE t SET v = 2").await;

    let mut browser = open_page(pipeline.consumer()).await;
    let page = browser.wait_for(&[">retrying<"]).await;
    assert!(!page.contains("<td>running</td>"), "{page}");
    holder.run("COMMIT").await;
    browser.wait_for(&["<td>0</td><td>running</td>"]).await;
    pipeline.terminate().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_status_page_of_an_exporter_shows_its_events_and_hides_the_lanes() {
        let bed = Bed::new().await.bare();
        let table = "CREATE TABLE t AS SELECT generate_series(1, 1234) id";
        bed.run_on_publisher(table).await;
        let mut config = bed.config();
        config.remove_section("subscriber");
        config
            .text("export", "topic_prefix", &bed.name)
            .text("metrics", "listen", "127.0.0.1:0");
        let pipeline = bed.set_up(&config).await;
        let process = Process::start(&pipeline.config, &["run"]);
        pipeline.succeed(&["wait"]).await;
        let row = "<td>running</td><td>1,234</td><td>1,234</td><td>0</td><td>0</td>";
        let page = open_page(&process).await.wait_for(&[row]).await;
        assert!(!page.contains("Lanes"), "{page}");
        process.terminate().await;
    }
}
