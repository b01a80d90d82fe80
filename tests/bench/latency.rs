//! `latency`: from the return of COMMIT on the publisher to the row's being visible on the
//! subscriber, at 200 transactions a second, beside native logical replication.
//!
//! One session commits by the clock; another asks the subscriber for the newest number, and pauses:
//! asking all the time takes a core, which those that are measured need. Both sides are on one
//! machine, so one clock measures. The pause and the round trip, 1 to 2 ms, are part of the figure.
//! What Kafka alone takes for a record is measured beside it ([`crate::canary`]).

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::time::{MissedTickBehavior, interval, sleep};
use walbraid_tests::bed::Bed;

use crate::canary::Canary;
use crate::summary::Samples;
use crate::{native, small};

const PER_SECOND: u64 = 200;
/// How long it is measured where nothing else sets the time.
pub(crate) const SECONDS: u64 = 20;
/// Transactions that are not counted: the first ones wait for the registry, which has never seen
/// the tables, and for statements to be prepared. Their worst is printed apart.
const WARM_UP: u64 = 1_000;
/// What the warm-up takes.
pub(crate) const WARM_UP_SECONDS: u64 = WARM_UP / PER_SECOND;
/// Between two looks at the subscriber.
const PAUSE: Duration = Duration::from_millis(1);
/// What a transaction may take at all: beside a large one it can be long.
const LONGEST: Duration = Duration::from_secs(300);
const P50_CEILING_MS: f64 = 15.0;
const P99_CEILING_MS: f64 = 60.0;
/// How far walbraid's p99 may exceed that of a record through Kafka alone.
const P99_EXCESS_MAX_MS: f64 = 5.0;

/// The p50 and the p99 of one system, for each round.
#[derive(Default)]
struct RoundQuantiles {
    p50: Samples,
    p99: Samples,
}

/// Runs `rounds` rounds in alternating order. Returns whether all limits were kept.
pub(crate) async fn run(rounds: u32) -> bool {
    let bed = small::open_bed().await;
    let mut systems =
        ["walbraid", "Kafka alone", "native"].map(|name| (name, RoundQuantiles::default()));
    let (mut excesses, mut written) = (Samples::default(), 0);
    for round in 1..=rounds {
        let ((ours, kafka), theirs) = if round % 2 == 1 {
            let first = measure_walbraid(&bed, &mut written).await;
            (first, measure_native(&bed, &mut written).await)
        } else {
            let first = measure_native(&bed, &mut written).await;
            (measure_walbraid(&bed, &mut written).await, first)
        };
        excesses.push(ours.quantile(0.99) - kafka.quantile(0.99));
        for ((name, quantiles), figures) in systems.iter_mut().zip([ours, kafka, theirs]) {
            let [p50, p99, longest] = [0.5, 0.99, 1.0].map(|share| figures.quantile(share));
            println!(
                "round {round}: {name} p50 {p50:.2} ms, p99 {p99:.2} ms, at most {longest:.0} ms"
            );
            quantiles.p50.push(p50);
            quantiles.p99.push(p99);
        }
    }
    bed.assert_equal().await;
    for (name, RoundQuantiles { p50, p99 }) in &systems {
        println!("{name}, ms: p50 {p50}, p99 {p99}");
    }
    println!("walbraid's p99 minus Kafka's, ms: {excesses}");
    let [(_, ours), ..] = &systems;
    let (p50, p99, excess) = (ours.p50.median(), ours.p99.median(), excesses.median());
    println!(
        "latency p50 {p50:.2} ms, p99 {p99:.2} ms (ceilings {P50_CEILING_MS} ms, \
         {P99_CEILING_MS} ms), p99 {excess:+.2} ms against Kafka's own \
         (ceiling +{P99_EXCESS_MAX_MS} ms)"
    );
    p50 <= P50_CEILING_MS && p99 <= P99_CEILING_MS && excess <= P99_EXCESS_MAX_MS
}

/// The latencies of a new stream, and those of Kafka alone during the same time.
async fn measure_walbraid(bed: &Bed, written: &mut u64) -> (Samples, Samples) {
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    let canary = Canary::start(&bed.topic.kafka, PER_SECOND).await;
    let ours = measure(bed, written, SECONDS).await;
    let kafka = canary.finish().await;
    pipeline.finish().await;
    pipeline.succeed(&["teardown", "--yes"]).await;
    (ours, kafka)
}

async fn measure_native(bed: &Bed, written: &mut u64) -> Samples {
    native::subscribe(bed).await;
    native::enable(bed).await;
    let latencies = measure(bed, written, SECONDS).await;
    native::unsubscribe(bed).await;
    latencies
}

/// Latencies in milliseconds, for so long behind the warm-up.
pub(crate) async fn measure(bed: &Bed, written: &mut u64, seconds: u64) -> Samples {
    let first = *written + 1;
    let last = *written + WARM_UP + PER_SECOND * seconds;
    *written = last;
    let committed = Arc::new(Mutex::new(Vec::new()));
    let writing = tokio::spawn(write(
        bed.publisher_url.clone(),
        first,
        last,
        Arc::clone(&committed),
    ));
    let subscriber = bed.subscriber().await;
    let mut seen = Vec::new();
    let mut newest = first - 1;
    let deadline = Instant::now() + LONGEST;
    while newest < last {
        let number = small::newest(&subscriber).await;
        let now = Instant::now();
        assert!(now < deadline, "transaction {last} is not seen");
        seen.extend((newest.max(first - 1) + 1..=number).map(|_| now));
        newest = newest.max(number);
        sleep(PAUSE).await;
    }
    writing.await.unwrap();
    let committed = committed.lock().await;
    let (mut first, mut figures) = (Samples::default(), Samples::default());
    for (index, (at, seen)) in committed.iter().zip(&seen).enumerate() {
        let figure = seen.saturating_duration_since(*at).as_secs_f64() * 1000.0;
        if index < WARM_UP as usize {
            first.push(figure);
        } else {
            figures.push(figure);
        }
    }
    println!(
        "  first use of the tables: {:.0} ms at most; then at most {:.0} ms",
        first.quantile(1.0),
        figures.quantile(1.0)
    );
    figures
}

async fn write(url: String, first: u64, last: u64, committed: Arc<Mutex<Vec<Instant>>>) {
    let publisher = walbraid_tests::session::Session::open(&url).await;
    let mut ticks = interval(Duration::from_micros(1_000_000 / PER_SECOND));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in first..=last {
        ticks.tick().await;
        publisher
            .run(&format!("CALL sell({number}, {number})"))
            .await;
        committed.lock().await.push(Instant::now());
    }
}
