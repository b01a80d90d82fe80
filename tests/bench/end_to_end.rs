//! `end-to-end`: producer plus consumer against native replication and Debezium.
//!
//! Every drain has its own slot and its own copy of the subscriber's database. All of them are
//! created before the workload runs, so one WAL backlog serves every round of both systems.

mod debezium;
mod distance;
mod drain;
mod links;
pub(crate) mod overlap;
mod plot;
mod report;
mod tables;
pub(crate) mod workload;

use std::rc::Rc;

use walbraid_tests::bed::Bed;
use walbraid_tests::connect::ConnectWorker;
use walbraid_tests::stack::{Server, Stack};

use self::distance::DistancePart;
use self::drain::{Replica, System};
use self::report::Series;
use self::workload::Workload;
use crate::database::checksums;
use crate::summary::{NATIVE_SECONDS_MIN, Samples, Verdict};

const MEMORY_LIMIT_MB: f64 = 200.0;
const FIRST_ROW_LIMIT_S: f64 = 0.5;
/// The lag after the COMMIT of a large INSERT, as a multiple of native's.
const LAG_LIMIT: f64 = 1.3;
const LAG_TARGET: f64 = 1.0;
/// Rounds with equal settings differ by about a tenth.
const SCHEMA_MAP_FLOOR: f64 = 0.9;

/// Runs the comma-separated `parts`. Returns whether all reached their floors, or `None` if a name
/// is unknown.
pub(crate) async fn run(parts: &str, rounds: u32, percent: u32) -> Option<bool> {
    let parts = match parts {
        "standard" => "pgbench,sysbench,mix,short,insert,update,delete,lag",
        "all" => {
            "pgbench,sysbench,mix,short,insert,update,delete,lag,trigger,cold,last_update_wins,\
             debezium,compression,schema_map,tables,cpu,distance,distance_default,distance_postgres"
        }
        parts => parts,
    };
    let is_known = |part| {
        matches!(
            part,
            "compression" | "debezium" | "schema_map" | "tables" | "cpu" | "lag"
        ) || DistancePart::named(part).is_some()
            || Workload::named(part).is_some()
    };
    if !parts.split(',').all(is_known) {
        return None;
    }
    let mut verdicts = Vec::new();
    for part in parts.split(',') {
        if part == Workload::LastUpdateWins.name() {
            for workload in [Workload::LastUpdateWins, Workload::LocalRows] {
                verdicts.push(against_native(workload, rounds, percent).await);
            }
            continue;
        }
        if let Some(distance) = DistancePart::named(part) {
            verdicts.push(distance.run(rounds, percent).await);
            continue;
        }
        verdicts.push(match Workload::named(part) {
            Some(workload) => against_native(workload, rounds, percent).await,
            None if part == "debezium" => against_debezium(rounds, percent).await,
            None if part == "tables" => tables::run(percent).await,
            None if part == "schema_map" => schema_map(rounds, percent).await,
            None if part == "cpu" => cpu(rounds, percent).await,
            None if part == "lag" => {
                let (insert, passed) = lag(Workload::Insert, rounds, percent).await;
                let (delete, _) = lag(Workload::Delete, rounds, percent).await;
                (format!("{insert}\n{delete}"), passed)
            }
            None => compression(rounds, percent).await,
        });
    }
    for (line, _) in &verdicts {
        println!("{line}");
    }
    Some(verdicts.iter().all(|(_, passed)| *passed))
}

/// Native, the default settings, and whatever the environment adds.
fn list_systems() -> Vec<System> {
    let mut systems = vec![System::Native, System::Walbraid(String::new())];
    let variants = std::env::var("WALBRAID_BENCH_VARIANTS").unwrap_or_default();
    let variants = variants.split_terminator(';');
    systems.extend(variants.map(|settings| System::Walbraid(settings.to_owned())));
    let baseline = std::env::var_os("WALBRAID_BENCH_BASELINE");
    systems.extend(baseline.map(|binary| System::Baseline(binary.into())));
    systems
}

