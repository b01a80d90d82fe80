//! Sets the subscriber's sequences so that they continue as the publisher's would.
//!
//! Sequences correspond by their owning column, or else by name. Column values are used only where
//! the publisher's sequence cannot be read.

use std::cell::Cell;
use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use walbraid_schemas::{Stop, quote};
use walbraid_subscriber::database::flush::{flush_to_standbys, flush_wal};
use walbraid_subscriber::inspect::{self, Published};
use walbraid_subscriber::sequences::next_value::SequenceUses;

use super::obstacle::CutoverObstacle;
use super::relations::CutoverScope;
use super::sequence_writer::{CatalogSequence, SequenceState, SequenceWriter, read_sequences};
use crate::config::Config;
use crate::operator::Operator;
use crate::session::{OrStop, Session};

/// Whether the application may rely on this sequence of the publisher. A function or a client can
/// use any sequence, whatever its schema.
fn is_needed(sequence: &CatalogSequence, scope: &CutoverScope<'_>) -> bool {
    let mut tables = scope.published.tables.iter();
    sequence.serves_scope.unwrap_or_else(|| {
        sequence.state.is_some()
            || scope.published.covers_schema(&sequence.schema)
            || tables.any(|table| table.schema == sequence.schema)
    })
}

/// Makes `target` continue after a readable `source`. Returns why it cannot, if so.
async fn follow_source(
    writer: &SequenceWriter<'_>,
    source: &CatalogSequence,
    target: Option<&CatalogSequence>,
) -> Result<Option<String>, Stop> {
    match (source.state, target) {
        (state, None) => Ok(state.is_none_or(SequenceState::is_used).then(|| {
            "does not exist on the subscriber. Run `walbraid schema apply`, or create it."
                .to_owned()
        })),
        (None, Some(_)) => Ok(None),
        (Some(state), Some(target)) => writer.follow(target, state).await,
    }
}

/// Returns the sequences that are missing or cannot be set.
pub(super) async fn advance(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    (tables, scope): (&[Published], &CutoverScope<'_>),
    is_rehearsal: bool,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let options = &config.consumer_options;
    let (sources, targets) = tokio::join!(
        read_sequences(publisher, &scope.on_publisher),
        read_sequences(subscriber, &scope.on_subscriber)
    );
    let (sources, targets) = (
        sources.or_stop("publisher")?,
        targets.or_stop("subscriber")?,
    );
    let by_name = BTreeMap::from_iter(targets.iter().map(|one| ((&one.schema, &one.name), one)));
    let by_owner: BTreeMap<_, _> = targets
        .iter()
        .filter_map(|one| Some(((&one.schema, one.owner.as_ref()?), one)))
        .collect();
    let writer = SequenceWriter {
        subscriber,
        uses: SequenceUses::read(subscriber, &scope.published.tables).await?,
        is_two_way: options.may_be_two_way(),
        is_rehearsal,
        statements: Cell::new(0),
    };
    // One flush at the end makes all values durable. Without that right, each commit waits.
    let may_flush = !is_rehearsal && flush_wal(subscriber, &config.stream, 0).await.is_ok();
    let level = if may_flush { "off" } else { "on" };
    let set_level = format!("SET synchronous_commit = {level}");
    subscriber.run(&set_level).await?;
    let pairs = Vec::from_iter(sources.iter().map(|source| {
        let owner = source.owner.as_ref();
        let owned = owner.and_then(|owner| by_owner.get(&(&source.schema, owner)));
        let target = owned.or_else(|| by_name.get(&(&source.schema, &source.name)));
        (source, target.copied())
    }));
    // Concurrent statements share their round trips.
    let attempts = pairs
        .iter()
        .map(|&(source, target)| follow_source(&writer, source, target));
    let problems = try_join_all(attempts).await?;
    let mut obstacles = Vec::new();
    let mut without_source = BTreeMap::from_iter(targets.iter().map(|one| (one.oid, one)));
    let mut unreadable = Vec::new();
    for ((source, target), problem) in pairs.into_iter().zip(problems) {
        if let Some(target) = target {
            if source.state.is_some() {
                without_source.remove(&target.oid);
            } else if is_needed(source, scope) {
                unreadable.push((source, target.oid));
            }
        }
        let problem = problem.filter(|_| is_needed(source, scope));
        obstacles.extend(problem.map(|problem| source.obstacle(&problem)));
    }
    // Column values would cost an interleaved sequence its remainder.
    without_source.retain(|_, one| {
        !options.may_be_two_way()
            || one
                .state
                .is_none_or(|state| state.definition.increment.abs_diff(0) == 1)
    });
    let oids = Vec::from_iter(without_source.keys().copied());
    let fallbacks = inspect::sequences::catch_up(subscriber, options, tables, &oids).await;
    let fallbacks = fallbacks.or_stop("subscriber")?;
    for (oid, statement) in &fallbacks {
        if let Some(target) = without_source.get(oid) {
            let problem = writer.set(target, statement.as_deref()).await?;
            obstacles.extend(problem.map(|problem| target.obstacle(&problem)));
        }
    }
    subscriber.run("SET synchronous_commit = on").await?;
    if may_flush && writer.statements.get() > 0 {
        flush_to_standbys(subscriber, &config.stream, 0).await?;
    }
    for (source, target) in unreadable {
        if fallbacks.iter().any(|(oid, _)| *oid == target) {
            operator.report(&format!(
                "warning   sequence {} cannot be read on the publisher, so it is only advanced \
                 past the rows that use it",
                quote::readable(&source.schema, &source.name)
            ));
        } else {
            obstacles.push(source.obstacle(
                "cannot be read on the publisher. Grant SELECT on it, and USAGE on its schema, to \
                 walbraid's role there.",
            ));
        }
    }
    if !is_rehearsal {
        operator.report(&format!("sequences {} advanced", writer.statements.get()));
    }
    obstacles.dedup();
    Ok(obstacles)
}
