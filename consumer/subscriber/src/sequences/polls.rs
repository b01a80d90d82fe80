//! Applies the sequence values that the producer has polled.
//!
//! A poll can be ahead of the stream, and so name a sequence that a later migration creates. A
//! value that cannot be set therefore never stops the stream. It stays pending, is tried again, and
//! is reported if that does not help. It is dropped when a whole round has not repeated it.
//!
//! That migration can also replace or redefine a sequence that has got its value. The producer does
//! not repeat an unchanged value at once, so the last one of each sequence is kept.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::config::ReplicationSettings;
use futures_util::future::join_all;
use tokio_postgres::{Client, Statement};
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::envelope::sequences::{SequenceBatch, SequenceName};
use walbraid_schemas::sql::quote;
use walbraid_schemas::{LinkKind, Part};

use super::catalog::{self, LocalSequence};
use super::rows::RowTracker;
use super::update::{SequenceUpdate, UPDATE};
use crate::database::catalog::Session;

/// Rows wait while polled values are applied, so a locked sequence is left for the next attempt.
const LOCK_TIMEOUT: &str = "5ms";

/// How long a sequence may be missing or locked before a warning is logged.
const WARNING_DELAY: Duration = Duration::from_secs(15);

/// The sequences that one call of [`PolledValues::reopen_changed`] looks up.
const RECHECKED_SEQUENCES_MAX: usize = 100;

/// The values that are set in one pipeline. This bounds the memory, and the work that an
/// interruption loses.
const PIPELINED_VALUES_MAX: usize = 500;

struct PendingValue {
    value: i64,
    cycles: bool,
    since: Instant,
    /// Whether it was received in or after the latest round.
    is_current: bool,
    is_reported: bool,
}

/// Why a value was not set.
struct UnsetReason {
    text: String,
    /// Whether the cause can go away without an administrator.
    may_pass: bool,
}

/// The last polled value of each sequence.
#[derive(Default)]
pub struct PolledValues {
    /// Those that have not been set yet.
    pending: BTreeMap<SequenceName, PendingValue>,
    /// The others, each with the sequence as it was then.
    settled: BTreeMap<SequenceName, (PendingValue, Arc<LocalSequence>)>,
    /// How many of `settled` are still to be looked up again, and the last one that was.
    doubted_count: usize,
    last_rechecked: Option<SequenceName>,
    /// The migration that a pending value needs may still be on its way.
    is_behind: bool,
}

/// Whether `consumer.exclude_tables` matches the sequence or the table that owns it.
pub(crate) fn is_excluded(replication: &ReplicationSettings, sequence: &SequenceName) -> bool {
    let owner = sequence.owner.iter().map(|(table, _)| table);
    owner
        .chain([&sequence.name])
        .any(|name| replication.excludes(&sequence.schema, name))
}

/// Whether a value that was polled [`WARNING_DELAY`] ago can still be ahead of the subscriber.
fn is_behind(kind: LinkKind, commit_time_us: i64, now: SystemTime) -> bool {
    let committed = u64::try_from(commit_time_us).ok().filter(|us| *us > 0);
    let since_epoch = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    kind == LinkKind::Ddl
        || committed.is_some_and(|us| Duration::from_micros(us) + WARNING_DELAY < since_epoch)
}

impl PolledValues {
    pub fn count(&self) -> usize {
        self.pending.len()
    }

    pub fn receive(&mut self, batch: SequenceBatch, replication: &ReplicationSettings) {
        if batch.starts_round {
            self.pending
                .retain(|_, pending| std::mem::take(&mut pending.is_current));
            self.settled
                .retain(|_, (settled, _)| std::mem::take(&mut settled.is_current));
        }
        for polled in batch.values {
            if is_excluded(replication, &polled.sequence) {
                continue;
            }
            self.settled.remove(&polled.sequence);
            let earlier = self.pending.get(&polled.sequence);
            let pending = PendingValue {
                value: polled.value,
                cycles: polled.cycles,
                since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
                is_current: true,
                is_reported: earlier.is_some_and(|earlier| earlier.is_reported),
            };
            self.pending.insert(polled.sequence, pending);
        }
    }

