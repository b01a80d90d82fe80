//! The flusher's part in the store: markers that are acknowledged go, and what is prepared for long
//! is told.
//!
//! A marker goes when its COMMIT PREPARED is flushed and the offset that was committed to the group
//! has reached its record: then no consumer needs it. That is looked at about once a second while
//! something has moved, the rest every few seconds.
//!
//! The age of a prepared transaction also depends on how far the lane has read (`OutcomeHorizon`):
//! where the lane lags, the end of one that was prepared long ago may wait in the log.

use std::collections::HashSet;
use std::time::{Duration, Instant, SystemTime};

use crate::metrics::LaneMetrics;
use tokio::sync::watch;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::database::encoding::unescaped;
use crate::prepared::statements::StoreStatements;
use crate::store::lanes::state::{LaneRow, LaneState, time_of, unix_us};

/// How often it is looked at what is prepared.
const LOOK_MS: u64 = 5_000;

/// Old prepared transactions that are told of by name in one look.
const NAMED_MAX: i64 = 20;

/// Up to when the lane knows what ended on the publisher.
#[derive(Default)]
struct OutcomeHorizon {
    /// Where the lane was the last time, if nothing was left to apply.
    quiet_at: Option<Lsn>,
}

impl OutcomeHorizon {
    /// The time up to which it knows; none for now. What was read may all be applied while the log
    /// has more, for a moment: so it is now once nothing has come between two looks.
    fn until(&mut self, row: &LaneRow) -> Option<SystemTime> {
        let is_quiet = row.state == LaneState::Running && row.quiet_until_lsn.is_some();
        let quiet_at = is_quiet.then_some(row.applied_lsn);
        let before = std::mem::replace(&mut self.quiet_at, quiet_at);
        if is_quiet && before == quiet_at {
            return None;
        }
        let newest = row.applied_commit_time_us.map(time_of);
        Some(newest.unwrap_or(SystemTime::UNIX_EPOCH))
    }
}

/// What the flusher keeps of the store.
pub struct StoreWatch {
    /// The offset that was committed to the group.
    offset: watch::Receiver<Option<i64>>,
    /// Where markers were dropped up to.
    acknowledged: (Lsn, i64),
    looked_at: Option<Instant>,
    reach: OutcomeHorizon,
    /// What is older is told of; zero for never.
    age_warning: Duration,
    told: HashSet<(String, i64)>,
    metrics: LaneMetrics,
}

impl StoreWatch {
    /// Nothing is known yet.
    pub fn new(
        offset: watch::Receiver<Option<i64>>,
        age_warning: Duration,
        metrics: LaneMetrics,
    ) -> Self {
        Self {
            offset,
            acknowledged: (Lsn::INVALID, -1),
            looked_at: None,
            reach: OutcomeHorizon::default(),
            age_warning,
            told: HashSet::new(),
            metrics,
        }
    }

    /// Does what is due; `row` says where the lane is.
    pub async fn tick(
        &mut self,
        client: &Sql,
        lane_id: i32,
        flushed: Lsn,
        row: &LaneRow,
    ) -> Result<(), Failure> {
        // A delayed lane knows no outcome that is younger than its delay.
        let delay_us = self.metrics.delay_us();
        let known = (delay_us > 0).then(|| time_of(unix_us() - delay_us));
        let until = self.reach.until(row).or(known);
        let done = self.work(client, lane_id, flushed, until).await;
        match done {
            // A target transaction is at it: the next time.
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => Ok(()),
            other => other,
        }
    }

    async fn work(
        &mut self,
        client: &Sql,
        lane_id: i32,
        flushed: Lsn,
        until: Option<SystemTime>,
    ) -> Result<(), Failure> {
        let offset = *self.offset.borrow();
        if let Some(offset) = offset
            && self.acknowledged != (flushed, offset)
        {
            StoreStatements::new(lane_id, client.server_encoding())
                .acknowledge_up_to(flushed, offset)
                .run(client)
                .await?;
            self.acknowledged = (flushed, offset);
        }
        let interval = Duration::from_millis(LOOK_MS);
        if self.looked_at.is_some_and(|at| at.elapsed() < interval) {
            return Ok(());
        }
        self.looked_at = Some(Instant::now());
        self.look(client, lane_id, until).await
    }

