//! `end-to-end`: producer plus consumer against native replication, timed from process start.
//!
//! Every drain has its own slot and its own copy of the subscriber's database. All of them are
//! created before the workload runs, so one WAL backlog serves every round of both systems.

mod drain;
mod plot;
mod report;
mod tables;
mod workload;

use walbraid_tests::bed::Bed;
use walbraid_tests::stack::{Server, Stack};

use self::drain::{Replica, System};
use self::report::Series;
use self::workload::Workload;
use crate::database::checksums;

/// Runs the comma-separated `parts`. Returns whether all reached their floors, or `None` if a name
/// is unknown.
pub(crate) async fn run(parts: &str, rounds: u32, percent: u32) -> Option<bool> {
    let parts = match parts {
        "standard" => "pgbench,sysbench,mix,insert",
        "all" => "pgbench,sysbench,mix,insert,trigger,cold,compression,tables",
        parts => parts,
    };
    let is_known =
        |part| matches!(part, "compression" | "tables") || Workload::named(part).is_some();
    if !parts.split(',').all(is_known) {
        return None;
    }
    let mut verdicts = Vec::new();
    for part in parts.split(',') {
        verdicts.push(match Workload::named(part) {
            Some(workload) => against_native(workload, rounds, percent).await,
            None if part == "tables" => tables::run(percent).await,
            None => compression(rounds, percent).await,
        });
    }
    for (line, _) in &verdicts {
        println!("{line}");
    }
    Some(verdicts.iter().all(|(_, passed)| *passed))
}

async fn against_native(workload: Workload, rounds: u32, percent: u32) -> (String, bool) {
    let mut systems = vec![System::Native, System::Walbraid(String::new())];
    let variants = std::env::var("WALBRAID_BENCH_VARIANTS").unwrap_or_default();
    let variants = variants.split_terminator(';');
    systems.extend(variants.map(|settings| System::Walbraid(settings.to_owned())));
    let baseline = std::env::var_os("WALBRAID_BENCH_BASELINE");
    systems.extend(baseline.map(|binary| System::Baseline(binary.into())));
    let series = measure(workload, &systems, rounds, percent).await;
    let (native, walbraid) = (&series[0], &series[1]);
    let ratio = native.seconds().over(&walbraid.seconds());
    println!("ratio {ratio}\n");
    if let (Some(System::Baseline(_)), Some(baseline)) = (systems.last(), series.last()) {
        let ratio = baseline.seconds().over(&walbraid.seconds());
        println!("ratio to the baseline {ratio}\n");
    }
    plot::update(workload, &ratio);
    let verdict = workload.verdict(ratio.median());
    let megabytes = walbraid.peak_megabytes();
    (
        format!("{verdict}, peak memory {megabytes:.0} MB (limit 200 MB)"),
        verdict.passed() && megabytes < 200.0,
    )
}

async fn compression(rounds: u32, percent: u32) -> (String, bool) {
    let codec = |name| System::Walbraid(format!("kafka.compression.codec={name}"));
    let default = System::Walbraid(String::new());
    let systems = [default, codec("none"), codec("lz4"), codec("zstd")];
    let series = measure(Workload::Pgbench, &systems, rounds, percent).await;
    let uncompressed = series[1].topic_megabytes();
    let share = series[0].topic_megabytes().over(&uncompressed).median();
    (
        format!("compression {share:.2} of the uncompressed topic bytes (limit 0.33)"),
        share <= 1.0 / 3.0,
    )
}

/// Writes one backlog and drains it `rounds` times with each system.
async fn measure(workload: Workload, systems: &[System], rounds: u32, percent: u32) -> Vec<Series> {
    println!("== {}, {percent} % of the backlog", workload.title());
    let source = match workload {
        Workload::Cold => Bed::on(Stack::own(18, 18).await).await,
        _ => Bed::new().await,
    };
    workload.prepare(&source).await;
    source.both(drain::MARKERS).await;
    source.both("VACUUM (FREEZE, ANALYZE)").await;
    let mut replicas = Vec::new();
    for round in 0..rounds as usize {
        for turn in 0..systems.len() {
            let index = (round + turn) % systems.len();
            let replica = Replica::new(&source, &systems[index], workload).await;
            replicas.push((index, replica));
        }
    }

    let publisher = source.publisher().await;
    publisher.run("INSERT INTO marker VALUES (1)").await;
    workload.write_backlog(&source, percent).await;
    publisher.run("INSERT INTO marker VALUES (2)").await;
    // Otherwise autovacuum and writeback would compete with the first drain only.
    publisher.run("VACUUM ANALYZE").await;
    let expected = checksums(&publisher).await;
    source.both("CHECKPOINT").await;
    if workload == Workload::Cold {
        limit_cache(&source).await;
    }

    let servers = servers(&source).await;
    let mut series: Vec<Series> = systems.iter().map(|_| Series::default()).collect();
    for (index, replica) in replicas {
        let measurement = replica.drain(&servers, &expected).await;
        println!("{}: {}", systems[index], measurement.usage);
        series[index].push(measurement);
    }
    for (system, series) in systems.iter().zip(&series) {
        println!("{system}, median (range) of {rounds} rounds; all tables equal");
        series.print();
    }
    series
}

/// Restarts the subscriber with 16 MB of cache. Direct I/O bypasses the kernel's page cache.
async fn limit_cache(bed: &Bed) {
    let subscriber = bed.subscriber().await;
    for setting in ["shared_buffers = '16MB'", "debug_io_direct = 'data'"] {
        subscriber.run(&format!("ALTER SYSTEM SET {setting}")).await;
    }
    drop(subscriber);
    bed.stack.stop(Server::Subscriber).await;
    bed.stack.start(Server::Subscriber).await;
}

/// The name and process id of each server.
async fn servers(bed: &Bed) -> Vec<(&'static str, u32)> {
    let shared = Stack::shared().await;
    vec![
        ("publisher", bed.stack.pid(Server::Publisher)),
        ("subscriber", bed.stack.pid(Server::Subscriber)),
        ("kafka", shared.pid(Server::Kafka)),
        ("registry", shared.pid(Server::Registry)),
    ]
}