    /// Notes the stream's latest records. While they hold a schema change or an old transaction,
    /// the time until a warning does not run.
    pub fn note_records<'a>(&mut self, mut parts: impl Iterator<Item = &'a Part>, now: SystemTime) {
        self.is_behind = parts.any(|part| is_behind(part.kind, part.commit_time_us, now));
    }

    /// Notes that sequences may have been replaced or redefined.
    pub fn doubt_sequences(&mut self) {
        self.doubted_count = self.settled.len();
    }

    /// Looks up the next doubted sequences, and makes the values of changed ones pending again.
    pub async fn reopen_changed(&mut self, client: &Client) -> Result<(), Failure> {
        let names = self.list_doubted();
        if names.is_empty() {
            return Ok(());
        }
        let found = catalog::find(client, &Vec::from_iter(&names)).await?;
        self.doubted_count -= names.len();
        self.last_rechecked = names.last().cloned();
        for (name, now) in names.into_iter().zip(found) {
            let was = self.settled.get(&name).map(|(_, was)| was);
            if now.is_some_and(|now| Some(&now) != was)
                && let Some((value, _)) = self.settled.remove(&name)
            {
                // The value may be from before the change, so a failure is not reported.
                let reopened = PendingValue {
                    is_current: false,
                    since: Instant::now(),
                    ..value
                };
                self.pending.insert(name, reopened);
            }
        }
        Ok(())
    }

    /// The sequences take turns, so that frequent changes delay none of them for ever.
    fn list_doubted(&self) -> Vec<SequenceName> {
        let start = self.last_rechecked.as_ref().map_or(Unbounded, Excluded);
        let later = self.settled.range::<SequenceName, _>((start, Unbounded));
        let count = self.doubted_count.min(self.settled.len());
        let names = later.chain(&self.settled).map(|(name, _)| name.clone());
        names.take(count.min(RECHECKED_SEQUENCES_MAX)).collect()
    }

    /// Sets the pending values that can be set, and returns the number of statements. Fails only
    /// if the session does. Cancel-safe.
    pub async fn apply(
        &mut self,
        session: &Session,
        rows: &mut RowTracker,
    ) -> Result<u64, Failure> {
        let (mut statements, mut names) = (0, self.list_pending(None));
        while !names.is_empty() {
            let next = self.list_pending(names.last());
            statements += self.apply_named(session, rows, names).await?;
            names = next;
        }
        Ok(statements)
    }

    /// The pending sequences for the pipeline that follows the one which ends with `last`.
    fn list_pending(&self, last: Option<&SequenceName>) -> Vec<SequenceName> {
        let start = last.map_or(Unbounded, Excluded);
        let later = self.pending.range::<SequenceName, _>((start, Unbounded));
        let names = later.map(|(name, _)| name.clone());
        names.take(PIPELINED_VALUES_MAX).collect()
    }

    /// Like [`Self::apply`], for the result of [`Self::list_pending`].
    async fn apply_named(
        &mut self,
        session: &Session,
        rows: &mut RowTracker,
        names: Vec<SequenceName>,
    ) -> Result<u64, Failure> {
        let found = catalog::look_up(session, &Vec::from_iter(&names)).await?;
        let statement = session.statement(UPDATE).await?;
        let mut attempts = Vec::new();
        for (name, local) in names.iter().zip(&found) {
            attempts.push(self.pending[name].set(session, &statement, local.clone(), rows));
        }
        let outcomes = join_all(attempts).await;
        let outcomes = outcomes.into_iter().collect::<Result<Vec<_>, _>>()?;
        let mut statements = 0;
        for ((name, local), outcome) in names.into_iter().zip(found).zip(outcomes) {
            let Some(mut value) = self.pending.remove(&name) else {
                continue;
            };
            match outcome {
                Err(reason) => {
                    if self.is_behind {
                        value.since = Instant::now();
                    }
                    value.report(&name, &reason);
                    self.pending.insert(name, value);
                }
                Ok(set) => {
                    if let Some((update, reached)) = set {
                        statements += 1;
                        rows.note(&update, reached);
                    }
                    self.settled.extend(local.map(|one| (name, (value, one))));
                }
            }
        }
        Ok(statements)
    }
}

/// The update and its result if one was needed, or why the value was not set.
type SetOutcome = Result<Option<(SequenceUpdate, i64)>, UnsetReason>;

