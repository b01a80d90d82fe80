//! The slow steps of a cutover, which run while the publisher is still open.

use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::{Instant, timeout};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::promotions;

use super::clients::ClientList;
use super::pause::SubscriberOpening;
use super::type_oids;
use crate::command::cutover::drain::SwitchDrain;
use crate::command::cutover::exports::handover::await_export;
use crate::command::cutover::jobs::runs::end_runs;
use crate::command::cutover::obstacle::{CutoverObstacle, add_new};
use crate::command::cutover::sequences::SequencePlan;
use crate::command::cutover::unreplicated::UnreplicatedData;
use crate::command::cutover::{CutoverProcedure, PreparationMode, gate};
use crate::operator::options::SqlServer;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::schema::version::{SchemaVersion, WatchedSchemas};
use crate::servers::published::ForeignSchemas;
use crate::servers::publisher::scope::PublishedScope;
use crate::servers::session::{OrStop, Session};
use crate::servers::write_gate::WriteGate;
use crate::stream::lifecycle::{self, StreamCommand};

/// The first drains before the pause aim at this duration. Later ones may take half the limit.
const DRAIN_TARGET: Duration = Duration::from_millis(250);
const TARGETED_DRAINS: u32 = 5;
const DRAINS_MAX: u32 = 50;

/// Everything that the pause needs, with its connections open.
pub(super) struct PreparedPause<'a> {
    pub(super) drain: SwitchDrain<'a>,
    pub(super) sequences: SequencePlan,
    pub(super) schemas: ComparedSchemas,
    pub(super) unreplicated: UnreplicatedData,
    pub(super) closes_publisher: bool,
    pub(super) publisher_gate: WriteGate<'a>,
    pub(super) opening: SubscriberOpening<'a>,
}

/// The versions that both schemas had before their last comparison.
pub(super) struct ComparedSchemas {
    sources: WatchedSchemas,
    targets: WatchedSchemas,
    on_publisher: SchemaVersion,
    on_subscriber: SchemaVersion,
}

async fn read_version(server: &Session, scope: &WatchedSchemas) -> Result<SchemaVersion, Stop> {
    (SchemaVersion::read(server, scope).await).or_stop(server.server())
}

impl ComparedSchemas {
    pub(super) async fn find_migrations(
        &self,
        (publisher, subscriber): (&Session, &Session),
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let (on_publisher, on_subscriber) = try_join(
            read_version(publisher, &self.sources),
            read_version(subscriber, &self.targets),
        )
        .await?;
        let server = if on_publisher != self.on_publisher {
            "publisher"
        } else if on_subscriber != self.on_subscriber {
            "subscriber"
        } else {
            return Ok(Vec::new());
        };
        let text = format!(
            "the schema of the {server} changed after it was compared. Try again when no \
             migration runs."
        );
        Ok(vec![CutoverObstacle::new(ObstacleKind::Writes, "", text)])
    }
}

impl<'a> CutoverProcedure<'a> {
    /// The additional checks of `--check --switch`.
    pub(in crate::command::cutover) async fn rehearse_pause(
        &self,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        let drain = SwitchDrain::open(self.config, self.sessions(), &self.tables).await?;
        found.extend(drain.find_prepared(&self.publisher).await?);
        match self.is_clear(found) {
            true => self.reduce_lag(&drain).await,
            false => Ok(()),
        }
    }

