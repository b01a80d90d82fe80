//! Open transactions, prepared transactions and standby feedback.
//!
//! A holder is listed if it appears in two samples. That needs no timestamps, which a role
//! without `pg_read_all_stats` cannot see.

use std::time::Duration;

use indicatif::HumanDuration;
use tokio_postgres::{Client, Error, Row};
use walbraid_schemas::sql::quote;
use walbraid_wire::Sql;

use super::finding::{DoctorFinding, FindingLevel};
use crate::operator::options::diagnosis::DoctorArgs;

/// A holder this many transactions old is a warning, however young it is in seconds.
pub(super) const OLD_TRANSACTIONS: i32 = 5_000_000;
const LOCKS_LISTED_MAX: usize = 5;
/// The kind of a transaction that is old only because it waits for a lock.
pub(super) const LOCK_WAITER: &str = "lock_waiter";

pub(super) const FEEDBACK_HINT: &str = "Run walbraid doctor --url on the standby and end its \
    oldest transaction, or set hot_standby_feedback = off there, unless walbraid reads it.";
const NEEDED_FEEDBACK_HINT: &str = "Keep the feedback on: the standby's slots and table copies \
    may depend on it. Run walbraid doctor on the standby, and look for a paused or delayed replay, \
    an unread slot or an old transaction.";

/// Something that holds back xmin, catalog_xmin, WAL or a lock.
#[derive(Default)]
pub(super) struct ResourceHolder {
    pub(super) finding: DoctorFinding,
    /// The age, database, role and application of a session.
    pub(super) facts: String,
    pub(super) gid: Option<String>,
    /// The age of its own transaction ID, if it has written.
    pub(super) xid_age: Option<i32>,
    /// Whether it affects vacuum in the connected database.
    pub(super) is_local: bool,
}

/// Changes the advice for a standby that may be the configured one, or that has logical slots.
pub(super) fn protect_feedback(holders: &mut [ResourceHolder], has_configured_standby: bool) {
    for ResourceHolder { finding, .. } in holders {
        if finding.kind == "standby_feedback"
            && (has_configured_standby || finding.holds.contains(&"catalog_xmin"))
        {
            NEEDED_FEEDBACK_HINT.clone_into(&mut finding.hint);
            finding.sql.clear();
        }
    }
}

pub(super) async fn sample(sql: &Client) -> Result<Vec<Row>, Error> {
    sql.query(include_str!("holders.sql"), &[]).await
}

/// The holders of the `earlier` sample that still exist.
pub(super) async fn read(
    sql: &Client,
    earlier: &[Row],
    options: &DoctorArgs,
) -> Result<Vec<ResourceHolder>, Error> {
    let earlier: Vec<&str> = earlier.iter().map(|row| row.get("identity")).collect();
    let mut rows = sample(sql).await?;
    rows.retain(|row| earlier.contains(&row.get("identity")));
    Ok(rows.iter().map(|row| holder(row, options)).collect())
}

/// What a kind of holder does, and the advice for it.
fn explain(kind: &str) -> (&'static str, &'static str) {
    match kind {
        "standby_feedback" => (
            "is a standby that sends hot_standby_feedback",
            FEEDBACK_HINT,
        ),
        "pg_dump" => (
            "is running pg_dump",
            "Let the dump finish, or end it and dump a standby.",
        ),
        "session_lock" => (
            "is idle and holds a session lock",
            "Release the lock or end the session.",
        ),
        LOCK_WAITER => (
            "is waiting for a lock",
            "Wait for the transactions that pg_blocking_pids() reports, or end them.",
        ),
        "cursor" => (
            "has an open cursor",
            "Close the cursor and commit. A cursor WITH HOLD needs no snapshot after COMMIT.",
        ),
        "idle_transaction" => (
            "is idle in transaction",
            "Commit, or end the session. idle_in_transaction_session_timeout prevents this.",
        ),
        "prepared_transaction" => (
            "is waiting for its outcome",
            "Ask its transaction manager first: it may need COMMIT PREPARED instead. Connect to \
             the transaction's database.",
        ),
        _ => (
            "is in a long transaction",
            "Let it finish, or end the session to roll it back.",
        ),
    }
}

/// A transaction that waits for a lock is a long one only if it was before it began to wait.
fn classify<'a>(row: &'a Row, options: &DoctorArgs) -> &'a str {
    let before_wait: Option<f64> = row.get("seconds_before_wait");
    let was_long = before_wait > Some(options.max_age.as_secs_f64().max(1.0));
    match row.get("kind") {
        "long_transaction" if row.get("waits") && !was_long => LOCK_WAITER,
        kind => kind,
    }
}

