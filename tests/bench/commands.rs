//! `commands`: the time of each command on one database, and the CPU time of an idle stream.

use std::time::{Duration, Instant};

use walbraid_tests::wait::moment;

use crate::machine::{self, Reading};
use crate::scale::deployment::ScaleDeployment;

/// Tables per transaction. Many more would overflow the server's lock table.
const BATCH_TABLES: usize = 100;
const ROWS_PER_MB: u32 = 4_200;

const SETTLING: Duration = Duration::from_secs(10);
/// It includes two slices of the scrub, if those are short.
const IDLE_PERIOD: Duration = Duration::from_secs(40);
const IDLE_CEILING_PERCENT: f64 = 1.0;

/// The commands for a stream that has caught up.
const COMMANDS: [&str; 13] = [
    "wait",
    "status",
    "doctor",
    "check",
    "schema diff",
    "schema apply --yes",
    "verify",
    "conflicts",
    "explain",
    "tail",
    "resync public.t0 --yes",
    "wait",
    "cutover --check",
];

/// `tables` have 50 rows each, and one more table has `megabytes`.
pub(crate) async fn run(tables: u32, megabytes: u32) -> bool {
    let mut deployment = ScaleDeployment::create(&list_transactions(tables, megabytes)).await;
    let initialize = deployment.initialize(&["--no-reverse"]);
    print_time("init, with its scripts", initialize).await;
    time_command(&deployment, "setup").await;
    deployment.start_processes(&[]);
    print_time("the first copy", deployment.catch_up()).await;
    deployment.bed.both("VACUUM ANALYZE").await;
    let idle_percent = measure_idle_percent(&deployment).await;
    for line in COMMANDS {
        time_command(&deployment, line).await;
    }
    time_command(&deployment, "cutover").await;
    deployment.await_processes().await;
    time_command(&deployment, "teardown").await;
    println!("idle {idle_percent:.2} % of a core (ceiling {IDLE_CEILING_PERCENT} %)");
    idle_percent <= IDLE_CEILING_PERCENT
}

fn list_transactions(tables: u32, megabytes: u32) -> Vec<String> {
    let create = |table: &str, rows: u32| {
        format!(
            "CREATE TABLE {table} (id bigserial PRIMARY KEY, owner int, note text,
                                   changed timestamptz DEFAULT now());
             INSERT INTO {table} (owner, note)
             SELECT g % 1000, rpad(md5(g::text), 180) FROM generate_series(1, {rows}) g;
             CREATE INDEX ON {table} (owner);"
        )
    };
    let small = Vec::from_iter((0..tables).map(|number| create(&format!("t{number}"), 50)));
    let mut transactions = Vec::from_iter(small.chunks(BATCH_TABLES).map(<[String]>::concat));
    transactions.push(create("large", megabytes * ROWS_PER_MB));
    transactions
}

async fn time_command(deployment: &ScaleDeployment, line: &str) {
    let arguments = Vec::from_iter(line.split(' '));
    print_time(line, deployment.run_command(&arguments)).await;
}

async fn print_time(name: &str, work: impl Future<Output = ()>) {
    let started = Instant::now();
    work.await;
    println!("{name:<24}{:>7.2} s", started.elapsed().as_secs_f64());
}

/// The share of a core that the busier of the two processes takes.
async fn measure_idle_percent(deployment: &ScaleDeployment) -> f64 {
    let roots = Vec::from_iter(deployment.list_pids());
    moment(SETTLING).await;
    let before = Reading::take();
    moment(IDLE_PERIOD).await;
    let usage = machine::between(&before, &Reading::take(), &roots);
    let to_percent = |seconds: f64| 100.0 * seconds / usage.elapsed.as_secs_f64();
    for (name, seconds) in &usage.named {
        println!("idle {name}: {:.2} % of a core", to_percent(*seconds));
    }
    to_percent(usage.find_busiest_seconds())
}
