//! The state of a lane, as its row on the subscriber tells it.

use std::time::{Duration, SystemTime};

use tokio_postgres::types::{PgLsn, ToSql};
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::{Notice, Reason, Stop, StopFacts};
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::database::encoding::legible;
use crate::database::fence::Ownership;
use crate::store::lanes::stops;

/// The name of [`LaneState::ProducerStopped`].
pub(crate) const PRODUCER_STOPPED: &str = "producer-stopped";

/// What a lane does.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum LaneState {
    /// Nobody applies it: the consumer stopped in the ordinary way.
    #[default]
    Idle,
    /// It is applied.
    Running,
    /// The head is tried again and again.
    Retrying {
        /// What the subscriber said.
        reason: String,
    },
    /// It is applied, but the producer stopped and said why.
    ProducerStopped(Notice),
    /// The consumer stopped: a person must act.
    Stopped(Stop),
}

impl LaneState {
    /// The name in the row.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Running => "running",
            Self::Retrying { .. } => "retrying",
            Self::ProducerStopped(_) => PRODUCER_STOPPED,
            Self::Stopped(_) => "stopped",
        }
    }

    /// Why it is so.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Idle | Self::Running => None,
            Self::Retrying { reason } => Some(Reason::of(reason)),
            Self::ProducerStopped(notice) => Some(notice.reason.clone()),
            Self::Stopped(stop) => Some(stop.into()),
        }
    }

    /// Name of the stop's kind, when something stopped.
    pub fn stop_kind(&self) -> Option<&str> {
        match self {
            Self::Stopped(stop) => Some(stop.kind.name()),
            Self::ProducerStopped(notice) => Some(&notice.kind),
            _ => None,
        }
    }

    /// The facts to store, if the lane or its producer has stopped.
    pub(super) fn find_facts(&self) -> Option<StopFacts> {
        match self {
            Self::Stopped(stop) => Some(stop.facts.clone()),
            Self::ProducerStopped(notice) => Some(notice.remedy.into()),
            Self::Idle | Self::Running | Self::Retrying { .. } => None,
        }
    }

    /// Writes the state alone into the row of the lane that this owner has raised the epoch of.
    /// `since` stays if the row has that state and reason already.
    pub async fn write(&self, sql: &Sql, owner: Uuid, member: &str) -> Result<(), Failure> {
        let reason = self.reason().map(|reason| reason.text());
        let reason = reason.map(|text| legible(sql.server_encoding(), text));
        let since = "CASE WHEN state = $2 AND reason = $3 THEN since \
                     ELSE pg_catalog.statement_timestamp() END";
        let update = format!(
            "UPDATE walbraid.lanes
             SET state = $2, reason = $3, stop_kind = $4, member = $5, since = {since}, {},
                 updated_at = pg_catalog.clock_timestamp()
             WHERE owner = $1",
            stops::assign_sql("$6")
        );
        let (name, kind) = (self.name(), self.stop_kind());
        let facts = stops::encode(self.find_facts(), sql.server_encoding());
        sql.execute(&update, &[&owner, &name, &reason, &kind, &member, &facts])
            .await?;
        Ok(())
    }
}

/// What the lane's row says, but for what is durable, which the flusher knows.
#[derive(Clone, Debug)]
pub struct LaneRow {
    /// The state.
    pub state: LaneState,
    /// Since when.
    pub since: SystemTime,
    /// End LSN of the newest transaction applied.
    pub applied_lsn: Lsn,
    /// When that transaction committed on the publisher.
    pub applied_commit_time_us: Option<i64>,
    /// While everything that was read is applied: up to where the log holds nothing else.
    pub quiet_until_lsn: Option<Lsn>,
    /// Transactions applied since setup.
    pub transactions_applied: i64,
    /// Who owns the lane: host and process id.
    pub member: String,
    /// While it is applied and nothing is wrong: how far a large transaction is.
    pub large: Option<String>,
}

