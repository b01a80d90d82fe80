//! Finds a clone's LSN and its place in each lane, and checks both against the clone.
//!
//! Nothing here writes to the clone. A write would reuse a transaction ID of the publisher, and so
//! weaken the guard.

mod decision;
mod guard;

use std::time::Duration;

use tokio::time::Instant;
use walbraid_producer::join::JoinPoint;
use walbraid_producer::source::slot::{self, Slot};
use walbraid_schemas::chain::Position;
use walbraid_schemas::{Incarnation, Lsn, Stop, StopKind};
use walbraid_subscriber::store::clones::{CloneLsnSource, CloneStart};
use walbraid_wire::{ConnectOptions, Connection, Error, Replication, Startup};

use self::decision::{PositionFacts, TimelineHistory};
use self::guard::{CommitMismatch, XidStatus};
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::{self, Session};
use crate::servers::subscriber::progress;
use crate::text::printable;

const SLOT_POLL_MS: u64 = 100;
/// How long the slot may stand still while no producer reads it.
const UNREAD_SLOT_WAIT_MS: u64 = 20_000;
/// How long it may stand still while a producer does, which a large transaction can cause.
const STALLED_SLOT_WAIT_MS: u64 = 300_000;

/// The schemas and names of the functions with which Aurora and RDS report a clone's LSN.
const PROVIDER_FUNCTIONS: [(&str, &str); 2] = [
    ("pg_catalog", "aurora_volume_logical_start_lsn"),
    ("rds_tools", "logical_seed_lsn"),
];

/// Other users can create a function of the same name, which setup must not run.
const TRUSTED_FUNCTION: &str = "
SELECT FROM pg_proc p
JOIN pg_namespace n ON n.oid = p.pronamespace
JOIN pg_roles r ON r.oid = p.proowner
WHERE n.nspname = $1 AND p.proname = $2 AND p.pronargs = 0 AND r.rolsuper";

const PENDING_XIDS: &str =
    "SELECT transaction::text::int8 FROM pg_prepared_xacts WHERE database = current_database()";

/// Locates a clone in the publisher's WAL and in the topic.
pub(super) struct CloneLocator<'a> {
    pub(super) config: &'a Config,
    pub(super) publisher: &'a Session,
    pub(super) clone: &'a Session,
    pub(super) operator: &'a dyn Operator,
}

