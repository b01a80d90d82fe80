//! `restart`: how soon a consumer resumes after SIGTERM, against SIGKILL, with a default broker.
//!
//! The time runs from the new process's start until a row arrives that was written before it.

use std::time::{Duration, Instant};

use walbraid_tests::stack::Stack;

use crate::shapes::contest::{Contender, ShapeContest};
use crate::shapes::workload::ShapeWorkload;
use crate::summary::Samples;

const CEILING: f64 = 1.5;

/// Longer than the broker's delay, so that each consumer has joined its group when it is ended.
const JOIN_TIME: Duration = Duration::from_secs(5);

/// Returns whether the ceiling was kept.
pub(crate) async fn run(rounds: u32) -> bool {
    let workload = ShapeWorkload::ledger();
    let mut contest = ShapeContest::prepare(&Stack::shared().await, &workload).await;
    contest.subscribe_native().await;
    let subscriber = contest.open_subscriber(Contender::Walbraid).await;
    contest.start(Contender::Walbraid).await;
    contest.write_transactions(100, None).await;
    contest.await_written(&subscriber).await;
    let mut stopped = Samples::default();
    let mut killed = Samples::default();
    for round in 0..rounds {
        let mut turns = [("TERM", &mut stopped), ("KILL", &mut killed)];
        turns.rotate_left(round as usize % 2);
        for (signal, seconds) in turns {
            tokio::time::sleep(JOIN_TIME).await;
            contest.deployment.end_process("consumer", signal).await;
            contest.write_transactions(10, None).await;
            let started = Instant::now();
            contest.deployment.start_process("consumer", &["consume"]);
            contest.await_written(&subscriber).await;
            seconds.push(started.elapsed().as_secs_f64());
        }
    }
    contest.stop(Contender::Walbraid).await;
    contest.finish_turns().await;
    contest.compare_tables().await;
    println!("seconds after SIGTERM {stopped}, after SIGKILL {killed}");
    let ratios = stopped.over(&killed);
    println!(
        "restart: all tables are equal, {} (ceiling {CEILING}x, target 1x)",
        ratios.format_ratios()
    );
    ratios.median() <= CEILING
}
