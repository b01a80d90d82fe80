//! The workloads: their tables, their backlog and their thresholds.

use bytes::Bytes;
use futures_util::StreamExt;
use tokio::process::Command;
use tokio_postgres::config::Host;
use walbraid_tests::bed::Bed;

use crate::database::{execute, pgbench};
use crate::summary::Verdict;

/// Concurrent sessions of pgbench and sysbench.
const CLIENTS: u64 = 4;

const LARGE_ROWS: u64 = 900_000;

pub(super) const SYSBENCH_TABLES: u32 = 4;
const SYSBENCH_ROWS: &str = "--table-size=50000";

const STALLING_TRIGGER: &str = "
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM pg_sleep(0.002); RETURN NEW; END';
    CREATE TRIGGER stall BEFORE UPDATE ON pgbench_accounts FOR EACH ROW EXECUTE FUNCTION stall();
    ALTER TABLE pgbench_accounts ENABLE REPLICA TRIGGER stall";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    Pgbench,
    Sysbench,
    Mix,
    /// A quarter of the pgbench backlog, as a restart leaves it. The start counts for more.
    Short,
    Insert,
    Update,
    Delete,
    Trigger,
    Cold,
    LastUpdateWins,
    /// The same, where the subscriber has written a tenth of the rows last.
    LocalRows,
    /// The following are the workloads of `overlap`.
    ColdPgbench,
    ColdApp,
    /// pgbench's default script with the trigger. Each transaction updates one of five branches.
    Hot,
}

impl Workload {
    pub(super) const ALL: [Self; 11] = [
        Self::Pgbench,
        Self::Sysbench,
        Self::Mix,
        Self::Short,
        Self::Insert,
        Self::Update,
        Self::Delete,
        Self::Trigger,
        Self::Cold,
        Self::LastUpdateWins,
        Self::LocalRows,
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|workload| workload.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pgbench => "pgbench",
            Self::Sysbench => "sysbench",
            Self::Mix => "mix",
            Self::Short => "short",
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Trigger => "trigger",
            Self::Cold => "cold",
            Self::LastUpdateWins => "last_update_wins",
            Self::LocalRows => "local_rows",
            Self::ColdPgbench => "cold_pgbench",
            Self::ColdApp => "cold_app",
            Self::Hot => "hot",
        }
    }

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Pgbench => "pgbench, default script",
            Self::Sysbench => "sysbench oltp_write_only",
            Self::Mix => "Application-like mix",
            Self::Short => "pgbench, short backlog",
            Self::Insert => "One large INSERT",
            Self::Update => "One large UPDATE",
            Self::Delete => "One large DELETE",
            Self::Trigger => "Replica trigger of 2 ms",
            Self::Cold => "16 MB of cache, direct I/O",
            Self::LastUpdateWins => "sysbench, last_update_wins",
            Self::LocalRows => "The same, 10 % local rows",
            Self::ColdPgbench => "pgbench, default script, 16 MB of cache",
            Self::ColdApp => "Application with eight indexes, 16 MB of cache",
            Self::Hot => "Replica trigger of 2 ms and five counters",
        }
    }

    pub(super) fn verdict(self, ratio: f64) -> Verdict<'static> {
        let (floor, target) = match self {
            Self::Pgbench | Self::Sysbench | Self::Mix => (1.7, 2.2),
            Self::Short => (1.1, 1.4),
            Self::Insert => (1.2, 1.6),
            Self::Update => (1.4, 1.7),
            Self::Delete => (1.5, 2.2),
            Self::Trigger => (5.0, 5.0),
            Self::Cold => (2.0, 2.0),
            Self::LastUpdateWins => (1.0, 1.3),
            Self::LocalRows => (0.5, 0.8),
            Self::ColdPgbench => (1.8, 2.5),
            Self::ColdApp => (1.5, 2.0),
            Self::Hot => (4.5, 7.0),
        };
        Verdict {
            name: self.name(),
            ratio,
            floor,
            target,
        }
    }

    /// The percentage of its plain backlog with which native needs over ten seconds, so that a
    /// drain measures throughput.
    pub(super) fn scale_for_throughput(self, percent: u32) -> u32 {
        let factor = match self {
            Self::LastUpdateWins | Self::LocalRows => 7,
            Self::Pgbench | Self::Mix => 5,
            Self::Sysbench | Self::Delete => 3,
            Self::Insert | Self::Update => 2,
            _ => 1,
        };
        percent * factor
    }

    pub(super) fn is_cold(self) -> bool {
        matches!(self, Self::Cold | Self::ColdPgbench | Self::ColdApp)
    }

    pub(super) fn has_trigger(self) -> bool {
        matches!(self, Self::Trigger | Self::Hot)
    }

    pub(super) fn compares_times(self) -> bool {
        matches!(self, Self::LastUpdateWins | Self::LocalRows)
    }

    /// Rewrites every tenth row on the subscriber, so that the backlog conflicts with it and wins.
    pub(super) async fn write_local_rows(bed: &Bed) {
        let subscriber = bed.subscriber().await;
        for number in 1..=SYSBENCH_TABLES {
            let update = format!("UPDATE sbtest{number} SET k = k WHERE id % 10 = 0");
            subscriber.run(&update).await;
        }
        subscriber.run("VACUUM ANALYZE").await;
    }

    /// Creates the same tables and rows on both sides.
    pub(crate) async fn prepare(self, bed: &Bed, percent: u32) {
        let initialize = async |url: &str| match self {
            Self::Cold => pgbench(url, "--initialize --scale=10").await,
            _ => pgbench(url, "--initialize --scale=5").await,
        };
        match self {
            Self::Sysbench | Self::LastUpdateWins | Self::LocalRows => prepare_sysbench(bed).await,
            Self::Mix => bed.both(include_str!("mix.sql")).await,
            Self::ColdApp => bed.both(include_str!("application.sql")).await,
            Self::Insert | Self::Update | Self::Delete => {
                let create = "CREATE TABLE readings (id bigint PRIMARY KEY, sensor int,
                                  value numeric(12, 2), note text, at timestamptz)";
                bed.both(create).await;
                if self != Self::Insert {
                    bed.both(&insert_readings(LARGE_ROWS * u64::from(percent) / 100))
                        .await;
                }
            }
            _ => {
                tokio::join!(
                    initialize(&bed.publisher_url),
                    initialize(&bed.subscriber_url)
                );
            }
        }
        if self.has_trigger() {
            bed.run_on_subscriber(STALLING_TRIGGER).await;
        }
    }

    pub(crate) async fn write_backlog(self, bed: &Bed, percent: u32) {
        let full_size = match self {
            Self::Pgbench
            | Self::Sysbench
            | Self::Mix
            | Self::Cold
            | Self::ColdPgbench
            | Self::ColdApp => 60_000,
            Self::Short => 15_000,
            Self::Insert | Self::Update | Self::Delete => LARGE_ROWS,
            Self::Trigger | Self::Hot => 10_000,
            Self::LastUpdateWins | Self::LocalRows => 30_000,
        };
        let size = full_size * u64::from(percent) / 100;
        let url = &bed.publisher_url;
        let script = async |name: &str| {
            let each = size / CLIENTS;
            let options = format!("-n -M prepared --random-seed=1 -c {CLIENTS} -j 2 -t {each}");
            pgbench(url, &format!("{options} -b {name}")).await;
        };
        match self {
            Self::Pgbench | Self::Short | Self::ColdPgbench | Self::Hot => {
                script("tpcb-like").await;
            }
            Self::Trigger | Self::Cold => script("simple-update").await,
            Self::Sysbench | Self::LastUpdateWins | Self::LocalRows => {
                let options =
                    format!("{SYSBENCH_ROWS} --threads={CLIENTS} --events={size} --time=0 run");
                sysbench(url, &options).await;
            }
            Self::Mix | Self::ColdApp => {
                let publisher = bed.publisher().await;
                publisher.run("SET synchronous_commit = off").await;
                publisher.run(&format!("CALL run_mix({size})")).await;
            }
            Self::Insert => bed.run_on_publisher(&insert_readings(size)).await,
            Self::Update => {
                bed.run_on_publisher("UPDATE readings SET value = value + 1")
                    .await;
            }
            Self::Delete => bed.run_on_publisher("DELETE FROM readings").await,
        }
    }
}

