//! Replication commands of a walsender session.
//!
//! This module sends IDENTIFY_SYSTEM, TIMELINE_HISTORY and the commands that create, drop and start
//! a slot, and parses their responses. The caller interprets pgoutput messages and decides when to
//! confirm a position.

mod options;
mod receiver;
mod status;

use walbraid_schemas::Lsn;
use walbraid_schemas::sql::quote::identifier;

use crate::error::Error;
use crate::protocol::message::BackendMessage;
use crate::session::connection::{Connection, TextRow};
use crate::session::settings::explain_replication_error;

pub use options::{OriginFilter, ReplicationOptions, SlotOptions, Snapshot, Streaming};
pub use receiver::{Keepalive, ReplicationMessage, ReplicationReceiver, XLogData};
pub use status::StatusSender;

/// How often a waiting server checks that its client is still connected.
const CLIENT_CHECK_MS: u32 = 1_000;

/// The answer to IDENTIFY_SYSTEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SystemIdentity {
    /// The cluster's system identifier, in decimal.
    pub system_identifier: String,
    /// The server's current timeline.
    pub timeline: u32,
    /// The flushed WAL position. On a standby, it is the end of the received or replayed WAL.
    pub wal_lsn: Lsn,
    /// The database of this session.
    pub database: Option<String>,
}

/// The result of CREATE_REPLICATION_SLOT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedSlot {
    pub name: String,
    /// The slot delivers the transactions that commit after this position.
    pub consistent_point: Lsn,
    /// Name of the exported snapshot.
    pub snapshot: Option<String>,
}

/// One entry of a timeline's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimelineSwitch {
    /// The ancestor timeline.
    pub timeline: u32,
    /// The position at which the server switched away from that timeline.
    pub switch_lsn: Lsn,
}

impl Connection {
    pub async fn identify_system(&mut self) -> Result<SystemIdentity, Error> {
        let row = self.one_row("IDENTIFY_SYSTEM").await;
        let row = row.map_err(explain_replication_error)?;
        Ok(SystemIdentity {
            system_identifier: column(&row, "systemid")?.to_owned(),
            timeline: parsed(&row, "timeline")?,
            wal_lsn: parsed(&row, "xlogpos")?,
            database: row.get("dbname").map(str::to_owned),
        })
    }

    /// TIMELINE_HISTORY: the ancestors of a timeline, oldest first. Timeline 1 has none.
    pub async fn timeline_history(&mut self, timeline: u32) -> Result<Vec<TimelineSwitch>, Error> {
        if timeline <= 1 {
            return Ok(Vec::new());
        }
        let row = self
            .one_row(&format!("TIMELINE_HISTORY {timeline}"))
            .await?;
        history(column(&row, "content")?)
    }

    /// CREATE_REPLICATION_SLOT, logical, decoded by pgoutput.
    ///
    /// It waits for all write transactions in progress to end. A lock timeout ends the wait cleanly
    /// with SQLSTATE 55P03. Closing this connection ends it within about a second.
    pub async fn create_slot(
        &mut self,
        name: &str,
        options: &SlotOptions,
    ) -> Result<CreatedSlot, Error> {
        let command = options.command(self.server_version(), name)?;
        if options.snapshot != Snapshot::Use {
            self.watch_client().await?;
        }
        if let Some(milliseconds) = options.lock_timeout_ms {
            self.simple_query(&format!("SET lock_timeout = {milliseconds}"))
                .await?;
        }
        let created = self.one_row(&command).await;
        let row = match created {
            // Do not reset the timeout here: another command would invalidate an exported snapshot.
            Ok(row) => row,
            Err(error) if options.lock_timeout_ms.is_some() && !error.ends_session() => {
                self.simple_query("RESET lock_timeout").await?;
                return Err(error);
            }
            Err(error) => return Err(error),
        };
        Ok(CreatedSlot {
            name: column(&row, "slot_name")?.to_owned(),
            consistent_point: parsed(&row, "consistent_point")?,
            snapshot: row.get("snapshot_name").map(str::to_owned),
        })
    }

