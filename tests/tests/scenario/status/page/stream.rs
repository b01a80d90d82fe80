//! The verdict on a whole stream, in the text of `status` and on the page of `status --listen`.

use std::path::Path;

use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, run};
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::{PATIENCE, until};

use super::browser::Browser;

const SERVED: &str = "the status page is served at ";

/// Starts `status --listen`, and returns it with its URL.
async fn serve(config: &Path) -> (Process, String) {
    let arguments = ["status", "--listen", "127.0.0.1:0", "--watch", "1"];
    let process = Process::start(config, &arguments);
    process.await_event("status_page_served").await;
    let log = process.log().join("\n");
    let (_, rest) = log.split_once(SERVED).unwrap();
    let url = rest.split_whitespace().next().unwrap().to_owned();
    (process, url)
}

/// Waits until the first line of `status` contains `words`, and returns the whole text.
async fn wait_for_verdict(config: &Path, words: &str) -> String {
    until(words, PATIENCE, async || {
        let text = run(config, &["status"]).await.expect(0).stdout;
        text.lines().next()?.contains(words).then_some(text)
    })
    .await
}

#[tokio::test]
async fn status_opens_with_the_verdict_and_reports_an_error_of_all_lanes_once() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1), (2)").await;
    let mut config = bed.config();
    config.text("snapshot", "mode", "initial");
    let mut pipeline = bed.set_up(config.set("kafka", "partitions", 3)).await;
    let file = pipeline.config.clone();
    let text = wait_for_verdict(&file, "is not healthy: all 3 lanes are down: neither").await;
    assert!(text.contains("HINT:  Start \"walbraid produce\""), "{text}");

    pipeline.start();
    pipeline.catch_up().await;
    let text = wait_for_verdict(&file, "\" is healthy: lag ").await;
    let lines = Vec::from_iter(text.lines());
    assert!(
        lines[0].ends_with("B of WAL retained on the publisher"),
        "{text}"
    );
    for lane in 0..3 {
        assert!(
            lines[3 + lane].starts_with(&format!("{lane}     running")),
            "{text}"
        );
    }
    assert!(text.contains("1 of 1 copies finished; 2 rows"), "{text}");
    let count_lsns =
        |text: &str| text.matches('/').count() - text.matches(&format!("/{}", bed.name)).count();
    assert!(
        !text.contains("public.t") && count_lsns(&text) == 0,
        "{text}"
    );
    let verbose = pipeline.succeed(&["status", "--verbose"]).await.stdout;
    assert_eq!(count_lsns(&verbose), 3 * 6, "{verbose}");
    let json = pipeline.succeed(&["status", "--json"]).await.json();
    assert!(
        json["health"] == "healthy" && json["retained_wal_bytes"].is_u64(),
        "{json}"
    );
    for side in ["publisher", "subscriber"] {
        let half = bed.write(config.clone().remove_section(side), side);
        wait_for_verdict(&half, &format!("is unknown: the {side} was not queried")).await;
    }

    bed.run_on_subscriber("DROP TABLE t").await;
    publisher.run("INSERT INTO t VALUES (3)").await;
    pipeline.consumer().stops(26).await;
    let text = wait_for_verdict(&file, "is not healthy: ").await;
    let cause = "all 3 lanes are stopped: relation \"public\".\"t\"";
    assert!(text.lines().next().unwrap().contains(cause), "{text}");
    assert_eq!(
        text.matches("HINT:  Run `walbraid schema apply`").count(),
        1,
        "{text}"
    );
}

#[tokio::test]
async fn the_page_has_the_sections_of_the_text_without_their_values() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, pin text)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline
        .succeed(&["cutover", "--quiet-period=0", "--reverse"])
        .await;
    pipeline.await_end().await;
    let new = bed.subscriber().await;
    let name = new.value("SELECT pubname FROM pg_publication").await;
    let narrow = format!(
        "DROP PUBLICATION {name}; CREATE PUBLICATION {name} FOR TABLE t;
         CREATE TABLE other (id int PRIMARY KEY); INSERT INTO t VALUES (1, 'hunter2')"
    );
    new.run(&narrow).await;
    let failure = "BEGIN READ WRITE;
        INSERT INTO walbraid.table_sync (stream, table_schema, table_name, state, reason)
        SELECT stream, 'public', 't', 'ready', 'initial' FROM walbraid.streams;
        INSERT INTO walbraid.deferred_ddl (stream, statement, error)
        SELECT stream, 'CHECK (pin <> ''hunter2'')', 'violated' FROM walbraid.streams; COMMIT";
    bed.run_on_publisher(failure).await;
    let file = pipeline.config.with_extension("reverse.toml");
    let exclusion = "[publisher]\nexclude_columns = [\"public.t.pin\"]";
    let settings = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, settings.replace("[publisher]", exclusion)).unwrap();

    let text = run(&file, &["status"]).await.expect(0).stdout;
    let (server, url) = serve(&file).await;
    let page = until("the first report", PATIENCE, async || {
        let page = reqwest::get(format!("{url}page.json")).await.unwrap();
        let page: Value = page.json().await.unwrap();
        page["view"]["age_s"].is_u64().then(|| page.to_string())
    })
    .await;
    for label in ["Closed", "Left out", "Excluded"] {
        let start = format!("{}: ", label.to_lowercase());
        let summary = text.lines().find_map(|line| line.strip_prefix(&start));
        let fact = serde_json::json!([label, summary.expect(&text)]);
        assert!(page.contains(&fact.to_string()), "{fact} in {page}");
    }
    text.assert_has(&["violated: CHECK (pin <> 'hunter2')"]);
    page.assert_has(&["failed: violated"]);
    page.assert_lacks(&["hunter2"]);
    server.terminate().await;
}

