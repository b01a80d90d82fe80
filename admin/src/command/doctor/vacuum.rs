//! Effects on vacuum: dead rows, the distance to wraparound, and `old_snapshot_threshold`.

use tokio_postgres::{Client, Error};

use super::finding::{DoctorFinding, FindingLevel};
use super::holders::ResourceHolder;

/// The ten tables with the most dead rows. `tried` is whether vacuum ran in the last `$2` seconds.
const DEAD_ROWS: &str = "
SELECT relid::regclass::text AS table, n_dead_tup, n_live_tup,
       (extract(epoch FROM clock_timestamp() - greatest(last_vacuum, last_autovacuum))
        < $2::float8) IS TRUE AS tried
FROM pg_stat_all_tables
WHERE n_dead_tup >= 1000 AND (schemaname = 'pg_catalog') = $1
ORDER BY n_dead_tup DESC LIMIT 10";

/// Databases that are well past the age at which autovacuum should have frozen them.
const OVERDUE: &str = "
SELECT datname, counter, age FROM pg_database,
LATERAL (VALUES ('transaction', age(datfrozenxid), 'autovacuum_freeze_max_age'),
                ('multixact', mxid_age(datminmxid), 'autovacuum_multixact_freeze_max_age'))
    AS v (counter, age, setting)
WHERE datconnlimit <> -2 AND age > least(1.5 * current_setting(setting)::int, 1e9)
ORDER BY age DESC";

/// The default of `vacuum_failsafe_age`.
const CRITICAL_AGE: i32 = 1_600_000_000;

/// Dead rows in the connected database that the oldest of `holders` keeps from being removed.
pub(super) async fn dead_rows(
    sql: &Client,
    holders: &mut [ResourceHolder],
) -> Result<Vec<DoctorFinding>, Error> {
    let mut findings = Vec::new();
    for in_catalog in [false, true] {
        let oldest = holders.iter_mut().find(|holder| {
            let applies = in_catalog || holder.finding.holds.contains(&"xmin");
            applies && holder.is_local && holder.finding.age_transactions > Some(0)
        });
        let Some(ResourceHolder {
            finding: oldest, ..
        }) = oldest
        else {
            continue;
        };
        for row in sql
            .query(DEAD_ROWS, &[&in_catalog, &oldest.age_seconds])
            .await?
        {
            let table: &str = row.get("table");
            let (dead, live): (i64, i64) = (row.get("n_dead_tup"), row.get("n_live_tup"));
            // Without a vacuum since the holder began, some of the rows may be older than it.
            let (level, bound) = match row.get("tried") {
                true => (FindingLevel::Warning, "about"),
                false => (oldest.level.min(FindingLevel::Warning), "up to"),
            };
            let message = format!("vacuum cannot remove {bound} {dead} dead rows of table {table}");
            let mut finding = DoctorFinding::new(level, "dead_rows", table, message)
                .cost(format!(
                    "The table ({live} live rows) and its indexes grow and slow down."
                ))
                .hint("Remove the cause, then vacuum the table.");
            finding.dead_rows = Some(dead);
            finding.attribute_to(oldest);
            findings.push(finding.sql(format!("VACUUM {table};")));
        }
    }
    Ok(findings)
}

pub(super) async fn wraparound(
    sql: &Client,
    holders: &mut [ResourceHolder],
) -> Result<Vec<DoctorFinding>, Error> {
    let mut findings = Vec::new();
    for row in sql.query(OVERDUE, &[]).await? {
        let (database, counter, age): (&str, &str, i32) = (row.get(0), row.get(1), row.get(2));
        let level = if age < CRITICAL_AGE {
            FindingLevel::Warning
        } else {
            FindingLevel::Critical
        };
        let message = format!(
            "database {database:?} is overdue for freezing: its oldest {counter} ID has age {age}"
        );
        let left = i32::MAX - age;
        let mut finding = DoctorFinding::new(level, "wraparound", database, message)
            .cost(format!(
                "{left} IDs are left. Shortly before wraparound, all writes fail."
            ))
            .hint("Remove what holds back xmin, then vacuum that database as a superuser.");
        finding.age_transactions = Some(age);
        for holder in holders.iter_mut() {
            if holder.finding.age_transactions > Some(age / 2) {
                finding.attribute_to(&mut holder.finding);
            }
        }
        findings.push(finding.sql("VACUUM;"));
    }
    Ok(findings)
}

/// The setting exists up to PostgreSQL 16.
pub(super) async fn old_snapshot_threshold(sql: &Client) -> Result<Vec<DoctorFinding>, Error> {
    const NAME: &str = "old_snapshot_threshold";
    let row = sql
        .query_one("SELECT nullif(current_setting($1, true), '-1')", &[&NAME])
        .await?;
    let finding = row.get::<_, Option<&str>>(0).map(|value| {
        DoctorFinding::new(
            FindingLevel::Warning,
            NAME,
            NAME,
            format!("{NAME} is set to {value}"),
        )
        .cost("New indexes get indcheckxmin and are unusable until older transactions end.")
        .cost("Vacuum does not truncate tables, so it returns no disk space.")
        .cost("A copy or dump that takes longer can fail with \"snapshot too old\".")
        .hint("Disable it and restart the server.")
        .sql(format!("ALTER SYSTEM SET {NAME} = -1;"))
    });
    Ok(Vec::from_iter(finding))
}
