//! `bulk`: large transactions on their whole way, from a backlog in the publisher's WAL to the
//! subscriber, against native logical replication with `streaming = parallel`.
//!
//! Each round writes the same load twice on the publisher: once while a slot of walbraid's holds
//! its place and neither process runs, once while a native subscription is off. A small transaction
//! stands before the load and one behind it; a rate is taken from the first of them seen on the
//! subscriber to the last, so that neither side's start counts.
//!
//! By default, a producer that starts far behind reads whole transactions. With `streamed`, the
//! publisher always sends them in blocks.

use std::time::{Duration, Instant};

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, peak_resident_bytes, run as command};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Server;

use crate::machine::{Reading, between};
use crate::native;
use crate::row;
use crate::summary::{Samples, Verdict};

const LONGEST: Duration = Duration::from_secs(3_600);

/// What producer and consumer may hold, whatever the size of a transaction.
const CEILING_BYTES: u64 = 512_000_000;

const FLOOR: f64 = 0.7;
const TARGET: f64 = 1.0;

const ROW: &str = "i, i % 1000, (i % 7919) / 100.0, 'a row of a large transaction ' || i, \
    '2026-01-01'::timestamptz + i * interval '1 second'";

/// A kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    /// 20 transactions of 50,000 inserts.
    Many,
    /// One of 5 million inserts.
    One,
    /// Two at once, of 250,000 inserts each, with 1,000 sub-transactions each that abort.
    Interleaved,
    /// One of 300 rows of 4 MB.
    Wide,
    /// One of 20 million rows, more than 5 GB. It takes long, runs only when it is named, and is
    /// judged by memory alone.
    Huge,
}

impl Load {
    const ALL: [Self; 5] = [
        Self::Many,
        Self::One,
        Self::Interleaved,
        Self::Wide,
        Self::Huge,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Many => "many",
            Self::One => "one",
            Self::Interleaved => "interleaved",
            Self::Wide => "wide",
            Self::Huge => "huge",
        }
    }

    fn rows(self) -> u64 {
        match self {
            Self::Many => 1_000_000,
            Self::One => 5_000_000,
            Self::Interleaved => 500_000,
            Self::Wide => 300,
            Self::Huge => 20_000_000,
        }
    }

    /// Writes it, with ids above `from`.
    async fn write(self, bed: &Bed, from: u64) {
        let publisher = bed.publisher().await;
        let insert = |first: u64, last: u64| {
            format!("INSERT INTO bulk SELECT {ROW} FROM generate_series({first}, {last}) i")
        };
        match self {
            Self::Many => {
                for number in 0..20 {
                    let first = from + number * 50_000;
                    publisher.run(&insert(first + 1, first + 50_000)).await;
                }
            }
            Self::Wide => {
                publisher
                    .run(&format!(
                        "INSERT INTO bulk
                             SELECT i, 0, 0, repeat(md5(i::text), 125000), '2026-01-01'
                             FROM generate_series({from} + 1, {from} + {}) i",
                        self.rows()
                    ))
                    .await;
            }
            Self::Huge => {
                publisher
                    .run(&format!(
                        "INSERT INTO bulk
                             SELECT i, i % 1000, (i % 7919) / 100.0, repeat(md5(i::text), 8),
                                 '2026-01-01'
                             FROM generate_series({from} + 1, {from} + {}) i",
                        self.rows()
                    ))
                    .await;
            }
            Self::One => publisher.run(&insert(from + 1, from + self.rows())).await,
            Self::Interleaved => {
                let other = bed.publisher().await;
                let half = self.rows() / 2;
                tokio::join!(aborting(&publisher, from), aborting(&other, from + half),);
            }
        }
    }
}

/// 250,000 rows in one transaction, with a sub-transaction that aborts behind every 250.
async fn aborting(publisher: &Session, from: u64) {
    publisher
        .run(&format!(
            "DO $$
             DECLARE
                 first bigint;
             BEGIN
                 FOR step IN 0..999 LOOP
                     first := {from} + step * 250;
                     INSERT INTO bulk SELECT {ROW} FROM generate_series(first + 1, first + 250) i;
                     BEGIN
                         INSERT INTO bulk
                             SELECT {ROW} FROM generate_series(-first - 5, -first - 1) i;
                         RAISE EXCEPTION 'taken back';
                     EXCEPTION WHEN raise_exception THEN
                         NULL;
                     END;
                 END LOOP;
             END $$"
        ))
        .await;
}

/// Runs one part, or all; true when every floor was reached and memory stayed under its ceiling.
pub(crate) async fn run(part: &str, rounds: u32, streamed: bool) -> bool {
    let is_wanted = |load: &Load| match part {
        "all" => *load != Load::Huge,
        part => part == load.name(),
    };
    let loads: Vec<Load> = Load::ALL.into_iter().filter(is_wanted).collect();
    let bed = Bed::new().await.without(&["snapshot.mode"]);
    bed.both(
        "CREATE TABLE bulk (id bigint PRIMARY KEY, customer int NOT NULL, amount numeric NOT NULL,
             note text NOT NULL, at timestamptz NOT NULL);
         CREATE TABLE mark (n bigint PRIMARY KEY)",
    )
    .await;
    let is_row = part == "all" || part == "row";
    let mut passed = is_row || !loads.is_empty();
    for load in loads {
        passed &= one_load(&bed, load, rounds, streamed).await;
    }
    if is_row {
        passed &= row::run(&bed).await;
    }
    passed
}

