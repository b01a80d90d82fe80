//! Installs the triggers that record local deletes, and prunes tombstones in the background.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tokio_postgres::Client;
use walbraid_schemas::notice::{Stop, StopKind};
use walbraid_wire::Sql;

use super::feedback::Message;
use crate::config::{Config, Options, Rules};
use crate::error::{Failure, in_time};
use crate::out_of_sync;
use crate::subscriber::encoding::escaped;
use crate::subscriber::side_session;

const ROUND: Duration = Duration::from_secs(1);

/// Tombstones handled by one statement.
const BATCH: i32 = 10_000;

/// Batches in one round.
const BATCHES_MAX: usize = 20;

/// While nothing changes, requests become rarer, down to one in this many rounds.
const REQUEST_ROUNDS_MAX: u32 = 16;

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

/// The tracked tables whose triggers are missing or outdated, each with the SQL that creates them.
pub(crate) async fn missing_triggers(
    sql: &Sql,
    stream: &str,
    options: &Options,
) -> Result<Vec<(String, String)>, Failure> {
    let tables = out_of_sync::published_tables(sql, stream).await?;
    let tables: HashSet<_> = tables.into_iter().flatten().collect();
    let tracked = tables.iter().filter(|table| {
        !options.excludes(&table.schema, &table.name)
            && options
                .conflicts
                .rules_for(&table.schema, &table.name)
                .tracks_deletes()
    });
    let encoded = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let (schemas, names): (Vec<String>, Vec<String>) = tracked
        .map(|table| (encoded(&table.schema), encoded(&table.name)))
        .unzip();
    let query = "
        SELECT c.oid::regclass::text, statements
        FROM unnest($1::text[], $2::text[]) t (schema, name)
        JOIN pg_namespace n ON n.nspname = t.schema
        JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name,
        walbraid.missing_triggers(c.oid) statements
        WHERE c.relkind IN ('r', 'p') AND statements IS NOT NULL";
    let rows = sql.query(query, &[&schemas, &names]).await?;
    rows.iter()
        .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
        .collect()
}

/// Starts or continues to track deletes, if the options ask for it. Returns the number of tables
/// that got triggers.
pub async fn track_deletes(sql: &Sql, stream: &str, options: &Options) -> Result<usize, Failure> {
    let settings = &options.conflicts;
    if !settings.any(Rules::tracks_deletes) {
        return Ok(0);
    }
    let register = "
        INSERT INTO walbraid.tracking_writer (stream, feedback_slots, max_retention)
        VALUES ($1, $2, $3::float8 * interval '1 s') ON CONFLICT (stream) DO UPDATE
        SET feedback_slots = excluded.feedback_slots, max_retention = excluded.max_retention";
    let seconds = settings.max_retention.as_secs_f64();
    sql.execute(register, &[&stream, &settings.feedback_slots, &seconds])
        .await?;
    create_triggers(sql, stream, options).await
}

async fn create_triggers(sql: &Sql, stream: &str, options: &Options) -> Result<usize, Failure> {
    let missing = missing_triggers(sql, stream, options).await?;
    for (table, statements) in &missing {
        match sql.batch_execute(statements).await.map_err(Failure::from) {
            Err(Failure::Definite(stop)) => {
                let message = format!("cannot track deletes on table {table}: {}", stop.message);
                let hint = "Run `walbraid setup` as the table's owner, or grant this role the \
                            TRIGGER privilege on the table.";
                return Err(Failure::Definite(Stop::new(stop.kind, message).hint(hint)));
            }
            other => other?,
        }
    }
    Ok(missing.len())
}

/// The stream no longer holds back any tombstones.
pub(super) async fn stop_tracking(client: &Client, stream: &str) -> Result<(), Failure> {
    client
        .execute(
            "DELETE FROM walbraid.tracking_writer WHERE stream = $1",
            &[&stream],
        )
        .await?;
    Ok(())
}

/// Prunes tombstones and requests feedback, on a session of its own.
pub(super) struct TombstonePruner {
    config: Arc<Config>,
    options: Arc<Options>,
    gauge: Gauge,
    session: Option<Sql>,
    /// Rounds since a tombstone was added or removed.
    idle_rounds: u32,
    has_expired: bool,
}

impl TombstonePruner {
    pub(super) fn new(config: Arc<Config>, options: Arc<Options>, gauge: Gauge) -> Self {
        Self {
            config,
            options,
            gauge,
            session: None,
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
                    tracing::warn!(hint = stop.hint, "tombstone maintenance: {}", stop.message);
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
        let stream = self.config.stream.as_str();
        let sql = match self.session.take() {
            Some(sql) => sql,
            None => {
                let name = format!("walbraid {stream} tombstones");
                side_session::open(&self.config.subscriber.side(), &name).await?
            }
        };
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
        if !self.options.conflicts.feedback_slots.is_empty() {
            let is_due = self.idle_rounds.is_power_of_two()
                || self.idle_rounds.is_multiple_of(REQUEST_ROUNDS_MAX);
            if is_due && (count > 0 || has_expired) {
                let token = row.try_get(2)?;
                Message::Request { token }.send(&sql).await?;
            }
            if has_expired && !self.has_expired {
                tracing::warn!(
                    stream,
                    hint = "Check the streams in both directions, and conflicts.feedback_slots.",
                    "conflicts.max_retention removed tombstones that a peer had not confirmed"
                );
            }
        }
        self.has_expired = has_expired;
        create_triggers(&sql, stream, &self.options).await?;
        self.session = Some(sql);
        Ok(())
    }
}
