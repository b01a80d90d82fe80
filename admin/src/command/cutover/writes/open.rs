//! Finds the publisher's open and prepared transactions that may have written to the stream.
//!
//! A lock names a table, and no row. Where the stream has only a part of a table, the lock may be
//! another tenant's. Such a transaction is therefore awaited, and then the topic decides.

use std::time::Duration;

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;
use walbraid_schemas::ddl::CAPTURE_SCHEMA;
use walbraid_subscriber::inspect::Published;

use crate::config::Config;
use crate::servers::session::Session;
use crate::stream::stream_state::poll_within;

const POLL: Duration = Duration::from_millis(10);
/// How many transactions are described.
const DESCRIBED_MAX: usize = 10;

/// Each table, and whether the stream has every row that a lock on it can stand for. A statement on
/// a partitioned table can also lock partitions that it does not change.
const TABLES: &str = "
WITH published AS MATERIALIZED (
    SELECT c.oid, t.is_shared
    FROM unnest($1::text[], $2::text[], $3::bool[]) t (nspname, relname, is_shared)
    JOIN pg_namespace n ON n.nspname = t.nspname
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.relname),
divided AS MATERIALIZED (
    SELECT DISTINCT pg_partition_root(c.oid)::oid AS root FROM pg_class c
    WHERE c.relispartition AND c.relkind = 'r' AND c.oid NOT IN (
        SELECT leaf.oid FROM pg_class leaf, pg_partition_ancestors(leaf.oid) a
        WHERE leaf.relispartition AND a.relid::oid IN (SELECT oid FROM published)))
SELECT oid, NOT is_shared AND (pg_partition_root(oid)::oid IN (TABLE divided)) IS NOT TRUE
FROM published";

/// Transactions with an ID and a write lock on a table of `$1`. The third column says whether one
/// writes to or alters a table of `$2`. Every role can read `pg_locks`.
const WRITERS: &str = "
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted),
held AS MATERIALIZED (
    SELECT l.pid, l.virtualtransaction, l.relation,
           l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock') AS is_write,
           l.relation || ARRAY(SELECT pg_partition_ancestors(l.relation)::oid) AS ancestors
    FROM locks l JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
    WHERE l.locktype = 'relation'
      AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'SIReadLock')
      AND NOT EXISTS (SELECT FROM pg_stat_progress_vacuum v WHERE v.pid = l.pid))
SELECT format('%s has uncommitted changes to %s',
              coalesce('pid ' || h.pid, 'prepared transaction ' || quote_literal(min(p.gid)),
                       'a prepared transaction'),
              coalesce(min(nullif(h.relation::regclass::text, 'walbraid_ddl.shadow'))
                           FILTER (WHERE h.is_write), 'the schema')),
       array_agg(DISTINCT x.transactionid::text), bool_or(h.ancestors && $2::oid[]), h.pid IS NULL
FROM held h
JOIN locks x ON x.virtualtransaction = h.virtualtransaction AND x.locktype = 'transactionid'
LEFT JOIN pg_prepared_xacts p ON p.transaction = x.transactionid
WHERE h.ancestors && $1::oid[]
GROUP BY h.pid, h.virtualtransaction HAVING bool_or(h.is_write) ORDER BY 3 DESC, 1";

/// A transaction that could still commit changes to the stream.
#[derive(Clone, Debug)]
pub(in crate::command::cutover) struct OpenWriter {
    description: String,
    /// Its own ID, and those of its open subtransactions. They survive PREPARE TRANSACTION.
    xids: Vec<String>,
    /// Whether it has locked a table that the stream has as a whole.
    pub(in crate::command::cutover) is_certain: bool,
    pub(in crate::command::cutover) is_prepared: bool,
}

impl OpenWriter {
    pub(in crate::command::cutover) fn is_among(&self, writers: &[Self]) -> bool {
        let mut xids = writers.iter().flat_map(|writer| &writer.xids);
        xids.any(|xid| self.xids.contains(xid))
    }

    /// Describes the first of `writers`, which were awaited unless they are certain.
    pub(in crate::command::cutover) fn describe_all(writers: &[Self]) -> Vec<String> {
        let describe = |writer: &Self| match writer.is_certain {
            true => writer.description.clone(),
            false => format!(
                "{} and did not end in time, so it is unknown whether they are replicated",
                writer.description
            ),
        };
        writers.iter().take(DESCRIBED_MAX).map(describe).collect()
    }
}

/// The tables whose locks are watched.
pub(in crate::command::cutover) struct WriterWatch {
    all: Vec<Oid>,
    /// Those of which the stream has every row.
    whole: Vec<Oid>,
}

impl WriterWatch {
    pub(in crate::command::cutover) async fn open(
        config: &Config,
        publisher: &Session,
        tables: &[Published],
    ) -> Result<Self, Stop> {
        // Every captured command writes to the capture's shadow, whichever schema it changes.
        let shadow = (CAPTURE_SCHEMA, "shadow", true);
        let shadow = config.producer.replicates_ddl.then_some(shadow);
        let tables = tables.iter().map(|one| {
            let table = one.publisher_name().publisher_names();
            (table.schema.as_str(), table.name.as_str(), one.is_filtered)
        });
        let (schemas, names, are_shared): (Vec<&str>, Vec<&str>, Vec<bool>) =
            tables.chain(shadow).collect();
        let rows = publisher
            .fetch_all(TABLES, &[&schemas, &names, &are_shared])
            .await?;
        let whole = rows.iter().filter(|row| row.get::<_, bool>(1));
        Ok(Self {
            all: rows.iter().map(|row| row.get(0)).collect(),
            whole: whole.map(|row| row.get(0)).collect(),
        })
    }

    pub(in crate::command::cutover) async fn list(
        &self,
        publisher: &Session,
    ) -> Result<Vec<OpenWriter>, Stop> {
        let rows = publisher
            .fetch_all(WRITERS, &[&self.all, &self.whole])
            .await?;
        let writer = |row: &Row| OpenWriter {
            description: row.get(0),
            xids: row.get(1),
            is_certain: row.get(2),
            is_prepared: row.get(3),
        };
        Ok(rows.iter().map(writer).collect())
    }

    /// Waits until `awaited` have ended. Returns those that remain after `patience`, and the
    /// certain writers that have begun meanwhile. Other new transactions do not prolong the wait.
    pub(in crate::command::cutover) async fn await_end(
        &self,
        publisher: &Session,
        awaited: &[OpenWriter],
        patience: Duration,
    ) -> Result<Vec<OpenWriter>, Stop> {
        let mut open = Vec::new();
        if !awaited.is_empty() {
            poll_within(patience, POLL, async || {
                open = self.list(publisher).await?;
                let has_ended = !open.iter().any(|writer| writer.is_among(awaited));
                Ok(has_ended.then_some(()))
            })
            .await?;
        }
        open.retain(|writer| writer.is_certain || writer.is_among(awaited));
        Ok(open)
    }

    /// Like [`Self::await_end`] for the transactions that are open now, and describes the result.
    pub(in crate::command::cutover) async fn await_open(
        &self,
        publisher: &Session,
        patience: Duration,
    ) -> Result<Vec<String>, Stop> {
        let open = self.list(publisher).await?;
        let left = self.await_end(publisher, &open, patience).await?;
        Ok(OpenWriter::describe_all(&left))
    }
}
