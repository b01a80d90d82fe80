//! `walbraid cutover`: drains the stream, prepares the subscriber, and lists all obstacles.
//!
//! Only `--reverse` changes the publisher. The command checks for writes again after the slow
//! steps. If the stream cannot be drained, the remaining steps are only rehearsed.

pub(crate) mod materialized_views;
pub mod obstacle;
mod relations;
mod reverse;
mod roles;
mod schema;
pub(crate) mod sequence_writer;
mod sequences;
pub(crate) mod unfinished;
pub(crate) mod unreplicated;
mod writes;

use tokio_postgres::error::SqlState;
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop, StopKind, Table, quote};
use walbraid_subscriber::inspect::Published;

use self::materialized_views::ViewList;
use self::obstacle::CutoverObstacle;
use self::relations::CutoverScope;
use self::reverse::ReverseStream;
use super::verify::{self, UnequalTable};
use super::wait;
use crate::config::Config;
use crate::ddl::reports;
use crate::operator::Operator;
use crate::options::diagnosis::{CutoverArgs, ObstacleKind, ObstacleWaiver, VerifyArgs};
use crate::schema_diff::SchemaComparer;
use crate::session::{self, OrStop, Session};
use crate::subscriber::{delay, unknown_stream};
use crate::verify::outcome::VerifyReport;

const STOP_WRITES: &str = "Stop the applications that write to the publisher, and try again.";
const LOCKED: &str = "an open or prepared transaction holds an exclusive lock on a published \
    table. \"walbraid doctor\" names it.";

struct CutoverProcedure<'a> {
    config: &'a Config,
    options: &'a CutoverArgs,
    operator: &'static dyn Operator,
    show_rows: &'a dyn Fn(&VerifyReport<'_>, &VerifyArgs),
    publisher: Session,
    subscriber: Session,
    tables: Vec<Published>,
    /// The end of the publisher's WAL when the command started.
    start: Lsn,
    reverse: Option<ReverseStream>,
}

/// Returns the obstacles, and the error of a step that failed. `show_rows` gets the result of
/// `--verify`.
pub async fn cut_over(
    config: &Config,
    options: &CutoverArgs,
    operator: &'static dyn Operator,
    show_rows: &dyn Fn(&VerifyReport<'_>, &VerifyArgs),
) -> Result<(Vec<CutoverObstacle>, Result<(), Stop>), Stop> {
    delay::refuse_delayed(config, "cut over to", "It lacks the newest transactions.")?;
    let publisher = session::primary(config, "walbraid cutover").await?;
    let subscriber = session::writing_subscriber(config, "walbraid cutover").await?;
    let reverse = ReverseStream::plan(config, options)?;
    if let Some(reverse) = &reverse {
        reverse.refuse_repetition(config, &subscriber).await?;
    }
    unknown_stream::require(config, &subscriber).await?;
    let publications = &config.producer.publisher.publications;
    let tables = match Published::read(&publisher, publications).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            let locked = CutoverObstacle::new(ObstacleKind::Writes, "", LOCKED);
            return Ok((vec![locked], Ok(())));
        }
        tables => tables.or_stop("publisher")?,
    };
    let start = inspect::committed_lsn(&publisher)
        .await
        .or_stop("publisher")?;
    let procedure = CutoverProcedure {
        config,
        options,
        operator,
        show_rows,
        publisher,
        subscriber,
        tables,
        start,
        reverse,
    };
    let mut obstacles = Vec::new();
    let outcome = procedure.run(&mut obstacles).await;
    Ok((obstacles, outcome))
}

/// Whether every step has run, and every obstacle is waived.
pub fn is_clear(
    found: &[CutoverObstacle],
    accepted: &[ObstacleWaiver],
    outcome: &Result<(), Stop>,
) -> bool {
    outcome.is_ok() && found.iter().all(|one| one.is_waived(accepted))
}