    /// Makes a slot a failover slot (PostgreSQL 17 and newer). Waits while the slot is in use.
    pub async fn enable_slot_failover(&mut self, name: &str) -> Result<(), Error> {
        let command = format!(
            "ALTER_REPLICATION_SLOT {} (FAILOVER true)",
            identifier(name)
        );
        self.simple_query(&command).await.map(|_| ())
    }

    /// Makes the server check for a lost client while it waits. Otherwise the walsender of a killed
    /// client holds its incomplete slot until the last open transaction ends, and then leaves the
    /// slot behind (observed on PostgreSQL 14 to 18).
    ///
    /// The check's timer starts with an SQL statement. CREATE_REPLICATION_SLOT is not one, so
    /// `SELECT 1` starts it. A server whose platform lacks the check rejects the setting, which is
    /// ignored.
    async fn watch_client(&mut self) -> Result<(), Error> {
        let watch = format!("SET client_connection_check_interval = {CLIENT_CHECK_MS}; SELECT 1");
        match self.simple_query(&watch).await {
            Err(error) if error.ends_session() => Err(error),
            _ => Ok(()),
        }
    }

    /// DROP_REPLICATION_SLOT. With `wait`, it waits until the slot is not in use.
    pub async fn drop_slot(&mut self, name: &str, wait: bool) -> Result<(), Error> {
        let wait = if wait { " WAIT" } else { "" };
        let command = format!("DROP_REPLICATION_SLOT {}{wait}", identifier(name));
        self.simple_query(&command).await.map(|_| ())
    }

    /// START_REPLICATION. Splits the session into a stream receiver and a status sender.
    pub async fn start_replication(
        mut self,
        options: &ReplicationOptions,
    ) -> Result<(ReplicationReceiver, StatusSender), Error> {
        let command = options.command(self.server_version())?;
        self.sender.query(&command);
        self.sender.send().await?;
        match self.next_or(&mut None).await? {
            BackendMessage::CopyBothResponse => {}
            BackendMessage::ErrorResponse(error) => return Err(Error::Server(error)),
            other => {
                let message = format!("unexpected {other:?} in response to START_REPLICATION");
                return Err(Error::Protocol(message));
            }
        }
        let receiver = ReplicationReceiver::new(self.receiver, self.socket);
        Ok((receiver, StatusSender::new(self.sender)))
    }

    async fn one_row(&mut self, command: &str) -> Result<TextRow, Error> {
        let rows = self.simple_query(command).await?;
        rows.into_iter()
            .next()
            .ok_or_else(|| Error::Protocol(format!("{command} returned no row")))
    }
}

fn column<'a>(row: &'a TextRow, name: &str) -> Result<&'a str, Error> {
    row.get(name)
        .ok_or_else(|| Error::Protocol(format!("no column \"{name}\" in the response")))
}

fn parsed<T: std::str::FromStr>(row: &TextRow, name: &str) -> Result<T, Error> {
    column(row, name)?
        .parse()
        .map_err(|_| Error::Protocol(format!("column \"{name}\" of the response is malformed")))
}

/// Parses a history file: `timeline <tab> LSN <tab> reason` lines, comments and blank lines.
fn history(text: &str) -> Result<Vec<TimelineSwitch>, Error> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(|line| {
            let mut words = line.split_whitespace();
            let switch = (|| {
                let timeline = words.next()?.parse().ok()?;
                let switch_lsn = words.next()?.parse().ok()?;
                Some(TimelineSwitch {
                    timeline,
                    switch_lsn,
                })
            })();
            switch.ok_or_else(|| Error::Protocol("malformed timeline history".to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn timeline_histories() {
        let text = "1\t0/3000000\tno recovery target specified\n\n# x\n2\t1/AB\tbefore 2000\n";
        assert_eq!(
            history(text).unwrap(),
            [
                TimelineSwitch {
                    timeline: 1,
                    switch_lsn: Lsn(0x300_0000)
                },
                TimelineSwitch {
                    timeline: 2,
                    switch_lsn: Lsn(0x1_0000_00AB)
                },
            ]
        );
        assert_eq!(history("").unwrap(), []);
        assert!(history("x\t0/1\n").is_err());
        assert!(history("1\n").is_err());
    }
}
