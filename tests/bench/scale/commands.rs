//! The cost of one DDL command: for the application, in Kafka, and as the lag of the next row.

use std::time::{Duration, Instant};

use rdkafka::message::{Headers, Message, OwnedMessage};
use walbraid_tests::session::Session;
use walbraid_tests::topic::count_bytes;
use walbraid_tests::wait::moment;

use super::deployment::ScaleDeployment;
use super::figures::{FigureLimit, FigureSet};
use crate::summary::Samples;

/// `#` stands for the number of the repetition, and `@` for the next number.
const COMMANDS: [(&str, &str); 4] = [
    ("CREATE TABLE", "CREATE TABLE new# (id int PRIMARY KEY)"),
    ("ADD COLUMN", "ALTER TABLE new# ADD note text"),
    ("DETACH", "ALTER TABLE events DETACH PARTITION events#"),
    (
        "ATTACH",
        "ALTER TABLE events ATTACH PARTITION events# FOR VALUES FROM (#) TO (@)",
    ),
];
const REPEATS: u32 = 7;
const CONSTANT: FigureLimit = FigureLimit::Growth(2.0);

/// Long enough for the producer's next poll of the catalog, whose records count too.
const SETTLING: Duration = Duration::from_secs(4);
const LAG_MAX: Duration = Duration::from_secs(600);

/// Prints what the commands cost in PostgreSQL alone, and undoes them.
pub(super) async fn print_cost_without_capture(application: &Session) {
    for (name, template) in COMMANDS {
        let mut cpu_ms = Samples::default();
        for repeat in 0..REPEATS {
            cpu_ms.push(time_command_ms(application, template, repeat).await);
        }
        println!("{name} without walbraid, CPU ms: {:.2}", cpu_ms.median());
    }
    for repeat in 0..REPEATS {
        application.run(&format!("DROP TABLE new{repeat}")).await;
    }
}

pub(super) async fn measure_commands(deployment: &ScaleDeployment, figures: &mut FigureSet) {
    let (application, topic) = (&deployment.application, &deployment.bed.topic);
    let subscriber = deployment.bed.subscriber().await;
    let mut probe_id = 0;
    moment(SETTLING).await;
    for (name, template) in COMMANDS {
        let first_offsets = topic.list_end_offsets(1).await;
        let (mut cpu_ms, mut lag_ms) = (Samples::default(), Samples::default());
        for repeat in 0..REPEATS {
            cpu_ms.push(time_command_ms(application, template, repeat).await);
            probe_id += 1;
            lag_ms.push(time_row_ms(application, &subscriber, probe_id).await);
            deployment.catch_up().await;
        }
        moment(SETTLING).await;
        // All sequence values are repeated at up to 1 kB/s while anything is written.
        let records = topic.list_records_from(&first_offsets).await;
        let (values, others): (Vec<_>, Vec<_>) = records.iter().partition(|one| has_sequences(one));
        let [value_bytes, bytes]: [usize; 2] =
            [values, others].map(|records| records.into_iter().map(count_bytes).sum());
        println!("{name}: {value_bytes} bytes of sequence values meanwhile, not counted");
        let kilobytes = bytes as f64 / 1e3 / f64::from(REPEATS);
        figures.add(&format!("{name}, CPU ms"), CONSTANT, cpu_ms.median());
        figures.add(&format!("{name}, kB in Kafka"), CONSTANT, kilobytes);
        let lag = format!("{name}, ms of the next row's lag");
        figures.add(&lag, CONSTANT, lag_ms.median());
    }
}

fn has_sequences(record: &OwnedMessage) -> bool {
    let mut headers = record.headers().into_iter().flat_map(Headers::iter);
    headers.any(|header| header.key == "walbraid.sequences")
}

/// The CPU time that one repetition of a command takes the application's backend.
async fn time_command_ms(application: &Session, template: &str, repeat: u32) -> f64 {
    let backend = application.value("SELECT pg_backend_pid()").await;
    let statement = template
        .replace('#', &repeat.to_string())
        .replace('@', &(repeat + 1).to_string());
    let before_ms = read_cpu_ms(&backend);
    application.run(&statement).await;
    read_cpu_ms(&backend) - before_ms
}

/// The CPU time of a process so far. Unlike clock ticks, it is exact.
fn read_cpu_ms(pid: &str) -> f64 {
    let statistics = std::fs::read_to_string(format!("/proc/{pid}/schedstat")).unwrap();
    let nanoseconds: f64 = statistics.split(' ').next().unwrap().parse().unwrap();
    nanoseconds / 1e6
}

/// The time from a row's commit until the subscriber has it.
async fn time_row_ms(application: &Session, subscriber: &Session, id: u32) -> f64 {
    let insert = format!("INSERT INTO probe VALUES ({id})");
    application.run(&insert).await;
    let committed = Instant::now();
    let has_arrived = format!("SELECT count(*) = 1 FROM probe WHERE id = {id}");
    while !subscriber.holds(&has_arrived).await {
        assert!(committed.elapsed() < LAG_MAX, "row {id} did not arrive");
        moment(Duration::from_millis(2)).await;
    }
    committed.elapsed().as_secs_f64() * 1e3
}
