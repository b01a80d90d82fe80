//! Applies the sequence values that the producer has polled.
//!
//! A poll can be ahead of the stream, and so name a sequence that a later migration creates. A
//! value that cannot be set therefore never stops the stream. It stays pending, is tried again, and
//! is reported if that does not help. It is dropped when a whole round has not repeated it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio_postgres::Client;
use walbraid_reader::config::Options;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::quote;
use walbraid_schemas::sequences::{SequenceBatch, SequenceName};

use super::catalog::{self, LocalSequence};
use super::rows::RowTracker;
use super::update::SequenceUpdate;

/// Rows wait while polled values are applied, so a locked sequence is left for the next attempt.
const LOCK_TIMEOUT: &str = "5ms";

/// How long a sequence may be missing or locked before a warning is logged.
const WARNING_DELAY: Duration = Duration::from_secs(15);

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

/// The polled values that have not been set yet.
#[derive(Default)]
pub struct PolledValues(BTreeMap<SequenceName, PendingValue>);

/// Whether `consumer.exclude_tables` matches the sequence or the table that owns it.
pub(crate) fn is_excluded(options: &Options, sequence: &SequenceName) -> bool {
    let owner = sequence.owner.iter().map(|(table, _)| table);
    owner
        .chain([&sequence.name])
        .any(|name| options.excludes(&sequence.schema, name))
}

impl PolledValues {
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn receive(&mut self, batch: SequenceBatch, options: &Options) {
        if batch.starts_round {
            self.0
                .retain(|_, pending| std::mem::take(&mut pending.is_current));
        }
        for polled in batch.values {
            if is_excluded(options, &polled.sequence) {
                continue;
            }
            let earlier = self.0.get(&polled.sequence);
            let pending = PendingValue {
                value: polled.value,
                cycles: polled.cycles,
                since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
                is_current: true,
                is_reported: earlier.is_some_and(|earlier| earlier.is_reported),
            };
            self.0.insert(polled.sequence, pending);
        }
    }

    /// Sets the pending values that can be set, and returns the number of statements. Fails only
    /// if the session does.
    pub async fn apply(&mut self, client: &Client, rows: &mut RowTracker) -> Result<u64, Failure> {
        let names: Vec<_> = self.0.keys().collect();
        let found = catalog::find(client, &names).await?;
        let known = &*rows;
        let attempts = self.0.values().zip(found);
        let attempts = attempts.map(|(pending, local)| pending.set(client, local, known));
        let outcomes = join_all(attempts).await;
        let mut outcomes = outcomes
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?
            .into_iter();
        let mut statements = 0;
        self.0.retain(|name, pending| match outcomes.next() {
            Some(Err(reason)) => {
                pending.report(name, &reason);
                true
            }
            Some(Ok(Some((update, reached)))) => {
                statements += 1;
                rows.note(&update, reached);
                false
            }
            _ => false,
        });
        Ok(statements)
    }
}

/// The update and its result if one was needed, or why the value was not set.
type SetOutcome = Result<Option<(SequenceUpdate, i64)>, UnsetReason>;

impl PendingValue {
    async fn set(
        &self,
        client: &Client,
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
        let nearest = self.value.clamp(local.min, local.max);
        if local.is_later(self.value, nearest) {
            let text = "the value is outside its limits on the subscriber. Run `walbraid schema \
                        apply`.";
            return unset(text.to_owned(), true);
        }
        if nearest != self.value || rows.has_reached(&local, self.value) {
            return Ok(Ok(None));
        }
        let update = SequenceUpdate::to_polled(local, self.value, self.cycles);
        match update.run(client, Some(LOCK_TIMEOUT)).await {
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
    use walbraid_schemas::sequences::SequenceValue;

    use super::*;
    use walbraid_reader::config::Pattern;

    fn batch(starts_round: bool, names: &[&str]) -> SequenceBatch {
        let value = |name: &&str| {
            let owner = Some((format!("{name}_table"), "id".to_owned()));
            let name = SequenceName::new("public".to_owned(), (*name).to_owned(), owner);
            SequenceValue::new(name, 1, false)
        };
        SequenceBatch::new(starts_round, names.iter().map(value).collect())
    }

    #[test]
    fn a_value_is_dropped_when_a_whole_round_has_not_repeated_it() {
        let (mut polled, options) = (PolledValues::default(), Options::default());
        polled.receive(batch(true, &["kept", "dropped"]), &options);
        polled.receive(batch(true, &[]), &options);
        polled.receive(batch(false, &["kept"]), &options);
        assert_eq!(polled.count(), 2);
        polled.receive(batch(true, &[]), &options);
        assert!(polled.0.keys().map(|one| &one.name).eq(["kept"]));
    }

    #[test]
    fn excluded_sequences_and_those_of_excluded_tables_are_ignored() {
        let (mut polled, mut options) = (PolledValues::default(), Options::default());
        for pattern in ["public.a", "public.b_table"] {
            let pattern = Pattern::of_tables(pattern).unwrap();
            options.exclude_tables.push(pattern);
        }
        polled.receive(batch(true, &["a", "b", "c"]), &options);
        assert!(polled.0.keys().map(|one| &one.name).eq(["c"]));
    }
}
