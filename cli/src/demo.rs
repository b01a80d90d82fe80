//! `walbraid demo`: replicates a small shop between real servers, and kills the consumer midway.
//!
//! [`show`] lists the steps: create the tables on both servers, run `setup`, start the producer and
//! the consumer as separate processes, apply a load, run a [`migration`], kill and restart the
//! consumer, wait until it catches up, and compare every table. Meanwhile, [`audit`] checks the
//! shop's balances on the subscriber, and [`probe`] measures how long a commit takes to become
//! visible. With `--only`, one part of the demo runs against an existing pipeline.
//!
//! Everything that the demo creates is named `walbraid_demo`, apart from what `setup` installs. It
//! is removed at the end, unless `--keep` is given or the servers differ. If a schema of that name
//! exists and the demo did not create it, the demo reports an error and leaves it unchanged.

mod audit;
mod board;
mod compare;
mod farewell;
mod kill;
mod load;
mod migration;
mod outcome;
mod probe;
mod process;
mod servers;
mod shop;
mod two_way;
mod workload;

use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;
use walbraid_admin::config::{self, Config};
use walbraid_admin::options::SetupArgs;
use walbraid_admin::session::{self, OrStop};
use walbraid_admin::signals::Interrupts;
use walbraid_admin::{teardown, wait};
use walbraid_schemas::{Stop, StopKind};

use crate::args::{DemoArgs, DemoPart};
use crate::command::setup;
use crate::report::output::{block, line};
use crate::report::terminal::Terminal;
use board::DemoBoard;
use kill::KillState;
use outcome::{DemoOutcome, DemoVerdict};
use process::DemoPipeline;
use servers::{DemoDirection, DemoServers};
use shop::SHOPPERS;
use workload::DemoWorkload;

const DRAIN_TIMEOUT_S: u64 = 300;
/// A walsender notices within a second or so that its client is gone.
const RELEASE_TIMEOUT_MS: u64 = 10_000;
const RELEASE_POLL_MS: u64 = 100;

/// Runs the demo; an error means that a promise was not kept or something was in the way.
pub(crate) async fn run(options: &DemoArgs) -> Result<(), Stop> {
    let mut interrupts = Interrupts::listen()?;
    let servers = DemoServers::named(options)?;
    let directory = servers.directory(options)?;
    if options.two_way {
        return two_way::run(options, &servers, &directory, &mut interrupts).await;
    }
    let mut direction = DemoDirection::shop(options.partitions);
    let mut config = servers.write_configuration(&directory, &direction)?;
    if migration::is_possible(&config).await? {
        direction.replicates_ddl = true;
        config = servers.write_configuration(&directory, &direction)?;
    }
    let mut pipeline = DemoPipeline::new(&directory, options.consumers);
    let shown = tokio::select! {
        shown = show(options, &config, &mut pipeline) => shown,
        () = interrupts.next() => Err(Stop::new(StopKind::Internal, "demo was interrupted")),
    };
    let logs = directory.display();
    if options.keep {
        look_at_it(&directory, &config, pipeline);
        return shown.and_then(DemoVerdict::into_result);
    }
    pipeline.end().await;
    match shown {
        Ok(DemoVerdict::Equal) => {
            clean_after(&config).await?;
            std::fs::remove_dir_all(&directory).map_err(|error| {
                Stop::new(StopKind::Internal, format!("cannot remove {logs}: {error}"))
            })
        }
        Ok(DemoVerdict::Broken(stop)) => {
            line(format_args!(
                "both sides are left as they are; logs are in {logs}"
            ));
            Err(stop)
        }
        Err(stop) => {
            line(format_args!("logs are in {logs}"));
            // The first error is the one to tell.
            if let Err(second) = clean_after(&config).await {
                tracing::warn!(
                    event = "cleanup_failed",
                    "could not clean up: {}",
                    second.message
                );
            }
            Err(stop)
        }
    }
}

async fn show(
    options: &DemoArgs,
    config: &Config,
    pipeline: &mut DemoPipeline,
) -> Result<DemoVerdict, Stop> {
    line("creating the shop: rows on the publisher, empty tables on the subscriber");
    shop::refuse_foreign(config).await?;
    clean(config).await?;
    shop::open(config).await?;
    shop::fill(config).await?;
    line("walbraid setup");
    setup::run(config, &SetupArgs::default()).await?;
    line(format_args!(
        "walbraid produce, {} × walbraid consume: copying the existing rows",
        options.consumers
    ));
    pipeline.start()?;
    under_load(options, config, Some(pipeline)).await
}

/// Runs one part, on a pipeline that somebody else runs.
pub(crate) async fn run_part(
    options: &DemoArgs,
    part: DemoPart,
    config: &Config,
) -> Result<(), Stop> {
    match part {
        DemoPart::Shop => shop::open(config).await,
        DemoPart::Stock => {
            shop::open(config).await?;
            shop::fill(config).await
        }
        DemoPart::Clear => shop::close(config).await,
        DemoPart::Load => under_load(options, config, None).await?.into_result(),
    }
}

