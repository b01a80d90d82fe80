//! `cutover`: the applications' stop in the migration tutorial, with a small and a large database.

use std::time::{Duration, Instant};

use walbraid_tests::receipts::{ReceiptClients, ReceiptLoad, create_receipts};

use crate::scale::deployment::ScaleDeployment;

const SMALL_MB: u32 = 20;
/// The large database may lengthen the stop by this much.
const GROWTH_MAX_S: f64 = 3.0;
/// Each row takes about 250 bytes.
const ROWS_PER_MB: u32 = 4_000;
const LOAD: ReceiptLoad = ReceiptLoad {
    clients: 2,
    tables: 1,
    interval: Duration::from_millis(20),
    has_temporary_tables: false,
};

pub(crate) async fn run(large_mb: u32) -> bool {
    let small = measure_stop(SMALL_MB).await;
    let growth = measure_stop(large_mb).await - small;
    println!("the stop grows by {growth:.1} s (ceiling {GROWTH_MAX_S} s)");
    growth <= GROWTH_MAX_S
}

/// Copies and rehearses while the application writes to its one table. Returns the stop in seconds.
async fn measure_stop(size_mb: u32) -> f64 {
    let schema = format!(
        "{} ALTER TABLE receipts_0 ADD note text;
         INSERT INTO receipts_0 (number, taken, note)
         SELECT number, now(), repeat(md5(number::text), 6) FROM generate_series(1, {}) number",
        create_receipts(0),
        size_mb * ROWS_PER_MB
    );
    let mut deployment = ScaleDeployment::create(&[schema]).await;
    deployment.initialize(&[]).await;
    let url = deployment.build_application_url();
    let mut clients = ReceiptClients::start(&[url.as_str()], LOAD).await;
    let setup = ["setup", "--create-schema=all"];
    deployment.run_command(&setup).await;
    deployment.start_process("stream", &["run"]);
    deployment.catch_up().await;
    let began = Instant::now();
    let rehearsal = ["cutover", "--check", "--reverse"];
    deployment.run_command(&rehearsal).await;
    let rehearsal_s = began.elapsed().as_secs_f64();

    clients.stop().await;
    let began = Instant::now();
    let report = deployment.read_output(&["cutover", "--reverse"]).await;
    let stop_s = began.elapsed().as_secs_f64();
    deployment.await_processes().await;
    let subscriber = deployment.bed.subscriber().await;
    let size = "SELECT pg_size_pretty(pg_table_size('receipts_0'))";
    println!(
        "{}: the rehearsal took {rehearsal_s:.1} s, and the stop {stop_s:.1} s\n  {}",
        subscriber.value(size).await,
        report.lines().last().unwrap_or_default()
    );
    stop_s
}
