//! `walbraid cutover`: lists all obstacles, and then ends the stream and closes the publisher.
//!
//! This module examines both servers, which is all that a rehearsal does. [`switch`] takes the
//! steps. A plain cutover is a switch without commands: a person stops and starts the clients.

mod database;
mod drain;
mod exports;
mod exposure;
pub(crate) mod gate;
mod jobs;
mod left_behind;
pub(crate) mod materialized_views;
pub mod obstacle;
mod pending;
mod quiet;
mod readers;
mod relations;
mod reporter;
mod reverse;
mod roles;
pub mod rows;
mod schema;
pub(crate) mod sequence_writer;
mod sequences;
pub(crate) mod stale;
mod successor_file;
pub mod switch;
pub(crate) mod unfinished;
pub(crate) mod unreplicated;
mod writes;

use tokio_postgres::error::SqlState;
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::inspect::Published;

use self::exports::ExportMove;
use self::materialized_views::ViewList;
use self::obstacle::{CutoverObstacle, add_new, describe_refusal};
use self::quiet::QuietStart;
use self::relations::CutoverScope;
use self::reporter::DistinctReporter;
use self::reverse::ReverseStream;
use self::sequences::SequencePlan;
use self::switch::progress::SwitchProgress;
use self::unreplicated::UnreplicatedData;
use crate::command::verify::outcome::VerifyReport;
use crate::command::wait;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::{CutoverArgs, ObstacleKind, ObstacleWaiver, VerifyArgs};
use crate::schema::ddl::pending::PendingProbe;
use crate::schema::ddl::reports;
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::publisher::coverage::EmptyPublications;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::subscriber::{delay, statistics};
use crate::stream::lifecycle::{self, StreamCommand};

const APPLICATION: &str = "walbraid cutover";

const LOCKED: &str = "an open or prepared transaction holds an exclusive lock on a published \
    table. \"walbraid doctor\" names it.";

/// Shows the result of the comparison of rows.
pub(crate) type ShowRows<'a> = &'a dyn Fn(&VerifyReport<'_>, &VerifyArgs);

/// How the subscriber's sequences and materialized views are treated.
#[derive(Clone, Copy, Eq, PartialEq)]
enum PreparationMode {
    /// Nothing is changed.
    Rehearsal,
    /// The publisher is still open, and the reverse stream is prepared.
    Switch,
}

struct CutoverProcedure<'a> {
    config: &'a Config,
    options: &'a CutoverArgs,
    operator: &'static dyn Operator,
    show_rows: ShowRows<'a>,
    publisher: Session,
    subscriber: Session,
    tables: Vec<Published>,
    /// The end of the publisher's WAL when the tables were read.
    start: Lsn,
    reverse: Option<ReverseStream>,
    moves: Vec<ExportMove>,
    quiet_start: Option<QuietStart>,
}

/// Cuts over, continues an unfinished cutover, or rehearses one. `progress` is also valid after an
/// error.
pub async fn cut_over(
    config: &Config,
    options: &CutoverArgs,
    operator: &'static dyn Operator,
    show_rows: ShowRows<'_>,
    progress: &mut SwitchProgress,
) -> Result<(), Stop> {
    refuse_settings(config, options)?;
    let mut config = config.clone();
    if !options.switch {
        config.cutover.omit_commands(options.timeout);
    }
    if !options.check {
        let switching = switch::switch_clients(&config, options, operator, show_rows, progress);
        return Box::pin(switching).await;
    }
    let mut procedure = CutoverProcedure::open(&config, options, operator, show_rows).await?;
    if Box::pin(procedure.examine(progress)).await? && options.switch {
        Box::pin(procedure.rehearse_pause(&mut progress.obstacles)).await?;
    }
    Ok(())
}

fn refuse_settings(config: &Config, options: &CutoverArgs) -> Result<(), Stop> {
    delay::refuse_delayed(config, "cut over to", "It lacks the newest transactions.")?;
    if options.reverse.is_some() && !config.schema_map().is_empty() {
        let message = "a stream with \"subscriber.schemas\" cannot be reversed";
        return Err(Stop::new(StopKind::Usage, message).hint("Omit --reverse."));
    }
    if options.switch {
        switch::require_settings(config)?;
    }
    Ok(())
}

/// Whether every step has run, and every obstacle is waived.
pub fn is_clear(
    found: &[CutoverObstacle],
    accepted: &[ObstacleWaiver],
    outcome: &Result<(), Stop>,
) -> bool {
    outcome.is_ok() && found.iter().all(|one| one.is_waived(accepted))
}

