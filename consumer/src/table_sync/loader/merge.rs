//! Merges a copy with the writes of other nodes, so that the nodes converge or the table is marked.
//!
//! A copied row has no commit time of its own. The copy is therefore taken as the table's state at
//! its horizon, and everything later competes with it by the usual rules:
//!
//! 1. The copied rows commit with a time just before the horizon, so every later write beats them.
//! 2. Keys that other nodes have written or deleted since the horizon are left as they are.
//! 3. The publisher's changes since the horizon are replayed, also those that the snapshot holds,
//!    because they may have to beat such a write.
//!
//! That needs `last_update_wins` and a key. Any other table is replaced, and marked if another node
//! has written to it since the horizon.

use std::time::{Duration, SystemTime};

use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::table_sync::horizon::{
    CopyHorizon, MergeFacts, read_merge_facts, stamp_merge,
};
use walbraid_subscriber::store::tracking::HAS_SLOT;
use walbraid_subscriber::store::tracking::versions::{self, RowVersions};

use super::job::StepContext;
use super::load::TableLoad;
use super::sessions::redact;
use crate::table_sync::Reason;

/// Writers queue behind a lock request, so the wait is short. It exceeds the default
/// `deadlock_timeout`, after which PostgreSQL cancels a blocking autovacuum.
const LOCK_TIMEOUT_MS: u32 = 1_200;
const LOCK_PAUSE: Duration = Duration::from_secs(2);

const UNDRAINED: &str = "it was copied while another stream was stopped or behind, so the copy \
    may have replaced newer writes";
const UNMERGED: &str = "another node wrote to it during a copy; only a table with a key and \
    policy last_update_wins is merged with such writes";
const UNTRACKED: &str = "a copy may have replaced writes of another node; they are kept only \
    under policy last_update_wins";
const LAPSED: &str = "its deletes were not tracked during a copy, which may have undone some";
const CONCURRENT: &str = "two streams copied it, and one may have replaced newer writes";
const REWRITTEN: &str = "it was rewritten during a copy, so its rows were not replaced";

/// How the copy is combined with the rows in the table.
pub(super) struct CopyMerge {
    horizon: CopyHorizon,
    /// The hash of a row's key as tombstones have it. `None` if the table cannot be merged.
    key_hash: Option<String>,
    /// The writes of other nodes from this time on are not covered by the copy.
    newer_since: SystemTime,
    /// Only rows of an earlier attempt are deleted.
    is_addition: bool,
    /// Whether a newer write of another node can make the nodes differ.
    fears_newer: bool,
    /// The copy's commit time.
    stamp: SystemTime,
    /// Why the table must be marked.
    doubt: Option<&'static str>,
    /// Older writes of other nodes may be missing from the copy, from this time on.
    unsure_since: Option<SystemTime>,
}

/// Begins a transaction in which nobody else writes to the table.
pub(super) async fn begin_locked(session: &Session, load: &TableLoad) -> Result<(), Failure> {
    let begin = format!(
        "BEGIN; SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS};
         LOCK {} IN EXCLUSIVE MODE; SET LOCAL lock_timeout = 0",
        load.plan.own_rows
    );
    loop {
        match session.batch_execute(&begin).await.map_err(Failure::from) {
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => {
                session.batch_execute("ROLLBACK").await?;
                tracing::info!(
                    event = "table_copy_blocked",
                    "the copy of table {} waits for a lock",
                    load.plan.name
                );
                tokio::time::sleep(LOCK_PAUSE).await;
            }
            begun => return begun,
        }
    }
}

/// Marks a two-way table without a horizon, unless nobody can have written to it.
pub(super) async fn mark_untracked(step: StepContext<'_>, load: &TableLoad) -> Result<(), Failure> {
    let select = format!(
        "SELECT WHERE {HAS_SLOT} AND ($2 OR EXISTS (
             SELECT FROM (SELECT $1::text::regclass
                          UNION SELECT relid FROM pg_partition_tree($1::text::regclass)) t (relid)
             WHERE pg_relation_size(relid) > 0))"
    );
    let replaces = step.row.reason == Reason::Resync;
    let found = (**step.session)
        .query_opt(&select, &[&load.plan.name, &replaces])
        .await?;
    mark(step, found.map(|_| UNTRACKED)).await
}

