//! `bin/bench NAME`: what walbraid costs and how fast it is, measured against what there is.
//!
//! A benchmark owns its stack (`bin/bench` starts it), compares in one run, alternating, over
//! several rounds, and prints last a line with its figure. It ends with 1 below its floor. Nothing
//! here is part of the tests: a test asserts what is true, never how fast.

#![allow(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a program whose output is its point"
)]

mod backlog;
mod beside;
mod bulk;
mod canary;
mod clone;
mod commands;
mod conflicts;
mod cutover;
mod database;
mod ddl;
mod distance;
mod drain;
mod end_to_end;
mod export;
mod failover;
mod identity;
mod lanes;
mod latency;
mod machine;
mod memory;
mod native;
mod parallel;
mod promote;
mod resolution;
mod restart;
mod restarts;
mod row;
mod scale;
mod schema;
mod scrub;
mod shapes;
mod shares;
mod small;
mod snapshot;
mod steady;
mod summary;
mod switch;
mod unique;
mod verify;

use std::process::ExitCode;

#[allow(clippy::too_many_lines, reason = "a table of benchmarks")]
#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |index: usize| arguments.get(index).and_then(|text| text.parse().ok());
    let passed = match arguments.first().map(String::as_str) {
        Some("beside") => {
            let Some(pace) = beside::Pace::asked(arguments.get(2).map(String::as_str)) else {
                eprintln!("a number of rows a second, or \"flood\", is expected");
                return ExitCode::from(2);
            };
            beside::run(number(1).unwrap_or(1), pace, number(3).unwrap_or(100)).await
        }
        Some("bulk") => {
            let streamed = arguments.last().is_some_and(|last| last == "streamed");
            let part = arguments.get(1).map(String::as_str);
            let part = part.filter(|part| *part != "streamed").unwrap_or("all");
            bulk::run(part, number(2).unwrap_or(1), streamed).await
        }
        Some("clone") => clone::run(number(1).unwrap_or(200_000)).await,
        Some("commands") => {
            let tables = number(1).unwrap_or(2_000).max(1);
            Box::pin(commands::run(tables, number(2).unwrap_or(2_000))).await
        }
        Some("conflicts") => conflicts::run(number(1).unwrap_or(3)).await,
        Some("ddl") => {
            ddl::run(
                number(1).unwrap_or(5).max(1),
                number(2).unwrap_or(100).max(1),
            )
            .await
        }
        Some("distance") => distance::run(number(1).unwrap_or(3)).await,
        Some("drain") => drain::run(number(1).unwrap_or(3)).await,
        Some("end-to-end") => {
            let parts = arguments.get(1).map_or("standard", String::as_str);
            let (rounds, percent) = (number(2).unwrap_or(3), number(3).unwrap_or(100));
            let Some(passed) = end_to_end::run(parts, rounds.max(1), percent.max(1)).await else {
                eprintln!("unknown part in \"{parts}\"; bin/bench without arguments lists them");
                return ExitCode::from(2);
            };
            passed
        }
        Some("export") => {
            let part = arguments.get(1).map_or("all", String::as_str);
            let (rounds, percent) = (number(2).unwrap_or(3), number(3).unwrap_or(100));
            let Some(passed) = export::run(part, rounds.max(1), percent.max(1).into()).await else {
                eprintln!("the part must be all, throughput, latency, large or tables");
                return ExitCode::from(2);
            };
            passed
        }
        Some("failover") => failover::run(number(1).unwrap_or(1).max(1)).await,
        Some("identity") => identity::run(number(1).unwrap_or(3)).await,
        Some("lanes") => {
            lanes::run(number(1).unwrap_or(3), u64::from(number(2).unwrap_or(100))).await
        }
        Some("latency") => latency::run(number(1).unwrap_or(3)).await,
        Some("memory") => memory::run(u64::from(number(1).unwrap_or(1_000_000))).await,
        Some("overlap") => {
            let parts = arguments.get(1).map_or("all", String::as_str);
            let (rounds, percent) = (number(2).unwrap_or(3), number(3).unwrap_or(100));
            let run = end_to_end::overlap::run(parts, rounds.max(1), percent.max(1));
            let Some(passed) = run.await else {
                eprintln!("unknown part in \"{parts}\"; bin/bench without arguments lists them");
                return ExitCode::from(2);
            };
            passed
        }
        Some("parallel") => parallel::run(number(1).unwrap_or(3)).await,
        Some("resolution") => {
            resolution::run(
                number(1).unwrap_or(3),
                u64::from(number(2).unwrap_or(20_000)),
            )
            .await
        }
        Some("unique") => unique::run(number(1).unwrap_or(3)).await,
        Some("restart") => Box::pin(restart::run(number(1).unwrap_or(3).max(1))).await,
        Some("steady") => Box::pin(steady::run(number(1).unwrap_or(3).max(1))).await,
        Some("restarts") => restarts::run(number(1).unwrap_or(100)).await,
        Some("verify") => verify::run(number(1).unwrap_or(50)).await,
        Some("promote") => promote::run(number(1).unwrap_or(1_000).max(1)).await,
        Some("scale") => {
            let part = arguments.get(1).map_or("both", String::as_str);
            let Some(passed) = scale::run(part, number(2).unwrap_or(100)).await else {
                eprintln!("the part must be both, tables or partitions");
                return ExitCode::from(2);
            };
            passed
        }
        Some("schema") => schema::run(number(1).unwrap_or(3_000).max(1)).await,
        Some("scrub") => {
            let part = arguments.get(1).map_or("all", String::as_str);
            let Some(passed) = scrub::run(part, number(2).unwrap_or(3).max(1)).await else {
                eprintln!("the part must be all, load, pages, pass or tables");
                return ExitCode::from(2);
            };
            passed
        }
        Some("cutover") => cutover::run(number(1).unwrap_or(2_000)).await,
        Some("switch") => {
            let tables = number(1).unwrap_or(1_000).max(1);
            switch::run(tables, number(2).unwrap_or(500_000)).await
        }
        Some("shapes") => {
            let names = arguments.get(1).filter(|_| number(1).is_none());
            let names = names.map_or("all", String::as_str);
            let rounds = number(1).or(number(2)).unwrap_or(3).max(1);
            let Some(passed) = shapes::run(names, rounds).await else {
                eprintln!("unknown shape in \"{names}\"; bin/bench without arguments lists them");
                return ExitCode::from(2);
            };
            passed
        }
        Some("shares") => shares::run().await,
        Some("snapshot") => {
            let part = arguments.get(1).map_or("both", String::as_str);
            let (rounds, percent) = (number(2).unwrap_or(1), number(3).unwrap_or(100));
            let Some(passed) = snapshot::run(part, rounds, percent).await else {
                eprintln!("the part must be both, large, many, memory, lag, busy or kills");
                return ExitCode::from(2);
            };
            passed
        }
        _ => {
            eprintln!("no such benchmark; bin/bench without a word lists them");
            return ExitCode::from(2);
        }
    };
    if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
