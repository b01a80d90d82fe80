//! The publisher's standby, which serves table copies and can hold the stream's slot.
//!
//! Both servers have the same LSNs only while the standby replays the publisher's history. Each
//! use of the standby therefore starts with a comparison (`identity`), and a running claim repeats
//! it (`timeline_guard`). Everything that writes, and the catalog polls, stay on the primary.

mod findings;
mod identity;
pub(crate) mod replay;
pub(crate) mod timeline_guard;

use std::ops::Deref;

use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{ConnectOptions, Connection, Error, STANDBY_SERVER, ServerRole, Sql};

pub use self::findings::{SERVER_SUBJECT, find_leftover_slot, standby_findings};
use self::identity::ServerIdentity;
pub use self::replay::{read_replay_lsn, wait_for_replay};
use crate::config::Publisher;
use crate::error::ProducerFailure;
use crate::hints::BEGIN_ANEW;
use crate::metrics::RetryCause;
use crate::source::facts::{self, Facts};
use crate::source::{connect, slot};

/// The function on the primary that lets a standby create a slot without a delay.
pub const LOG_SNAPSHOT_FUNCTION: &str = "pg_catalog.pg_log_standby_snapshot()";

/// Describes an error of the standby.
fn describe_error(error: &Error) -> Stop {
    error.to_stop(STANDBY_SERVER, ServerRole::Publisher)
}

/// Classifies an error of the standby.
pub(crate) fn classify_error(error: Error) -> ProducerFailure {
    match error.is_transient() {
        true => ProducerFailure::Transient(RetryCause::Publisher, describe_error(&error)),
        false => ProducerFailure::Definite(describe_error(&error)),
    }
}

/// Fails unless the session `standby`, which was opened with `publisher.standby_url`, is on a
/// server that follows the publisher, or that has become the publisher. It checks no settings.
pub async fn verify_standby(
    primary: &Sql,
    standby: &Sql,
    publisher: &Publisher,
) -> Result<(), Stop> {
    if let Some(options) = publisher.connect.standby() {
        identity::verify(publisher, primary, (options, standby)).await?;
    }
    Ok(())
}

/// A session on a standby that has been compared with the publisher.
pub(crate) struct StandbySession {
    pub sql: Sql,
    pub options: ConnectOptions,
    pub identity: ServerIdentity,
}

impl StandbySession {
    pub(crate) async fn open(
        publisher: &Publisher,
        options: &ConnectOptions,
        primary: &Sql,
    ) -> Result<Self, ProducerFailure> {
        let sql = connect::open_sql(options).await.map_err(classify_error)?;
        // Boxed, so that the futures of all callers stay small.
        let identity = Box::pin(identity::verify(publisher, primary, (options, &sql))).await?;
        let options = options.clone();
        Ok(Self {
            sql,
            options,
            identity,
        })
    }

    /// Compares the servers again.
    pub(crate) async fn verify(
        &self,
        publisher: &Publisher,
        primary: &Sql,
    ) -> Result<(), ProducerFailure> {
        let verified = identity::verify(publisher, primary, (&self.options, &self.sql));
        Box::pin(verified).await.map(drop)
    }

    /// Connects a walsender session to the same server.
    pub(crate) async fn connect_walsender(&self) -> Result<Connection, ProducerFailure> {
        let connected = self.identity.instance.connect_walsender(&self.options);
        connected.await.map_err(classify_error)
    }

    pub(crate) async fn close(self) {
        if let Err(error) = self.sql.close().await {
            tracing::debug!("session of the standby ended: {error}");
        }
    }
}

/// A session on the server that holds the stream's slot.
pub(crate) struct SlotSession<'a> {
    primary: &'a Sql,
    /// `None` also if the standby has become the publisher.
    pub(crate) standby: Option<StandbySession>,
}

