//! Checks what conflict detection and two-way replication need.

mod publications;
mod tracking;

use std::collections::BTreeMap;
use std::time::SystemTime;

use tokio_postgres::Client;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_wire::Sql;

pub use self::tracking::delete_tracking;
use super::published::Published;
use crate::config::{Conflicts, ReplicationSettings, Rules};
use crate::conflicts;
use crate::database::encoding::escaped;
use walbraid_reader::error::Failure;

/// The tables named by `$1` and `$2`, each with itself and its partitions as `member`.
const TREE: &str = "
WITH RECURSIVE tree (place, root, member) AS (
    SELECT t.place, c.oid, c.oid
    FROM unnest($1::text[], $2::text[]) WITH ORDINALITY t (schema, name, place)
    JOIN pg_namespace n ON n.nspname = t.schema
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.name
    UNION SELECT place, root, inhrelid FROM tree JOIN pg_inherits ON inhparent = member
    JOIN pg_class p ON p.oid = inhrelid AND p.relispartition)";

const IDENTITIES: &str = "
SELECT c.oid::regclass::text, c.relreplident = 'f', c.reltoastrelid <> 0,
       count(*) FILTER (WHERE i.indimmediate AND (i.indisprimary OR i.indisreplident)),
       count(*) FILTER (WHERE i.indisunique OR i.indisexclusion),
       bool_or(NOT i.indimmediate) IS TRUE,
       bool_or(i.indisprimary AND c.relreplident = 'i' AND NOT i.indisreplident) IS TRUE
FROM pg_class c LEFT JOIN pg_index i ON i.indrelid = c.oid
WHERE c.relkind = 'r' AND c.oid IN (SELECT member FROM tree)
GROUP BY 1, 2, 3 ORDER BY 1";

/// The sequences that fill a column which is unique by itself.
const SEQUENCES: &str = "
SELECT DISTINCT format('%s.%I', a.attrelid::regclass, a.attname), s.seqrelid::regclass::text,
       has_sequence_privilege(s.seqrelid, 'SELECT'), s.seqstart, s.seqincrement, s.seqmin, s.seqmax,
       tree.place, a.attname::text
FROM tree JOIN pg_index i ON i.indrelid = root AND i.indisunique AND i.indnkeyatts = 1
JOIN pg_attribute a ON a.attrelid = root AND a.attnum = i.indkey[0]
JOIN pg_sequence s ON s.seqrelid IN (
    SELECT objid FROM pg_depend
    WHERE refclassid = 'pg_class'::regclass AND refobjid = root AND refobjsubid = a.attnum
      AND deptype = 'i'
    UNION SELECT refobjid FROM pg_attrdef e
    JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = e.oid
    WHERE e.adrelid = root AND e.adnum = a.attnum
      AND starts_with(pg_get_expr(e.adbin, e.adrelid), 'nextval('))";

/// Sequences whose next values are this many steps apart collide only in the distant future.
const DISTANT_STEPS: i128 = 100_000;

/// Whether the options say that the subscriber's changes flow back to the publisher.
pub fn is_two_way(replication: &ReplicationSettings) -> bool {
    replication.is_two_way()
}

/// The checks that need only the subscriber.
pub async fn subscriber(
    sql: &Sql,
    stream: &str,
    replication: &ReplicationSettings,
) -> Result<Vec<Finding>, Failure> {
    const SLOTS: &str = "conflicts: feedback slots";
    let (settings, mut findings) = (&replication.conflicts, Vec::new());
    if settings.reads_origins() {
        findings.push(commit_times(sql, "subscriber").await);
    }
    let exists = "SELECT FROM pg_replication_slots
                  WHERE slot_name = $1::text AND database = current_database()";
    for slot in &settings.feedback_slots {
        findings.push(match sql.query_opt(exists, &[slot]).await? {
            Some(_) => Finding::good(SLOTS, slot),
            None => Finding::warning(
                SLOTS,
                format!("slot \"{slot}\" does not exist in the subscriber's database"),
                "Set up the stream that runs the other way, or correct conflicts.feedback_slots.",
            ),
        });
    }
    if !settings.any(Rules::tracks_deletes) {
        return Ok(findings);
    }
    if is_two_way(replication) && settings.feedback_slots.is_empty() {
        let message = "every tombstone is kept for conflicts.max_retention";
        let hint = "List the slots of the streams that run the other way in \
                    conflicts.feedback_slots.";
        findings.push(Finding::warning(SLOTS, message, hint));
    }
    findings.extend(tracking::triggers(sql, stream, replication).await?);
    Ok(findings)
}

