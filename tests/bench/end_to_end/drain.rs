//! One timed drain of the backlog into a copy of the subscriber's database.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fmt, fs};

use serde_json::Value;
use walbraid_tests::bed::Bed;
use walbraid_tests::connect::ConnectWorker;
use walbraid_tests::process::{Process, peak_resident_bytes};
use walbraid_tests::session::Session;
use walbraid_tests::wait::until;
use walbraid_tests::workspace::walbraid;

use super::debezium::{self, ConnectorPair};
use super::links::{LinkProxies, NetworkLink};
use super::report::Measurement;
use super::workload::Workload;
use crate::backlog::explained;
use crate::database::checksums;
use crate::machine::{Reading, between};
use crate::native;

/// Row 1 is written before the backlog, and row 2 after it. Each drain ends with a row of its own.
pub(super) const MARKERS: &str = "CREATE TABLE marker (id int PRIMARY KEY)";
/// The search path lets the benchmark's own queries find the tables.
const RENAME_SCHEMA: &str = "
    ALTER SCHEMA public RENAME TO mapped;
    DO $$ BEGIN
        EXECUTE format('ALTER DATABASE %I SET search_path = mapped', current_database());
    END $$";
const DEADLINE: Duration = Duration::from_secs(1200);

/// The replication system under test.
pub(super) enum System {
    Native,
    /// With these `key=value` overrides, separated by spaces.
    Walbraid(String),
    /// The same, but the clock starts when the producer has written the backlog to Kafka.
    Consumer(String),
    /// Another build, without replicated DDL, sequences or the scrub.
    Baseline(PathBuf),
    /// With a proxy on every link. One of them may add a delay.
    Proxied(Option<NetworkLink>),
    /// With schema `public` mapped to another name.
    Mapped,
    Debezium(Rc<ConnectWorker>),
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Native => f.write_str("native"),
            Self::Debezium(_) => f.write_str("Debezium with its JDBC sink"),
            Self::Proxied(None) => f.write_str("no delay"),
            Self::Proxied(Some(link)) => write!(f, "50 ms from {link}"),
            Self::Baseline(_) => f.write_str("baseline"),
            Self::Mapped => f.write_str("walbraid with a schema map"),
            Self::Consumer(settings) => write!(f, "the consumer with {settings}"),
            Self::Walbraid(settings) if settings.is_empty() => f.write_str("walbraid"),
            Self::Walbraid(settings) => write!(f, "walbraid with {settings}"),
        }
    }
}

/// A stream or a native subscription that is set up and not started.
pub(super) struct Replica {
    bed: Bed,
    /// `None` for a native subscription, and for Debezium.
    config: Option<PathBuf>,
    connectors: Option<ConnectorPair>,
    binary: PathBuf,
    proxies: Option<LinkProxies>,
    is_consumer_alone: bool,
}

impl Replica {
    pub(super) async fn new(source: &Bed, system: &System, workload: Workload) -> Self {
        let bed = source.with_copied_subscriber().await;
        let (binary, settings) = match system {
            System::Baseline(binary) => (binary.clone(), ""),
            System::Walbraid(settings) | System::Consumer(settings) => {
                (walbraid().to_owned(), settings.as_str())
            }
            System::Proxied(_) => (walbraid().to_owned(), ""),
            System::Mapped => {
                bed.run_on_subscriber(RENAME_SCHEMA).await;
                (walbraid().to_owned(), "subscriber.schemas=public=mapped")
            }
            System::Native => {
                native::subscribe(&bed).await;
                return Self::without_walbraid(bed, None);
            }
            System::Debezium(worker) => {
                let connectors = ConnectorPair::set_up(worker, &bed).await;
                return Self::without_walbraid(bed, Some(connectors));
            }
        };
        let mut config = bed.config();
        // Another release would install its own DDL capture. The subscriber has its rows already.
        config = match system {
            System::Baseline(_) => config.bare(),
            _ => config.without(&["snapshot.mode"]),
        };
        if workload.has_trigger() {
            config.text("consumer", "parallel_safe", "public.pgbench_accounts");
        }
        if workload.compares_times() {
            config.text("conflicts", "policy", "last_update_wins");
        }
        for setting in settings.split_whitespace() {
            let (key, value) = setting.split_once('=').expect("section.key=value");
            let (section, key) = key.split_once('.').expect("section.key=value");
            if value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok() {
                config.set(section, key, value);
            } else {
                config.text(section, key, value);
            }
        }
        let config = bed.not_set_up(&config).config;
        let mut setup = Process::start_binary(&binary, &config, &["setup"]);
        setup.expect_in_log(" WARN ");
        assert_eq!(setup.end().await, 0, "setup failed");
        let proxies = match system {
            System::Proxied(delayed) => Some(LinkProxies::start(&bed, *delayed).await),
            _ => None,
        };
        Self {
            bed,
            config: Some(config),
            connectors: None,
            binary,
            proxies,
            is_consumer_alone: matches!(system, System::Consumer(_)),
        }
    }

    fn without_walbraid(bed: Bed, connectors: Option<ConnectorPair>) -> Self {
        Self {
            bed,
            config: None,
            connectors,
            binary: PathBuf::new(),
            proxies: None,
            is_consumer_alone: false,
        }
    }

    async fn launch(&self) -> Vec<(&'static str, Process)> {
        let Some(config) = &self.config else {
            match &self.connectors {
                Some(connectors) => connectors.start().await,
                None => native::enable(&self.bed).await,
            }
            return Vec::new();
        };
        start(&self.binary, config, self.proxies.as_ref()).into()
    }

