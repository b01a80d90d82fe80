//! `walbraid demo`: replicates a small shop between real servers, and kills the consumer midway.
//!
//! [`show`] lists the steps: create the tables on both servers, run `setup`, start the producer and
//! the consumer as separate processes, prepare a transaction, apply a load, run a [`migration`],
//! kill and restart the consumer, wait until it catches up, and compare every table. The [`outage`]
//! checks the prepared transaction, the Kafka offsets and the parallel apply of the backlog.
//! Meanwhile, [`audit`] checks the shop's balances on the subscriber, and [`probe`] measures how
//! long a commit takes to become visible. With `--only`, one part of the demo runs against an
//! existing pipeline.
//!
//! Everything that the demo creates is named `walbraid_demo`, apart from what `setup` installs. It
//! is removed at the end, unless `--keep` is given or the servers differ. If a schema of that name
//! exists and the demo did not create it, the demo reports an error and leaves it unchanged.

mod audit;
mod backlog;
mod board;
mod compare;
mod farewell;
mod graph;
mod kill;
mod load;
mod migration;
mod offsets;
mod outage;
mod outcome;
mod prepared;
mod probe;
mod process;
mod servers;
mod shop;
mod two_way;
mod workload;

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior};
use walbraid_admin::command::{teardown, wait};
use walbraid_admin::config::{self, Config};
use walbraid_admin::operator::options::SetupArgs;
use walbraid_admin::operator::signals::Interrupts;
use walbraid_admin::servers::session::{self, OrStop};
use walbraid_schemas::{Stop, StopKind};

use crate::args::{DemoArgs, DemoPart};
use crate::command::setup;
use crate::report::output::{block, line};
use crate::report::terminal::Terminal;
use board::DemoBoard;
use outage::ConsumerOutage;
use outcome::{DemoOutcome, DemoVerdict};
use prepared::{PreparedStage, PreparedVisit};
use process::DemoPipeline;
use servers::{DemoDirection, DemoServers, GROUP, WORKERS};
use shop::SHOPPERS;
use workload::DemoWorkload;

const DRAIN_TIMEOUT_S: u64 = 300;
/// The board prints about this many lines, but one at least every [`BOARD_PERIOD_S_MAX`] seconds.
const BOARD_LINES: u64 = 10;
const BOARD_PERIOD_S_MAX: u64 = 3;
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
    let config = servers.write_configuration(&directory, &direction)?;
    let mut prepared = PreparedVisit::connect(&config).await?;
    direction.is_two_phase = prepared.is_possible();
    direction.replicates_ddl = migration::is_possible(&config).await?;
    let config = servers.write_configuration(&directory, &direction)?;
    let mut pipeline = DemoPipeline::new(&directory, options.consumers);
    let shown = tokio::select! {
        shown = Box::pin(show(options, &config, &mut pipeline, &mut prepared)) => shown,
        () = interrupts.next() => Err(Stop::new(StopKind::Internal, "demo was interrupted")),
    };
    if let Err(stop) = prepared.abandon(&config).await {
        warn_of_leftovers(&stop);
    }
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
                warn_of_leftovers(&second);
            }
            Err(stop)
        }
    }
}

fn warn_of_leftovers(stop: &Stop) {
    tracing::warn!(
        event = "cleanup_failed",
        "could not clean up: {}",
        stop.message
    );
}

async fn show(
    options: &DemoArgs,
    config: &Config,
    pipeline: &mut DemoPipeline,
    prepared: &mut PreparedVisit,
) -> Result<DemoVerdict, Stop> {
    start_stream(options, config, pipeline).await?;
    prepared.prepare().await?;
    drain(config, &mut Some(pipeline), async || Ok(())).await?;
    prepared.check(config, PreparedStage::Prepared).await?;

    let log = pipeline.producer.log().to_owned();
    let mut run = LoadRun::start(options, config, Some(log)).await?;
    let kill_at = run.workload.began + run.duration / 2;
    let mut outage =
        ConsumerOutage::schedule(config, options.partitions, prepared, kill_at).await?;
    let migrates = config.producer.replicates_ddl;
    let mut is_migration_pending = migrates;
    while run.next_second(outage.is_ongoing()).await? {
        if is_migration_pending && run.workload.began.elapsed() >= run.duration / 4 {
            is_migration_pending = false;
            migration::run(config).await?;
        }
        pipeline.check()?;
        outage.step(pipeline, run.count_committed()).await?;
    }
    let load = run.workload.leave().await?;
    outage.finish(pipeline, run.count_committed()).await?;

    let outcome = run
        .drain(config, Some(pipeline), load, outage.killed())
        .await?;
    if migrates && !is_migration_pending {
        migration::confirm(config).await?;
    }
    let confirmed = outage.confirm().await;
    match compare_tables(config, &outcome).await? {
        DemoVerdict::Equal => confirmed.map(|()| DemoVerdict::Equal),
        broken @ DemoVerdict::Broken(_) => Ok(broken),
    }
}