/// The checks that compare both servers.
pub async fn pair(
    publisher: &Sql,
    subscriber: &Sql,
    replication: &ReplicationSettings,
    published: &[Published],
) -> Result<Vec<Finding>, Failure> {
    let (settings, mut findings) = (&replication.conflicts, Vec::new());
    let mut tables: Vec<&Published> = published.iter().collect();
    tables.retain(|one| !replication.excludes(&one.table.schema, &one.table.name));
    if is_two_way(replication) && !replication.require_origins {
        let message = "changes would loop, because conflicts.feedback_slots names a stream that \
                       runs the other way";
        let hint = "Set publisher.origin = \"none\" in both streams.";
        let stop = Stop::new(StopKind::Usage, message).hint(hint);
        findings.push(Finding::error("conflicts: origin", stop));
    }
    if is_two_way(replication) && settings.any(Rules::compares_times) {
        findings.push(commit_times(publisher, "publisher").await);
    }
    if is_two_way(replication) {
        findings.extend(publications::differences(subscriber, &tables).await?);
    }
    if is_two_way(replication) || settings.any(Rules::is_convergent) {
        let theirs = sequences(publisher, &tables, false).await?;
        for (key, (column, ours)) in sequences(subscriber, &tables, true).await? {
            findings.extend(
                theirs
                    .get(&key)
                    .and_then(|(_, theirs)| ours.collision(theirs, &column)),
            );
        }
    }
    if settings.any(Rules::compares_times) {
        findings.push(clocks(publisher, subscriber, settings).await?);
        tables.retain(|one| {
            !one.key.is_empty()
                && settings
                    .rules_for(&one.table.schema, &one.table.name)
                    .compares_times()
        });
        identities(publisher, &tables, &mut findings).await?;
    }
    Ok(findings)
}

async fn commit_times(client: &Client, server: &str) -> Finding {
    let stop = conflicts::require_commit_times(client, server).await.err();
    Finding::of(
        &format!("{server}: track_commit_timestamp"),
        stop.map(Failure::into_stop),
    )
}

/// Reads the subscriber's clock between two readings of the publisher's, so that a slow network
/// cannot appear as skew.
async fn clocks(
    publisher: &Client,
    subscriber: &Client,
    settings: &Conflicts,
) -> Result<Finding, Failure> {
    const SUBJECT: &str = "conflicts: clock skew";
    const NOW: &str = "SELECT clock_timestamp()";
    let before: SystemTime = publisher.query_one(NOW, &[]).await?.try_get(0)?;
    let local: SystemTime = subscriber.query_one(NOW, &[]).await?.try_get(0)?;
    let after: SystemTime = publisher.query_one(NOW, &[]).await?.try_get(0)?;
    let skew = before
        .duration_since(local)
        .or(local.duration_since(after))
        .unwrap_or_default();
    let message = format!("the servers' clocks differ by {} ms", skew.as_millis());
    let hint = "Synchronize them with NTP. The server whose clock is ahead wins close conflicts, \
                and its changes are delayed; beyond conflicts.max_clock_skew they stop the stream.";
    Ok(if skew > settings.max_clock_skew {
        Finding::error(SUBJECT, Stop::new(StopKind::Conflict, message).hint(hint))
    } else if skew > settings.max_clock_skew / 50 {
        Finding::warning(SUBJECT, message, hint)
    } else {
        Finding::good(SUBJECT, message)
    })
}

async fn query(
    sql: &Sql,
    select: &str,
    tables: &[&Published],
    is_subscriber: bool,
) -> Result<Vec<tokio_postgres::Row>, Failure> {
    let encoded = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let (schemas, names): (Vec<String>, Vec<String>) = tables
        .iter()
        .map(|one| {
            (
                encoded(one.schema_on(is_subscriber)),
                encoded(&one.table.name),
            )
        })
        .unzip();
    Ok(sql
        .query(&format!("{TREE} {select}"), &[&schemas, &names])
        .await?)
}