mod long {
    use walbraid_tests::process::signal_process;
    use walbraid_tests::proxy::Proxy;
    use walbraid_tests::session::with_port;

    use super::*;

    const HEALTHY: &str = ">Healthy</h2>";

    #[tokio::test]
    async fn the_page_fits_150_long_names_and_outlives_a_stop() {
        let bed = Bed::new().await.bare();
        let schema = "s".repeat(63);
        let table = |number: u32| format!("{schema}.{}{number:03}", "t".repeat(60));
        let hostile = "\"<img src=x onerror=alert(1)>\"";
        let tables = Vec::from_iter((0..149).map(table).chain([hostile.to_owned()]));
        let create = |name| format!("CREATE TABLE {name} (id int PRIMARY KEY DEFAULT 0);");
        let create = String::from_iter(tables.iter().map(create));
        bed.both(&format!("CREATE SCHEMA {schema}; {create}")).await;
        let (publisher, subscriber) = bed.sessions().await;
        let publish = format!(
            "DROP PUBLICATION everything; CREATE PUBLICATION everything FOR TABLE {}",
            tables.join(", ")
        );
        publisher.run(&publish).await;
        let mut config = bed.config();
        config.text("snapshot", "mode", "initial");
        let mut pipeline = bed.set_up(&config).await;
        let (server, url) = serve(&pipeline.config).await;
        let mut browser = Browser::open(&url).await;
        let down = "Not healthy: lane 0 is down: neither";
        let page = browser.wait_for(&[down, "0 of 150 copies finished"]).await;
        assert_eq!(page.matches("<td>pending</td>").count(), 150, "{page}");
        browser.assert_fits().await;

        pipeline.start();
        pipeline.succeed(&["wait"]).await;
        let retained = "WAL retained on the publisher";
        let page = browser
            .wait_for(&[HEALTHY, "150 of 150 copies finished", retained])
            .await;
        page.assert_lacks(&[&schema, "<b>unknown"]);

        pipeline.consumer().expect_in_log("");
        let remove = format!("ALTER PUBLICATION everything DROP TABLE {hostile}");
        publisher.run(&remove).await;
        let marked = "Not healthy: 1 table out of sync";
        browser
            .wait_for(&[marked, "&lt;img src=x", "Left out", "walbraid mark-synced"])
            .await;
        wait_for_verdict(&pipeline.config, "is not healthy: 1 table out of sync; lag").await;

        let (first, second) = (table(0), table(1));
        let changes =
            format!("DROP TABLE {first}; ALTER TABLE {second} ALTER id SET DEFAULT 424242");
        subscriber.run(&changes).await;
        publisher
            .run(&format!("INSERT INTO {first} VALUES (1)"))
            .await;
        pipeline.consumer().end().await;
        signal_process(pipeline.producer().pid(), "TERM");
        let page = browser
            .wait_for(&[
                "Not healthy: lane 0 is stopped",
                "HINT: Run `walbraid schema apply`",
                "the producer is down",
                "<td>missing on the subscriber</td>",
                "<td>differs in ",
            ])
            .await;
        assert!(!page.contains("<img") && !page.contains("424242"), "{page}");
        browser.assert_fits().await;
        server.terminate().await;
    }

    #[tokio::test]
    async fn the_page_says_what_it_cannot_reach_and_visitors_cause_no_queries() {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
        let url = reqwest::Url::parse(&bed.subscriber_url).unwrap();
        let proxy = Proxy::to(&format!(
            "{}:{}",
            url.host_str().unwrap(),
            url.port().unwrap()
        ))
        .await;
        let mut config = bed.config();
        config.text(
            "subscriber",
            "url",
            &with_port(&bed.subscriber_url, proxy.port()),
        );
        let file = bed.write(&config, "through-proxy");
        let (server, url) = serve(&file).await;
        let mut browser = Browser::open(&url).await;
        browser.wait_for(&["Not healthy", "walbraid setup"]).await;
        let mut pipeline = bed.pipeline().await;
        browser.wait_for(&[HEALTHY]).await;

        proxy.cut();
        let unknown = "Unknown: the subscriber was not reached.";
        browser
            .wait_for(&["Not healthy: unavailable: ", unknown])
            .await;
        proxy.pass(std::time::Duration::ZERO);
        browser.wait_for(&[HEALTHY]).await;

        server.terminate().await;
        browser
            .wait_for(&["Health unknown", "The values below are stale"])
            .await;

        // With an hour between reports, nothing but a visitor could cause traffic.
        let address = url.trim_start_matches("http://").trim_end_matches('/');
        let server = Process::start(&file, &["status", "--listen", address, "--watch", "3600"]);
        browser.wait_for(&[HEALTHY, "Schema differences, "]).await;
        let carried = proxy.carried_bytes();
        let visits = "for (let n = 0; n < 50; n++) {
            const request = new XMLHttpRequest();
            request.open('GET', 'page.json', false);
            request.send();
            JSON.parse(request.response).view.health }";
        assert_eq!(browser.evaluate(visits).await, "healthy");
        assert_eq!(proxy.carried_bytes(), carried);
        // This comes last, because the proxy may still carry the end of the command's session.
        let taken = run(&file, &["status", "--listen", address]).await.stops(2);
        assert!(taken.contains("Set --listen to a free address"), "{taken}");
        server.terminate().await;
        pipeline.terminate().await;
    }
}
