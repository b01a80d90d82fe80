//! A snapshot with an exact LSN, exported by a temporary slot.
//!
//! The slot is needed only until all sessions have imported the snapshot, so it retains no WAL
//! during the copy. No table is locked before it exists: its creation waits for open transactions,
//! and one of them could be waiting for that lock.

use walbraid_schemas::snapshot::FailureKind;
use walbraid_schemas::{Lsn, quote};
use walbraid_wire::replication::{SlotOptions, Snapshot};
use walbraid_wire::{Connection, Error, SqlState, Startup};

use super::CopierContext;
use super::copy_error::CopyError;
use crate::config::Publisher;
use crate::source::facts::PINNED_SETTINGS;
use crate::source::{connect, heartbeat_request, slot};

/// With `row_security = off`, a policy that would hide rows causes an error instead.
const SETTINGS: &str = "set row_security = off; set lock_timeout = '5s'; set jit = off; \
    set synchronize_seqscans = off; set max_parallel_workers_per_gather = 0";

pub(super) struct SnapshotExport {
    pub lsn: Lsn,
    name: String,
    walsender: Connection,
}

impl SnapshotExport {
    pub(super) async fn create(context: &CopierContext) -> Result<Self, CopyError> {
        let CopierContext {
            publisher, history, ..
        } = context;
        let mut walsender = connect::connect(publisher, None).await?;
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
        match walsender.create_slot(&name, &options).await {
            Ok(slot) => Ok(Self {
                lsn: slot.consistent_point,
                name: slot.snapshot.unwrap_or_default(),
                walsender,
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
        let primary = publisher.connect.clone().with_required_primary();
        let mut session = Connection::connect(&primary, &startup).await?;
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
    pub(super) async fn release(mut self) -> Result<(), Error> {
        // The loader waits for the lanes to pass the snapshot. Any later heartbeat also does.
        let request = heartbeat_request::statement();
        let _ = self.walsender.simple_query(&request).await;
        self.walsender.close().await
    }
}

async fn explain(publisher: &Publisher, error: Error) -> CopyError {
    match error.sqlstate() {
        Some(SqlState::CONFIGURATION_LIMIT_EXCEEDED) => CopyError::lasting(
            FailureKind::Other,
            "the publisher has no free replication slot for the snapshot",
            "Raise max_replication_slots, or drop an inactive slot that nothing needs.",
        ),
        Some(SqlState::LOCK_NOT_AVAILABLE) => {
            let mut message = "the snapshot is waiting for open transactions".to_owned();
            if let Ok(sql) = connect::sql(publisher).await
                && let Ok(blockers) = slot::blockers(&sql).await
            {
                message = format!("{message}: {}", blockers.join(", "));
            }
            let hint = "End them, or raise \"publisher.slot_lock_timeout_ms\".";
            CopyError::lasting(FailureKind::Other, message, hint)
        }
        _ => error.into(),
    }
}
