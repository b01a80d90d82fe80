//! `steady`: what a stream without a backlog costs the subscriber, against native replication.

use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;

use crate::machine::Reading;
use crate::shapes::contest::{Contender, ShapeContest};
use crate::shapes::workload::ShapeWorkload;
use crate::summary::Samples;

const RATES: [u32; 2] = [50, 500];
const WARM_UP_SECONDS: u32 = 3;
const SECONDS: u32 = 12;
const CPU_FLOOR: f64 = 0.8;
const SYNCS_CEILING: f64 = 2.0;
const MEMORY_LIMIT_MB: f64 = 200.0;

/// A session reports its syncs within a second, so the count lags as much at both ends.
const COUNT_SYNCS: &str = "SELECT sum(fsyncs) FROM pg_stat_io WHERE object = 'wal'";

/// One contender's figures for each round.
#[derive(Default)]
struct SteadyCosts {
    transaction_us: Samples,
    syncs_per_second: Samples,
}

/// Returns whether all limits were kept.
pub(crate) async fn run(rounds: u32) -> bool {
    let workload = ShapeWorkload::ledger();
    let mut contest = ShapeContest::prepare(&Stack::shared().await, &workload).await;
    contest.subscribe_native().await;
    let mut has_passed = true;
    for rate in RATES {
        let mut native = SteadyCosts::default();
        let mut walbraid = SteadyCosts::default();
        for contender in (0..rounds).flat_map(Contender::take_turns) {
            let costs = match contender {
                Contender::Native => &mut native,
                Contender::Walbraid => &mut walbraid,
            };
            Box::pin(measure_turn(&mut contest, contender, rate, costs)).await;
        }
        let cpu = native.transaction_us.over(&walbraid.transaction_us);
        let syncs = walbraid.syncs_per_second.over(&native.syncs_per_second);
        println!(
            "{rate}/s: subscriber's CPU {} (floor {CPU_FLOOR}x, target 1x); {:.0} µs for a \
             transaction, native {:.0}",
            cpu.format_ratios(),
            walbraid.transaction_us.median(),
            native.transaction_us.median()
        );
        println!(
            "{rate}/s: WAL syncs {} (ceiling {SYNCS_CEILING}x, target 1x); {:.1} a second, \
             native {:.1}",
            syncs.format_ratios(),
            walbraid.syncs_per_second.median(),
            native.syncs_per_second.median()
        );
        has_passed &= cpu.median() >= CPU_FLOOR && syncs.median() <= SYNCS_CEILING;
    }
    contest.finish_turns().await;
    contest.compare_tables().await;
    let megabytes = contest.peak_megabytes;
    has_passed &= megabytes <= MEMORY_LIMIT_MB;
    let verdict = if has_passed { "within" } else { "OUTSIDE" };
    println!("steady: all tables are equal, {megabytes:.0} MB, {verdict} the limits");
    has_passed
}

async fn measure_turn(
    contest: &mut ShapeContest<'_>,
    contender: Contender,
    rate: u32,
    costs: &mut SteadyCosts,
) {
    let subscriber = contest.open_subscriber(contender).await;
    contest.start(contender).await;
    // The first pass also applies the other contender's turn.
    for count in [1, rate * WARM_UP_SECONDS] {
        contest.write_transactions(count, Some(rate)).await;
        contest.await_written(&subscriber).await;
    }
    let syncs_before = count_syncs(&subscriber).await;
    let before = Reading::take();
    contest.write_transactions(rate * SECONDS, Some(rate)).await;
    contest.await_written(&subscriber).await;
    let usage = contest.measure_since(&before, contender).await;
    let syncs = count_syncs(&subscriber).await - syncs_before;
    eprintln!("  {contender:?}: {usage}");
    let subscriber_us = usage.named[0].1 * 1e6;
    costs
        .transaction_us
        .push(subscriber_us / f64::from(rate * SECONDS));
    costs
        .syncs_per_second
        .push(syncs / usage.elapsed.as_secs_f64());
    contest.stop(contender).await;
}

async fn count_syncs(subscriber: &Session) -> f64 {
    subscriber.value(COUNT_SYNCS).await.parse().unwrap()
}