impl CloneLocator<'_> {
    /// Decides the clone's LSN. `given` is the value of `--from-clone`.
    pub(super) async fn find_position(&self, given: Option<Lsn>) -> Result<CloneStart, Stop> {
        let clone = read_history(&self.config.consumer.subscriber.connect).await;
        let publisher = read_history(&self.config.producer.publisher.connect).await;
        let facts = PositionFacts {
            clone: clone.map_err(|error| error.to_string()),
            publisher: publisher.map_err(|error| error.to_string()),
            given,
            provider: self.read_provider_lsn().await?,
            replay: self.read_lsn("pg_last_wal_replay_lsn()").await?,
        };
        let decision = facts.decide()?;
        if let Some(remark) = &decision.remark {
            self.operator.report(&printable(remark));
        }
        Ok(decision.start)
    }

    /// Waits until the topic covers the start. Returns each lane's position there, and the IDs of
    /// the last transactions before it. Fails if the clone contradicts the LSN.
    pub(super) async fn find_lane_positions(
        &self,
        incarnation: Incarnation,
        start: CloneStart,
    ) -> Result<(Vec<Position>, Vec<u32>), Stop> {
        let lsn = start.lsn;
        let is_two_phase = self.inspect_slot().await?.two_phase == Some(true);
        // A prepared transaction is either in this list, or has ended below `wal_end`.
        let pending = self.publisher.fetch_all(PENDING_XIDS, &[]).await?;
        let wal_end = session::identify(self.config).await?.wal_lsn;
        if lsn > wal_end {
            return Err(beyond_wal(lsn, wal_end));
        }
        self.wait_for_slot(if is_two_phase { wal_end } else { lsn })
            .await?;
        let kafka = &self.config.producer.kafka;
        let point = JoinPoint::find(kafka, incarnation, lsn).await;
        let point = point.map_err(|stop| match stop.kind {
            StopKind::LogTruncated => before_topic(start, &kafka.topic),
            _ => stop,
        })?;
        let commits = point.commits();
        let xids = Vec::from_iter(commits.iter().map(|commit| commit.xid));
        let statuses = guard::read_statuses(self.clone, &xids).await?;
        if let Some(mismatch) = CommitMismatch::find(lsn, &commits, &statuses) {
            return Err(mismatch.to_stop(lsn));
        }
        if is_two_phase {
            let pending = pending.iter().map(|row| row.get::<_, i64>(0));
            let pending = Vec::from_iter(pending.filter_map(|xid| u32::try_from(xid).ok()));
            self.refuse_earlier_prepares(&point, &pending).await?;
        }
        let earlier = commits.iter().filter(|commit| commit.end_lsn <= lsn);
        Ok((
            point.positions(),
            earlier.map(|commit| commit.xid).collect(),
        ))
    }

    /// The rows of a PREPARE at or below the LSN never reach the consumer. If the transaction was
    /// rolled back on the clone, only the publisher and the topic still know that it was prepared.
    async fn refuse_earlier_prepares(
        &self,
        point: &JoinPoint,
        pending: &[u32],
    ) -> Result<(), Stop> {
        self.operator
            .report("searching the topic for transactions that were prepared before the clone");
        let kafka = &self.config.producer.kafka;
        let xids = point.find_earlier_prepares(kafka, pending).await?;
        let statuses = guard::read_statuses(self.clone, &xids).await?;
        let is_aborted = |xid: &u32| statuses.get(xid) == Some(&XidStatus::Aborted);
        let Some(xid) = xids.into_iter().filter(is_aborted).min() else {
            return Ok(());
        };
        let message = format!("the clone was taken during two-phase transaction {xid}");
        Err(Stop::new(StopKind::Prepared, message)
            .detail(
                "With \"publisher.two_phase\", the stream sends its rows at PREPARE TRANSACTION. \
                 The clone does not have them, and would not receive them.",
            )
            .hint("Create another clone while pg_prepared_xacts is empty on the publisher."))
    }

    async fn read_lsn(&self, call: &str) -> Result<Option<Lsn>, Stop> {
        let select = format!("SELECT {call}::text");
        let row = self.clone.fetch_one(&select, &[]).await?;
        let lsn = row.get::<_, Option<&str>>(0);
        let lsn = lsn.and_then(|text| text.parse::<Lsn>().ok());
        Ok(lsn.filter(|lsn| !lsn.is_invalid()))
    }

    async fn read_provider_lsn(&self) -> Result<Option<Lsn>, Stop> {
        for (schema, name) in PROVIDER_FUNCTIONS {
            let found = self
                .clone
                .fetch_all(TRUSTED_FUNCTION, &[&schema, &name])
                .await?;
            if found.is_empty() {
                continue;
            }
            let call = format!("{schema}.{name}()");
            match self.read_lsn(&call).await {
                Ok(None) => {}
                Err(stop) => {
                    let line = format!("could not call {call}: {}", stop.message);
                    self.operator.report(&printable(&line));
                }
                lsn => return lsn,
            }
        }
        Ok(None)
    }

    async fn inspect_slot(&self) -> Result<Slot, Stop> {
        let settings = &self.config.producer.publisher;
        let found = self.publisher.inspect_slot(&settings.slot).await?;
        let unfit = slot::unfit(found.as_ref(), &settings.slot, settings.connect.database());
        match (found, unfit) {
            (_, Some(stop)) => Err(stop),
            (Some(slot), None) => Ok(slot),
            (None, None) => Err(Stop::new(StopKind::Internal, "a missing slot was accepted")),
        }
    }

    /// Waits for as long as the slot advances.
    async fn wait_for_slot(&self, lsn: Lsn) -> Result<(), Stop> {
        let confirmed = |slot: &Slot| slot.confirmed_flush_lsn.unwrap_or_default();
        let mut last = confirmed(&self.inspect_slot().await?);
        if last >= lsn {
            return Ok(());
        }
        self.operator.report(&format!(
            "waiting for the producer to reach {lsn}; the slot is at {last}"
        ));
        progress::request_heartbeat(self.config, self.publisher).await;
        let mut advanced_at = Instant::now();
        while last < lsn {
            tokio::time::sleep(Duration::from_millis(SLOT_POLL_MS)).await;
            let slot = self.inspect_slot().await?;
            let limit_ms = match slot.active_pid {
                Some(_) => STALLED_SLOT_WAIT_MS,
                None => UNREAD_SLOT_WAIT_MS,
            };
            if confirmed(&slot) > last {
                (last, advanced_at) = (confirmed(&slot), Instant::now());
            } else if advanced_at.elapsed() >= Duration::from_millis(limit_ms) {
                return Err(slot_behind(&slot, last, lsn));
            }
        }
        Ok(())
    }
}

