//! Runs every check on one server. A check that fails is reported, and the others still run.

use std::fmt;
use std::time::Duration;

use serde::Serialize;
use tokio_postgres::{Client, Error};
use walbraid_schemas::Stop;
use walbraid_wire::{ConnectOptions, ServerRole};

use super::finding::{DoctorFinding, FindingLevel};
use super::{holders, indexes, slots, vacuum, waits};
use crate::operator::options::diagnosis::DoctorArgs;
use crate::servers::session::{self, OrStop};
use crate::servers::write_gate;

/// Transactions and lock waits are listed only if they last this long.
const OBSERVATION: Duration = Duration::from_secs(1);

const SETTINGS: &[(&str, &str)] = &[
    ("search_path", "pg_catalog"),
    ("default_transaction_read_only", "on"),
    ("default_transaction_isolation", "read committed"),
    ("statement_timeout", "10s"),
    ("lock_timeout", "2s"),
    ("idle_session_timeout", "0"),
];

const OVERVIEW: &str = "
SELECT current_database() AS database, quote_ident(current_user) AS role,
       pg_has_role('pg_read_all_stats', 'USAGE') AS sees_sessions, pg_is_in_recovery() AS standby,
       (SELECT 2147483647 - max(age(datfrozenxid))::int8 FROM pg_database
        WHERE datconnlimit <> -2) AS remaining";

/// The result for one server. The field names are those of `--json`.
#[derive(Serialize)]
pub struct ServerReport {
    server: String,
    version: String,
    database: String,
    transactions_until_wraparound: i64,
    /// Holders, oldest first, and then their effects.
    pub findings: Vec<DoctorFinding>,
    not_visible: Vec<String>,
}

pub(super) async fn examine(
    name: &str,
    connect: &ConnectOptions,
    own_slot: Option<&str>,
    options: &DoctorArgs,
) -> Result<ServerReport, Stop> {
    let connect = connect
        .clone()
        .with_default_application_name("walbraid doctor");
    let sql = walbraid_wire::sql(&connect, SETTINGS).await;
    let sql = sql.map_err(|error| match options.url {
        Some(_) => error.to_stop_with_url(name, "--url", ServerRole::Administered),
        None => session::stop(name, &error),
    })?;
    let overview = sql.query_one(OVERVIEW, &[]).await.or_stop(name)?;
    let mut report = ServerReport {
        server: name.to_owned(),
        version: sql.server_version().to_string(),
        database: overview.get("database"),
        transactions_until_wraparound: overview.get("remaining"),
        findings: Vec::new(),
        not_visible: Vec::new(),
    };
    if !overview.get::<_, bool>("sees_sessions") {
        let role: &str = overview.get("role");
        report.not_visible.push(format!(
            "role {role} cannot see the state and age of other roles' sessions without the \
             privileges of pg_read_all_stats or pg_monitor: GRANT pg_read_all_stats TO {role};"
        ));
    }
    if overview.get("standby") {
        let limit = "a standby cannot see the primary's sessions or its dead rows";
        report.not_visible.push(limit.to_owned());
    }
    let earlier = report.checked("sessions", holders::sample(&sql).await)?;
    if !earlier.is_empty() {
        tokio::time::sleep(OBSERVATION).await;
    }
    let mut holders = report.checked("sessions", holders::read(&sql, &earlier, options).await)?;
    holders.extend(report.checked("slots", slots::read(&sql, own_slot, options).await)?);
    holders::protect_feedback(&mut holders, connect.standby().is_some());
    holders.sort_by(|one, other| {
        let seconds = |finding: &DoctorFinding| finding.age_seconds.unwrap_or_default();
        let (one, other) = (&one.finding, &other.finding);
        (other.age_transactions.cmp(&one.age_transactions))
            .then(seconds(other).total_cmp(&seconds(one)))
    });
    let waits = waits::read(&sql, &earlier, &mut holders).await;
    let mut waits = report.checked("lock waits", waits)?;
    let effects = [
        (
            "unusable indexes",
            indexes::unusable(&sql, &mut holders).await,
        ),
        ("invalid indexes", indexes::invalid(&sql).await),
        ("dead rows", vacuum::dead_rows(&sql, &mut holders).await),
        ("wraparound", vacuum::wraparound(&sql, &mut holders).await),
        ("settings", vacuum::old_snapshot_threshold(&sql).await),
        ("settings", find_closure(&sql, &report.database).await),
        (
            "subtransactions",
            holders::overflow(&sql, &mut holders).await,
        ),
    ];
    waits::absorb_waiters(&mut holders, &mut waits);
    report.findings = holders.into_iter().map(|holder| holder.finding).collect();
    report.findings.extend(waits);
    for (subject, found) in effects {
        let found = report.checked(subject, found)?;
        report.findings.extend(found);
    }
    let _ = sql.close().await;
    Ok(report)
}

/// A note if a switch has closed the database to writes.
async fn find_closure(client: &Client, database: &str) -> Result<Vec<DoctorFinding>, Error> {
    let closure = write_gate::query_closure(client).await?;
    Ok(Vec::from_iter(closure.map(|closure| {
        let (object, message) = (format!("database {database}"), closure.describe("database"));
        DoctorFinding::new(FindingLevel::Note, "closed", &object, message)
            .hint("A switch back reopens it, and so does the teardown of its last stream.")
    })))
}

impl ServerReport {
    /// The result of a check, or nothing if the server refused it. A lost connection is an error.
    fn checked<T>(&mut self, subject: &str, result: Result<Vec<T>, Error>) -> Result<Vec<T>, Stop> {
        result.or_else(|error| match error.as_db_error() {
            Some(refusal) => {
                let reason = refusal.message();
                self.not_visible
                    .push(format!("cannot check {subject}: {reason}"));
                self.not_visible.dedup();
                Ok(Vec::new())
            }
            None => Err(session::stop(&self.server, &error.into())),
        })
    }
}

impl fmt::Display for ServerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}: PostgreSQL {}, database {:?}, {} million transactions until wraparound",
            self.server,
            self.version,
            self.database,
            self.transactions_until_wraparound / 1_000_000
        )?;
        for finding in &self.findings {
            write!(f, "{finding}")?;
        }
        for limit in &self.not_visible {
            writeln!(f, "unknown  {limit}")?;
        }
        if self
            .findings
            .iter()
            .all(|one| one.level == FindingLevel::Note)
        {
            writeln!(f, "ok       no problems found")?;
        }
        Ok(())
    }
}
