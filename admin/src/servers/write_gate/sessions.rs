//! The sessions that keep a database's previous setting, and the waits until they are gone.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_schemas::{Stop, StopKind};

use crate::servers::session::Session;
use crate::text::printable;
use walbraid_schemas::process::shell::shell_word;

/// Selects the clients of the database, apart from `pg_dump` and walbraid's own sessions. An
/// application can have walbraid's role, so those are recognized by their name too.
pub(crate) const OTHER_SESSIONS: &str = include_str!("sessions.sql");

/// A session locks its database from before it reads the settings until `pg_stat_activity` has it.
/// `$1` restricts the result to earlier ones.
const LOGINS: &str = "
SELECT coalesce(array_agg(virtualtransaction), '{}') FROM pg_locks
WHERE locktype = 'object' AND classid = 'pg_database'::regclass AND mode = 'RowExclusiveLock'
  AND objid = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND ($1::text[] IS NULL OR virtualtransaction = ANY ($1))";

const REMAINING: &str = "SELECT ARRAY(SELECT pid FROM pg_stat_activity WHERE pid = ANY ($1))";

const POLL: Duration = Duration::from_millis(2);
const PATIENCE: Duration = Duration::from_secs(30);

/// A session that cannot be ended gets this long to end by itself, as a monitoring probe does.
const PROBE_PATIENCE: Duration = Duration::from_millis(500);

/// A client of the database.
#[derive(Debug)]
pub(crate) struct OtherSession {
    pub(crate) pid: i32,
    pub(crate) role: String,
    pub(crate) is_superuser: bool,
    /// The role that closes the database may end it.
    pub(crate) can_be_ended: bool,
}

/// The clients, as the role `actor` can treat them.
pub(super) async fn list(session: &Session, actor: Oid) -> Result<Vec<OtherSession>, Stop> {
    let select = format!(
        "SELECT pid, pg_get_userbyid(usesysid)::text, r.rolsuper IS TRUE,
             a.rolsuper OR r.rolsuper IS NOT TRUE AND (pg_has_role(a.oid, usesysid, 'USAGE')
                 OR pg_has_role(a.oid, 'pg_signal_backend', 'USAGE')) IS TRUE
         FROM ({OTHER_SESSIONS}) s LEFT JOIN pg_roles r ON r.oid = usesysid
         JOIN pg_roles a ON a.oid = $1 ORDER BY 2, 1"
    );
    let read = |row: &Row| OtherSession {
        pid: row.get(0),
        role: row.get(1),
        is_superuser: row.get(2),
        can_be_ended: row.get(3),
    };
    let rows = session.fetch_all(&select, &[&actor]).await?;
    Ok(rows.iter().map(read).collect())
}

/// Waits until [`list`] shows every session that may have read the previous setting.
pub(super) async fn await_logins(session: &Session) -> Result<(), Stop> {
    let (began, mut earlier) = (Instant::now(), None::<Vec<String>>);
    loop {
        let logins: Vec<String> = session.fetch_one(LOGINS, &[&earlier]).await?.get(0);
        if logins.is_empty() {
            return Ok(());
        }
        if began.elapsed() > PATIENCE {
            let message = format!("a login to the {} does not finish", session.server());
            return Err(Stop::new(StopKind::WaitTimedOut, message).hint("Run the command again."));
        }
        earlier = Some(logins);
        sleep(POLL).await;
    }
}

/// Waits until the sessions are gone, and with them their transactions.
pub(super) async fn await_end(session: &Session, mut left: Vec<OtherSession>) -> Result<(), Stop> {
    let began = Instant::now();
    while !left.is_empty() {
        let pids = Vec::from_iter(left.iter().map(|one| one.pid));
        let remaining: Vec<i32> = session.fetch_one(REMAINING, &[&pids]).await?.get(0);
        left.retain(|one| remaining.contains(&one.pid));
        let is_late = |one: &&OtherSession| match one.can_be_ended {
            true => began.elapsed() > PATIENCE,
            false => began.elapsed() > PROBE_PATIENCE,
        };
        if let Some(late) = left.iter().find(is_late) {
            return Err(describe_survivor(session.server(), late));
        }
        if !left.is_empty() {
            sleep(POLL).await;
        }
    }
    Ok(())
}

fn describe_survivor(server: &str, survivor: &OtherSession) -> Stop {
    let (pid, role) = (survivor.pid, printable(&survivor.role));
    let session = format!("session {pid} of role \"{role}\" on the {server}");
    if survivor.can_be_ended {
        return Stop::new(StopKind::WaitTimedOut, format!("{session} does not end"))
            .hint("Look at the process in pg_stat_activity, and run the command again.");
    }
    let waiver = shell_word(&format!("writer:{role}"));
    Stop::new(StopKind::MissingRight, format!("cannot end {session}"))
        .detail("It began before the database was closed, so it could still write.")
        .hint(format!(
            "Disconnect it. If that role does not write, add --accept {waiver}."
        ))
}
