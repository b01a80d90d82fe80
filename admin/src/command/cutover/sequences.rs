//! Sets the subscriber's sequences so that they continue as the publisher's would.
//!
//! Sequences correspond by their owning column, or else by name. Column values are used only where
//! the publisher's sequence cannot be read. A cutover sets all sequences before its pause, and in
//! it only those that have moved since.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::flush::{flush_to_standbys, flush_wal};
use walbraid_subscriber::inspect::{self, Published};
use walbraid_subscriber::sequences::next_value::SequenceUses;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use super::sequence_writer::{
    CatalogSequence, SequenceState, SequenceWriter, find_moved, read_sources, read_targets,
};
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::{OrStop, Session};

/// A round of this duration is short enough for the pause.
const SHORT_ROUND: Duration = Duration::from_millis(100);

/// Whether the application may rely on this sequence of the publisher. A function or a client can
/// use any sequence, whatever its schema.
fn is_needed(sequence: &CatalogSequence, scope: &CutoverScope<'_>) -> bool {
    let mut tables = scope.published.tables.iter();
    // The scope lacks the tables of extensions.
    let is_replicated = |(table, _): &(String, String)| {
        let table = TableName::new(&sequence.schema, table);
        scope.published.tables.binary_search(&table).is_ok()
    };
    if sequence.owner.as_ref().is_some_and(is_replicated) {
        return true;
    }
    sequence.serves_scope.unwrap_or_else(|| {
        sequence.state.is_some()
            || scope.published.covers_schema(&sequence.schema)
            || tables.any(|table| table.schema == sequence.schema)
    })
}

/// A sequence of the publisher, and its counterpart.
struct SequencePair {
    source: CatalogSequence,
    target: Option<CatalogSequence>,
    is_needed: bool,
}

impl SequencePair {
    /// Makes the target continue after a readable source. Returns why it cannot, if that matters.
    async fn follow(&self, writer: &SequenceWriter<'_>) -> Result<Option<CutoverObstacle>, Stop> {
        let problem = match (self.source.state, &self.target) {
            (state, None) => state.is_none_or(SequenceState::is_used).then(|| {
                "does not exist on the subscriber. Run `walbraid schema apply`, or create it."
                    .to_owned()
            }),
            (None, Some(_)) => None,
            (Some(state), Some(target)) => writer.follow(target, state).await?,
        };
        let problem = problem.filter(|_| self.is_needed);
        Ok(problem.map(|problem| self.source.obstacle(&problem)))
    }

    async fn read_again(&mut self, (publisher, subscriber): Servers<'_>) -> Result<(), Stop> {
        let target = async {
            match &mut self.target {
                Some(target) => target.read_again(subscriber).await,
                None => Ok(()),
            }
        };
        tokio::try_join!(self.source.read_again(publisher), target).map(drop)
    }
}

/// The publisher and the subscriber.
type Servers<'a> = (&'a Session, &'a Session);

/// How one round treats the sequences.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SequenceRound {
    /// It only tests that it could set them.
    Rehearsal,
    /// It sets them while rows still arrive.
    Early,
    /// It sets them after the last row.
    Final,
}

/// The sequences of both servers, with the publisher's states that the last round followed.
pub(super) struct SequencePlan {
    pairs: Vec<SequencePair>,
    /// The subscriber's sequences without a readable source. They follow their columns' values.
    without_source: Vec<CatalogSequence>,
    tables: Vec<Published>,
    uses: SequenceUses,
}