    async fn look(
        &mut self,
        client: &Sql,
        lane_id: i32,
        until: Option<SystemTime>,
    ) -> Result<(), Failure> {
        let sql = "SELECT pg_catalog.count(*), coalesce(pg_catalog.sum(bytes), 0)::bigint, \
                          greatest(pg_catalog.max(extract(epoch FROM \
                              coalesce($2, pg_catalog.clock_timestamp()) - prepared_at)), \
                              0)::float8 \
                   FROM walbraid.prepared WHERE lane_id = $1 AND commit_end_lsn IS NULL";
        let row = client.query_one(sql, &[&lane_id, &until]).await?;
        let age_s: f64 = row.try_get(2)?;
        self.metrics.prepared.set(row.try_get(0)?);
        self.metrics.prepared_bytes.set(row.try_get(1)?);
        self.metrics.prepared_oldest.set(age_s as i64);
        if self.age_warning.is_zero() || age_s < self.age_warning.as_secs_f64() {
            return Ok(());
        }
        self.warn(client, lane_id, until).await
    }

    /// Tells of each that is old, once.
    async fn warn(
        &mut self,
        client: &Sql,
        lane_id: i32,
        until: Option<SystemTime>,
    ) -> Result<(), Failure> {
        let sql = "SELECT gid, xid, bytes, age FROM (SELECT gid, xid, bytes, \
                          extract(epoch FROM \
                              coalesce($4, pg_catalog.clock_timestamp()) - prepared_at)::float8 \
                   FROM walbraid.prepared WHERE lane_id = $1 AND commit_end_lsn IS NULL) \
                   AS p (gid, xid, bytes, age) WHERE age >= $2 ORDER BY age DESC LIMIT $3";
        let age_s = self.age_warning.as_secs_f64();
        let rows = client
            .query(sql, &[&lane_id, &age_s, &NAMED_MAX, &until])
            .await?;
        let mut still = HashSet::new();
        for row in &rows {
            let gid = unescaped(client.server_encoding(), row.try_get(0)?);
            let xid: i64 = row.try_get(1)?;
            let (bytes, age_s): (i64, f64) = (row.try_get(2)?, row.try_get(3)?);
            if !self.told.contains(&(gid.clone(), xid)) {
                tracing::warn!(
                    event = "prepared_transaction_old",
                    gid = ?gid,
                    xid,
                    bytes,
                    age_s = age_s as u64,
                    "a prepared transaction is old: it holds locks, blocks vacuum and retains \
                     WAL on the publisher; commit or roll it back there. If it has already \
                     ended, remove it with walbraid.rollback_prepared: see \
                     \"walbraid help prepared-transactions\""
                );
            }
            still.insert((gid, xid));
        }
        self.told = still;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    /// Up to where the log is quiet, if all that was read is applied; the newest that is, and when
    /// it was committed; the time up to which the lane knows. Times are in seconds.
    type Case = (Option<u64>, u64, Option<i64>, Option<u64>);

    #[test]
    fn the_clock_counts_once_nothing_is_left_to_apply() {
        const CASES: &[Case] = &[
            (None, 10, None, Some(0)),
            (None, 20, Some(7), Some(7)),
            (Some(90), 30, Some(8), Some(8)),
            (Some(90), 40, Some(9), Some(9)),
            (Some(90), 40, Some(9), None),
            (Some(99), 40, Some(9), None),
            (None, 40, Some(9), Some(9)),
        ];
        let mut row = LaneRow {
            state: LaneState::Running,
            since: UNIX_EPOCH,
            applied_lsn: Lsn::INVALID,
            applied_commit_time_us: None,
            quiet_until_lsn: None,
            transactions_applied: 0,
            member: String::new(),
            large: None,
        };
        let mut reach = OutcomeHorizon::default();
        for &(quiet, applied, committed, until) in CASES {
            row.applied_lsn = Lsn(applied);
            row.applied_commit_time_us = committed.map(|seconds| seconds * 1_000_000);
            row.quiet_until_lsn = quiet.map(Lsn);
            let until = until.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
            assert_eq!(reach.until(&row), until, "{row:?}");
        }
        // What is tried again may be before the end that is asked for.
        let reason = "Kafka is away".to_owned();
        row.state = LaneState::Retrying { reason };
        row.quiet_until_lsn = Some(Lsn(99));
        for _ in 0..2 {
            assert!(reach.until(&row).is_some());
        }
    }
}
