//! The status page, rendered by Chromium.

use tokio::process::Command;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::Process;
use walbraid_tests::wait::{PATIENCE, until};

/// The document after its script has run.
async fn render(url: &str) -> String {
    let profile = tempfile::tempdir().unwrap();
    let flags = "--headless --no-sandbox --disable-gpu --disable-quic --no-first-run \
        --disable-background-networking --disable-component-update --disable-sync \
        --no-proxy-server --virtual-time-budget=1000 --dump-dom";
    let output = Command::new("chromium")
        .args(flags.split(' '))
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(url)
        .kill_on_drop(true)
        .output()
        .await
        .expect("bin/test installs chromium");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test]
async fn the_status_page_shows_names_as_text_and_no_row_values() {
    let bed = Bed::new().await;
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
    pipeline.run(&["wait"]).await.expect(0);
    bed.subscriber()
        .await
        .run(&format!("DELETE FROM {table}"))
        .await;
    publisher.run(&format!("UPDATE {table} SET n = 2")).await;
    pipeline.run(&["wait"]).await.expect(0);

    let log = process.log().join("\n");
    let (_, url) = log.split_once("metrics are served at ").unwrap();
    let (url, _) = url.split_once("metrics").unwrap();
    let page = until(
        "both charts and the conflict are drawn",
        PATIENCE,
        async || {
            let page = render(url).await;
            (page.matches("<polyline").count() == 2
                && page.contains("<td>update_missing</td><td>1</td>"))
            .then_some(page)
        },
    )
    .await;
    for text in [
        &bed.name,
        "<td>0</td><td>running</td>",
        "<td>ready</td><td>1</td>",
        "WARN at",
        "&lt;img src=x",
    ] {
        assert!(page.contains(text), "{text} is not in {page}");
    }
    assert!(
        !page.contains("<img") && !page.contains("private"),
        "{page}"
    );
    process.terminate().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_status_page_of_an_exporter_shows_its_events_and_hides_the_lanes() {
        let bed = Bed::new().await;
        let table = "CREATE TABLE t AS SELECT generate_series(1, 1234) id";
        bed.publisher().await.run(table).await;
        let mut config = bed.config();
        config.remove_section("subscriber");
        config
            .text("export", "topic_prefix", &bed.name)
            .text("metrics", "listen", "127.0.0.1:0");
        let pipeline = bed.set_up(&config).await;
        let process = Process::start(&pipeline.config, &["run"]);
        pipeline.run(&["wait"]).await.expect(0);
        let log = process.log().join("\n");
        let (_, url) = log.split_once("metrics are served at ").unwrap();
        let (url, _) = url.split_once("metrics").unwrap();
        let row = "<td>running</td><td>1,234</td><td>1,234</td><td>0</td><td>0</td>";
        let has_row = async || Some(render(url).await).filter(|page| page.contains(row));
        let page = until("the page shows the export", PATIENCE, has_row).await;
        assert!(page.contains(r#"class="consumer" hidden"#), "{page}");
        process.terminate().await;
    }
}
