//! Opens sessions on the publisher and reads its timelines.
//!
//! A standby behind `publisher.url` is refused with a transient error before it is asked anything.
//! During a failover the address can lead to one, and its answers would look like a lost slot or a
//! broken DDL capture. For the standby of `publisher.standby_url`, see `standby_server`.

use std::collections::BTreeMap;
use std::time::SystemTime;

use walbraid_schemas::Lsn;
use walbraid_wire::replication::SystemIdentity;
use walbraid_wire::{ConnectOptions, Connection, Error, Replication, Sql, Startup};

use crate::config::Publisher;
use crate::source::facts::{LOCK_LIMIT, PINNED_SETTINGS};

/// The publisher as the log is compared with it.
#[derive(Debug, Clone)]
pub(crate) struct PublisherTimelines {
    /// The publisher's timeline.
    pub current: u32,
    /// How far its WAL is written.
    pub wal_end: Lsn,
    /// The timelines that it left, each with where it left it. Empty if they were not read.
    pub left: BTreeMap<u32, Lsn>,
}

/// Identifies a server that a claim reads. During a failover, its address can lead to
/// another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServerInstance {
    /// `pg_postmaster_start_time()`.
    pub started_at: SystemTime,
}

impl ServerInstance {
    pub(crate) async fn read(sql: &Sql) -> Result<Self, Error> {
        let rows = sql
            .query_typed("select pg_postmaster_start_time()", &[])
            .await?;
        let started_at = rows
            .first()
            .ok_or(Error::Closed { source: None })?
            .try_get(0)?;
        Ok(Self { started_at })
    }

    /// Fails if the connection leads to another server.
    pub(crate) async fn expect_behind(self, connection: &mut Connection) -> Result<(), Error> {
        let since_epoch = self.started_at.duration_since(SystemTime::UNIX_EPOCH);
        let select = format!(
            "select where extract(epoch from pg_postmaster_start_time()) * 1000000 = {}",
            since_epoch.unwrap_or_default().as_micros()
        );
        if connection.simple_query(&select).await?.is_empty() {
            return Err(Error::Closed { source: None });
        }
        Ok(())
    }

    /// Connects a walsender session to this server, and to no other.
    pub(crate) async fn connect_walsender(
        self,
        options: &ConnectOptions,
    ) -> Result<Connection, Error> {
        let mut connection = open_walsender(options, None).await?;
        self.expect_behind(&mut connection).await?;
        Ok(connection)
    }
}

fn locate_primary(publisher: &Publisher) -> ConnectOptions {
    publisher.connect.clone().with_required_primary()
}

/// The options for the server that holds the slot.
pub(crate) fn locate_slot(publisher: &Publisher) -> ConnectOptions {
    let standby = publisher.connect.slot_standby().cloned();
    standby.unwrap_or_else(|| locate_primary(publisher))
}

/// The options for the server that table copies read.
pub(crate) fn locate_copies(publisher: &Publisher) -> ConnectOptions {
    let standby = publisher.connect.standby().cloned();
    standby.unwrap_or_else(|| locate_primary(publisher))
}

/// Connects a walsender session to the primary.
pub(crate) async fn connect(
    publisher: &Publisher,
    receive_buffer_bytes: Option<usize>,
) -> Result<Connection, Error> {
    open_walsender(&locate_primary(publisher), receive_buffer_bytes).await
}

/// Connects a walsender session with the pinned settings.
pub(crate) async fn open_walsender(
    options: &ConnectOptions,
    receive_buffer_bytes: Option<usize>,
) -> Result<Connection, Error> {
    let startup = Startup {
        replication: Replication::Database,
        parameters: PINNED_SETTINGS,
        receive_buffer_bytes,
    };
    let mut connection = Connection::connect(options, &startup).await?;
    // Decoding a transaction is one of the walsender's own, as long as its reader takes.
    if connection.server_version().major >= 17 {
        connection
            .simple_query("SET transaction_timeout = 0")
            .await?;
    }
    Ok(connection)
}

/// Identifies the publisher. Some providers refuse TIMELINE_HISTORY, so the history is read only
/// if the publisher has left the timeline `known` (0 for none).
pub(crate) async fn timelines(
    connection: &mut Connection,
    known: u32,
) -> Result<(SystemIdentity, PublisherTimelines), Error> {
    let identity = connection.identify_system().await?;
    let history = match (1..identity.timeline).contains(&known) {
        true => connection.timeline_history(identity.timeline).await?,
        false => Vec::new(),
    };
    let left = history.iter().map(|step| (step.timeline, step.switch_lsn));
    let timelines = PublisherTimelines {
        current: identity.timeline,
        wal_end: identity.wal_lsn,
        left: left.collect::<BTreeMap<_, _>>(),
    };
    Ok((identity, timelines))
}

/// Connects an ordinary session to the primary.
pub(crate) async fn sql(publisher: &Publisher) -> Result<Sql, Error> {
    open_sql(&locate_primary(publisher)).await
}

/// Connects an ordinary session to the server that holds the slot.
pub(crate) async fn open_slot_sql(publisher: &Publisher) -> Result<Sql, Error> {
    open_sql(&locate_slot(publisher)).await
}

/// Connects an ordinary session, which waits for no lock for long.
pub(crate) async fn open_sql(options: &ConnectOptions) -> Result<Sql, Error> {
    let pinned = PINNED_SETTINGS.iter().copied();
    let pinned = pinned.filter(|(name, _)| *name != LOCK_LIMIT.0);
    let settings: Vec<_> = pinned.chain([LOCK_LIMIT]).collect();
    walbraid_wire::sql(options, &settings).await
}