impl<'a> CutoverProcedure<'a> {
    /// Connects. [`Self::examine`] must follow.
    async fn open(
        config: &'a Config,
        options: &'a CutoverArgs,
        operator: &'static dyn Operator,
        show_rows: ShowRows<'a>,
    ) -> Result<Self, Stop> {
        let subscriber = session::subscriber(config, APPLICATION).await?;
        let reverse = ReverseStream::plan(config, options)?;
        let command = StreamCommand::Cutover {
            reverse: reverse.is_some(),
        };
        lifecycle::require_stream(config, &subscriber, command).await?;
        let moves = ExportMove::plan_all(config, options)?;
        let publisher = session::primary(config, APPLICATION).await?;
        Ok(Self {
            config,
            options,
            operator: DistinctReporter::wrap(operator),
            show_rows,
            publisher,
            subscriber,
            tables: Vec::new(),
            start: Lsn::INVALID,
            reverse,
            moves,
            quiet_start: None,
        })
    }

    /// Returns false, with an obstacle, if a lock hides the published tables.
    async fn read_tables(&mut self, found: &mut Vec<CutoverObstacle>) -> Result<bool, Stop> {
        let publications = &self.config.producer.publisher.publications;
        let map = self.config.schema_map();
        self.tables = match Published::read_renamed(&self.publisher, publications, map).await {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                found.push(CutoverObstacle::new(ObstacleKind::Writes, "", LOCKED));
                return Ok(false);
            }
            tables => tables.or_stop("publisher")?,
        };
        self.start = (inspect::committed_lsn(&self.publisher).await).or_stop("publisher")?;
        Ok(true)
    }

    /// Finds the obstacles before anything is changed. They stay in `progress` if a later step
    /// fails. Returns false if a lock has prevented that.
    async fn examine(&mut self, progress: &mut SwitchProgress) -> Result<bool, Stop> {
        let found = &mut progress.obstacles;
        self.quiet_start = self.start_quiet_period().await?;
        if !self.read_tables(found).await? {
            return Ok(false);
        }
        Box::pin(self.await_stream(found)).await?;
        match Box::pin(self.list_obstacles(found)).await {
            Err(stop) if stop.kind == StopKind::OpenTransactions => {
                let text = describe_refusal(stop);
                found.push(CutoverObstacle::new(ObstacleKind::Writes, "", text));
                return Ok(false);
            }
            listed => listed?,
        }
        let rows = Box::pin(self.compare_rows(found)).await?;
        if rows.has_cleared_marks {
            found.retain(|one| !one.is_about_rows());
            let mut latest = Vec::new();
            Box::pin(self.list_obstacles(&mut latest)).await?;
            add_new(found, latest);
        }
        progress.rows = rows.evidence;
        add_new(found, rows.obstacles);
        Box::pin(self.require_quiet(found)).await?;
        Ok(true)
    }

    /// Finds the obstacles that need no comparison of rows.
    async fn list_obstacles(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        Box::pin(self.prepare(found, PreparationMode::Rehearsal)).await?;
        Box::pin(self.examine_clients(found)).await
    }

    /// Whether the applications may be writing to the publisher.
    fn expects_writes(&self) -> bool {
        self.options.check || self.options.switch
    }

    fn is_clear(&self, found: &[CutoverObstacle]) -> bool {
        is_clear(found, &self.options.accepted, &Ok(()))
    }

    /// The first drain. If that fails, this still lists the other obstacles.
    async fn await_stream(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        let operator = self.operator;
        operator.report("waiting   for the stream to catch up");
        let Err(cause) = self.catch_up().await else {
            return Ok(());
        };
        operator.report(&format!("failed    {}", cause.message));
        if let Err(stop) = Box::pin(self.prepare(found, PreparationMode::Rehearsal)).await {
            operator.report(&format!("skipped   further checks: {}", stop.message));
        }
        Err(cause)
    }

    async fn catch_up(&self) -> Result<(), Stop> {
        let waiting = wait::wait(self.config, None, Some(self.options.timeout), self.operator);
        Box::pin(waiting).await.map(drop)
    }

    /// Finds the large objects and unlogged rows that have appeared since [`Self::prepare`].
    async fn recheck_unreplicated(
        &self,
        unreplicated: &UnreplicatedData,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        let finding = unreplicated.find_new(&self.publisher, found, &self.options.accepted);
        let new = Box::pin(finding).await?;
        found.extend(new);
        Ok(())
    }

    /// Examines both catalogs, sets the sequences and refreshes the materialized views. Unless
    /// this is a rehearsal, it also returns the plan with which to set the sequences again.
    async fn prepare(
        &self,
        found: &mut Vec<CutoverObstacle>,
        mode: PreparationMode,
    ) -> Result<(UnreplicatedData, Option<SequencePlan>), Stop> {
        let (config, publisher, subscriber) = (self.config, &self.publisher, &self.subscriber);
        let (sessions, operator) = ((publisher, subscriber), self.operator);
        let is_rehearsal = mode == PreparationMode::Rehearsal;
        let probe = PendingProbe::start(config, subscriber).await;
        let mut servers = SchemaComparer::open(config, APPLICATION).await?;
        let reports = reports::read(config, subscriber).await?;
        let comparison = servers.compare_once(config).await?;
        let scope = CutoverScope::read(config, &servers, &comparison).await?;
        found.extend(
            schema::obstacles(config, &servers, &comparison, &scope, reports, operator).await?,
        );
        let finding = left_behind::find_obstacles(config, publisher, &scope, operator);
        found.extend(Box::pin(finding).await?);
        found.extend(Box::pin(self.jobs().prepare(is_rehearsal)).await?);
        found.extend(gate::check_watch(config).await);
        add_new(
            found,
            unfinished::obstacles(config, subscriber, &scope).await?,
        );
        let unreplicated = UnreplicatedData::locate(publisher, &scope, self.options).await?;
        found.extend(Box::pin(unreplicated.find_new(publisher, &[], &[])).await?);
        let finding = stale::find_for_cutover(config, sessions, &scope.published.tables, found);
        let stale = Box::pin(finding).await?;
        found.extend(stale);
        let tables = (&self.tables[..], &scope);
        let (plan, obstacles) = if mode == PreparationMode::Switch {
            let (plan, obstacles) =
                SequencePlan::prepare(config, sessions, tables, operator).await?;
            (Some(plan), obstacles)
        } else {
            (
                None,
                sequences::rehearse(config, sessions, tables, operator).await?,
            )
        };
        found.extend(obstacles);
        statistics::collect(subscriber, &scope.on_subscriber, is_rehearsal, operator).await?;
        let views = ViewList::of_publisher(publisher, &scope).await?;
        found.extend(
            materialized_views::refresh(config, subscriber, views, is_rehearsal, operator).await?,
        );
        found.extend(Box::pin(gate::check_target(config)).await?);
        let accepted = &self.options.accepted;
        let folding = pending::fold(config, probe, sessions, &comparison, accepted, found);
        let awaits_schema = Box::pin(folding).await?;
        if let Some(empty) = EmptyPublications::find(config, publisher).await?
            && let Some(stop) = empty.describe_mistake(config)
        {
            let text = describe_refusal(stop);
            let kind = ObstacleKind::Schema;
            found.push(CutoverObstacle::new(kind, "publication", text));
        }
        found.extend(Box::pin(self.examine_readers()).await?);
        if is_rehearsal && !awaits_schema {
            self.rehearse_moves(found).await;
        }
        match &self.reverse {
            Some(_) if !is_rehearsal => {}
            Some(_) if awaits_schema => {
                operator.report("skipped   the check of the reverse stream");
            }
            Some(reverse) => found.extend(Box::pin(self.rehearse_reverse(reverse)).await?),
            None => {}
        }
        Ok((unreplicated, plan))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_switch_is_safe_only_if_every_step_ran_and_every_obstacle_is_waived() {
        use ObstacleKind::{Index, Rows};
        let found = ["a", "b"].map(|name| CutoverObstacle::new(Rows, name, ""));
        let waive = |kind, name: Option<&str>| ObstacleWaiver {
            kind,
            name: name.map(str::to_owned),
        };
        let failed = Err(Stop::new(StopKind::WaitTimedOut, "late"));
        for (count, accepted, outcome, expected) in [
            (0, vec![], Ok(()), true),
            (0, vec![], failed.clone(), false),
            (1, vec![], Ok(()), false),
            (1, vec![waive(Index, None)], Ok(()), false),
            (1, vec![waive(Rows, Some("a"))], Ok(()), true),
            (2, vec![waive(Rows, Some("a"))], Ok(()), false),
            (2, vec![waive(Rows, None)], Ok(()), true),
            (2, vec![waive(Rows, None)], failed, false),
        ] {
            let is_clear = is_clear(&found[..count], &accepted, &outcome);
            assert_eq!(is_clear, expected, "{count} {accepted:?} {outcome:?}");
        }
    }
}
