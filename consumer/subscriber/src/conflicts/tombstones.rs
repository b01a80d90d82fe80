//! Prunes tombstones in the background, and keeps the triggers that write them in place.

use std::sync::Arc;
use std::time::Duration;

use crate::config::ConsumerConfig;
use prometheus_client::metrics::gauge::Gauge;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Statement};
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_wire::Sql;

use super::feedback::Message;
use super::triggers::TriggerWatcher;
use crate::database::side_session;

const ROUND: Duration = Duration::from_secs(1);

/// Tombstones handled by one statement.
const BATCH: i32 = 10_000;

/// Batches in one round.
const BATCHES_MAX: usize = 20;

/// While nothing changes, requests become rarer, down to one in this many rounds.
const REQUEST_ROUNDS_MAX: u32 = 16;

/// The transaction snapshot, and whether there is anything to prune.
const PROBE: &str = "
SELECT pg_current_snapshot()::text, EXISTS (SELECT FROM walbraid.tombstones_writer)
    OR EXISTS (SELECT FROM walbraid.expiry_times WHERE expired_through IS NOT NULL)";

/// Fails unless the server records the origin and time of commits.
pub async fn require_commit_times(client: &Client, server: &str) -> Result<(), Failure> {
    let is_on = "SELECT current_setting('track_commit_timestamp')::boolean";
    if client.query_one(is_on, &[]).await?.try_get(0)? {
        return Ok(());
    }
    let message = format!("track_commit_timestamp is off on the {server}");
    let stop = Stop::new(StopKind::SubscriberError, message)
        .detail("The settings in [conflicts] need the origin and commit time of each row.")
        .hint("Run ALTER SYSTEM SET track_commit_timestamp = on, and restart the server.");
    Err(Failure::Definite(stop))
}

/// Records that the rows written so far are a copy of the publisher's, not local changes.
pub async fn mark_copied(client: &Client, stream: &str) -> Result<(), Failure> {
    let update = "UPDATE walbraid.streams SET copied_at = clock_timestamp() WHERE stream = $1";
    client.execute(update, &[&stream]).await?;
    Ok(())
}

/// The stream no longer holds back any tombstones.
pub(super) async fn stop_tracking(client: &Client, stream: &str) -> Result<(), Failure> {
    client
        .query_typed(
            "DELETE FROM walbraid.tracking_writer WHERE stream = $1",
            &[(&stream, Type::TEXT)],
        )
        .await?;
    Ok(())
}

/// Prunes tombstones and requests feedback, on a session of its own.
pub(super) struct TombstonePruner {
    config: Arc<ConsumerConfig>,
    gauge: Gauge,
    /// With the prepared [`PROBE`].
    session: Option<(Sql, Statement)>,
    triggers: TriggerWatcher,
    /// Rounds since a tombstone was added or removed.
    idle_rounds: u32,
    has_expired: bool,
}

impl TombstonePruner {
    pub(super) fn new(config: Arc<ConsumerConfig>, gauge: Gauge, triggers: TriggerWatcher) -> Self {
        Self {
            config,
            gauge,
            session: None,
            triggers,
            idle_rounds: 0,
            has_expired: false,
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let mut last_error = None;
        loop {
            match in_time(self.config.subscriber.answer_limit(), self.round()).await {
                Ok(()) => last_error = None,
                Err(Failure::Definite(stop)) if last_error.as_ref() != Some(&stop) => {
                    tracing::warn!(
                        event = "tombstone_maintenance_failed",
                        hint = stop.hint,
                        "tombstone maintenance: {}",
                        stop.message
                    );
                    last_error = Some(stop);
                }
                Err(other) => {
                    tracing::debug!("tombstone maintenance: {}", other.into_stop().message);
                }
            }
            tokio::time::sleep(ROUND).await;
        }
    }

    async fn round(&mut self) -> Result<(), Failure> {
        let (sql, probe) = match self.session.take() {
            Some(session) => session,
            None => {
                let name = format!("walbraid {} tombstones", self.config.stream);
                let sql = side_session::open(&self.config.subscriber.side(), &name).await?;
                let probe = sql.prepare(PROBE).await?;
                (sql, probe)
            }
        };
        let row = sql.query_one(&probe, &[]).await?;
        let (snapshot, has_work): (String, bool) = (row.try_get(0)?, row.try_get(1)?);
        let was_busy = self.gauge.get() > 0 || self.has_expired;
        if was_busy || has_work {
            self.prune(&sql).await?;
        }
        let (stream, replication) = (&self.config.stream, &self.config.replication);
        let checked = self
            .triggers
            .check(&sql, stream, replication, snapshot)
            .await;
        self.session = (!sql.is_closed()).then_some((sql, probe));
        checked
    }

    async fn prune(&mut self, sql: &Sql) -> Result<(), Failure> {
        let stream = self.config.stream.as_str();
        for _ in 0..BATCHES_MAX {
            let row = sql
                .query_one("SELECT walbraid.prune_tombstones($1)", &[&BATCH])
                .await?;
            if row.try_get::<_, i64>(0)? < i64::from(BATCH) {
                break;
            }
        }
        // Above 100,000 the count is the planner's estimate.
        let state = "
            SELECT CASE WHEN n < 100000 THEN n ELSE greatest(n, c.reltuples::bigint) END,
                   t.expired_through IS NOT NULL, t.token::text
            FROM (SELECT count(*) AS n
                  FROM (SELECT FROM walbraid.tombstones_writer LIMIT 100000) s) s,
                 walbraid.tracking_writer t, pg_class c
            WHERE t.stream = $1 AND c.oid = 'walbraid.tombstones'::regclass";
        let row = sql.query_one(state, &[&stream]).await?;
        let (count, has_expired): (i64, bool) = (row.try_get(0)?, row.try_get(1)?);
        self.idle_rounds = match self.gauge.set(count) == count {
            true => self.idle_rounds.wrapping_add(1),
            false => 0,
        };
        if !self.config.replication.conflicts.feedback_slots.is_empty() {
            let is_due = self.idle_rounds.is_power_of_two()
                || self.idle_rounds.is_multiple_of(REQUEST_ROUNDS_MAX);
            if is_due && (count > 0 || has_expired) {
                let token = row.try_get(2)?;
                Message::Request { token }.send(sql).await?;
            }
            if has_expired && !self.has_expired {
                tracing::warn!(
                    event = "tombstones_expired",
                    stream,
                    hint = "Check the streams in both directions, and conflicts.feedback_slots.",
                    "conflicts.max_retention removed tombstones that a peer had not confirmed"
                );
            }
        }
        self.has_expired = has_expired;
        Ok(())
    }
}
