//! `walbraid cutover`: drains the stream, sets the sequences, and says whether switching is safe.
//!
//! The command never changes the publisher. It checks for writes again after every slow step.

mod sequences;
mod writes;

use std::process::ExitCode;

use walbraid_consumer::inspect::Published;
use walbraid_producer::inspect;
use walbraid_schemas::finding::{Finding, Standing};
use walbraid_schemas::{Lsn, Stop};

use super::{verify, wait};
use crate::args::diagnosis::{Cutover, Verify};
use crate::config::Config;
use crate::report::output::{line, printable};
use crate::report::verdict::Verdict;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::{out_of_sync, unknown_stream};

const STOP_WRITES: &str = "Stop the applications that write to the publisher, and try again.";

struct Procedure<'a> {
    config: &'a Config,
    options: &'a Cutover,
    publisher: Session,
    subscriber: Session,
    tables: Vec<Published>,
    /// The end of the publisher's WAL when the command started.
    start: Lsn,
}

pub(crate) async fn run(config: &Config, options: &Cutover) -> Result<ExitCode, Stop> {
    let publisher = session::primary(config, "walbraid cutover").await?;
    let subscriber = session::writing_subscriber(config, "walbraid cutover").await?;
    unknown_stream::require(config, &subscriber).await?;
    let publications = &config.producer.publisher.publications;
    let tables = Published::read(&publisher, publications)
        .await
        .or_stop("publisher")?;
    let start = inspect::committed_lsn(&publisher)
        .await
        .or_stop("publisher")?;
    let procedure = Procedure {
        config,
        options,
        publisher,
        subscriber,
        tables,
        start,
    };
    let obstacles = procedure.run().await;
    for obstacle in obstacles.iter().flatten() {
        line(format_args!("refused   {}", printable(obstacle)));
    }
    if obstacles.as_ref().is_ok_and(Vec::is_empty) {
        line("It is safe to switch to the subscriber. Do not write to the publisher again.");
        return Ok(ExitCode::SUCCESS);
    }
    line("It is NOT safe to switch.");
    obstacles.map(|_| Verdict::Unsafe.into())
}

impl Procedure<'_> {
    /// Returns the obstacles that the first unsuccessful step found.
    async fn run(&self) -> Result<Vec<String>, Stop> {
        let seconds = self.options.quiet_period.as_secs_f64();
        line(format_args!(
            "waiting   for {seconds} s without writes, and for the stream to drain"
        ));
        tokio::time::sleep(self.options.quiet_period).await;
        let mut obstacles = self.drain().await?;
        if obstacles.is_empty() {
            line("drained   the subscriber has flushed every transaction");
            obstacles = self.check_tables().await?;
        }
        if obstacles.is_empty() {
            obstacles =
                sequences::advance(self.config, &self.publisher, &self.subscriber, &self.tables)
                    .await?;
        }
        if obstacles.is_empty() {
            obstacles = self.drain().await?;
        }
        Ok(obstacles)
    }

    /// Open transactions come first: one that commits after that check is found in the topic.
    async fn drain(&self) -> Result<Vec<String>, Stop> {
        let mut found = writes::uncommitted(&self.publisher, &self.tables).await?;
        if found.is_empty() {
            wait::wait(self.config, None, Some(self.options.timeout)).await?;
            found.extend(writes::committed(self.config, &self.subscriber, self.start).await?);
        }
        let describe = |what| format!("the publisher still takes writes: {what}. {STOP_WRITES}");
        Ok(found.into_iter().map(describe).collect())
    }

    async fn check_tables(&self) -> Result<Vec<String>, Stop> {
        if self.options.verify {
            let options = Verify::with_timeout(self.options.timeout);
            let is_equal = verify::is_equal(self.config, &options).await?;
            return Ok(Vec::from_iter(
                (!is_equal).then(|| "tables differ".to_owned()),
            ));
        }
        line("skipped   the comparison of rows (--verify)");
        let describe = |finding: &Finding| {
            let (message, _, hint) = finding.parts();
            let is_good = matches!(finding.standing, Standing::Good(_));
            (!is_good).then(|| format!("{message}. {}", hint.unwrap_or_default()))
        };
        let findings = out_of_sync::findings(self.config, &self.subscriber).await;
        Ok(findings.iter().filter_map(describe).collect())
    }
}
