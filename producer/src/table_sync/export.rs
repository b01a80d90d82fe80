//! A snapshot with an exact LSN, exported by a temporary slot.
//!
//! The slot is needed only until all sessions have imported the snapshot, so it retains no WAL
//! during the copy. No table is locked before it exists: its creation waits for open transactions,
//! and one of them could be waiting for that lock.
//!
//! The subscriber relies on a snapshot being later than its request. A standby therefore first
//! replays everything that the primary has committed by the time the request is served.

use std::time::Duration;

use walbraid_schemas::Lsn;
use walbraid_schemas::sql::quote;
use walbraid_schemas::table_sync::{CopyFailure, FailureKind};
use walbraid_wire::replication::{SlotOptions, Snapshot};
use walbraid_wire::{ConnectOptions, Connection, Error, Sql, SqlState, Startup};

use super::CopierContext;
use super::copy_error::CopyError;
use crate::config::Publisher;
use crate::error::ProducerFailure;
use crate::source::committed::committed_lsn;
use crate::source::facts::PINNED_SETTINGS;
use crate::source::standby_server::{StandbySession, classify_error, replay};
use crate::source::{connect, heartbeat_request, slot};

/// With `row_security = off`, a policy that would hide rows causes an error instead.
const SETTINGS: &str = "set row_security = off; set lock_timeout = '5s'; \
    set synchronize_seqscans = off; set max_parallel_workers_per_gather = 0";

/// After this time, the subscriber is told that its copy waits for the standby.
const REPLAY_PATIENCE: Duration = Duration::from_secs(10);

pub(super) struct SnapshotExport {
    pub lsn: Lsn,
    name: String,
    walsender: Connection,
    timeline: u32,
    /// Set if the walsender is on the standby.
    primary: Option<Sql>,
}

impl SnapshotExport {
    /// Calls `on_delay` if the standby's replay takes long.
    pub(super) async fn create(
        context: &CopierContext,
        on_delay: impl FnOnce(CopyFailure),
    ) -> Result<Self, CopyError> {
        let CopierContext {
            publisher, history, ..
        } = context;
        let (mut walsender, primary) = match publisher.connect.standby() {
            Some(standby) => {
                // The primary's errors must not pass for those of the copy's sessions.
                let primary = connect::sql(publisher)
                    .await
                    .map_err(ProducerFailure::from)?;
                let walsender = await_standby((publisher, &primary), standby, on_delay).await?;
                (walsender, Some(primary))
            }
            None => (connect::connect(publisher, None).await?, None),
        };
        let identity = walsender.identify_system().await?;
        if identity.system_identifier != history.system_identifier
            || identity.timeline != history.timeline
        {
            return Err(CopyError::temporary(
                "the publisher has failed over or was replaced",
            ));
        }
        let options = SlotOptions {
            temporary: true,
            snapshot: Snapshot::Export,
            lock_timeout_ms: Some(publisher.slot_lock_timeout_ms),
            ..SlotOptions::default()
        };
        let name = format!("walbraid_copy_{:016x}", rand::random::<u64>());
        let created = match &primary {
            Some(primary) => replay::create_slot((&mut walsender, primary), &name, &options).await,
            None => walsender.create_slot(&name, &options).await,
        };
        match created {
            Ok(slot) => Ok(Self {
                lsn: slot.consistent_point,
                name: slot.snapshot.unwrap_or_default(),
                walsender,
                timeline: history.timeline,
                primary,
            }),
            Err(error) => Err(explain(publisher, error).await),
        }
    }

    /// Opens a session whose transaction uses the snapshot.
    pub(super) async fn import(&self, publisher: &Publisher) -> Result<Connection, Error> {
        let startup = Startup {
            parameters: PINNED_SETTINGS,
            ..Startup::default()
        };
        let options = connect::locate_copies(publisher);
        let mut session = Connection::connect(&options, &startup).await?;
        if session.server_version().major >= 17 {
            session.simple_query("set transaction_timeout = 0").await?;
        }
        let begin = format!(
            "begin isolation level repeatable read read only; set transaction snapshot {}; \
             {SETTINGS}",
            quote::literal(&self.name)
        );
        session.simple_query(&begin).await?;
        Ok(session)
    }

    /// Drops the slot. Sessions keep the snapshot that they have imported.
    pub(super) async fn release(mut self) -> Result<(), CopyError> {
        // The loader waits for the lanes to pass the snapshot. Any later heartbeat also does.
        if let Some(primary) = self.primary {
            if self.walsender.identify_system().await?.timeline != self.timeline {
                return Err(CopyError::temporary("the standby has left its timeline"));
            }
            heartbeat_request::request_heartbeat(&primary).await;
            let _ = primary.close().await;
        } else {
            let request = heartbeat_request::statement();
            let _ = self.walsender.simple_query(&request).await;
        }
        Ok(self.walsender.close().await?)
    }
}

/// Returns a walsender on the standby, once that has what the primary has committed now. The
/// position is fixed and the wait has no limit, so a standby that always lags also reaches it.
async fn await_standby(
    (publisher, primary): (&Publisher, &Sql),
    options: &ConnectOptions,
    on_delay: impl FnOnce(CopyFailure),
) -> Result<Connection, CopyError> {
    let standby = StandbySession::open(publisher, options, primary).await?;
    let needed = committed_lsn(primary)
        .await
        .map_err(ProducerFailure::from)?;
    let mut on_delay = Some(on_delay);
    loop {
        let replayed = replay::wait_for_replay(&standby.sql, needed, REPLAY_PATIENCE).await;
        if replayed.map_err(classify_error)? {
            break;
        }
        standby.verify(publisher, primary).await?;
        if let Some(on_delay) = on_delay.take() {
            let message = format!("the copy waits until the standby has replayed {needed}");
            let hint = "Check that the standby streams from its primary, and that its replay is \
                        not paused or delayed.";
            on_delay(CopyFailure::new(
                FailureKind::Other,
                message,
                Some(hint.to_owned()),
            ));
        }
    }
    let walsender = standby.connect_walsender().await?;
    standby.close().await;
    Ok(walsender)
}

async fn explain(publisher: &Publisher, error: Error) -> CopyError {
    let is_on_standby = publisher.connect.standby().is_some();
    let (server, awaited) = match is_on_standby {
        true => ("standby", "the standby's replay, or for open transactions"),
        false => ("publisher", "open transactions"),
    };
    match error.sqlstate() {
        Some(SqlState::CONFIGURATION_LIMIT_EXCEEDED) => CopyError::lasting(
            FailureKind::Other,
            format!("the {server} has no free replication slot for the snapshot"),
            "Raise max_replication_slots, or drop an inactive slot that nothing needs.",
        ),
        Some(SqlState::LOCK_NOT_AVAILABLE) => {
            let mut message = format!("the snapshot is waiting for {awaited}");
            if let Ok(sql) = connect::sql(publisher).await
                && let Ok(blockers) = slot::blockers(&sql).await
                && !blockers.is_empty()
            {
                message = format!("{message}: {}", blockers.join(", "));
            }
            let hint = "End them, or raise \"publisher.slot_lock_timeout_ms\".";
            CopyError::lasting(FailureKind::Other, message, hint)
        }
        // A conflict with recovery can invalidate the slot before it is complete.
        _ if is_on_standby => CopyError::from_stop(classify_error(error).into(), true),
        _ => error.into(),
    }
}
