//! `walbraid cutover`: drains the stream, prepares the subscriber, and lists all obstacles.
//!
//! Only `--reverse`, [`switch`], `exports`, `readers` and `jobs` change the publisher. The command
//! checks for writes again after the slow steps. If the stream cannot be drained, the remaining
//! steps are only rehearsed.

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
mod readers;
mod relations;
mod reverse;
mod roles;
mod schema;
pub(crate) mod sequence_writer;
mod sequences;
mod sizes;
pub(crate) mod stale;
mod successor_file;
pub mod switch;
pub(crate) mod unfinished;
pub(crate) mod unreplicated;
mod writes;

use std::cell::Cell;

use tokio_postgres::error::SqlState;
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop, StopKind, Table, quote};
use walbraid_subscriber::inspect::Published;
use walbraid_subscriber::store::scrubs;
use walbraid_subscriber::store::streams::StreamEnd;

use self::exports::ExportMove;
use self::materialized_views::ViewList;
use self::obstacle::{CutoverObstacle, describe_refusal};
use self::relations::CutoverScope;
use self::reverse::ReverseStream;
use self::sequences::SequencePlan;
use self::unreplicated::UnreplicatedData;
use crate::command::verify::outcome::VerifyReport;
use crate::command::verify::{self, UnequalTable};
use crate::command::wait;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::{CutoverArgs, ObstacleKind, ObstacleWaiver, VerifyArgs};
use crate::schema::ddl::pending::PendingProbe;
use crate::schema::ddl::reports;
use crate::schema::schema_diff::SchemaComparer;
use crate::servers::extensions::jobs::resume_paused;
use crate::servers::published::describe_search_path;
use crate::servers::publisher::coverage::EmptyPublications;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::subscriber::scrub::ScrubReport;
use crate::servers::subscriber::{delay, statistics};
use crate::stream::lifecycle::{self, StreamCommand, StreamPhase};

const APPLICATION: &str = "walbraid cutover";

const STOP_WRITES: &str = "Stop the applications that write to the publisher, and try again.";
const LOCKED: &str = "an open or prepared transaction holds an exclusive lock on a published \
    table. \"walbraid doctor\" names it.";

