//! Lists the publisher's clients, and the state of theirs that delays a switch or does not move.
//!
//! No query text leaves the server, because it can hold row values.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio_postgres::Row;
use walbraid_schemas::Stop;

use crate::operator::Operator;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;
use crate::servers::write_gate::OTHER_SESSIONS;
use crate::text::{count_of, printable};

/// The sessions of other streams are no clients. A stream that stays is an obstacle of its own.
const SESSIONS: &str = "
SELECT pid, pg_get_userbyid(a.usesysid)::text AS role, application_name,
    CASE client_port WHEN -1 THEN 'a local socket' ELSE host(client_addr) END AS address,
    extract(epoch FROM clock_timestamp() - xact_start)::float8 AS seconds,
    (query ~* '(^|;)[[:space:]]*listen[[:space:]]') IS TRUE AS listens,
    pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted AND pid IS NOT NULL)
        AS has_lock
FROM pg_stat_activity a JOIN ({sessions}) s USING (pid)
WHERE (application_name ~ '^walbraid [a-z]+$') IS NOT TRUE ORDER BY xact_start, pid";

const PREPARED: &str = "SELECT quote_literal(gid) AS name FROM pg_prepared_xacts
    WHERE database = current_database() ORDER BY prepared";

/// A transaction that is open for this long, or for half of the pause's limit, is named.
const LONG_TRANSACTION: Duration = Duration::from_secs(1);

struct ClientSession {
    pid: i32,
    /// Its role, application and address.
    origin: String,
    /// walbraid's role may not see its activity.
    is_hidden: bool,
    transaction_age: Duration,
    /// Its last statement was LISTEN. PostgreSQL does not show other listeners.
    listens: bool,
    has_advisory_lock: bool,
}

impl ClientSession {
    fn of(row: &Row) -> Self {
        let address: Option<&str> = row.get("address");
        let seconds: Option<f64> = row.get("seconds");
        let application: Option<&str> = row.get("application_name");
        Self {
            pid: row.get("pid"),
            origin: printable(&format!(
                "role \"{}\", application \"{}\", from {}",
                row.get::<_, &str>("role"),
                application.unwrap_or_default(),
                address.unwrap_or("a hidden address")
            )),
            is_hidden: address.is_none(),
            transaction_age: Duration::try_from_secs_f64(seconds.unwrap_or_default())
                .unwrap_or_default(),
            listens: row.get("listens"),
            has_advisory_lock: row.get("has_lock"),
        }
    }

    fn describe(&self) -> String {
        format!("session {} ({})", self.pid, self.origin)
    }
}

/// The clients of the publisher's database at one moment.
pub(super) struct ClientList {
    sessions: Vec<ClientSession>,
    prepared: Vec<String>,
}

impl ClientList {
    pub(super) async fn read(publisher: &Session) -> Result<Self, Stop> {
        let select = SESSIONS.replace("{sessions}", OTHER_SESSIONS);
        let sessions = publisher.fetch_all(&select, &[]).await?;
        let prepared = publisher.fetch_all(PREPARED, &[]).await?;
        Ok(Self {
            sessions: sessions.iter().map(ClientSession::of).collect(),
            prepared: prepared
                .iter()
                .map(|row| printable(row.get("name")))
                .collect(),
        })
    }

    pub(super) fn report(&self, pause_limit: Duration, operator: &dyn Operator) {
        if self.sessions.is_empty() {
            operator.report("clients   none is connected to the publisher");
        }
        for group in self.list_groups() {
            operator.report(&format!("clients   {group}"));
        }
        if self.sessions.iter().any(|one| one.is_hidden) {
            operator.report(
                "warning   walbraid cannot see all transactions and listeners. Grant \
                 pg_read_all_stats to its role on the publisher.",
            );
        }
        let select = |test: fn(&ClientSession) -> bool| {
            let chosen = self.sessions.iter().filter(|one| test(one));
            Vec::from_iter(chosen.map(ClientSession::describe))
        };
        for (names, problem) in [
            (
                self.list_long(pause_limit),
                "a long transaction keeps a pooler from pausing, and closing the publisher rolls \
                 it back. Let it end first",
            ),
            (
                select(|one| one.has_advisory_lock),
                "an advisory lock does not move. Its holder must take it again on the new server",
            ),
            (
                select(|one| one.listens),
                "a listener misses notifications until it has repeated LISTEN on the new server",
            ),
            (
                self.prepared.clone(),
                "a prepared transaction cannot be finished on the new server. Finish it first",
            ),
        ] {
            if !names.is_empty() {
                operator.report(&format!("warning   {problem}: {}", list(&names)));
            }
        }
    }

    /// A sentence on what has kept a pause from finishing, if a client may have.
    pub(super) fn explain_delay(&self, pause_limit: Duration) -> Option<String> {
        let mut open = self.list_long(pause_limit);
        open.extend(
            self.prepared
                .iter()
                .map(|name| format!("prepared transaction {name}")),
        );
        if !open.is_empty() {
            return Some(format!("These transactions were open: {}.", list(&open)));
        }
        let groups = self.list_groups();
        (!groups.is_empty()).then(|| {
            format!(
                "No long transaction was seen, but a pooler in session mode also waits for idle \
                 clients. These were connected: {}.",
                list(&groups)
            )
        })
    }

    fn list_groups(&self) -> Vec<String> {
        let mut counts = BTreeMap::<&str, usize>::new();
        for session in &self.sessions {
            *counts.entry(&session.origin).or_default() += 1;
        }
        let describe = |(origin, count)| format!("{} ({origin})", count_of(count, "session"));
        counts.into_iter().map(describe).collect()
    }

    fn list_long(&self, pause_limit: Duration) -> Vec<String> {
        let limit = LONG_TRANSACTION.min(pause_limit / 2);
        let long = self
            .sessions
            .iter()
            .filter(|one| one.transaction_age > limit);
        let describe = |one: &ClientSession| {
            format!(
                "{} for {:.1} s",
                one.describe(),
                one.transaction_age.as_secs_f64()
            )
        };
        long.map(describe).collect()
    }
}
