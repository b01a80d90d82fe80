//! `switch`: the longest wait of a client during `cutover --switch`, and during the switch back.

use std::time::{Duration, Instant};

use serde_json::Value;
use walbraid_tests::pooler::{PgBouncer, add_switch_commands};
use walbraid_tests::receipts::{ReceiptClients, ReceiptLoad, create_receipts};

use crate::scale::deployment::ScaleDeployment;

const CEILING_S: f64 = 3.0;
const TARGET_S: f64 = 1.0;
/// Together, these make 200 transactions a second.
const CLIENTS: usize = 10;
const INTERVAL_MS: u64 = 50;
/// Far above the ceiling, so that a slow pause is measured instead of abandoned.
const PAUSE_LIMIT: &str = "30s";
/// Tables per transaction. Many more would overflow the server's lock table.
const BATCH_TABLES: usize = 100;

pub(crate) async fn run(tables: u32, rows: u32) -> bool {
    let mut deployment = ScaleDeployment::create(&list_schema(tables, rows)).await;
    deployment.initialize(&[]).await;
    let role = format!("{}_app", deployment.bed.name);
    let pooler = PgBouncer::start(&deployment.bed.publisher_url, &role).await;
    let script = pooler.directory().join("pooler");
    add_switch_commands(&deployment.locate("walbraid.toml"), &script, PAUSE_LIMIT);
    let setup = ["setup", "--create-schema=all"];
    deployment.run_command(&setup).await;
    deployment.start_process("stream", &["run"]);
    deployment.catch_up().await;

    let load = ReceiptLoad {
        clients: CLIENTS,
        tables,
        interval: Duration::from_millis(INTERVAL_MS),
        has_temporary_tables: false,
    };
    let mut clients = ReceiptClients::start(&[pooler.url.as_str()], load).await;
    let there = measure(&mut deployment, &clients, "there", "walbraid.toml").await;
    let reverse = "walbraid.reverse.toml";
    deployment.start_process("reverse stream", &["run", "--config", reverse]);
    let back = measure(&mut deployment, &clients, "back", reverse).await;
    clients.stop().await;
    let server = deployment.bed.publisher().await;
    clients.assert_received(&server, 2).await;
    let writes: u64 = clients.count_acknowledged().iter().sum();
    println!("no client got an error, and the final server has each of {writes} writes once");
    let longest = there.max(back);
    println!(
        "longest wait {longest:.2} s with {tables} tables and {rows} rows \
         (ceiling {CEILING_S} s, target {TARGET_S} s)"
    );
    longest <= CEILING_S
}

/// The transactions that create the tables, with the rows divided among them.
fn list_schema(tables: u32, rows: u32) -> Vec<String> {
    let create = |&table: &u32| {
        let count = rows / tables + u32::from(table < rows % tables);
        format!(
            "{} INSERT INTO receipts_{table} (number, taken)
             SELECT number, now() FROM generate_series(1, {count}) number;",
            create_receipts(table)
        )
    };
    let numbers = Vec::from_iter(0..tables);
    let batches = numbers.chunks(BATCH_TABLES);
    Vec::from_iter(batches.map(|batch| String::from_iter(batch.iter().map(create))))
}

/// Switches the stream of `file`. Returns the longest wait of a client, in seconds.
async fn measure(
    deployment: &mut ScaleDeployment,
    clients: &ReceiptClients,
    direction: &str,
    file: &str,
) -> f64 {
    let options = ["--config", file, "--timeout", "1800"];
    let wait = [&["wait"][..], &options].concat();
    deployment.run_command(&wait).await;
    let count = || clients.count_acknowledged().iter().sum::<u64>();
    clients.take_longest_wait();
    let (began, before) = (Instant::now(), count());
    let switch = ["cutover", "--switch", "--reverse", "--json"];
    let switch = [&switch[..], &options].concat();
    let report: Value = deployment.read_output(&switch).await.parse().unwrap();
    let seconds = began.elapsed().as_secs_f64();
    let rate = (count() - before) as f64 / seconds;
    clients.await_progress().await;
    let longest = clients.take_longest_wait().as_secs_f64();
    deployment.await_processes().await;
    let describe = |step: &Value| format!("{} {} ms", step["name"].as_str().unwrap(), step["ms"]);
    let steps = report["switch"]["pause_steps"].as_array().unwrap();
    println!(
        "{direction}: longest wait {longest:.2} s; the command took {seconds:.1} s, at {rate:.0} \
         transactions/s\n  pause {} ms: {}",
        report["switch"]["pause_ms"],
        Vec::from_iter(steps.iter().map(describe)).join(", ")
    );
    longest
}