impl CutoverProcedure<'_> {
    /// Adds the obstacles to `found`, where they stay if a later step fails.
    async fn run(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        let is_rehearsal = self.options.check;
        if is_rehearsal {
            self.operator.report("waiting   for the stream to catch up");
        } else {
            let seconds = self.options.quiet_period.as_secs_f64();
            self.operator.report(&format!(
                "waiting   for {seconds} s without writes, and for the stream to drain"
            ));
            tokio::time::sleep(self.options.quiet_period).await;
        }
        let drained = self.drain(found).await;
        if drained.is_err() || !found.is_empty() {
            if let Err(stop) = self.prepare(found, true).await {
                self.operator
                    .report(&format!("skipped   further checks: {}", stop.message));
            }
            return drained;
        }
        if !is_rehearsal {
            self.operator
                .report("drained   the subscriber has flushed every transaction");
        }
        // This comes first, because it clears the marks of equal tables.
        self.compare_rows(found).await?;
        self.prepare(found, is_rehearsal).await?;
        if is_rehearsal {
            return Ok(());
        }
        self.drain(found).await?;
        match &self.reverse {
            Some(reverse) if is_clear(found, &self.options.accepted, &Ok(())) => {
                Box::pin(self.switch_direction(reverse, found)).await
            }
            _ => Ok(()),
        }
    }

    /// Open transactions come first: one that commits after that check is found in the topic.
    async fn drain(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        let timeout = Some(self.options.timeout);
        if self.options.check {
            return wait::wait(self.config, None, timeout, self.operator)
                .await
                .map(drop);
        }
        let mut writes = writes::uncommitted(self.config, &self.publisher, &self.tables).await?;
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

    /// Examines both catalogs, sets the sequences and refreshes the materialized views.
    async fn prepare(
        &self,
        found: &mut Vec<CutoverObstacle>,
        is_rehearsal: bool,
    ) -> Result<(), Stop> {
        let (config, publisher, subscriber) = (self.config, &self.publisher, &self.subscriber);
        let (sessions, operator) = ((publisher, subscriber), self.operator);
        let mut servers = SchemaComparer::open(config, "walbraid cutover").await?;
        let reports = reports::read(config, subscriber).await?;
        let comparison = servers.compare_once(config).await?;
        let scope = CutoverScope::read(&servers, &comparison).await?;
        found.extend(schema::obstacles(&servers, &comparison, &scope, reports, operator).await?);
        found.extend(unfinished::obstacles(config, subscriber, &scope).await?);
        let unreplicated = unreplicated::obstacles(publisher, &scope).await;
        found.extend(unreplicated.or_stop("publisher")?);
        let tables = (&self.tables[..], &scope);
        found.extend(sequences::advance(config, sessions, tables, is_rehearsal, operator).await?);
        let views = ViewList::of_publisher(publisher, &scope.on_publisher).await?;
        found.extend(
            materialized_views::refresh(config, subscriber, views, is_rehearsal, operator).await?,
        );
        if let Some(reverse) = &self.reverse {
            found.extend(Box::pin(self.rehearse_reverse(reverse)).await?);
        }
        Ok(())
    }

    async fn compare_rows(&self, found: &mut Vec<CutoverObstacle>) -> Result<(), Stop> {
        if !self.options.verify {
            self.operator
                .report("skipped   the comparison of rows (--verify)");
            return Ok(());
        }
        let options = VerifyArgs::with_timeout(self.options.timeout);
        let show = |report: &VerifyReport<'_>| (self.show_rows)(report, &options);
        let (clears_marks, operator) = (!self.options.check, self.operator);
        let unequal =
            verify::unequal_tables(self.config, &options, clears_marks, operator, &show).await?;
        for UnequalTable { name, error } in unequal {
            let text = match error {
                None => format!(
                    "the rows of table {name} differ. Run `walbraid verify --repair`, or resync \
                     the table."
                ),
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
