//! Replication slots that are inactive, far behind or invalidated, or that hold back xmin.

use indicatif::HumanBytes;
use tokio_postgres::{Client, Error, Row};
use walbraid_schemas::sql::quote;

use super::finding::{DoctorFinding, FindingLevel};
use super::holders::{FEEDBACK_HINT, OLD_TRANSACTIONS, ResourceHolder};
use crate::operator::options::diagnosis::DoctorArgs;
use crate::servers::write_watch::slot::NAME_PREFIX as WATCH_PREFIX;

/// Columns that only newer versions have are read through JSON. A slot that is synchronized from
/// the primary is never active. A logical slot without a confirmed LSN is still being created.
const SLOTS: &str = "
SELECT slot_name, slot_type, active OR (j ->> 'synced')::bool IS TRUE AND pg_is_in_recovery()
           AS active,
       age(s.xmin) AS xmin_age, age(catalog_xmin) AS catalog_age, safe_wal_size,
       (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END
        - restart_lsn)::int8 AS retained,
       wal_status IS NOT DISTINCT FROM 'unreserved' AS endangered,
       coalesce(j ->> 'invalidation_reason',
                CASE WHEN (j ->> 'conflicting')::bool THEN 'recovery conflict'
                     WHEN wal_status = 'lost' THEN 'wal_removed' END) AS invalidated,
       extract(epoch FROM clock_timestamp() -
           CASE WHEN NOT active THEN (j ->> 'inactive_since')::timestamptz
                WHEN current_setting('track_commit_timestamp')::bool
                THEN pg_xact_commit_timestamp(s.xmin) END)::float8 AS seconds
FROM pg_replication_slots s, to_jsonb(s) j
WHERE slot_type = 'physical' OR confirmed_flush_lsn IS NOT NULL";

/// The slot that PostgreSQL 19 creates for subscriptions with `retain_dead_tuples`.
const CONFLICT_SLOT: &str = "pg_conflict_detection";

pub(super) async fn read(
    sql: &Client,
    own_slot: Option<&str>,
    options: &DoctorArgs,
) -> Result<Vec<ResourceHolder>, Error> {
    let rows = sql.query(SLOTS, &[]).await?;
    let findings = rows
        .iter()
        .filter_map(|row| finding(row, own_slot, options));
    let holder = |finding| ResourceHolder {
        finding,
        is_local: true,
        ..ResourceHolder::default()
    };
    Ok(findings.map(holder).collect())
}

fn finding(row: &Row, own_slot: Option<&str>, options: &DoctorArgs) -> Option<DoctorFinding> {
    let (name, slot_type): (&str, &str) = (row.get("slot_name"), row.get("slot_type"));
    let (is_own, is_active): (bool, bool) = (own_slot == Some(name), row.get("active"));
    let object = format!("slot \"{name}\"");
    let drop = format!("SELECT pg_drop_replication_slot({});", quote::literal(name));
    if let Some(reason) = row.get::<_, Option<&str>>("invalidated") {
        let message = format!("{slot_type} {object} is invalidated ({reason})");
        let finding =
            DoctorFinding::new(FindingLevel::Critical, "invalidated_slot", &object, message)
                .cost("Its reader cannot continue and needs a new copy of the data.");
        return Some(match is_own {
            true => finding.hint(walbraid_schemas::RECREATE_STREAM),
            false => finding.hint("Drop the slot.").sql(drop),
        });
    }
    let [xmin, catalog]: [Option<i32>; 2] = [row.get("xmin_age"), row.get("catalog_age")];
    let (retained, seconds): (Option<i64>, Option<f64>) = (row.get("retained"), row.get("seconds"));
    let age = xmin.max(catalog);
    let is_behind = retained >= Some(i64::from(options.max_wal) << 20)
        || age >= Some(OLD_TRANSACTIONS)
        || seconds >= Some(options.max_age.as_secs_f64());
    // A write watch reads its slot only for a moment at a time.
    let is_watch = name.starts_with(WATCH_PREFIX);
    let is_active = is_active || is_watch && !is_behind;
    let level = match row.get("endangered") {
        true => FindingLevel::Critical,
        // The stream's own slot is inactive during every restart of the producer.
        false => FindingLevel::warning_if(is_behind || !is_active && !is_own),
    };
    let holds_nothing = retained.is_none() && age.is_none();
    if holds_nothing || is_active && level == FindingLevel::Note && xmin <= Some(0) {
        return None;
    }
    let (kind, state, hint) = match (is_active, xmin) {
        _ if name == CONFLICT_SLOT => (
            "lagging_slot",
            "retains dead rows for subscriptions",
            "Let the subscriptions catch up, or turn their retain_dead_tuples off.",
        ),
        (false, _) if is_watch => (
            "inactive_slot",
            "is inactive",
            "Start the reverse stream's consumer, or remove that stream with walbraid teardown.",
        ),
        (false, _) if is_own => ("inactive_slot", "is inactive", "Run walbraid produce."),
        (false, _) => (
            "inactive_slot",
            "is inactive",
            "Start its reader. If the reader is gone for good, drop the slot.",
        ),
        (true, Some(1..)) => (
            "standby_feedback",
            "holds a standby's feedback",
            FEEDBACK_HINT,
        ),
        (true, _) => (
            "lagging_slot",
            "is far behind",
            "Check its reader, and end old transactions. max_slot_wal_keep_size limits the WAL.",
        ),
    };
    let mut finding = DoctorFinding {
        age_seconds: seconds,
        age_transactions: age,
        retained_wal_bytes: retained,
        sql: Vec::from_iter((kind == "inactive_slot" && !is_own).then_some(drop)),
        ..DoctorFinding::new(
            level,
            kind,
            &object,
            format!("{slot_type} {object} {state}"),
        )
        .hint(hint)
    };
    for (horizon, age, rows) in [
        ("xmin", xmin, "rows"),
        ("catalog_xmin", catalog, "catalog rows"),
    ] {
        if let Some(age) = age {
            finding.holds.push(horizon);
            finding.cost.push(format!(
                "It holds {horizon} back by {age} transactions. Vacuum keeps newer dead {rows} in \
                 every database."
            ));
        }
    }
    let size = |bytes: i64| HumanBytes(bytes.try_into().unwrap_or_default());
    if let Some(retained) = retained {
        finding.holds.push("wal");
        let limit = match row.get("safe_wal_size") {
            Some(left) => format!("and can be invalidated after {} more", size(left)),
            None => "without a limit".to_owned(),
        };
        finding
            .cost
            .push(format!("It retains {} of WAL, {limit}.", size(retained)));
    }
    Some(finding)
}
