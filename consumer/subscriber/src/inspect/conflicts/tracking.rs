//! Finds the tables whose deletes leave no tombstone, or none that a replicated change would match.

use std::collections::HashSet;

use crate::config::{ReplicationSettings, Rules};
use walbraid_reader::error::Failure;
use walbraid_schemas::Table;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_wire::Sql;

use crate::conflicts;
use crate::inspect::published::Published;
use crate::store::schema::{self, UNMATCHED_KEYS};

const SUBJECT: &str = "conflicts: delete tracking";

/// Checks the keys of the published tables, and the triggers of those that the subscriber's stored
/// list lacks. [`super::subscriber`] reports the others.
pub async fn delete_tracking(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
    published: &[Published],
) -> Result<Vec<Finding>, Failure> {
    if !replication.conflicts.any(Rules::tracks_deletes) {
        return Ok(Vec::new());
    }
    let mut tracked = Vec::from_iter(published);
    tracked.retain(|one| replication.tracks_deletes(&one.table.schema, &one.table.name));
    let roots = super::query(sql, "SELECT DISTINCT root FROM tree", &tracked, true).await?;
    let oids: Vec<u32> = roots.iter().map(|row| row.get(0)).collect();
    let mut findings = unmatched_keys(sql, &oids).await?;
    if replication.is_two_way() {
        findings.extend(unowned_tables(sql, &oids).await?);
    }
    let tables = Vec::from_iter(tracked.iter().map(|one| one.table()));
    let mut untracked = untracked_names(sql, stream, replication, &tables).await?;
    if !untracked.is_empty() {
        let reported: HashSet<_> =
            HashSet::from_iter(untracked_names(sql, stream, replication, &[]).await?);
        untracked.retain(|table| !reported.contains(table));
    }
    findings.extend(untracked.into_iter().map(warn_untracked));
    Ok(findings)
}

/// A warning for each table that the subscriber knows to need triggers, and that lacks them.
pub(super) async fn triggers(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<Vec<Finding>, Failure> {
    let untracked = untracked_names(sql, stream, replication, &[]).await?;
    Ok(untracked.into_iter().map(warn_untracked).collect())
}

async fn untracked_names(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
    published: &[&Table],
) -> Result<Vec<String>, Failure> {
    if !schema::is_installed(sql).await? {
        return Ok(Vec::new());
    }
    let untracked = conflicts::untracked_tables(sql, stream, replication, published).await?;
    Ok(untracked.into_iter().map(|table| table.name).collect())
}

fn warn_untracked(table: String) -> Finding {
    let message = format!("local deletes from table {table} are not tracked");
    let finding = Finding::warning(SUBJECT, message, "Run `walbraid setup`.");
    finding.grouped(SUBJECT, "tables lack enabled triggers", table)
}

/// Only a table's owner can make its triggers fire under `session_replication_role = replica`.
async fn unowned_tables(sql: &Sql, oids: &[u32]) -> Result<Vec<Finding>, Failure> {
    let select = "
        SELECT c.oid::regclass::text, relowner::regrole::text FROM pg_class c
        WHERE c.oid = ANY ($1) AND NOT pg_has_role(relowner, 'USAGE') AND (
            SELECT bool_and(tgenabled = 'A') FROM pg_trigger
            WHERE tgrelid = c.oid AND starts_with(tgname, 'walbraid_track_')) IS NOT TRUE";
    let error = |row: &tokio_postgres::Row| {
        let (table, owner): (&str, &str) = (row.get(0), row.get(1));
        let message = format!(
            "deletes from {table} under session_replication_role = replica cannot be tracked: \
             the table belongs to role {owner}"
        );
        let hint = "Run `walbraid setup` as a superuser, or make this role a member of the \
                    table's owner.";
        let stop = Stop::new(StopKind::SubscriberShape, message).hint(hint);
        let summary = "tables need triggers that only their owner can enable";
        Finding::error(SUBJECT, stop).grouped(SUBJECT, summary, table)
    };
    let rows = sql.query(select, &[&oids]).await?;
    Ok(rows.iter().map(error).collect())
}

async fn unmatched_keys(sql: &Sql, oids: &[u32]) -> Result<Vec<Finding>, Failure> {
    let select = format!(
        "SELECT relation::regclass::text, quote_ident(name), reason
         FROM ({UNMATCHED_KEYS}) unmatched (relation, name, reason)"
    );
    let error = |row: &tokio_postgres::Row| {
        let (table, column, reason): (&str, &str, &str) = (row.get(0), row.get(1), row.get(2));
        let message =
            format!("deletes cannot be tracked by key column {column} of {table}: {reason}");
        let hint = "Give the table a primary key of another type on every node, or set \
                    policy = \"default\" and track_deletes = false for it in [conflicts.tables].";
        let stop = Stop::new(StopKind::SubscriberShape, message).hint(hint);
        let summary = "tables have keys that tombstones cannot match";
        Finding::error(SUBJECT, stop).grouped(SUBJECT, summary, table)
    };
    Ok(sql
        .query(&select, &[&oids])
        .await?
        .iter()
        .map(error)
        .collect())
}