/// Returns the sequences that are missing or cannot be set.
pub(super) async fn rehearse(
    config: &Config,
    servers: Servers<'_>,
    tables: (&[Published], &CutoverScope<'_>),
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let mut plan = SequencePlan::read(config, servers, tables).await?;
    plan.follow_all(config, servers.1, SequenceRound::Rehearsal, operator)
        .await
}

impl SequencePlan {
    /// Sets all sequences while the application still writes. Also returns the obstacles.
    pub(super) async fn prepare(
        config: &Config,
        servers: Servers<'_>,
        tables: (&[Published], &CutoverScope<'_>),
        operator: &dyn Operator,
    ) -> Result<(Self, Vec<CutoverObstacle>), Stop> {
        let mut plan = Self::read(config, servers, tables).await?;
        let following = plan.follow_all(config, servers.1, SequenceRound::Early, operator);
        let obstacles = following.await?;
        Ok((plan, obstacles))
    }

    /// Sets the sequences that have moved, so that few remain for the pause. Others move during a
    /// round, so it is repeated for as long as that makes it much shorter.
    pub(super) async fn follow_early_changes(
        &mut self,
        config: &Config,
        servers: Servers<'_>,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let mut previous = Duration::MAX;
        loop {
            let start = Instant::now();
            let obstacles = self
                .follow_moved(config, servers, SequenceRound::Early)
                .await?;
            let took = start.elapsed();
            if !obstacles.is_empty() || took <= SHORT_ROUND || took > previous / 4 * 3 {
                return Ok(obstacles);
            }
            previous = took;
        }
    }

    /// Sets the sequences that have moved, once the subscriber has the last row.
    pub(super) async fn follow_changes(
        &mut self,
        config: &Config,
        servers: Servers<'_>,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        self.follow_moved(config, servers, SequenceRound::Final)
            .await
    }

    async fn read(
        config: &Config,
        (publisher, subscriber): Servers<'_>,
        (tables, scope): (&[Published], &CutoverScope<'_>),
    ) -> Result<Self, Stop> {
        let (sources, targets) = tokio::join!(
            read_sources(publisher, &scope.on_publisher, scope.map),
            read_targets(subscriber, &scope.on_subscriber, &scope.foreign)
        );
        let (sources, targets) = (sources?, targets?);
        let by_name =
            BTreeMap::from_iter(targets.iter().map(|one| ((&one.schema, &one.name), one)));
        let by_owner: BTreeMap<_, _> = targets
            .iter()
            .filter_map(|one| Some(((&one.schema, one.owner.as_ref()?), one)))
            .collect();
        let mut without_source = BTreeMap::from_iter(targets.iter().map(|one| (one.oid, one)));
        let mut pairs = Vec::new();
        for source in sources {
            let owner = source.owner.as_ref();
            let owned = owner.and_then(|owner| by_owner.get(&(&source.schema, owner)));
            let target = owned.or_else(|| by_name.get(&(&source.schema, &source.name)));
            let target = target.copied().cloned();
            if let Some(target) = target.as_ref().filter(|_| source.state.is_some()) {
                without_source.remove(&target.oid);
            }
            pairs.push(SequencePair {
                is_needed: is_needed(&source, scope),
                source,
                target,
            });
        }
        // Column values would cost an interleaved sequence its remainder.
        without_source.retain(|_, one| {
            !config.consumer.replication.may_be_two_way()
                || one
                    .state
                    .is_none_or(|state| state.definition.increment.abs_diff(0) == 1)
        });
        Ok(Self {
            pairs,
            without_source: without_source.into_values().cloned().collect(),
            tables: tables.to_vec(),
            uses: SequenceUses::read(subscriber, &scope.published.tables).await?,
        })
    }

    async fn follow_all(
        &mut self,
        config: &Config,
        subscriber: &Session,
        round: SequenceRound,
        operator: &dyn Operator,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let pairs = Vec::from_iter(&self.pairs);
        let mut outcome = self.follow(config, subscriber, &pairs, round).await?;
        for SequencePair { source, target, .. } in pairs.into_iter().filter(|one| one.is_needed) {
            let Some(target) = target.as_ref().filter(|_| source.state.is_none()) else {
                continue;
            };
            let consequence = if outcome.from_columns.contains(&target.oid) {
                ", so the numbers of deleted rows could be used again"
            } else {
                ""
            };
            outcome.obstacles.push(source.obstacle(&format!(
                "cannot be read on the publisher{consequence}. Grant SELECT on it, and USAGE on \
                 its schema, to walbraid's role there."
            )));
        }
        (self.without_source).retain(|one| outcome.from_columns.contains(&one.oid));
        if round != SequenceRound::Rehearsal {
            operator.report(&format!("sequences {} advanced", outcome.statements));
        }
        outcome.obstacles.dedup();
        Ok(outcome.obstacles)
    }

    async fn follow_moved(
        &mut self,
        config: &Config,
        servers: Servers<'_>,
        round: SequenceRound,
    ) -> Result<Vec<CutoverObstacle>, Stop> {
        let sources = Vec::from_iter(self.pairs.iter().map(|pair| &pair.source));
        let moved = find_moved(servers.0, &sources).await?;
        let has_moved = |pair: &SequencePair| moved.contains(&pair.source.oid);
        let pairs = self.pairs.iter_mut().filter(|pair| has_moved(pair));
        try_join_all(pairs.map(|pair| pair.read_again(servers))).await?;
        let pairs = Vec::from_iter(self.pairs.iter().filter(|pair| has_moved(pair)));
        let outcome = self.follow(config, servers.1, &pairs, round).await?;
        Ok(outcome.obstacles)
    }

    /// Sets the targets of `pairs` and the sequences without a source, and makes that durable.
    async fn follow(
        &self,
        config: &Config,
        subscriber: &Session,
        pairs: &[&SequencePair],
        round: SequenceRound,
    ) -> Result<RoundOutcome, Stop> {
        let options = &config.consumer.replication;
        let writer = SequenceWriter {
            subscriber,
            uses: &self.uses,
            is_two_way: options.may_be_two_way(),
            is_rehearsal: round == SequenceRound::Rehearsal,
            rows_arrive: round != SequenceRound::Final,
            statements: Cell::new(0),
        };
        // One flush at the end makes all values durable. Without that right, each commit waits.
        let may_flush =
            !writer.is_rehearsal && flush_wal(subscriber, &config.stream, 0).await.is_ok();
        let level = if may_flush { "off" } else { "on" };
        let set_level = format!("SET synchronous_commit = {level}");
        subscriber.run(&set_level).await?;
        // Concurrent statements share their round trips.
        let problems = try_join_all(pairs.iter().map(|pair| pair.follow(&writer))).await?;
        let mut obstacles = Vec::from_iter(problems.into_iter().flatten());
        let targets = BTreeMap::from_iter(self.without_source.iter().map(|one| (one.oid, one)));
        let oids = Vec::from_iter(targets.keys().copied());
        let fallbacks =
            inspect::sequences::catch_up(subscriber, options, &self.tables, &oids).await;
        let fallbacks = fallbacks.or_stop("subscriber")?;
        for (oid, statement) in &fallbacks {
            if let Some(target) = targets.get(oid) {
                let problem = writer.set(target, statement.as_deref()).await?;
                obstacles.extend(problem.map(|problem| target.obstacle(&problem)));
            }
        }
        subscriber.run("SET synchronous_commit = on").await?;
        if may_flush && writer.statements.get() > 0 {
            flush_to_standbys(subscriber, &config.stream, 0).await?;
        }
        Ok(RoundOutcome {
            obstacles,
            statements: writer.statements.get(),
            from_columns: fallbacks.into_iter().map(|(oid, _)| oid).collect(),
        })
    }
}

struct RoundOutcome {
    obstacles: Vec<CutoverObstacle>,
    statements: usize,
    /// The subscriber's sequences that the values of their columns could decide.
    from_columns: BTreeSet<Oid>,
}