impl<'a> SlotSession<'a> {
    /// Uses `primary` itself, unless the slot is on the standby.
    pub(crate) async fn connect(
        publisher: &Publisher,
        primary: &'a Sql,
    ) -> Result<Self, ProducerFailure> {
        let mut standby = None;
        if let Some(options) = publisher.connect.slot_standby() {
            standby = Some(StandbySession::open(publisher, options, primary).await?);
        }
        if let Some(promoted) = standby.take_if(|one| !one.identity.is_in_recovery) {
            promoted.close().await;
        }
        Ok(Self { primary, standby })
    }

    /// The facts that apply to the slot's walsender, given those of the primary.
    pub(crate) async fn read_facts(&self, primary: Facts) -> Result<Facts, Error> {
        let Some(standby) = &self.standby else {
            return Ok(primary);
        };
        let own = facts::facts(&standby.sql).await?;
        // The primary's limit applies to the standby's physical slot.
        let limits = [own.slot_wal_keep_mb, primary.slot_wal_keep_mb].into_iter();
        Ok(Facts {
            in_recovery: false,
            // No commit waits for the client of a standby.
            synchronous: String::new(),
            slot_wal_keep_mb: limits.filter(|limit| *limit >= 0).min().unwrap_or(-1),
            ..own
        })
    }

    /// Ends the session on the standby, if there is one.
    pub(crate) async fn close(self) {
        if let Some(standby) = self.standby {
            standby.close().await;
        }
    }
}

impl Deref for SlotSession<'_> {
    type Target = Sql;

    fn deref(&self) -> &Sql {
        self.standby.as_ref().map_or(self.primary, |one| &one.sql)
    }
}

/// A slot of the stream's name on the server that is not configured to hold it.
struct OtherSlot {
    /// The server's name in messages.
    server: &'static str,
    is_active: bool,
    /// The server got the slot as a copy, before it was promoted.
    was_synced: bool,
    drop_statement: String,
}

impl OtherSlot {
    /// `other` is a session on that server. A standby's copy of the primary's slot does not count.
    async fn find(other: &Sql, publisher: &Publisher) -> Option<Self> {
        const SELECT: &str = "
            select active, is_synced
              from pg_catalog.pg_replication_slots s,
                   lateral (select pg_catalog.to_jsonb(s) @> '{\"synced\": true}') f (is_synced)
             where slot_name::text = $1 and database = pg_catalog.current_database()
               and not temporary and not (is_synced and pg_catalog.pg_is_in_recovery())";
        let row = other.query_opt(SELECT, &[&publisher.slot]).await.ok()??;
        let server = match publisher.connect.slot_standby() {
            Some(_) => "publisher",
            // Patroni keeps copies of the primary's slots on its standbys.
            None if slot::is_under_patroni(other).await.ok()? => return None,
            None => "standby",
        };
        let name = quote::literal(&publisher.slot);
        Some(Self {
            server,
            is_active: row.try_get(0).ok()?,
            was_synced: row.try_get(1).ok()?,
            drop_statement: format!("SELECT pg_drop_replication_slot({name});"),
        })
    }
}

/// For a slot that is missing on the configured server: the error if the other server has it.
/// `None` if that server cannot be asked.
pub async fn explain_misplaced_slot(primary: &Sql, publisher: &Publisher) -> Option<Stop> {
    let (name, options) = (&publisher.slot, publisher.connect.standby()?);
    let (other, configured, value) = if publisher.connect.slot_standby().is_some() {
        (OtherSlot::find(primary, publisher).await, "standby", false)
    } else {
        let standby = connect::open_sql(options).await.ok()?;
        let other = OtherSlot::find(&standby, publisher).await;
        (other, "publisher", true)
    };
    let other = other.filter(|other| !other.was_synced)?;
    let (found, drop) = (other.server, other.drop_statement);
    let message = format!("slot \"{name}\" is on the {found}, not on the {configured}");
    Some(
        Stop::new(StopKind::Usage, message)
            .detail("A slot cannot be moved to another server.")
            .hint(format!(
                "Set \"publisher.slot_on_standby\" to {value}. To use a slot on the {configured} \
                 instead, stop the producer and run on the {found}: {drop} {BEGIN_ANEW}"
            )),
    )
}
