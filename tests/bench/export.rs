//! `export`: from the slot to the table topics against Debezium's source connector, the time from a
//! commit to its event, also beside a table that is exported again, and the exporter's memory.

mod baseline;
mod outbox;
mod repair;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use walbraid_tests::bed::Bed;
use walbraid_tests::committed::CommittedReader;
use walbraid_tests::connect::{ConnectWorker, ConnectorConfig};
use walbraid_tests::process::{Process, peak_resident_bytes, run as command};
use walbraid_tests::session::Session;
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{moment, until};

use crate::small;
use crate::summary::{Samples, Verdict};

const TRANSACTIONS: u64 = 100_000;
/// Each transaction has two events in `sold`, and two in `stock`.
const EVENTS_PER_TABLE: u64 = 2;
const LATENCY_TIME: Duration = Duration::from_secs(10);
const LATENCY_INTERVAL: Duration = Duration::from_millis(5);
const LARGE_ROWS: u64 = 5_000_000;
const AGAIN_ROWS: u64 = 3_000_000;
const TABLES: u64 = 3_000;
const LONGEST: Duration = Duration::from_secs(900);

const LATENCY_CEILING_MS: f64 = 150.0;
const LAG_CEILING_MS: f64 = 5_000.0;
const FIRST_EXPORT_CEILING: Duration = Duration::from_secs(100);
const MEMORY_CEILING_BYTES: u64 = 256_000_000;

/// Runs one part, or all. Returns `None` for an unknown part.
pub(crate) async fn run(part: &str, rounds: u32, percent: u64) -> Option<bool> {
    let parts = [
        "latency",
        "again",
        "repair",
        "large",
        "tables",
        "throughput",
        "outbox",
    ];
    let chosen = parts
        .into_iter()
        .filter(|one| part == "all" || part == *one);
    let mut passed = None;
    for part in chosen {
        let is_within = match part {
            "latency" => measure_latency().await,
            "again" => measure_lag_beside_rows(AGAIN_ROWS * percent / 100).await,
            "repair" => repair::measure_memory(LARGE_ROWS * percent / 100).await,
            "large" => measure_large_transaction(LARGE_ROWS * percent / 100).await,
            "tables" => measure_many_tables(TABLES * percent / 100).await,
            "outbox" => {
                let transactions = TRANSACTIONS * percent / 100;
                outbox::measure_latency().await
                    & compare_throughput(Load::Outbox, rounds, transactions).await
            }
            _ => compare_throughput(Load::Tables, rounds, TRANSACTIONS * percent / 100).await,
        };
        passed = Some(passed.unwrap_or(true) && is_within);
    }
    passed
}

/// The workload of a throughput comparison.
#[derive(Clone, Copy, PartialEq)]
enum Load {
    Tables,
    Outbox,
}

impl Load {
    async fn write(self, publisher: &Session, first: u64, last: u64) {
        match self {
            Self::Tables => small::sell(publisher, first, last).await,
            Self::Outbox => outbox::write_events(publisher, first, last).await,
        }
    }
}

async fn set_up(bed: &Bed, snapshot: &str, load: Load) -> PathBuf {
    let mut config = bed.config();
    if load == Load::Outbox {
        outbox::configure(&mut config, &bed.name);
    }
    config.remove_section("subscriber");
    config
        .text("export", "topic_prefix", &bed.name)
        .text("export", "snapshot", snapshot);
    let path = bed.write(&config, "export");
    command(&path, &["setup"]).await.expect(0);
    path
}

async fn wait(config: &Path) {
    let is_done =
        async || (command(config, &["wait", "--timeout", "30"]).await.code == 0).then_some(());
    until("the export has caught up", LONGEST, is_done).await;
}

fn open_reader(bed: &Bed, prefix: &str, table: &str) -> CommittedReader {
    CommittedReader::open(&Topic {
        kafka: bed.topic.kafka.clone(),
        name: format!("{prefix}.public.{table}"),
    })
}

async fn count_events(reader: CommittedReader) -> u64 {
    let count = |count: &mut u64, _| {
        *count += 1;
        true
    };
    reader.read(0, count).await
}

/// Events per second from the first new event of `sold` to the last, so without the start-up.
async fn time_backlog(reader: &CommittedReader, before: i64, transactions: u64) -> f64 {
    let reach = async |offset: i64| {
        let is_reached = async || Some(reader.find_stable_offset()).filter(|now| *now >= offset);
        (
            until("the events arrive", LONGEST, is_reached).await,
            Instant::now(),
        )
    };
    let (first, began) = reach(before + 1).await;
    let (last, ended) = reach(before + (transactions * EVENTS_PER_TABLE).cast_signed()).await;
    2.0 * (last - first) as f64 / (ended - began).as_secs_f64()
}