fn insert_readings(rows: u64) -> String {
    format!(
        "INSERT INTO readings SELECT n, n % 1000, n * 0.37, md5(n::text),
             to_timestamp(1.8e9 + n / 1e6) FROM generate_series(1, {rows}) n"
    )
}

/// `sysbench prepare` writes different rows each time, so the subscriber gets a copy.
async fn prepare_sysbench(bed: &Bed) {
    sysbench(&bed.publisher_url, &format!("{SYSBENCH_ROWS} prepare")).await;
    sysbench(&bed.subscriber_url, "--table-size=1 prepare").await;
    let (publisher, subscriber) = bed.sessions().await;
    for number in 1..=SYSBENCH_TABLES {
        subscriber.run(&format!("TRUNCATE sbtest{number}")).await;
        let rows = publisher
            .copy_out(&format!("COPY sbtest{number} TO STDOUT"))
            .await
            .unwrap();
        let sink = subscriber
            .copy_in::<_, Bytes>(&format!("COPY sbtest{number} FROM STDIN"))
            .await
            .unwrap();
        rows.forward(sink).await.unwrap();
    }
}

async fn sysbench(url: &str, options: &str) {
    let server: tokio_postgres::Config = url.parse().unwrap();
    let Host::Tcp(host) = &server.get_hosts()[0] else {
        panic!("sysbench needs a TCP address");
    };
    let mut command = Command::new("sysbench");
    command
        .args(["oltp_write_only", "--db-driver=pgsql", "--rand-seed=1"])
        .arg(format!("--tables={SYSBENCH_TABLES}"))
        .arg(format!("--pgsql-host={host}"))
        .arg(format!("--pgsql-port={}", server.get_ports()[0]))
        .arg(format!("--pgsql-user={}", server.get_user().unwrap()))
        .arg(format!("--pgsql-db={}", server.get_dbname().unwrap()));
    execute(command.args(options.split(' '))).await;
}
