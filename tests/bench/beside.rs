//! `beside`: what small transactions feel of a large one, at 200 transactions a second.
//!
//! A transaction of 5 million rows is written on the publisher while small ones commit. Those that
//! commit before it shall not feel it: they are measured up to its COMMIT, by publishers that send
//! it once it is committed and ones that send it in blocks before (`publisher.streaming`), and by
//! native logical replication with `streaming = parallel`. Those behind its COMMIT wait for it, as
//! commit order has it: how long is told, and judged by nobody.
//!
//! The quiet figure of each is taken first, of the same processes.
//!
//! The rows come at a steady rate: by default about as fast as the consumer applies those of a
//! large transaction on two cores (`bin/bench bulk one`). How much the publisher can write and
//! decode beside each other is its own limit, which native replication has too: with a higher rate,
//! or `flood`, what commits meanwhile stands in the WAL behind rows that are still to be decoded,
//! whoever reads it.

use std::time::{Duration, Instant};

use tokio::time::{MissedTickBehavior, interval};
use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;
use walbraid_tests::wait::until;

use crate::summary::Samples;
use crate::{latency, native, small};

const ROWS: u64 = 5_000_000;
/// From one statement of a steady writer to the next: what is written at once is decoded at once,
/// before whatever is committed behind it.
const STEP_MS: u64 = 10;
/// How much more than the quiet figure the 99th percentile may be.
const CEILING: f64 = 3.0;
const QUIET_SECONDS_MIN: u64 = 5;
const LONGEST: Duration = Duration::from_secs(600);

/// How fast the rows of the large transaction are written.
#[derive(Clone, Copy)]
pub(crate) enum Pace {
    /// So many a second.
    Steady(u64),
    /// As fast as the publisher can, with one statement.
    Flood,
}

impl Pace {
    /// What is asked for: nothing, a number of rows a second, or `flood`.
    pub(crate) fn asked(word: Option<&str>) -> Option<Self> {
        match word {
            None => Some(Self::Steady(50_000)),
            Some("flood") => Some(Self::Flood),
            Some(number) => number
                .parse()
                .ok()
                .filter(|rate| *rate > 0)
                .map(Self::Steady),
        }
    }

    fn rows_of_a_statement(self, rows: u64) -> u64 {
        match self {
            Self::Steady(rate) => (rate * STEP_MS / 1_000).clamp(1, rows),
            Self::Flood => rows,
        }
    }
}

/// The size and the pace of the large transaction.
#[derive(Clone, Copy)]
struct LargeLoad {
    pace: Pace,
    rows: u64,
    quiet_seconds: u64,
}

impl LargeLoad {
    /// How long small transactions are measured: as long as the rows are written.
    fn seconds(self) -> u64 {
        match self.pace {
            Pace::Steady(rate) => (self.rows / rate)
                .saturating_sub(latency::WARM_UP_SECONDS)
                .max(1),
            Pace::Flood => self.quiet_seconds,
        }
    }
}

/// The p99 beside the large transaction, for each round.
#[derive(Default)]
struct TailLatencies {
    milliseconds: Samples,
    over_quiet: Samples,
}