/// Both read the same WAL, one after the other. Round 0 warms up the JVMs and does not count.
async fn compare_throughput(load: Load, rounds: u32, transactions: u64) -> bool {
    if let Some(other) = std::env::var_os("WALBRAID_BENCH_BASELINE") {
        return baseline::compare_binaries(other.into(), load, rounds, transactions).await;
    }
    let bed = Bed::new().await;
    let (publisher, peer) = (bed.publisher().await, format!("{}_debezium", bed.name));
    match load {
        Load::Tables => small::prepare(&bed).await,
        Load::Outbox => publisher.run(outbox::TABLE).await,
    }
    let config = set_up(&bed, "never", load).await;
    let worker = ConnectWorker::start_for_benchmark(&bed.stack.addresses).await;
    let mut connector = ConnectorConfig::source(&bed, &peer).with("snapshot.mode", "no_data");
    if load == Load::Outbox {
        connector = outbox::add_router(connector, &peer);
    }
    worker.create_connector(&peer, &connector).await;
    let is_streaming = format!(
        "SELECT count(*) = 1 FROM pg_replication_slots WHERE slot_name = '{peer}' AND active"
    );
    publisher.await_true_within(&is_streaming, LONGEST).await;
    let process = Process::start(&config, &["run"]);
    load.write(&publisher, 1, 1).await;
    wait(&config).await;
    process.terminate().await;
    let topic = Topic {
        kafka: bed.topic.kafka.clone(),
        name: format!("{peer}.public.sold"),
    };
    until("Debezium writes", LONGEST, async || {
        topic.exists().await.then_some(())
    })
    .await;
    worker.stop_connector(&peer).await;

    let prefixes = [&bed.name, &peer];
    let readers = prefixes.map(|prefix| open_reader(&bed, prefix, "sold"));
    let (mut rates, mut written): ([Samples; 2], u64) = (Default::default(), 1);
    for round in 0..=rounds as usize {
        load.write(&publisher, written + 1, written + transactions)
            .await;
        written += transactions;
        for side in [round % 2, (round + 1) % 2] {
            let before = readers[side].find_stable_offset();
            let process = (side == 0).then(|| Process::start(&config, &["run"]));
            if process.is_none() {
                worker.resume_connector(&peer).await;
            }
            let rate = time_backlog(&readers[side], before, transactions).await;
            match process {
                Some(process) => {
                    wait(&config).await;
                    process.terminate().await;
                }
                None => worker.stop_connector(&peer).await,
            }
            println!(
                "round {round}: {} {rate:.0} events/s",
                ["walbraid", "Debezium"][side]
            );
            if round > 0 {
                rates[side].push(rate);
            }
        }
    }
    // The first readers have already reported an earlier end of their topics.
    let [ours, theirs] = prefixes.map(|prefix| open_reader(&bed, prefix, "sold"));
    assert_eq!(count_events(ours).await, written * EVENTS_PER_TABLE);
    let repeated = count_events(theirs).await - written * EVENTS_PER_TABLE;
    let megabytes = peak_resident_bytes(worker.pid()).unwrap() / 1_000_000;
    println!("events/s: walbraid {}, Debezium {}", rates[0], rates[1]);
    println!("Debezium repeated {repeated} events, and used {megabytes} MB");
    let verdict = Verdict {
        name: if load == Load::Outbox {
            "outbox"
        } else {
            "export"
        },
        ratio: rates[0].over(&rates[1]).median(),
        floor: 3.0,
        target: 6.0,
    };
    println!("{verdict}");
    verdict.passed()
}

/// The milliseconds from sending an INSERT into `t` until a `read_committed` reader has its event,
/// at 200 transactions/s for as long as `period` takes. `insert` gives each transaction's SQL.
async fn sample_delays(
    bed: &Bed,
    insert: fn(usize) -> String,
    period: impl Future<Output = ()>,
) -> Samples {
    let (publisher, reader) = (bed.publisher().await, open_reader(bed, &bed.name, "t"));
    reader.read((), |(), _| true).await;
    let (is_over, total) = (Cell::new(false), Cell::new(usize::MAX));
    let writing = async {
        let (began, mut sent) = (Instant::now(), Vec::new());
        while sent.len() < total.get() {
            let id = sent.len() + 1;
            moment((LATENCY_INTERVAL * id as u32).saturating_sub(began.elapsed())).await;
            if is_over.get() {
                total.set(id);
            }
            sent.push(Instant::now());
            publisher.run(&insert(id)).await;
        }
        sent
    };
    let reading = async {
        let mut seen = Vec::new();
        while seen.len() < total.get() {
            let note = |seen: &mut Vec<Instant>, _| {
                seen.push(Instant::now());
                true
            };
            seen = reader.read(seen, note).await;
        }
        seen
    };
    let timing = async {
        period.await;
        is_over.set(true);
    };
    let ((sent, seen, ()), mut delays) =
        (tokio::join!(writing, reading, timing), Samples::default());
    for (sent, seen) in sent.into_iter().zip(seen) {
        delays.push((seen - sent).as_secs_f64() * 1_000.0);
    }
    delays
}