    /// Like [`Self::check_switch`], with the reports that a cutover gives only once.
    pub(in crate::command::cutover) async fn examine_clients(
        &self,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<(), Stop> {
        if self.options.switch {
            let clients = ClientList::read(&self.publisher).await?;
            clients.report(self.config.cutover.pause_limit, self.operator);
            type_oids::report_differences(&self.publisher, &self.subscriber, self.operator).await?;
        }
        if self.check_switch(found).await? {
            found.extend(self.rehearse_watch().await?);
        }
        Ok(())
    }

    /// Checks the privileges and the other writers. Returns whether the publisher will be closed.
    async fn check_switch(&self, found: &mut Vec<CutoverObstacle>) -> Result<bool, Stop> {
        let (config, publisher) = (self.config, &self.publisher);
        lifecycle::admit(config, &self.subscriber, StreamCommand::Switch).await?;
        promotions::require_rights(&self.subscriber).await?;
        let plan = Box::pin(gate::plan_closing(config, publisher, self.operator)).await?;
        add_new(found, plan.obstacles);
        if self.options.switch {
            let locked_out = gate::find_locked_out(config, publisher, self.operator);
            add_new(found, Box::pin(locked_out).await?);
        }
        let renamed = gate::check_schema_map(config, self.options.switch, self.operator);
        add_new(found, Vec::from_iter(renamed));
        Ok(plan.closes_publisher)
    }

    /// Returns `None` if it has found an obstacle that is not waived.
    pub(super) async fn prepare_pause(
        &mut self,
        found: &mut Vec<CutoverObstacle>,
    ) -> Result<Option<PreparedPause<'a>>, Stop> {
        let (config, operator) = (self.config, self.operator);
        if let Some(reverse) = &self.reverse {
            let preparing =
                reverse.prepare(config, &self.publisher, self.options.timeout, operator);
            add_new(found, Box::pin(preparing).await?);
        }
        if self.is_clear(found) {
            self.prepare_moves().await?;
        }
        // Any later migration changes a version, and any earlier one is compared below.
        let scope = PublishedScope::read(config, &self.publisher).await?;
        let foreign = ForeignSchemas::read(config, &self.subscriber, &scope.tables).await?;
        let sources = WatchedSchemas::of_publisher(&scope, config.schema_map());
        let targets = WatchedSchemas::of_subscriber(&scope, &foreign);
        let on_publisher = read_version(&self.publisher, &sources).await?;
        if !self.is_clear(found) || !self.read_tables(found).await? {
            return Ok(None);
        }
        self.catch_up().await?;
        let schemas = ComparedSchemas {
            on_subscriber: read_version(&self.subscriber, &targets).await?,
            on_publisher,
            sources,
            targets,
        };
        let sessions = self.sessions();
        let drain = SwitchDrain::open(config, sessions, &self.tables).await?;
        let mut latest = Vec::new();
        let (unreplicated, sequences) =
            Box::pin(self.prepare(&mut latest, PreparationMode::Switch)).await?;
        add_new(found, latest);
        if let Some(reverse) = &self.reverse {
            let renewal = Box::pin(reverse.renew_baseline(config, &self.publisher));
            add_new(found, renewal.await?);
            Box::pin(await_export(
                config,
                &self.publisher,
                self.start,
                self.options.timeout,
            ))
            .await?;
        }
        self.renew_moves(found).await;
        let closes_publisher = self.check_switch(found).await?;
        add_new(found, drain.find_prepared(&self.publisher).await?);
        let Some(mut sequences) = sequences.filter(|_| self.is_clear(found)) else {
            return Ok(None);
        };
        if closes_publisher {
            add_new(found, Box::pin(self.prepare_watch()).await?);
        }
        let mut publisher_gate = WriteGate::new(config, SqlServer::Publisher);
        publisher_gate.connect().await?;
        let mut opening = SubscriberOpening::new(config);
        Box::pin(opening.connect()).await?;
        add_new(found, gate::check_watch(config).await);
        // The pause repeats these checks, but the clients need not wait for a known refusal.
        add_new(found, schemas.find_migrations(sessions).await?);
        add_new(found, drain.find_new_work(&self.subscriber).await?);
        if !self.options.switch {
            add_new(found, Box::pin(end_runs(&self.publisher)).await?);
            Box::pin(self.require_quiet(found)).await?;
        }
        self.recheck_unreplicated(&unreplicated, found).await?;
        if !self.is_clear(found) {
            return Ok(None);
        }
        self.reduce_lag(&drain).await?;
        // This comes last, because each sequence that moves afterwards lengthens the pause.
        let moved = sequences.follow_early_changes(config, sessions).await?;
        add_new(found, moved);
        Ok(self.is_clear(found).then_some(PreparedPause {
            drain,
            sequences,
            schemas,
            unreplicated,
            closes_publisher,
            publisher_gate,
            opening,
        }))
    }

    /// Drains the stream repeatedly, until one drain is short enough for the pause.
    async fn reduce_lag(&self, drain: &SwitchDrain<'_>) -> Result<(), Stop> {
        let (limit, start) = (self.config.cutover.pause_limit, Instant::now());
        let mut took = Duration::ZERO;
        for round in 1..=DRAINS_MAX {
            let left = self.options.timeout.saturating_sub(start.elapsed());
            let round_start = Instant::now();
            let Ok(drained) = timeout(left, drain.catch_up(self.sessions())).await else {
                took = took.max(round_start.elapsed());
                break;
            };
            drained?;
            took = round_start.elapsed();
            if is_short_enough(took, round, limit) {
                let line = format!("checked   the stream drains in {} ms", took.as_millis());
                self.operator.report(&line);
                return Ok(());
            }
        }
        let message = format!(
            "the stream needs {} ms to drain, which is too long for {}",
            took.as_millis(),
            self.config.cutover.describe_limit()
        );
        let hint = "Try again under less load, or raise the limit.";
        let stop = Stop::new(StopKind::WaitTimedOut, message).hint(hint);
        Err(crate::servers::stream_slot::add_replay_lag(self.config, None, stop).await)
    }

    pub(in crate::command::cutover) fn sessions(&self) -> (&Session, &Session) {
        (&self.publisher, &self.subscriber)
    }
}

fn is_short_enough(drain: Duration, round: u32, pause_limit: Duration) -> bool {
    drain <= pause_limit / 2 && (drain <= DRAIN_TARGET || round > TARGETED_DRAINS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_begins_only_after_a_drain_well_below_its_limit() {
        for (drain_ms, round, limit_ms, expected) in [
            (100, 1, 5_000, true),
            (1_000, 1, 5_000, false),
            (1_000, 6, 5_000, true),
            (3_000, 6, 5_000, false),
            (100, 6, 150, false),
        ] {
            let [drain, limit] = [drain_ms, limit_ms].map(Duration::from_millis);
            assert_eq!(is_short_enough(drain, round, limit), expected, "{drain:?}");
        }
    }
}