impl LaneRow {
    /// Changes the state; `since` only if it is another one.
    pub fn enter(&mut self, state: LaneState) {
        if self.state != state {
            self.state = state;
            self.since = SystemTime::now();
        }
    }

    /// Writes the row, if the lane is still this owner's.
    pub async fn write(
        &self,
        sql: &Sql,
        ownership: &Ownership,
        flushed_lsn: Lsn,
    ) -> Result<(), Failure> {
        // What is quiet is so only behind what is durable.
        let quiet = self
            .quiet_until_lsn
            .filter(|_| flushed_lsn >= self.applied_lsn);
        let reason = self.state.reason().map(|reason| reason.text());
        let large = self.large.clone();
        let reason = reason.or_else(|| large.filter(|_| self.state == LaneState::Running));
        let reason = reason.map(|text| legible(sql.server_encoding(), text));
        let commit_time = self.applied_commit_time_us.map(time_of);
        let (name, kind) = (self.state.name(), self.state.stop_kind());
        let [applied, flushed] = [self.applied_lsn.0, flushed_lsn.0].map(PgLsn::from);
        let quiet = quiet.map(|lsn| PgLsn::from(lsn.0));
        let facts = stops::encode(self.state.find_facts(), sql.server_encoding());
        let parameters: [&(dyn ToSql + Sync); _] = [
            &ownership.lane_id,
            &ownership.epoch,
            &ownership.owner,
            &name,
            &self.since,
            &reason,
            &kind,
            &applied,
            &flushed,
            &quiet,
            &commit_time,
            &self.transactions_applied,
            &self.member,
            &facts,
        ];
        let update = format!(
            "{UPDATE}, {} WHERE id = $1 AND epoch = $2 AND owner = $3",
            stops::assign_sql("$14")
        );
        let update = sql.prepare_once(&update).await?;
        let written = sql.execute(&update, &parameters).await?;
        if written == 1 {
            Ok(())
        } else {
            Err(Failure::Fenced)
        }
    }
}

/// A restarted consumer keeps `quiet_until_lsn` until it reads more: the heartbeats that it came
/// from may have expired.
const UPDATE: &str = "
UPDATE walbraid.lanes
SET state = $4, since = $5, reason = $6, stop_kind = $7, applied_lsn = $8, flushed_lsn = $9::pg_lsn,
    quiet_until_lsn = CASE WHEN $10::pg_lsn > $9::pg_lsn THEN $10::pg_lsn
                           WHEN flushed_lsn = $9::pg_lsn THEN greatest(quiet_until_lsn, $9::pg_lsn)
                           ELSE $9::pg_lsn END,
    applied_commit_time = coalesce($11, applied_commit_time),
    transactions_applied = $12, member = $13, updated_at = pg_catalog.clock_timestamp()";

/// Now, in microseconds since 1970-01-01 UTC.
pub fn unix_us() -> i64 {
    let since = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_micros()).unwrap_or(i64::MAX)
}

pub fn time_of(unix_us: i64) -> SystemTime {
    let distance = Duration::from_micros(unix_us.unsigned_abs());
    if unix_us < 0 {
        SystemTime::UNIX_EPOCH - distance
    } else {
        SystemTime::UNIX_EPOCH + distance
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::error::StopKind;

    use super::*;

    #[test]
    fn a_stop_is_told_with_its_kind_and_all_of_its_text() {
        let stop = Stop::new(StopKind::RowRefused, "stream \"shop\" stops at xid 7")
            .detail("Failing row was refused.")
            .hint("Mend it.");
        let state = LaneState::Stopped(stop);
        assert_eq!(state.name(), "stopped");
        assert_eq!(state.stop_kind(), Some("row-refused"));
        let reason = state.reason().unwrap();
        assert_eq!(
            reason.text(),
            "stream \"shop\" stops at xid 7\nDETAIL:  Failing row was refused.\nHINT:  Mend it."
        );
    }
}