impl PendingValue {
    async fn set(
        &self,
        client: &Client,
        statement: &Statement,
        local: Option<Arc<LocalSequence>>,
        rows: &RowTracker,
    ) -> Result<SetOutcome, Failure> {
        let unset = |text, may_pass| Ok(Err(UnsetReason { text, may_pass }));
        let Some(local) = local else {
            let text = "it does not exist on the subscriber. Run `walbraid schema apply`, or list \
                        it in consumer.exclude_tables.";
            return unset(text.to_owned(), true);
        };
        if let Some(grant) = &local.missing_grant {
            let text = format!("permission denied. On the subscriber, run: {grant}");
            return unset(text, false);
        }
        let nearest = self.value.clamp(local.definition.min, local.definition.max);
        if local.definition.is_later(self.value, nearest) {
            let text = "the value is outside its limits on the subscriber. Run `walbraid schema \
                        apply`.";
            return unset(text.to_owned(), true);
        }
        if nearest != self.value {
            return Ok(Ok(None));
        }
        let update = SequenceUpdate::to_polled(local, self.value, self.cycles);
        let has_reached = |value| rows.has_reached(&update.sequence, value);
        if has_reached(self.value) && !update.restart.is_some_and(|(from, _)| has_reached(from)) {
            return Ok(Ok(None));
        }
        match update.run(client, statement, Some(LOCK_TIMEOUT)).await {
            Ok(reached) => Ok(Ok(Some((update, reached)))),
            Err(Failure::Transient(error)) if error.cause == Cause::Connection => {
                Err(Failure::Transient(error))
            }
            Err(failure) => unset(failure.into_stop().message, true),
        }
    }

    fn report(&mut self, name: &SequenceName, reason: &UnsetReason) {
        let is_due = !reason.may_pass || self.since.elapsed() >= WARNING_DELAY;
        if is_due && self.is_current && !self.is_reported {
            self.is_reported = true;
            let name = quote::readable(&name.schema, &name.name);
            let text = &reason.text;
            tracing::warn!(
                event = "sequence_not_set",
                "cannot set sequence {name} to the publisher's value: {text}"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::envelope::sequences::SequenceValue;

    use super::*;
    use walbraid_schemas::sql::pattern::Pattern;

    fn batch(starts_round: bool, names: &[&str]) -> SequenceBatch {
        let value = |name: &&str| {
            let owner = Some((format!("{name}_table"), "id".to_owned()));
            let name = SequenceName::new("public".to_owned(), (*name).to_owned(), owner);
            SequenceValue::new(name, 1, false)
        };
        SequenceBatch::new(starts_round, names.iter().map(value).collect())
    }

    #[test]
    fn a_stream_is_behind_at_a_schema_change_or_an_old_transaction() {
        let now = UNIX_EPOCH + Duration::from_secs(100);
        for (kind, seconds, expected) in [
            (LinkKind::Transaction, 99, false),
            (LinkKind::Transaction, 200, false),
            (LinkKind::Transaction, 50, true),
            (LinkKind::Message, 0, false),
            (LinkKind::Ddl, 99, true),
        ] {
            let found = is_behind(kind, seconds * 1_000_000, now);
            assert_eq!(found, expected, "{kind:?} {seconds}");
        }
    }

    #[test]
    fn a_value_is_dropped_when_a_whole_round_has_not_repeated_it() {
        let (mut polled, replication) = (PolledValues::default(), ReplicationSettings::default());
        polled.receive(batch(true, &["kept", "dropped"]), &replication);
        polled.receive(batch(true, &[]), &replication);
        polled.receive(batch(false, &["kept"]), &replication);
        assert_eq!(polled.count(), 2);
        polled.receive(batch(true, &[]), &replication);
        assert!(polled.pending.keys().map(|one| &one.name).eq(["kept"]));
    }

    #[test]
    fn consecutive_pipelines_hold_each_pending_value_once() {
        let names = Vec::from_iter((0..=PIPELINED_VALUES_MAX).map(|number| format!("s{number}")));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        let mut polled = PolledValues::default();
        polled.receive(batch(true, &names), &ReplicationSettings::default());
        let first = polled.list_pending(None);
        let second = polled.list_pending(first.last());
        assert_eq!((first.len(), second.len()), (PIPELINED_VALUES_MAX, 1));
        assert!(first.iter().chain(&second).eq(polled.pending.keys()));
        assert!(polled.list_pending(second.last()).is_empty());
    }

    #[test]
    fn excluded_sequences_and_those_of_excluded_tables_are_ignored() {
        let (mut polled, mut replication) =
            (PolledValues::default(), ReplicationSettings::default());
        for pattern in ["public.a", "public.b_table"] {
            let pattern = Pattern::of_tables(pattern).unwrap();
            replication.exclude_tables.push(pattern);
        }
        polled.receive(batch(true, &["a", "b", "c"]), &replication);
        assert!(polled.pending.keys().map(|one| &one.name).eq(["c"]));
    }
}