async fn against_native(workload: Workload, rounds: u32, percent: u32) -> (String, bool) {
    let systems = list_systems();
    let series = measure(
        workload,
        &systems,
        rounds,
        workload.scale_for_throughput(percent),
    )
    .await;
    let (native, walbraid) = (&series[0], &series[1]);
    // A short backlog is there to show the start.
    let is_short = workload == Workload::Short;
    let time = if is_short {
        Series::seconds
    } else {
        Series::running_seconds
    };
    let ratio = time(native).over(&time(walbraid));
    if !is_short && native.seconds().median() < NATIVE_SECONDS_MIN {
        println!("native needs under {NATIVE_SECONDS_MIN} s here; raise PERCENT");
    }
    let stages = (native.busiest_stage_seconds()).over(&walbraid.busiest_stage_seconds());
    println!("ratio {ratio}; by the busiest stage's CPU time {stages}\n");
    if let (Some(System::Baseline(_)), Some(baseline)) = (systems.last(), series.last()) {
        let ratio = time(baseline).over(&time(walbraid));
        println!("ratio to the baseline {ratio}\n");
    }
    plot::update(workload, &ratio);
    let verdict = workload.verdict(ratio.median());
    let megabytes = walbraid.peak_megabytes();
    let first_row = walbraid.first_row_seconds().median();
    (
        format!(
            "{verdict}, first row {first_row:.2} s (limit {FIRST_ROW_LIMIT_S} s), \
             peak memory {megabytes:.0} MB (limit {MEMORY_LIMIT_MB} MB)"
        ),
        verdict.passed() && megabytes < MEMORY_LIMIT_MB && first_row <= FIRST_ROW_LIMIT_S,
    )
}

/// All three systems on one backlog, each from its first row to its last.
async fn against_debezium(rounds: u32, percent: u32) -> (String, bool) {
    let worker = ConnectWorker::start_for_benchmark(&Stack::shared().await.addresses).await;
    let systems = [
        System::Native,
        System::Walbraid(String::new()),
        System::Debezium(Rc::new(worker)),
    ];
    let workload = Workload::Sysbench;
    let series = measure(
        workload,
        &systems,
        rounds,
        workload.scale_for_throughput(percent),
    )
    .await;
    let [native, walbraid, debezium] = [0, 1, 2].map(|index| series[index].running_seconds());
    let ratio = debezium.over(&walbraid);
    println!(
        "ratio to native {}; to Debezium {ratio}\n",
        native.over(&walbraid)
    );
    let verdict = Verdict {
        name: "debezium",
        ratio: ratio.median(),
        floor: 3.0,
        target: 20.0,
    };
    (verdict.to_string(), verdict.passed())
}

/// The lag after the COMMIT of one large statement on a running stream. Only INSERT has a limit.
async fn lag(workload: Workload, rounds: u32, percent: u32) -> (String, bool) {
    let systems = list_systems();
    let title = format!("{}, lag after COMMIT", workload.name());
    let mut seconds = Vec::from_iter(systems.iter().map(|_| Samples::default()));
    for round in 0..rounds as usize {
        let mut lags = vec![0.0; systems.len()];
        for index in (0..systems.len()).map(|turn| (round + turn) % systems.len()) {
            let source = Bed::new().await;
            workload.prepare(&source, percent).await;
            source.both(drain::MARKERS).await;
            let replica = Replica::new(&source, &systems[index], workload).await;
            lags[index] = replica.measure_lag(workload, percent).await.as_secs_f64();
            seconds[index].push(lags[index]);
        }
        for (system, lag) in systems.iter().zip(&lags) {
            let (round, ratio) = (round + 1, lag / lags[0]);
            println!("{title}, round {round}: {system} {lag:.2} s, {ratio:.2} times native's");
        }
    }
    for (system, lag) in systems.iter().zip(&seconds) {
        let ratio = lag.over(&seconds[0]);
        println!("{title}: {system} {lag} s; against native's {ratio}");
    }
    let ratio = seconds[1].over(&seconds[0]).median();
    let line = format!("{title} {ratio:.2} times native's");
    if workload != Workload::Insert {
        return (line, true);
    }
    (
        format!("{line} (limit {LAG_LIMIT:.1}, target {LAG_TARGET:.1})"),
        ratio <= LAG_LIMIT,
    )
}