async fn identities(
    publisher: &Sql,
    tables: &[&Published],
    findings: &mut Vec<Finding>,
) -> Result<(), Failure> {
    const SUBJECT: &str = "publisher: replica identity for last_update_wins";
    const UNIQUE: &str = "conflicts: unique indexes";
    for row in query(publisher, IDENTITIES, tables, false).await? {
        let table: &str = row.try_get(0)?;
        let (is_full, has_toast): (bool, bool) = (row.try_get(1)?, row.try_get(2)?);
        let (keys, unique): (i64, i64) = (row.try_get(3)?, row.try_get(4)?);
        let omits_key: bool = row.try_get(6)?;
        let error = |problem: &str, hint: &str| {
            let message = format!("last_update_wins cannot converge on table {table}: {problem}");
            Finding::error(
                SUBJECT,
                Stop::new(StopKind::SubscriberShape, message).hint(hint),
            )
        };
        if keys == 0 {
            let finding = error("it has no primary key", "Add one on every node.");
            findings.push(finding.grouped(SUBJECT, "tables have no primary key", table));
        } else if omits_key || has_toast && !is_full {
            let problem = match omits_key {
                true => "its replica identity is not its primary key",
                false => "its UPDATEs omit unchanged TOAST values",
            };
            let finding = error(problem, "Set REPLICA IDENTITY FULL on every node.")
                .sql(format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"));
            findings.push(finding.grouped(SUBJECT, "tables need REPLICA IDENTITY FULL", table));
        }
        if unique > 1 {
            let message = format!("table {table} has a unique index besides its key");
            let hint = match row.try_get(5)? {
                true => {
                    "DEFERRABLE constraints do not check replicated rows, so two nodes can \
                         give the same value to different rows."
                }
                false => "If two nodes give the same value to different rows, the stream stops.",
            };
            let finding = Finding::warning(UNIQUE, message, hint);
            findings.push(finding.grouped(UNIQUE, "tables have several unique indexes", table));
        }
    }
    Ok(())
}

/// The values that a sequence will produce.
struct SequenceRange {
    name: String,
    value: i128,
    step: i128,
    range: (i64, i64),
}

/// Each column's name and sequence, by the table's place in `tables` and the column.
async fn sequences(
    sql: &Sql,
    tables: &[&Published],
    is_subscriber: bool,
) -> Result<BTreeMap<(i64, String), (String, SequenceRange)>, Failure> {
    let mut sequences = BTreeMap::new();
    for row in query(sql, SEQUENCES, tables, is_subscriber).await? {
        let name: String = row.try_get(1)?;
        let current = format!("SELECT last_value FROM {name}");
        let value: i64 = match row.try_get(2)? {
            true => sql.query_one(&current, &[]).await?.try_get(0)?,
            false => row.try_get(3)?,
        };
        let (step, range) = (
            row.try_get::<_, i64>(4)?.into(),
            (row.try_get(5)?, row.try_get(6)?),
        );
        let sequence = SequenceRange {
            name,
            value: value.into(),
            step,
            range,
        };
        let key = (row.try_get(7)?, row.try_get(8)?);
        sequences.insert(key, (row.try_get(0)?, sequence));
    }
    Ok(sequences)
}

impl SequenceRange {
    fn collision(&self, other: &Self, column: &str) -> Option<Finding> {
        const SUBJECT: &str = "conflicts: sequences";
        let (mut divisor, mut rest) = (self.step.abs(), other.step.abs());
        while rest != 0 {
            (divisor, rest) = (rest, divisor % rest);
        }
        let distance = (self.value - other.value).abs();
        if self.range.1 < other.range.0 || other.range.1 < self.range.0 || distance % divisor != 0 {
            return None;
        }
        let message = format!(
            "sequence {} can generate the same value for {column} on both servers",
            self.name
        );
        let hint = "Colliding rows would overwrite each other. Give every node the same INCREMENT \
                    BY and a different START WITH and RESTART, or its own MINVALUE and MAXVALUE.";
        let finding = match distance / self.step.abs() < DISTANT_STEPS {
            true => Finding::error(SUBJECT, Stop::new(StopKind::Conflict, message).hint(hint)),
            false => Finding::warning(SUBJECT, message, hint),
        };
        Some(finding.grouped(SUBJECT, "sequences collide", &self.name))
    }
}
