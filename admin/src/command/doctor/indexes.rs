//! Indexes of the connected database that the planner does not use.

use tokio_postgres::{Client, Error, Row};
use walbraid_schemas::Stop;
use walbraid_subscriber::marks::published_tables;

use super::finding::{DoctorFinding, FindingLevel};
use super::holders::ResourceHolder;
use crate::config::Config;
use crate::schema::ddl::pending::{PENDING_HINT, PendingWork};
use crate::servers::published::ForeignSchemas;
use crate::servers::session;

const INVALID_KIND: &str = "invalid_index";

/// The planner skips an index with `indcheckxmin` unless its `pg_index` row is older than the
/// snapshot's xmin. The flag itself stays set for ever, so it alone means nothing.
const CHECK_XMIN: &str = "
SELECT i.indexrelid::regclass::text AS index, i.indrelid::regclass::text AS table,
       age(i.xmin) <= age(pg_snapshot_xmin(pg_current_snapshot())::xid) AS for_all,
       coalesce(current_setting('old_snapshot_threshold', true), '-1') <> '-1' AS by_setting,
       ARRAY(SELECT pid FROM pg_stat_activity WHERE age(backend_xid) >= age(i.xmin)) AS writers,
       ARRAY(SELECT gid FROM pg_prepared_xacts WHERE age(transaction) >= age(i.xmin)) AS gids,
       ARRAY(SELECT pid FROM pg_stat_activity
             WHERE datname = current_database() AND age(backend_xmin) >= age(i.xmin)) AS readers
FROM pg_index i WHERE i.indcheckxmin AND i.indisvalid AND age(i.xmin) >= 0 ORDER BY 1";

/// An index is also invalid while it is being built concurrently.
const INVALID: &str = "
SELECT i.indexrelid::regclass::text AS index, i.indrelid::regclass::text AS table, i.indisready,
       c.relkind = 'I' AS partitioned, c.relname ~ '_cc(new|old)[0-9]*$' OR NOT i.indislive AS spare
FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT i.indisvalid AND NOT EXISTS (
    SELECT FROM pg_stat_progress_create_index p JOIN pg_locks l ON l.pid = p.pid
    WHERE p.datname = current_database() AND l.relation = i.indrelid
      AND (p.command IS DISTINCT FROM 'CREATE INDEX CONCURRENTLY' OR p.index_relid = i.indexrelid))
ORDER BY 1";

const INVALID_IN_SCHEMAS: &str = "
SELECT indexrelid::regclass::text FROM pg_index JOIN pg_class c ON c.oid = indexrelid
JOIN pg_namespace n ON n.oid = relnamespace WHERE NOT indisvalid AND nspname = ANY ($1::text[])";

/// Valid indexes that `indcheckxmin` hides from all sessions, or from those with an old snapshot.
pub(super) async fn unusable(
    sql: &Client,
    holders: &mut [ResourceHolder],
) -> Result<Vec<DoctorFinding>, Error> {
    let mut findings = Vec::new();
    for row in sql.query(CHECK_XMIN, &[]).await? {
        let (index, table): (&str, &str) = (row.get("index"), row.get("table"));
        let (for_all, gids): (bool, Vec<String>) = (row.get("for_all"), row.get("gids"));
        let (who, pids): (&str, Vec<i32>) = match for_all {
            true => ("the planner", row.get("writers")),
            false => ("transactions with an older snapshot", row.get("readers")),
        };
        let reason = match row.get("by_setting") {
            true => "old_snapshot_threshold is enabled",
            false => "it was built over broken HOT chains",
        };
        let message =
            format!("{who} cannot use index {index} yet: indcheckxmin is set because {reason}");
        let mut finding = DoctorFinding::new(
            FindingLevel::warning_if(for_all),
            "indcheckxmin",
            index,
            message,
        )
        .cost(format!(
            "Queries that need the index scan table {table} instead."
        ))
        .hint("Wait for the transactions that are older than the index, or end them.");
        for holder in holders.iter_mut() {
            if holder.finding.pid.is_some_and(|pid| pids.contains(&pid))
                || holder.gid.as_ref().is_some_and(|gid| gids.contains(gid))
            {
                finding.attribute_to(&mut holder.finding);
            }
        }
        if for_all || !finding.caused_by.is_empty() {
            findings.push(finding);
        }
    }
    Ok(findings)
}

/// Replaces the findings about the subscriber's indexes that the stream is completing with a note.
/// Removes those about the schemas that are not the stream's.
pub(super) async fn fold_pending(
    config: &Config,
    findings: &mut Vec<DoctorFinding>,
) -> Result<(), Stop> {
    if findings.iter().all(|one| one.kind != INVALID_KIND) {
        return Ok(());
    }
    let subscriber = session::subscriber(config, "walbraid doctor").await?;
    // The role may be unable to read the other streams, and still know this one's work.
    let own = published_tables(&subscriber, &config.stream).await;
    let own = own.ok().flatten().unwrap_or_default();
    if let Ok(foreign) = ForeignSchemas::read(config, &subscriber, &own).await {
        let rows = subscriber
            .fetch_all(INVALID_IN_SCHEMAS, &[&foreign.names()])
            .await?;
        let others = Vec::from_iter(rows.iter().map(|row| row.get::<_, String>(0)));
        findings.retain(|one| one.kind != INVALID_KIND || !others.contains(&one.object));
    }
    let mut work = PendingWork::default();
    work.add_copies(config, &subscriber).await;
    let unfinished = work.find_unfinished_indexes(&subscriber).await?;
    let all = findings.len();
    findings.retain(|one| {
        one.kind != INVALID_KIND || unfinished.iter().all(|(_, name)| *name != one.object)
    });
    if let explained @ 1.. = all - findings.len() {
        let message = format!("pending: {}", work.describe(explained));
        let note = DoctorFinding::new(FindingLevel::Note, "pending", &config.stream, message);
        findings.push(note.hint(PENDING_HINT));
    }
    Ok(())
}

/// Indexes that a failed or canceled build has left behind.
pub(super) async fn invalid(sql: &Client) -> Result<Vec<DoctorFinding>, Error> {
    let finding = |row: &Row| {
        let (index, table): (&str, &str) = (row.get("index"), row.get("table"));
        let message = format!("index {index} of table {table} is invalid");
        let cost = match row.get("indisready") {
            true => "Queries cannot use it, but every write still updates it.",
            false => "Queries cannot use it, and it enforces no constraint.",
        };
        let finding =
            DoctorFinding::new(FindingLevel::Warning, INVALID_KIND, index, message).cost(cost);
        match (row.get("partitioned"), row.get("spare")) {
            (true, _) => finding.hint("Index each partition and run ALTER INDEX ATTACH PARTITION."),
            (false, true) => finding
                .hint("An interrupted REINDEX or DROP INDEX left it behind. Drop it.")
                .sql(format!("DROP INDEX CONCURRENTLY {index};")),
            (false, false) => finding
                .hint("Fix what made the build fail, such as duplicate values, and rebuild it.")
                .sql(format!("REINDEX INDEX CONCURRENTLY {index};")),
        }
    };
    Ok(sql.query(INVALID, &[]).await?.iter().map(finding).collect())
}