/// Creates the shop and its stream, and waits for the initial copy.
async fn start_stream(
    options: &DemoArgs,
    config: &Config,
    pipeline: &mut DemoPipeline,
) -> Result<(), Stop> {
    line("creating the shop: rows on the publisher, empty tables on the subscriber");
    shop::refuse_foreign(config).await?;
    clean(config).await?;
    shop::open(config).await?;
    shop::fill(config).await?;
    line("walbraid setup");
    setup::run(config, &SetupArgs::default()).await?;
    block(format_args!(
        "to show parallel apply, the demo sets consumer.workers = {WORKERS} and consumer.group = \
         {GROUP}\n  (by default, workers join during a backlog, and a unit has up to 2048 \
         transactions)"
    ));
    line(format_args!(
        "walbraid produce, {} × walbraid consume: copying the existing rows",
        options.consumers
    ));
    pipeline.start()?;
    drain(config, &mut Some(pipeline), async || Ok(())).await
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
        DemoPart::Load => run_load(options, config).await?.into_result(),
    }
}

/// Stocks the shop, runs the load, and compares both sides.
async fn run_load(options: &DemoArgs, config: &Config) -> Result<DemoVerdict, Stop> {
    shop::fill(config).await?;
    // Both sides are alike when the load begins.
    drain(config, &mut None, async || Ok(())).await?;
    let mut run = LoadRun::start(options, config, None).await?;
    while run.next_second(false).await? {}
    let load = run.workload.leave().await?;
    let outcome = run.drain(config, None, load, None).await?;
    compare_tables(config, &outcome).await
}

/// The running load, and the board that reports on it.
struct LoadRun {
    board: DemoBoard,
    workload: DemoWorkload,
    duration: Duration,
    ticks: Interval,
}

impl LoadRun {
    /// `log` is the producer's, if the demo runs it.
    async fn start(
        options: &DemoArgs,
        config: &Config,
        log: Option<PathBuf>,
    ) -> Result<Self, Stop> {
        let board = DemoBoard::open(config, log).await?;
        line(format_args!(
            "{SHOPPERS} shoppers, up to {} transactions a second, for {} s",
            options.rate, options.seconds
        ));
        let workload = DemoWorkload::enter(options, config).await?;
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        ticks.tick().await;
        Ok(Self {
            board,
            workload,
            duration: Duration::from_secs(options.seconds),
            ticks,
        })
    }

    /// Waits for the next second, and prints a line if one is due or `is_eventful`. Returns false
    /// if the load's time was already over.
    async fn next_second(&mut self, is_eventful: bool) -> Result<bool, Stop> {
        if self.workload.began.elapsed() >= self.duration {
            return Ok(false);
        }
        self.ticks.tick().await;
        let second = self.workload.began.elapsed().as_secs();
        let period = (self.duration.as_secs() / BOARD_LINES).clamp(1, BOARD_PERIOD_S_MAX);
        if is_eventful || second.is_multiple_of(period) {
            line(self.board.show(&self.workload.load).await?);
        }
        Ok(true)
    }

    fn count_committed(&self) -> u64 {
        self.workload.load.committed.load(Ordering::Relaxed)
    }

    /// Waits until the subscriber has all of a load that ran for `load`, and prints its figures.
    async fn drain(
        self,
        config: &Config,
        mut pipeline: Option<&mut DemoPipeline>,
        load: Duration,
        killed: Option<Instant>,
    ) -> Result<DemoOutcome, Stop> {
        line("load stopped; draining");
        let began = Instant::now();
        drain(config, &mut pipeline, async || {
            line(self.board.show(&self.workload.load).await?);
            Ok(())
        })
        .await?;
        let outcome = DemoOutcome {
            load,
            drain: began.elapsed(),
            killed,
            found: self.workload.found().await?,
        };
        outcome.tell();
        self.board.print_lanes().await?;
        Ok(outcome)
    }
}

async fn compare_tables(config: &Config, outcome: &DemoOutcome) -> Result<DemoVerdict, Stop> {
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