/// Runs `rounds` rounds with `percent` of the rows. Returns whether `streaming = off` kept the
/// ceiling, and the default did no worse.
pub(crate) async fn run(rounds: u32, pace: Pace, percent: u32) -> bool {
    let scale = |full: u64| full * u64::from(percent) / 100;
    let load = LargeLoad {
        pace,
        rows: scale(ROWS).max(1),
        quiet_seconds: scale(latency::SECONDS).max(QUIET_SECONDS_MIN),
    };
    let bed = small::open_bed().await;
    bed.both(
        "CREATE TABLE bulk (id bigint PRIMARY KEY, customer int NOT NULL, note text NOT NULL)",
    )
    .await;
    let mut written = 0;
    let [mut whole, mut blocks, mut theirs] = <[TailLatencies; 3]>::default();
    for round in 0..rounds {
        let mut settings = [("off", &mut whole), ("auto", &mut blocks)];
        settings.rotate_left(round as usize % 2);
        for (streaming, tails) in settings {
            measure_ours(&bed, streaming, load, &mut written, tails).await;
        }
        // Native is only a reference, so one round is enough.
        if round == 0 {
            native::subscribe(&bed).await;
            native::enable(&bed).await;
            measure(&bed, "native", load, &mut written, &mut theirs).await;
            native::unsubscribe(&bed).await;
        }
        bed.assert_equal().await;
    }
    println!("p99 beside a large transaction, and over the quiet p99:");
    for (name, tails) in [
        ("streaming = off", &whole),
        ("streaming = auto, the default", &blocks),
        ("native", &theirs),
    ] {
        println!("  {name}: {} ms; {}", tails.milliseconds, tails.over_quiet);
    }
    let ratio = whole.over_quiet.median();
    let streamed = blocks.milliseconds.over(&whole.milliseconds).median();
    println!(
        "beside {ratio:.2}x (ceiling {CEILING:.2}x), \
         with streaming {streamed:.2} of that p99 (limit 1.00)"
    );
    ratio <= CEILING && streamed <= 1.0
}

async fn measure_ours(
    bed: &Bed,
    streaming: &str,
    load: LargeLoad,
    written: &mut u64,
    tails: &mut TailLatencies,
) {
    let mut config = bed.config();
    config.text("publisher", "streaming", streaming);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    let name = format!("walbraid, streaming = {streaming}");
    measure(bed, &name, load, written, tails).await;
    pipeline.finish().await;
    pipeline.succeed(&["teardown", "--yes"]).await;
}

/// Takes both figures of what carries the changes now, and leaves `bulk` empty on both sides.
async fn measure(
    bed: &Bed,
    name: &str,
    load: LargeLoad,
    written: &mut u64,
    tails: &mut TailLatencies,
) {
    let quiet = latency::measure(bed, written, load.quiet_seconds).await;
    let large = bed.publisher().await;
    large.run("BEGIN").await;
    let ((), beside) = tokio::join!(
        write(&large, load),
        latency::measure(bed, written, load.seconds())
    );
    large.run("COMMIT").await;
    let committed = Instant::now();
    let subscriber = bed.subscriber().await;
    until("the large transaction is applied", LONGEST, async || {
        let is_there = subscriber.holds("SELECT count(*) > 0 FROM bulk").await;
        is_there.then_some(())
    })
    .await;
    println!(
        "{name}: quiet p99 {:.1} ms, before the COMMIT of the large one {:.1} ms; \
         what came behind it waited {:.1} s",
        quiet.quantile(0.99),
        beside.quantile(0.99),
        committed.elapsed().as_secs_f64()
    );
    let tail_ms = beside.quantile(0.99);
    tails.milliseconds.push(tail_ms);
    tails.over_quiet.push(tail_ms / quiet.quantile(0.99));
    bed.run_on_publisher("TRUNCATE bulk").await;
    until("both are empty", LONGEST, async || {
        let is_empty = subscriber.holds("SELECT count(*) = 0 FROM bulk").await;
        is_empty.then_some(())
    })
    .await;
}

/// Writes the rows of the large transaction.
async fn write(large: &Session, load: LargeLoad) {
    let rows_at_once = load.pace.rows_of_a_statement(load.rows);
    let mut steps = interval(Duration::from_millis(STEP_MS));
    // A disk that stood still must not be followed by a flood.
    steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for first in (1..=load.rows).step_by(rows_at_once as usize) {
        steps.tick().await;
        let last = first + rows_at_once - 1;
        large
            .run(&format!(
                "INSERT INTO bulk SELECT i, i % 1000, 'a row of a large transaction ' || i
                 FROM generate_series({first}, {last}) i"
            ))
            .await;
    }
}
