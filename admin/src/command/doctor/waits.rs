//! Sessions that wait for a lock: slot creation, concurrent index builds and other statements.

use tokio_postgres::{Client, Error, Row};

use super::finding::{DoctorFinding, FindingLevel};
use super::holders::{LOCK_WAITER, ResourceHolder};

/// `pg_blocking_pids` reports a prepared transaction as 0, so its gid is found through its locks.
/// Another role's progress row has no command, but only concurrent builds wait for a virtual xid.
const WAITS: &str = "
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
SELECT w.pid, pg_blocking_pids(w.pid) AS blockers,
       extract(epoch FROM clock_timestamp() - w.waitstart)::float8 AS seconds,
       w.mode || ' on ' || coalesce(CASE d.datname WHEN current_database()
                                    THEN w.relation::regclass::text END,
                                    'transaction ' || w.transactionid, w.locktype) AS wanted,
       (SELECT min(slot_name::text) FROM pg_replication_slots
        WHERE active_pid = w.pid AND confirmed_flush_lsn IS NULL) AS slot,
       (SELECT concat_ws(' ', coalesce(command, 'CREATE INDEX CONCURRENTLY'),
                         CASE datname WHEN current_database()
                         THEN nullif(index_relid, 0)::regclass END)
        FROM pg_stat_progress_create_index
        WHERE pid = w.pid AND (command IS NOT NULL OR w.locktype = 'virtualxid')) AS build,
       ARRAY(SELECT p.gid FROM pg_prepared_xacts p
             JOIN locks x ON x.pid IS NULL AND x.transactionid = p.transaction
             JOIN locks h ON h.pid IS NULL AND h.virtualtransaction = x.virtualtransaction
             WHERE (h.locktype, h.database, h.relation, h.transactionid, h.classid, h.objid)::text
                 = (w.locktype, w.database, w.relation, w.transactionid, w.classid, w.objid)::text
       ) AS gids
FROM locks w LEFT JOIN pg_database d ON d.oid = w.database
WHERE NOT w.granted AND w.pid = ANY ($1)
ORDER BY w.waitstart";

/// The sessions that waited in the `earlier` sample and now wait for one of `holders`.
pub(super) async fn read(
    sql: &Client,
    earlier: &[Row],
    holders: &mut [ResourceHolder],
) -> Result<Vec<DoctorFinding>, Error> {
    let waiting = earlier.iter().filter(|row| row.get("waits"));
    let pids: Vec<i32> = waiting.map(|row| row.get("pid")).collect();
    let mut findings = Vec::new();
    for row in sql.query(WAITS, &[&pids]).await? {
        let (blockers, gids): (Vec<i32>, Vec<String>) = (row.get("blockers"), row.get("gids"));
        let mut finding = describe(&row);
        for holder in holders.iter_mut() {
            let blocks = match &holder.gid {
                Some(gid) => blockers.contains(&0) && gids.contains(gid),
                None => holder
                    .finding
                    .pid
                    .is_some_and(|pid| blockers.contains(&pid)),
            };
            // Slot creation waits for one writer at a time, but in the end for all of them.
            let is_next = finding.kind == "blocked_slot_creation" && holder.xid_age.is_some();
            if blocks || is_next {
                finding.attribute_to(&mut holder.finding);
            }
        }
        if !finding.caused_by.is_empty() {
            findings.push(finding);
        }
    }
    Ok(findings)
}

/// Moves each holder that only waits into the finding about its wait, so that it is listed once.
pub(super) fn absorb_waiters(holders: &mut Vec<ResourceHolder>, waits: &mut [DoctorFinding]) {
    holders.retain_mut(|holder| {
        let waiter = &mut holder.finding;
        let wait = waits.iter_mut().find(|wait| wait.pid == waiter.pid);
        let Some(wait) = wait.filter(|_| waiter.kind == LOCK_WAITER) else {
            return true;
        };
        if !holder.facts.is_empty() {
            wait.message = format!("{} ({})", wait.message, holder.facts);
        }
        wait.level = wait.level.max(waiter.level);
        wait.age_transactions = waiter.age_transactions;
        wait.holds.append(&mut waiter.holds);
        wait.cost.append(&mut waiter.cost);
        false
    });
}

fn describe(row: &Row) -> DoctorFinding {
    let (pid, wanted): (i32, &str) = (row.get("pid"), row.get("wanted"));
    let (slot, build): (Option<&str>, Option<&str>) = (row.get("slot"), row.get("build"));
    let (kind, message, cost) = match (slot, build) {
        (Some(slot), _) => (
            "blocked_slot_creation",
            format!("creation of slot \"{slot}\" by pid {pid} is blocked"),
            "A new logical slot waits for every transaction that has written, in any database.",
        ),
        (None, Some(build)) => (
            "blocked_index_build",
            format!("{build} by pid {pid} is blocked"),
            "Until the build ends, the index is not used and the table is not vacuumed.",
        ),
        (None, None) => (
            "blocked_session",
            format!("pid {pid} is blocked: it waits for {wanted}"),
            "Statements that need a conflicting lock queue behind it.",
        ),
    };
    DoctorFinding {
        pid: Some(pid),
        age_seconds: row.get("seconds"),
        ..DoctorFinding::new(FindingLevel::Warning, kind, &format!("pid {pid}"), message)
            .cost(cost)
            .hint("Wait for the blocking transaction, or end it.")
    }
}
