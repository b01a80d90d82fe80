//! Sets the subscriber's sequences so that they continue as the publisher's would.
//!
//! Sequences correspond by their owning column, or else by name. Column values are used only where
//! the publisher's sequence cannot be read.

use std::cell::Cell;
use std::collections::BTreeMap;

use walbraid_schemas::{Stop, quote};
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

/// Returns the sequences that are missing or cannot be set.
pub(super) async fn advance(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    (tables, scope): (&[Published], &CutoverScope<'_>),
    is_rehearsal: bool,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let options = &config.consumer_options;
    let sources = read_sequences(publisher, &scope.on_publisher).await;
    let targets = read_sequences(subscriber, &scope.on_subscriber).await;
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
    subscriber.run("SET synchronous_commit = on").await?;
    let mut obstacles = Vec::new();
    let mut without_source = BTreeMap::from_iter(targets.iter().map(|one| (one.oid, one)));
    let mut unreadable = Vec::new();
    for source in &sources {
        let owner = source.owner.as_ref();
        let owned = owner.and_then(|owner| by_owner.get(&(&source.schema, owner)));
        let target = owned.or_else(|| by_name.get(&(&source.schema, &source.name)));
        let problem = match (source.state, target) {
            (state, None) => state.is_none_or(SequenceState::is_used).then(|| {
                "does not exist on the subscriber. Run `walbraid schema apply`, or create it."
                    .to_owned()
            }),
            (None, Some(target)) => {
                unreadable.extend(is_needed(source, scope).then_some((source, target.oid)));
                None
            }
            (Some(state), Some(target)) => {
                without_source.remove(&target.oid);
                writer.follow(target, state).await?
            }
        };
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