    /// Returns the peak memory of each process.
    async fn stop(&self, processes: Vec<(&'static str, Process)>) -> Vec<(&'static str, u64)> {
        let mut peak_bytes = Vec::new();
        for (name, process) in processes {
            peak_bytes.push((name, peak_resident_bytes(process.pid()).unwrap()));
            process.terminate().await;
        }
        if let Some(connectors) = &self.connectors {
            connectors.stop().await;
        } else if self.config.is_none() {
            native::unsubscribe(&self.bed).await;
        }
        peak_bytes
    }

    /// Writes the workload on a running stream. Returns the time from its end to the next row.
    pub(super) async fn measure_lag(self, workload: Workload, percent: u32) -> Duration {
        let (publisher, subscriber) = self.bed.sessions().await;
        let mut processes = self.launch().await;
        pass_marker(&publisher, &subscriber, &mut processes).await;
        workload.write_backlog(&self.bed, percent).await;
        let committed = Instant::now();
        pass_marker(&publisher, &subscriber, &mut processes).await;
        let lag = committed.elapsed();
        self.stop(processes).await;
        assert_eq!(checksums(&subscriber).await, checksums(&publisher).await);
        lag
    }

    /// Drains the backlog, compares the tables with `expected`, and drops the database.
    pub(super) async fn drain(self, servers: &[(&str, u32)], expected: &[String]) -> Measurement {
        let (publisher, subscriber) = self.bed.sessions().await;
        if let Some(config) = self.config.as_ref().filter(|_| self.is_consumer_alone) {
            let end_lsn = publisher.value("SELECT pg_current_wal_lsn()").await;
            let mut producer = Process::start_binary(&self.binary, config, &["produce"]);
            producer.expect_in_log(" WARN ");
            self.bed.until_confirmed(&end_lsn).await;
            producer.terminate().await;
        }
        let (before, started) = (Reading::take(), Instant::now());
        let mut processes = self.launch().await;
        await_marker(&subscriber, 1, &mut processes).await;
        let first_row = started.elapsed();
        await_marker(&subscriber, 2, &mut processes).await;
        if self.connectors.is_some() {
            debezium::await_last_rows(&subscriber).await;
        }
        let last = pass_marker(&publisher, &subscriber, &mut processes).await;
        let usage = between(&before, &Reading::take(), &roots(servers, &processes));

        let peak_bytes = self.stop(processes).await;
        let explained = match &self.config {
            Some(config) if self.binary == walbraid() => explained(config).await,
            _ => Value::Null,
        };
        self.bed
            .both(&format!("DELETE FROM marker WHERE id = {last}"))
            .await;
        assert_eq!(checksums(&subscriber).await, expected, "the tables differ");
        Measurement {
            usage,
            first_row,
            peak_bytes,
            explained,
            topic_bytes: topic_bytes(&self.bed.topic.name),
        }
    }
}

/// Starts the producer and the consumer.
pub(super) fn start(
    binary: &Path,
    config: &Path,
    proxies: Option<&LinkProxies>,
) -> [(&'static str, Process); 2] {
    let processes = [
        ("producer", "produce", proxies.map(|all| &all.producer)),
        ("consumer", "consume", proxies.map(|all| &all.consumer)),
    ];
    processes.map(|(name, command, settings)| {
        let mut arguments = vec![command];
        arguments.extend(settings.into_iter().flatten().map(String::as_str));
        let mut process = Process::start_binary(binary, config, &arguments);
        // Warnings are printed with the log, and do not invalidate a measurement.
        process.expect_in_log(" WARN ");
        (name, process)
    })
}

/// All process trees whose CPU time is reported.
pub(super) fn roots<'a>(
    servers: &[(&'a str, u32)],
    processes: &[(&'a str, Process)],
) -> Vec<(&'a str, u32)> {
    let mut roots = servers.to_vec();
    roots.extend(
        processes
            .iter()
            .map(|(name, process)| (*name, process.pid())),
    );
    roots
}

/// Writes a new marker and waits for it. After a backlog, that times the return to the walsender.
async fn pass_marker(
    publisher: &Session,
    subscriber: &Session,
    processes: &mut [(&str, Process)],
) -> i32 {
    let insert = "INSERT INTO marker VALUES (txid_current()) RETURNING id";
    let id = publisher.value(insert).await.parse().unwrap();
    await_marker(subscriber, id, processes).await;
    id
}

pub(super) async fn await_marker(subscriber: &Session, id: i32, processes: &mut [(&str, Process)]) {
    let query = subscriber.prepare("SELECT FROM marker WHERE id = $1").await;
    let query = query.unwrap();
    until("the marker row arrives", DEADLINE, async || {
        for (name, process) in processes.iter_mut() {
            assert!(process.is_running(), "the {name} exited");
        }
        subscriber.query_opt(&query, &[&id]).await.unwrap()
    })
    .await;
}

/// The size of the topic's segment files on the broker.
fn topic_bytes(topic: &str) -> u64 {
    let stack = std::env::var("WALBRAID_STACK_DIR").expect("a stack started by bin/stack");
    (0..64)
        .filter_map(|lane| fs::read_dir(format!("{stack}/home/kafka/{topic}-{lane}")).ok())
        .flatten()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .map(|path| path.metadata().unwrap().len())
        .sum()
}