/// Starts an export without existing rows, and lets it create the topic of `t`.
async fn start_sampled_export(bed: &Bed) -> (PathBuf, Process) {
    let publisher = bed.publisher().await;
    publisher.run("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = set_up(bed, "never", Load::Tables).await;
    let process = Process::start(&config, &["run"]);
    publisher.run("INSERT INTO t VALUES (0)").await;
    wait(&config).await;
    (config, process)
}

/// The lag of `t` while a table that the same transactions change is exported again.
async fn measure_lag_beside_rows(rows: u64) -> bool {
    let bed = Bed::new().await;
    let create = format!(
        "CREATE TABLE large AS SELECT i AS id, md5(i::text) AS v, now() AS at
         FROM generate_series(1, {rows}) i; ALTER TABLE large ADD PRIMARY KEY (id)"
    );
    bed.run_on_publisher(&create).await;
    let ((config, process), began) = (start_sampled_export(&bed).await, Instant::now());
    let export = async {
        command(&config, &["export", "--again", "large"])
            .await
            .expect(0);
        wait(&config).await;
    };
    let insert =
        |id| format!("INSERT INTO t VALUES ({id}); UPDATE large SET at = now() WHERE id = 1");
    let delays = sample_delays(&bed, insert, export).await;
    let (seconds, longest) = (began.elapsed().as_secs_f64(), delays.quantile(1.0));
    process.terminate().await;
    let updates = count_events(open_reader(&bed, &bed.name, "t")).await - 1;
    assert_eq!(
        count_events(open_reader(&bed, &bed.name, "large")).await,
        rows + updates
    );
    println!(
        "export again: {rows} rows in {seconds:.0} s; the lag of another table was p50 {:.0} ms, \
         and at most {longest:.0} ms (ceiling {LAG_CEILING_MS} ms)",
        delays.median()
    );
    longest <= LAG_CEILING_MS
}

async fn measure_latency() -> bool {
    let bed = Bed::new().await;
    let (_, process) = start_sampled_export(&bed).await;
    let insert = |id| format!("INSERT INTO t VALUES ({id})");
    let delays = sample_delays(&bed, insert, moment(LATENCY_TIME)).await;
    process.terminate().await;
    judge_latency("export", &delays)
}

fn judge_latency(name: &str, delays: &Samples) -> bool {
    let (median, p99) = (delays.median(), delays.quantile(0.99));
    println!(
        "{name} latency: p50 {median:.0} ms (ceiling {LATENCY_CEILING_MS} ms), p99 {p99:.0} ms"
    );
    median < LATENCY_CEILING_MS
}

async fn measure_large_transaction(rows: u64) -> bool {
    let bed = Bed::new().await;
    let create = "CREATE TABLE t (id bigint PRIMARY KEY, v text, at timestamptz DEFAULT now())";
    bed.run_on_publisher(create).await;
    let insert = format!("INSERT INTO t SELECT i, md5(i::text) FROM generate_series(1, {rows}) i");
    let is_within = measure_memory(&bed, &format!("a transaction of {rows} rows"), &[insert]).await;
    assert_eq!(count_events(open_reader(&bed, &bed.name, "t")).await, rows);
    is_within
}

async fn measure_many_tables(tables: u64) -> bool {
    let bed = Bed::new().await;
    let publisher = bed.publisher().await;
    for number in 0..tables {
        publisher
            .run(&format!(
                "CREATE TABLE t{number} (id bigserial PRIMARY KEY, code varchar(20), name text,
                     price numeric(10, 2), created timestamptz NOT NULL DEFAULT now());
                 INSERT INTO t{number} (price) VALUES (1)"
            ))
            .await;
    }
    let updates =
        Vec::from_iter((0..tables).map(|number| format!("UPDATE t{number} SET price = 2")));
    let is_within = measure_memory(&bed, &format!("{tables} tables"), &updates).await;
    assert_eq!(count_events(open_reader(&bed, &bed.name, "t0")).await, 2);
    is_within
}

/// The exporter's peak while it exports the existing rows, and then the statements.
async fn measure_memory(bed: &Bed, what: &str, statements: &[String]) -> bool {
    let (config, began) = (set_up(bed, "initial", Load::Tables).await, Instant::now());
    let (producer, exporter) = (
        Process::start(&config, &["produce"]),
        Process::start(&config, &["export"]),
    );
    wait(&config).await;
    let (publisher, copied) = (bed.publisher().await, began.elapsed());
    for statement in statements {
        publisher.run(statement).await;
    }
    wait(&config).await;
    let peak = peak_resident_bytes(exporter.pid()).unwrap();
    exporter.terminate().await;
    producer.terminate().await;
    println!(
        "export memory: {} MB for {what} (ceiling {} MB); the first export took {:.0} s \
         (ceiling {} s), and the changes {:.0} s",
        peak / 1_000_000,
        MEMORY_CEILING_BYTES / 1_000_000,
        copied.as_secs_f64(),
        FIRST_EXPORT_CEILING.as_secs(),
        (began.elapsed() - copied).as_secs_f64()
    );
    peak < MEMORY_CEILING_BYTES && copied <= FIRST_EXPORT_CEILING
}