/// Shows the result of `--verify`.
pub type ShowRows<'a> = &'a dyn Fn(&VerifyReport<'_>, &VerifyArgs);

/// How the subscriber's sequences and materialized views are treated.
#[derive(Clone, Copy, Eq, PartialEq)]
enum PreparationMode {
    /// Nothing is changed.
    Rehearsal,
    /// The publisher's writes have stopped.
    Cutover,
    /// The publisher still takes writes, and the reverse stream is prepared.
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
    has_handed_over: Cell<bool>,
}

/// Returns the obstacles, and the error of a step that failed. With `--switch`, this only
/// rehearses; [`switch::switch_clients`] does the rest.
pub async fn cut_over(
    config: &Config,
    options: &CutoverArgs,
    operator: &'static dyn Operator,
    show_rows: ShowRows<'_>,
) -> Result<(Vec<CutoverObstacle>, Result<(), Stop>), Stop> {
    refuse_settings(config, options)?;
    let mut procedure = CutoverProcedure::open(config, options, operator, show_rows).await?;
    let mut obstacles = Vec::new();
    let has_paused_jobs =
        !procedure.expects_writes() && Box::pin(procedure.jobs().pause(&options.accepted)).await?;
    let outcome = match procedure.read_tables(&mut obstacles).await {
        Ok(true) => Ok(Box::pin(procedure.run(&mut obstacles)).await),
        unread => unread.map(|_| Ok(())),
    };
    if !procedure.expects_writes() && !procedure.has_handed_over.get() {
        Box::pin(procedure.report_decided_moves()).await;
    }
    let sessions = (&procedure.publisher, &procedure.subscriber);
    if has_paused_jobs
        && !procedure.has_handed_over.get()
        && let Err(stop) = Box::pin(resume_paused(sessions, &config.stream, operator)).await
    {
        operator.report(&format!(
            "failed    to resume pg_cron's jobs: {}. `walbraid setup` resumes them.",
            stop.message
        ));
    }
    Ok((obstacles, outcome?))
}

fn refuse_settings(config: &Config, options: &CutoverArgs) -> Result<(), Stop> {
    delay::refuse_delayed(config, "cut over to", "It lacks the newest transactions.")?;
    if options.reverse.is_some() && !config.schema_map().is_empty() {
        let message = "a stream with \"subscriber.schemas\" cannot be reversed";
        return Err(Stop::new(StopKind::Usage, message).hint("Omit --reverse."));
    }
    match options.switch {
        true => switch::require_settings(config),
        false => Ok(()),
    }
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
    /// Connects. [`Self::read_tables`] must follow.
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
        if let Err(refusal) = lifecycle::require_stream(config, &subscriber, command).await {
            // A reversal may have been killed between its fence and the export's hand-over.
            if let Some(reverse) = reverse.as_ref().filter(|_| !options.check)
                && let Ok(StreamPhase::Ended(ending)) =
                    lifecycle::read_stored_phase(config, &subscriber).await
                && ending.record.end == StreamEnd::Reversed
            {
                Box::pin(reverse.continue_export(config)).await?;
            }
            return Err(refusal);
        }
        let moves = ExportMove::plan_all(config, options)?;
        let publisher = session::primary(config, APPLICATION).await?;
        // For a switch, this is an obstacle.
        if !options.switch
            && let Some(text) = describe_search_path(config.schema_map())
        {
            operator.report(&format!("warning   {text}"));
        }
        Ok(Self {
            config,
            options,
            operator,
            show_rows,
            publisher,
            subscriber,
            tables: Vec::new(),
            start: Lsn::INVALID,
            reverse,
            moves,
            has_handed_over: Cell::new(false),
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

    /// Adds the obstacles to `found`, where they stay if a later step fails.
    async fn run(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        if !Box::pin(self.await_stream(found)).await? {
            return Ok(());
        }
        // This comes first, because it clears the marks of equal tables.
        self.compare_rows(found).await?;
        // The other checks would wait for the same lock.
        if found.iter().any(|one| one.kind == ObstacleKind::Writes) && !self.is_clear(found) {
            return Ok(());
        }
        if self.expects_writes() {
            Box::pin(self.prepare(found, PreparationMode::Rehearsal)).await?;
            if self.options.switch {
                Box::pin(self.rehearse_switch(found)).await?;
            }
            return Ok(());
        }
        let (unreplicated, _) = Box::pin(self.prepare(found, PreparationMode::Cutover)).await?;
        found.extend(Box::pin(jobs::runs::end_runs(&self.publisher)).await?);
        self.drain(found).await?;
        self.recheck_unreplicated(&unreplicated, found).await?;
        if let Some(reverse) = self.reverse.as_ref().filter(|_| self.is_clear(found)) {
            Box::pin(self.switch_direction(reverse, &unreplicated, found)).await?;
        } else if self.is_clear(found) {
            Box::pin(self.move_exports(&unreplicated, found)).await?;
        }
        if self.is_clear(found) {
            scrubs::store_cutover(&self.subscriber, &self.config.stream, true).await?;
            self.hand_over(found).await?;
        }
        Ok(())
    }

    /// Whether the applications may be writing to the publisher.
    fn expects_writes(&self) -> bool {
        self.options.check || self.options.switch
    }

    fn is_clear(&self, found: &[CutoverObstacle]) -> bool {
        is_clear(found, &self.options.accepted, &Ok(()))
    }

    /// The first drain. If that fails, this lists the other obstacles, and does not return true.
    async fn await_stream(&self, found: &mut Vec<CutoverObstacle>) -> Result<bool, Stop> {
        let operator = self.operator;
        if self.expects_writes() {
            operator.report("waiting   for the stream to catch up");
        } else {
            let seconds = self.options.quiet_period.as_secs_f64();
            operator.report(&format!(
                "waiting   for {seconds} s without writes, and for the stream to drain"
            ));
            tokio::time::sleep(self.options.quiet_period).await;
        }
        let drained = self.drain(found).await;
        if let Err(stop) = &drained {
            operator.report(&format!("failed    {}", stop.message));
        }
        if drained.is_err() || !found.is_empty() {
            if let Err(stop) = Box::pin(self.prepare(found, PreparationMode::Rehearsal)).await {
                operator.report(&format!("skipped   further checks: {}", stop.message));
            }
            return drained.map(|()| false);
        }
        if !self.expects_writes() {
            operator.report("drained   the subscriber has flushed every transaction");
        }
        Ok(true)
    }

    /// Open transactions come first: one that commits after that check is found in the topic.
    async fn drain(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        let timeout = Some(self.options.timeout);
        if self.expects_writes() {
            return wait::wait(self.config, None, timeout, self.operator)
                .await
                .map(drop);
        }
        let (publisher, patience) = (&self.publisher, self.options.timeout);
        let mut writes =
            writes::uncommitted(self.config, publisher, &self.tables, patience).await?;
        if writes.is_empty() {
            wait::wait(self.config, None, timeout, self.operator).await?;
            writes.extend(writes::committed(self.config, &self.subscriber, self.start).await?);
        }
        found.extend(writes.into_iter().map(|what| {
            let text = format!("the publisher still takes writes: {what}. {STOP_WRITES}");
            CutoverObstacle::new(ObstacleKind::Writes, "", text)
        }));
        Ok(())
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

    /// Examines both catalogs, sets the sequences and refreshes the materialized views. For a
    /// switch, it also returns the plan with which to set the sequences again.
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
        obstacle::add_new(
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
            let advancing = sequences::advance(config, sessions, tables, is_rehearsal, operator);
            (None, advancing.await?)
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
        if mode != PreparationMode::Switch && !awaits_schema {
            self.rehearse_moves(found).await;
        }
        match &self.reverse {
            Some(_) if mode == PreparationMode::Switch => {}
            Some(_) if awaits_schema => {
                operator.report("skipped   the check of the reverse stream");
            }
            Some(reverse) => found.extend(Box::pin(self.rehearse_reverse(reverse)).await?),
            None => {}
        }
        Ok((unreplicated, plan))
    }

    async fn compare_rows(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        if !self.options.verify {
            self.operator
                .report("skipped   the comparison of rows (--verify)");
            let scrub = ScrubReport::read(self.config, &self.subscriber).await?;
            self.operator
                .report(&format!("rows      {}", scrub.describe_comparison()));
            let sessions = (&self.publisher, &self.subscriber);
            let finding = sizes::find_obstacles(
                self.config,
                sessions,
                &self.tables,
                self.options.timeout,
                self.operator,
            );
            found.extend(Box::pin(finding).await.or_else(sizes::describe_lock)?);
            return Ok(());
        }
        // The comparison clears only the marks that exist before it. `prepare` reports a failure.
        gate::check_watch(self.config).await;
        let options = VerifyArgs::with_timeout(self.options.timeout);
        let show = |report: &VerifyReport<'_>| (self.show_rows)(report, &options);
        let stores_result = !self.options.check;
        let unequal =
            verify::unequal_tables(self.config, &options, stores_result, self.operator, &show)
                .await?;
        // `prepare` reports the gaps.
        let is_reported = |one: &UnequalTable| one.is_different || !one.is_gap;
        for table in unequal.into_iter().filter(is_reported) {
            let name = table.name;
            let text = match table.error.filter(|_| !table.is_gap) {
                None => unfinished::describe_difference(&name),
                Some(stop) if stop.kind == StopKind::SubscriberShape => format!(
                    "table {name} was not compared: {}. {}",
                    stop.message,
                    stop.hint.unwrap_or_default()
                ),
                Some(stop) => return Err(stop),
            };
            found.push(CutoverObstacle::new(ObstacleKind::Rows, name, text));
        }
        for published in self.tables.iter().filter(|table| !table.is_mirrored()) {
            let Table { schema, name, .. } = published.table();
            if !self.config.consumer_options.excludes(schema, name) {
                let name = quote::readable(schema, name);
                let text = format!(
                    "table {name} was not compared, because its publication omits INSERT, UPDATE \
                     or DELETE. Check it with `walbraid verify --table`."
                );
                found.push(CutoverObstacle::new(ObstacleKind::Rows, name, text));
            }
        }
        Ok(())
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