async fn one_load(bed: &Bed, load: Load, rounds: u32, streamed: bool) -> bool {
    let (mut ours, mut theirs) = (Samples::default(), Samples::default());
    let mut worst = 0;
    for round in 1..=rounds {
        // The first to go alternates, too.
        let turns = if load == Load::Huge { 0..1 } else { 0..2 };
        for turn in turns {
            bed.both("TRUNCATE bulk, mark").await;
            bed.both("CHECKPOINT").await;
            if load == Load::Huge || (round + turn) % 2 == 1 {
                let (rate, peak) = our_round(bed, load, streamed).await;
                println!("{} {round}: walbraid {rate:.0} rows/s", load.name());
                ours.push(rate);
                worst = worst.max(peak);
            } else {
                let rate = native_round(bed, load).await;
                println!("{} {round}: native {rate:.0} rows/s", load.name());
                theirs.push(rate);
            }
            assert_alike(bed, load).await;
        }
    }
    let memory = format!(
        "memory {} MB (ceiling {} MB)",
        worst / 1_000_000,
        CEILING_BYTES / 1_000_000
    );
    if theirs.len() == 0 {
        println!("bulk {}: {ours} rows/s, {memory}", load.name());
        return worst <= CEILING_BYTES;
    }
    println!("walbraid {ours} rows/s, native {theirs} rows/s");
    let verdict = Verdict {
        name: &format!("bulk {}", load.name()),
        ratio: ours.over(&theirs).median(),
        floor: FLOOR,
        target: TARGET,
    };
    println!("{verdict}, {memory}");
    verdict.passed() && worst <= CEILING_BYTES
}

/// The load between its two marks.
async fn written(bed: &Bed, load: Load) {
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO mark VALUES (1)").await;
    load.write(bed, 0).await;
    publisher.run("INSERT INTO mark VALUES (2)").await;
    publisher.run("CHECKPOINT").await;
}

/// Rows a second, and the peak of producer and consumer.
async fn our_round(bed: &Bed, load: Load, streamed: bool) -> (f64, u64) {
    let mut config = bed.config();
    if streamed {
        config.text("publisher", "streaming", "parallel");
    }
    let config = bed.write(&config, "bulk");
    command(&config, &["setup"]).await.expect(0);
    written(bed, load).await;
    let consuming = Process::start(&config, &["consume"]);
    let producing = Process::start(&config, &["produce"]);
    let ours = [("producer", producing.pid()), ("consumer", consuming.pid())];
    let rate = watch(bed, load, &ours).await;
    let mut worst = 0;
    for (name, pid) in ours {
        let peak = peak_resident_bytes(pid).unwrap();
        println!("  {name} {} MB at most", peak / 1_000_000);
        worst = worst.max(peak);
    }
    producing.terminate().await;
    consuming.terminate().await;
    command(&config, &["teardown", "--yes"]).await.expect(0);
    (rate, worst)
}

async fn native_round(bed: &Bed, load: Load) -> f64 {
    native::subscribe(bed).await;
    written(bed, load).await;
    native::enable(bed).await;
    let rate = watch(bed, load, &[]).await;
    native::unsubscribe(bed).await;
    rate
}

/// Rows a second, from the first mark seen to the second.
async fn watch(bed: &Bed, load: Load, processes: &[(&str, u32)]) -> f64 {
    let subscriber = bed.subscriber().await;
    let mut roots = processes.to_vec();
    for (name, server) in [
        ("subscriber", Server::Subscriber),
        ("publisher", Server::Publisher),
        ("kafka", Server::Kafka),
    ] {
        roots.push((name, bed.stack.pid(server)));
    }
    let seen = async |mark: u32| {
        let there = format!("SELECT count(*) > 0 FROM mark WHERE n = {mark}");
        subscriber.await_true_within(&there, LONGEST).await;
    };
    seen(1).await;
    let (before, started) = (Reading::take(), Instant::now());
    seen(2).await;
    let elapsed = started.elapsed().as_secs_f64();
    println!("  {}", between(&before, &Reading::take(), &roots));
    load.rows() as f64 / elapsed
}

/// Both sides have the same rows, and as many as there should be.
async fn assert_alike(bed: &Bed, load: Load) {
    let sum = "SELECT count(*) || ' ' || sum(hashtextextended(bulk::text, 0)) FROM bulk";
    let (theirs, ours) = (
        bed.publisher().await.value(sum).await,
        bed.subscriber().await.value(sum).await,
    );
    assert_eq!(theirs, ours);
    assert!(theirs.starts_with(&format!("{} ", load.rows())), "{theirs}");
}