/// The CPU time of producer plus consumer for pgbench, relative to the baseline or else to
/// version 0.1.0. Only the latter has a limit.
async fn cpu(rounds: u32, percent: u32) -> (String, bool) {
    let baseline = std::env::var_os("WALBRAID_BENCH_BASELINE");
    let reference = (baseline.clone())
        .or_else(|| std::env::var_os("WALBRAID_BENCH_REFERENCE"))
        .expect("bin/bench sets it");
    let systems = [
        System::Walbraid(String::new()),
        System::Baseline(reference.into()),
    ];
    let series = measure(Workload::Pgbench, &systems, rounds, percent).await;
    let share = (series[0].own_cpu_seconds()).over(&series[1].own_cpu_seconds());
    println!("share of the baseline's CPU time {share}\n");
    let share = share.median();
    if baseline.is_some() {
        return (format!("cpu {share:.2} of the baseline"), true);
    }
    (
        format!("cpu {share:.2} of version 0.1.0 (limit 0.70, target 0.50)"),
        share <= 0.7,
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

/// The rate of pgbench into a mapped schema, relative to the rate without a map.
async fn schema_map(rounds: u32, percent: u32) -> (String, bool) {
    let systems = [System::Walbraid(String::new()), System::Mapped];
    let series = measure(Workload::Pgbench, &systems, rounds, percent).await;
    let ratio = series[0].seconds().over(&series[1].seconds());
    println!("ratio {ratio}\n");
    let ratio = ratio.median();
    (
        format!("schema_map {ratio:.2}x the rate without a map (floor {SCHEMA_MAP_FLOOR:.2}x)"),
        ratio >= SCHEMA_MAP_FLOOR,
    )
}

/// Writes one backlog and drains it `rounds` times with each system.
async fn measure(workload: Workload, systems: &[System], rounds: u32, percent: u32) -> Vec<Series> {
    println!("== {}, {percent} % of the backlog", workload.title());
    let source = match workload.is_cold() || workload.compares_times() {
        true => Bed::on(Stack::own(18, 18).await).await,
        false => Bed::new().await,
    };
    workload.prepare(&source, percent).await;
    source.both(drain::MARKERS).await;
    source.both("VACUUM (FREEZE, ANALYZE)").await;
    if workload.compares_times() {
        // The existing rows lose their commit times, or both systems would report a conflict.
        for setting in [
            "track_commit_timestamp = off",
            "track_commit_timestamp = on",
        ] {
            restart_subscriber(&source, &[setting]).await;
        }
    }
    if workload == Workload::LocalRows {
        Workload::write_local_rows(&source).await;
    }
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
    let worker = systems.iter().find_map(|system| match system {
        System::Debezium(worker) => Some(worker),
        _ => None,
    });
    if worker.is_some() {
        debezium::write_last_rows(&publisher).await;
    }
    publisher.run("INSERT INTO marker VALUES (2)").await;
    // Otherwise autovacuum and writeback would compete with the first drain only.
    publisher.run("VACUUM ANALYZE").await;
    let expected = checksums(&publisher).await;
    source.both("CHECKPOINT").await;
    if workload.is_cold() {
        // Direct I/O bypasses the kernel's page cache.
        restart_subscriber(
            &source,
            &["shared_buffers = '16MB'", "debug_io_direct = 'data'"],
        )
        .await;
    }

    let mut servers = servers(&source).await;
    servers.extend(worker.map(|worker| ("connect", worker.pid())));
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

async fn restart_subscriber(bed: &Bed, settings: &[&str]) {
    let subscriber = bed.subscriber().await;
    for setting in settings {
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