/// Needs a role that may replicate. Some providers refuse the command nevertheless.
async fn read_history(options: &ConnectOptions) -> Result<TimelineHistory, Error> {
    let startup = Startup {
        replication: Replication::Database,
        ..Startup::default()
    };
    let mut connection = Connection::connect(options, &startup).await?;
    let current = connection.identify_system().await?.timeline;
    let ancestors = connection.timeline_history(current).await?;
    connection.close().await?;
    Ok(TimelineHistory { ancestors, current })
}

fn beyond_wal(lsn: Lsn, wal_end: Lsn) -> Stop {
    let message = format!("the clone's LSN {lsn} is beyond the publisher's WAL");
    Stop::new(StopKind::Timeline, message)
        .detail(format!("The publisher's WAL ends at {wal_end}."))
        .hint(
            "Pass --from-clone=LSN with the value that pg_last_wal_replay_lsn() returned after \
             the clone's first start, or create another clone.",
        )
}

fn before_topic(start: CloneStart, topic: &str) -> Stop {
    let advice = match start.source {
        CloneLsnSource::Option => {
            "Check the value of --from-clone, which must be the result of \
             pg_last_wal_replay_lsn() after the clone's first start. If it is right, create"
        }
        _ => "Create",
    };
    let lsn = start.lsn;
    let message = format!("topic \"{topic}\" does not hold the clone's LSN {lsn}");
    Stop::new(StopKind::LogTruncated, message)
        .detail("The clone is older than the stream, or retention has removed the records.")
        .hint(format!(
            "{advice} a newer clone, after \"walbraid setup --for-clone\". The topic's retention \
             must cover the time from the backup to the start of the consumer."
        ))
}

fn slot_behind(slot: &Slot, confirmed: Lsn, lsn: Lsn) -> Stop {
    let message = format!("slot \"{}\" has not reached {lsn}", slot.slot_name);
    let hint = match slot.active_pid {
        Some(_) => "Check the producer's log, and repeat this command when it has caught up.",
        None => "Start \"walbraid produce\", and repeat this command.",
    };
    Stop::new(StopKind::WaitTimedOut, message)
        .detail(format!("The slot is at {confirmed}, and is not advancing."))
        .hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_given_lsn_is_doubted_before_the_clone() {
        for (source, advice) in [
            (CloneLsnSource::Option, "Check the value of --from-clone"),
            (CloneLsnSource::ReplayPosition, "Create a newer clone"),
        ] {
            let start = CloneStart {
                lsn: Lsn(1),
                source,
                is_proven: false,
            };
            assert!(before_topic(start, "t").hint.unwrap().starts_with(advice));
        }
    }
}
