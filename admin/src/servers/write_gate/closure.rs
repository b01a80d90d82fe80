//! The record that a switch has closed a database.
//!
//! It is JSON in the last line of the database's comment. It changes in one transaction with the
//! setting, and needs the same privilege. No event trigger fires, no publication or ordinary dump
//! contains it, and every role can read it without running another role's code.

use std::collections::BTreeMap;

use serde::Deserialize;
use tokio_postgres::{Client, Error};
use walbraid_schemas::Stop;

use crate::servers::session::{OrStop, Session};
use crate::text::printable;

/// Selects the comment without the record, the record, and the database's own setting.
pub(super) const STATE: &str = include_str!("state.sql");

/// The record that a switch has stored in the database that it left.
#[derive(Debug, Deserialize)]
pub(crate) struct DatabaseClosure {
    /// The stream that this database published.
    pub(crate) stream: String,
    closed_at: String,
    /// The database's own `default_transaction_read_only` before it was closed.
    former_setting: Option<bool>,
    /// The setting is restored, but read-only sessions may remain.
    is_opening: bool,
    /// The roles that have lost CONNECT, each with its grant option. `public` stands for all.
    pub(crate) revoked: Option<BTreeMap<String, bool>>,
}

impl DatabaseClosure {
    /// A message about the server of this name.
    pub(crate) fn describe(&self, server: &str) -> String {
        let (stream, time) = (printable(&self.stream), printable(&self.closed_at));
        format!("the switch of stream \"{stream}\" closed the {server} to writes at {time}")
    }
}

/// A database's own `default_transaction_read_only`, and the record.
#[derive(Debug)]
pub(crate) struct GateState {
    setting: Option<bool>,
    /// It also exists after an interrupted opening, or one by an administrator.
    pub(crate) record: Option<DatabaseClosure>,
}

impl GateState {
    pub(crate) async fn read(client: &Client) -> Result<Self, Error> {
        let row = client.query_typed_one(STATE, &[]).await?;
        Ok(Self::parse(row.get("setting"), row.get("closure")))
    }

    fn parse(setting: Option<bool>, record: Option<&str>) -> Self {
        let record = record.and_then(|json| serde_json::from_str(json).ok());
        Self { setting, record }
    }

    /// Whether the database is read-only because of a switch.
    pub(crate) fn is_closed(&self) -> bool {
        self.setting == Some(true) && self.record.as_ref().is_some_and(|one| !one.is_opening)
    }

    /// Whether a switch has left the setting, or sessions that have it.
    pub(super) fn needs_opening(&self) -> bool {
        self.is_closed() || self.record.as_ref().is_some_and(|one| one.is_opening)
    }

    /// The database's own setting once it is open.
    pub(crate) fn setting_when_open(&self) -> Option<bool> {
        match &self.record {
            Some(record) if self.is_closed() => record.former_setting,
            _ => self.setting,
        }
    }
}

/// The record, if a switch keeps the client's database closed.
pub(crate) async fn query_closure(client: &Client) -> Result<Option<DatabaseClosure>, Error> {
    let state = GateState::read(client).await?;
    let is_closed = state.is_closed();
    Ok(state.record.filter(|_| is_closed))
}

/// Like [`query_closure`], with an error that names the server.
pub(crate) async fn read_closure(session: &Session) -> Result<Option<DatabaseClosure>, Stop> {
    query_closure(session).await.or_stop(session.server())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_closed_only_with_both_the_setting_and_the_record() {
        let record = |former: &str, is_opening: bool| {
            format!(
                r#"{{"stream": "s", "closed_at": "t", "former_setting": {former},
                    "is_opening": {is_opening}}}"#
            )
        };
        let (on, off) = (Some(true), Some(false));
        for (setting, record, expected) in [
            (None, None, (false, false, None)),
            (on, None, (false, false, on)),
            (on, Some("{edited}".to_owned()), (false, false, on)),
            (on, Some(record("null", false)), (true, true, None)),
            (on, Some(record("false", false)), (true, true, off)),
            (on, Some(record("true", false)), (true, true, on)),
            (on, Some(record("true", true)), (false, true, on)),
            (None, Some(record("null", true)), (false, true, None)),
            (None, Some(record("null", false)), (false, false, None)),
            (off, Some(record("null", false)), (false, false, off)),
        ] {
            let state = GateState::parse(setting, record.as_deref());
            let (is_closed, needs_opening) = (state.is_closed(), state.needs_opening());
            let found = (is_closed, needs_opening, state.setting_when_open());
            assert_eq!(found, expected, "{state:?}");
        }
    }
}