fn holder(row: &Row, options: &DoctorArgs) -> ResourceHolder {
    let (kind, gid): (&str, Option<String>) = (classify(row, options), row.get("gid"));
    let (pid, age): (Option<i32>, Option<i32>) = (row.get("pid"), row.get("age"));
    let seconds: Option<f64> = row.get("seconds");
    let (mut object, fix) = match (&gid, pid.unwrap_or_default()) {
        (Some(gid), _) => (
            format!("prepared transaction {gid:?}"),
            format!("ROLLBACK PREPARED {};", quote::literal(gid)),
        ),
        (None, pid) => (
            format!("pid {pid}"),
            format!("SELECT pg_terminate_backend({pid});"),
        ),
    };
    if let Some(xid) = row.get::<_, Option<&str>>("xid") {
        object = format!("{object} (xid {xid})");
    }
    let label = object.clone();
    // The findings about a waiting session share its object, so that `caused_by` finds either.
    if let (LOCK_WAITER, Some(pid)) = (kind, pid) {
        object = format!("pid {pid}");
    }
    let named = |column: &str| {
        Some(format!(
            "{column} {:?}",
            row.get::<_, Option<&str>>(column)?
        ))
    };
    let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let facts = (duration
        .map(|duration| format!("age {}", HumanDuration(duration)))
        .into_iter())
    .chain(
        ["database", "role", "application"]
            .into_iter()
            .filter_map(named),
    );
    let facts = Vec::from_iter(facts).join(", ");
    let (activity, hint) = explain(kind);
    let message = format!("{label} {activity}: {facts}");
    let is_old = duration >= Some(options.max_age) || age >= Some(OLD_TRANSACTIONS);
    let mut finding = DoctorFinding {
        pid,
        age_seconds: seconds,
        age_transactions: age,
        ..DoctorFinding::new(FindingLevel::warning_if(is_old), kind, &object, message)
            .hint(hint)
            .sql(fix)
    };
    if let Some(age) = age {
        let scope = named("database").unwrap_or_else(|| "every database".to_owned());
        finding.holds.push("xmin");
        finding.cost.push(format!(
            "It holds xmin back by {age} transactions. Vacuum keeps newer dead rows in {scope}."
        ));
    }
    let xid_age: Option<i32> = row.get("xid_age");
    if xid_age.is_some() {
        finding.holds.push("wal");
        finding =
            finding.cost("Logical slots retain WAL from its start, and new ones wait for it.");
    }
    if row.get("has_locks") {
        finding.holds.push("lock");
        let locks: Vec<&str> = row.get("locks");
        finding
            .cost
            .push(match locks.split_at(locks.len().min(LOCKS_LISTED_MAX)) {
                ([], _) => {
                    "Its locks block conflicting statements, such as ALTER TABLE.".to_owned()
                }
                (all, []) => format!("It holds {}.", all.join(", ")),
                (some, more) => format!("It holds {} and {} more.", some.join(", "), more.len()),
            });
    }
    // Any running transaction ID bounds the xmin of new snapshots in every database.
    let is_local = row.get("local") || xid_age.is_some();
    ResourceHolder {
        finding,
        facts,
        gid,
        xid_age,
        is_local,
    }
}

const OVERFLOWED: &str = "
SELECT pg_stat_get_backend_pid(id)
FROM pg_stat_get_backend_idset() id, pg_stat_get_backend_subxact(id) WHERE subxact_overflowed";

/// Each open savepoint that has written holds a lock. Released savepoints do not.
const DEEPLY_NESTED: &str = "
SELECT pid FROM pg_locks WHERE locktype = 'transactionid' AND granted AND pid IS NOT NULL
GROUP BY pid HAVING count(*) > 65";

/// Before PostgreSQL 16, the overflow flag is visible only in the file of an exported snapshot.
const SNAPSHOT_OVERFLOWED: &str =
    "SELECT pg_read_file('pg_snapshots/' || pg_export_snapshot()) LIKE '%sof:1%'";

/// Transactions with more subtransactions than fit into shared memory.
pub(super) async fn overflow(
    sql: &Sql,
    holders: &mut [ResourceHolder],
) -> Result<Vec<DoctorFinding>, Error> {
    let mut writers: Vec<_> = holders
        .iter_mut()
        .filter(|one| one.xid_age.is_some())
        .collect();
    if writers.is_empty() {
        return Ok(Vec::new());
    }
    let finding = |object: &str| {
        let message = format!("subtransaction overflow: {object} has more than 64 subtransactions");
        DoctorFinding::new(
            FindingLevel::Warning,
            "subtransaction_overflow",
            object,
            message,
        )
        .cost("Until it ends, all sessions must read pg_subtrans to check row visibility.")
        .hint("Use fewer savepoints and PL/pgSQL EXCEPTION blocks in one transaction.")
    };
    let is_exact = sql.server_version().major >= 16;
    let rows = sql
        .query(if is_exact { OVERFLOWED } else { DEEPLY_NESTED }, &[])
        .await?;
    let mut findings = Vec::new();
    for ResourceHolder {
        finding: writer, ..
    } in &mut writers
    {
        if rows
            .iter()
            .any(|row| row.get::<_, Option<i32>>(0) == writer.pid)
        {
            let mut overflow = finding(&writer.object);
            overflow.pid = writer.pid;
            overflow.attribute_to(writer);
            findings.push(overflow);
        }
    }
    if !is_exact && findings.is_empty() && sql.query_one(SNAPSHOT_OVERFLOWED, &[]).await?.get(0) {
        let suspects: Vec<&str> = writers.iter().map(|one| &*one.finding.object).collect();
        findings.push(finding(&suspects.join(" or ")));
    }
    Ok(findings)
}
