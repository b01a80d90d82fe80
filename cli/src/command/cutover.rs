//! `walbraid cutover`: drains the stream, sets the sequences, and says whether switching is safe.
//!
//! The command never changes the publisher. It checks for writes again after every slow step.

mod sequences;
mod writes;

use std::process::ExitCode;

use tokio_postgres::error::SqlState;
use walbraid_consumer::inspect::Published;
use walbraid_producer::inspect;
use walbraid_schemas::finding::{Finding, Standing};
use walbraid_schemas::{Lsn, Stop, Table, quote};

use super::{verify, wait};
use crate::args::diagnosis::{CutoverArgs, VerifyArgs};
use crate::config::Config;
use crate::report::output::line;
use crate::report::verdict::NegativeVerdict;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::{out_of_sync, unknown_stream};

const STOP_WRITES: &str = "Stop the applications that write to the publisher, and try again.";
const LOCKED: &str = "an open or prepared transaction holds an exclusive lock on a published \
    table. \"walbraid doctor\" names it.";

struct CutoverProcedure<'a> {
    config: &'a Config,
    options: &'a CutoverArgs,
    publisher: Session,
    subscriber: Session,
    tables: Vec<Published>,
    /// The end of the publisher's WAL when the command started.
    start: Lsn,
}

pub(crate) async fn run(config: &Config, options: &CutoverArgs) -> Result<ExitCode, Stop> {
    let publisher = session::primary(config, "walbraid cutover").await?;
    let subscriber = session::writing_subscriber(config, "walbraid cutover").await?;
    unknown_stream::require(config, &subscriber).await?;
    let publications = &config.producer.publisher.publications;
    let tables = match Published::read(&publisher, publications).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            return conclude(Ok(vec![LOCKED.to_owned()]));
        }
        tables => tables.or_stop("publisher")?,
    };
    let start = inspect::committed_lsn(&publisher)
        .await
        .or_stop("publisher")?;
    let procedure = CutoverProcedure {
        config,
        options,
        publisher,
        subscriber,
        tables,
        start,
    };
    conclude(procedure.run().await)
}

/// Prints the obstacles and the verdict.
fn conclude(obstacles: Result<Vec<String>, Stop>) -> Result<ExitCode, Stop> {
    for obstacle in obstacles.iter().flatten() {
        line(format_args!("refused   {obstacle}"));
    }
    if obstacles.as_ref().is_ok_and(Vec::is_empty) {
        line("It is safe to switch to the subscriber. Do not write to the publisher again.");
        return Ok(ExitCode::SUCCESS);
    }
    line("It is NOT safe to switch.");
    obstacles.map(|_| NegativeVerdict::Unsafe.into())
}

impl CutoverProcedure<'_> {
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

    /// Describes the replicated tables that `verify` skips.
    fn not_compared(&self) -> impl Iterator<Item = String> {
        let partial = self.tables.iter().filter(|table| !table.is_mirrored());
        partial
            .map(Published::table)
            .filter(|one| {
                !self
                    .config
                    .consumer_options
                    .excludes(&one.schema, &one.name)
            })
            .map(|Table { schema, name, .. }| {
                format!(
                    "table {} was not compared, because its publication omits INSERT, UPDATE or \
                     DELETE. Check it with \"walbraid verify --table\", and omit --verify.",
                    quote::readable(schema, name)
                )
            })
    }

    async fn check_tables(&self) -> Result<Vec<String>, Stop> {
        if self.options.verify {
            let options = VerifyArgs::with_timeout(self.options.timeout);
            let is_equal = verify::is_equal(self.config, &options).await?;
            let differ = (!is_equal).then(|| "tables differ".to_owned());
            return Ok(differ.into_iter().chain(self.not_compared()).collect());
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