impl CopyMerge {
    /// The table must be locked.
    pub(super) async fn plan(
        step: StepContext<'_>,
        load: &TableLoad,
        horizon: CopyHorizon,
    ) -> Result<Self, Failure> {
        let row = step.row;
        let MergeFacts {
            key,
            is_unique,
            requested_at,
            has_slot,
            has_other_copy,
            was_untracked,
        } = read_merge_facts(step.session, row, &load.plan.name).await?;

        let key = Vec::from_iter(key.iter().map(|name| quote::identifier(name)));
        let conflicts = &step.loader.config.replication.conflicts;
        let rules = conflicts.rules_for(&row.name.schema, &row.name.name);
        let can_merge = rules.is_convergent() && is_unique && load.plan.can_filter_by(&key);
        let is_first = row.reason == Reason::Initial;
        let adds_nothing = is_first && load.chunks.is_empty();
        let is_drained = horizon.is_drained == Some(true);
        // A first copy deletes the rows of others only if it is known to have their successors.
        let is_addition = adds_nothing
            || is_first
                && (has_other_copy || !is_drained)
                && (can_merge || !has_slot || !is_unique);
        let is_settled = can_merge || horizon.settled.is_some_and(|(_, drained)| drained);
        let doubt = if adds_nothing {
            None
        } else if horizon.has_peers && !(is_drained && is_settled) {
            Some(UNDRAINED)
        } else if has_slot && was_untracked {
            Some(LAPSED)
        } else {
            (has_other_copy && has_slot).then_some(CONCURRENT)
        };
        let is_unsure = horizon.is_drained == Some(false) && !adds_nothing;
        let covers_older = !is_addition && horizon.is_drained.is_some();
        Ok(Self {
            horizon,
            key_hash: can_merge.then(|| versions::key_hash_sql(&key)),
            newer_since: if covers_older {
                horizon.time
            } else {
                SystemTime::UNIX_EPOCH
            },
            is_addition,
            fears_newer: !can_merge && !adds_nothing && (has_slot || !is_addition),
            stamp: if is_addition {
                requested_at
            } else {
                horizon.time
            } - Duration::from_micros(1),
            doubt,
            // Without a slot, earlier local writes were never on their way to the publisher.
            unsure_since: is_unsure.then_some(if has_slot {
                SystemTime::UNIX_EPOCH
            } else {
                requested_at
            }),
        })
    }

    /// Deletes the rows that the copy replaces, and marks the table if it may not converge. Returns
    /// the condition that copied rows must meet, and the horizon as it is now stored.
    pub(super) async fn make_room(
        self,
        step: StepContext<'_>,
        load: &TableLoad,
    ) -> Result<(Option<String>, CopyHorizon), Failure> {
        let session = step.session;
        let table = RowVersions {
            stream: &step.loader.stream.name,
            name: &load.plan.name,
            own_rows: &load.plan.own_rows,
        };
        let hash = self.key_hash.as_deref();
        let survey = table.survey(session, hash, self.newer_since, self.unsure_since);
        let found = survey.await.map_err(redact)?;
        let (has_newer, has_unsure) = (found.has_newer, found.has_unsure);
        let keeps_newer = self.key_hash.is_some() || self.is_addition;
        let doubt = self
            .doubt
            .or(has_unsure.then_some(UNDRAINED))
            .or((has_newer && self.fears_newer).then_some(UNMERGED))
            .or((found.is_rewritten && keeps_newer && !self.is_addition).then_some(REWRITTEN));
        mark(step, doubt).await?;

        let kept_since = keeps_newer.then_some(self.newer_since);
        let replaces = step.row.reason != Reason::Initial;
        let replaced = table.select_replaced(self.is_addition, kept_since, replaces);
        // A published table without a replica identity refuses even a DELETE of no rows.
        if replaced.exist(session).await? {
            replaced.delete(session).await.map_err(redact)?;
        }

        let mut horizon = self.horizon;
        let needs_replay = self.key_hash.is_some() && (has_newer || horizon.has_peers);
        horizon.replay_from = needs_replay.then_some(self.newer_since);
        stamp_merge(session, step.row, horizon.replay_from, self.stamp).await?;
        let condition = Option::zip(hash, found.keys.as_deref())
            .map(|(hash, keys)| versions::exclude_keys_sql(hash, keys));
        Ok((condition, horizon))
    }
}

async fn mark(step: StepContext<'_>, reason: Option<&str>) -> Result<(), Failure> {
    let Some(reason) = reason else {
        return Ok(());
    };
    let mark = Mark::with_cause(step.row.name.clone(), MarkCause::Overwritten, reason);
    marks::insert(step.session, &step.loader.stream.name, &mark).await
}
