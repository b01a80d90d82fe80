//! The cost of an idle stream: CPU time on the servers, and bytes in the topic.

use std::time::{Duration, Instant};

use walbraid_tests::session::Session;
use walbraid_tests::topic::count_bytes;
use walbraid_tests::wait::moment;

use super::deployment::ScaleDeployment;
use super::figures::{FigureLimit, FigureSet};

/// One period of the drift check, which is the rarest periodic work on the servers.
const CPU_PERIOD: Duration = Duration::from_secs(120);
const TOPIC_PERIOD: Duration = Duration::from_secs(60);
const SETTLING: Duration = Duration::from_secs(10);
const YEAR_SECONDS: f64 = 365.0 * 86_400.0;
const LANES: i32 = 4;

const IS_COMPARING: &str =
    "SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name = 'walbraid drift'";

/// The stream is idle only after the checks that follow its last migration, which are printed.
pub(super) async fn measure_servers(deployment: &ScaleDeployment, figures: &mut FigureSet) {
    // Otherwise autovacuum's work on the catalogs would count.
    deployment.bed.both("VACUUM ANALYZE").await;
    let subscriber = deployment.bed.subscriber().await;
    let checks = deployment.measure(async {
        moment(CPU_PERIOD + SETTLING).await;
        while subscriber.holds(IS_COMPARING).await {
            moment(Duration::from_secs(1)).await;
        }
    });
    println!("the checks after the migration: {}", checks.await);
    let usage = deployment.measure(moment(CPU_PERIOD)).await;
    println!("idle: {usage}");
    for (server, seconds) in &usage.named[..2] {
        let percent = 100.0 * seconds / usage.elapsed.as_secs_f64();
        let name = format!("idle, % of a core on the {server}");
        figures.add(&name, FigureLimit::Ceiling(2.0), percent);
    }
}

/// Gives the stream four lanes, and lets another database of the publisher commit meanwhile.
pub(super) async fn measure_topic(deployment: &mut ScaleDeployment, figures: &mut FigureSet) {
    let lanes = format!("--set=kafka.partitions={LANES}");
    deployment.run_command(&["setup", &lanes]).await;
    deployment.start_processes(&[&lanes]);
    deployment.run_command(&["wait", &lanes]).await;
    let other = Session::open(&deployment.bed.stack.addresses.publisher_url).await;
    other.run("CREATE TABLE busy (id int)").await;
    let write_for = async |period: Duration| {
        let started = Instant::now();
        while started.elapsed() < period {
            other.run("INSERT INTO busy VALUES (1)").await;
            moment(Duration::from_millis(20)).await;
        }
    };
    write_for(SETTLING).await;
    let topic = &deployment.bed.topic;
    let first_offsets = topic.list_end_offsets(LANES).await;
    let started = Instant::now();
    write_for(TOPIC_PERIOD).await;
    let records = topic.list_records_from(&first_offsets).await;
    let bytes: usize = records.iter().map(count_bytes).sum();
    let gigabytes = bytes as f64 / 1e9 * YEAR_SECONDS / started.elapsed().as_secs_f64();
    let name = "idle, GB a year in four lanes";
    figures.add(name, FigureLimit::Ceiling(2.0), gigabytes);
    other.run("DROP TABLE busy").await;
    deployment.stop_processes().await;
}