/// First stock, load, kill, drain, comparison, with a line each second.
async fn under_load(
    options: &DemoArgs,
    config: &Config,
    mut pipeline: Option<&mut DemoPipeline>,
) -> Result<DemoVerdict, Stop> {
    shop::fill(config).await?;
    // Both sides are alike when the load begins.
    drain(config, &mut pipeline, async || Ok(())).await?;
    let log = pipeline
        .as_ref()
        .map(|pipeline| pipeline.producer.log().to_owned());
    let board = DemoBoard::open(config, log).await?;
    line(format_args!(
        "{SHOPPERS} shoppers, {} transactions a second, for {} s",
        options.rate, options.seconds
    ));
    let mut workload = DemoWorkload::enter(options, config).await?;
    let duration = Duration::from_secs(options.seconds);
    let mut kill = KillState::at(workload.began + duration / 2);
    let migrates = pipeline.is_some() && config.producer_options.replicates_ddl;
    let mut is_migration_pending = migrates;
    let mut second = tokio::time::interval(Duration::from_secs(1));
    second.tick().await;
    while workload.began.elapsed() < duration {
        second.tick().await;
        line(board.show(&workload.load).await?);
        if is_migration_pending && workload.began.elapsed() >= duration / 4 {
            is_migration_pending = false;
            migration::run(config).await?;
        }
        if let Some(pipeline) = pipeline.as_deref_mut() {
            pipeline.check()?;
            kill.step(&mut pipeline.consumers[0]).await?;
        }
    }
    if let Some(pipeline) = pipeline.as_deref_mut() {
        kill.finish(&mut pipeline.consumers[0]).await?;
    }
    let load = workload.leave().await?;
    line("load stopped; draining");
    let began = Instant::now();
    drain(config, &mut pipeline, async || {
        line(board.show(&workload.load).await?);
        Ok(())
    })
    .await?;
    let drain = began.elapsed();
    let outcome = DemoOutcome {
        load,
        drain,
        killed: kill.killed(),
        found: workload.found().await?,
    };
    outcome.tell();
    if migrates && !is_migration_pending {
        migration::confirm(config).await?;
    }
    board.print_lanes().await?;
    let publisher = session::publisher(config, "walbraid demo").await?;
    let subscriber = session::subscriber(config, "walbraid demo").await?;
    let tables = compare::compare(&publisher, &subscriber, shop::TABLES)
        .await
        .or_stop("demo")?;
    Ok(outcome.judge(&tables))
}

/// Waits until the subscriber has everything; looks after the processes meanwhile.
async fn drain(
    config: &Config,
    pipeline: &mut Option<&mut DemoPipeline>,
    mut each_second: impl AsyncFnMut() -> Result<(), Stop>,
) -> Result<(), Stop> {
    let drained = wait::wait(
        config,
        None,
        Some(Duration::from_secs(DRAIN_TIMEOUT_S)),
        &Terminal,
    );
    tokio::pin!(drained);
    let mut second = tokio::time::interval(Duration::from_secs(1));
    second.tick().await;
    loop {
        tokio::select! {
            drained = &mut drained => return drained.map(|_| ()),
            _ = second.tick() => {}
        }
        each_second().await?;
        if let Some(pipeline) = pipeline.as_deref_mut() {
            pipeline.check()?;
        }
    }
}

/// Removes what a demo made, this one or one before.
async fn clean(config: &Config) -> Result<(), Stop> {
    teardown::remove(config, false, teardown::OnLoss::Ignore).await?;
    shop::close(config).await
}

/// The same, once the publisher has let go of the slot: the session that made it or read from it
/// has only just ended.
async fn clean_after(config: &Config) -> Result<(), Stop> {
    remove_stream(config).await?;
    shop::close(config).await
}

/// Removes a stream as soon as its slot is free.
async fn remove_stream(config: &Config) -> Result<(), Stop> {
    let began = Instant::now();
    loop {
        match teardown::remove(config, false, teardown::OnLoss::Ignore).await {
            Err(stop)
                if stop.kind == StopKind::SlotInUse
                    && began.elapsed() < Duration::from_millis(RELEASE_TIMEOUT_MS) =>
            {
                tokio::time::sleep(Duration::from_millis(RELEASE_POLL_MS)).await;
            }
            cleaned => return cleaned.map(|_| ()),
        }
    }
}

fn look_at_it(directory: &Path, config: &Config, pipeline: DemoPipeline) {
    let program = std::env::current_exe().unwrap_or_else(|_| "walbraid".into());
    let pids = pipeline.leave();
    let variables = config::variables();
    block(farewell::text(
        &program, directory, config, &pids, &variables,
    ));
}
