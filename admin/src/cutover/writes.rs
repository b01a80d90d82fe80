//! Evidence that applications still write to the published tables.

use walbraid_schemas::ddl::CAPTURE_SCHEMA;
use walbraid_schemas::names::OWN_SCHEMA;
use walbraid_schemas::{LinkKind, Lsn, Stop, quote};
use walbraid_subscriber::hold;
use walbraid_subscriber::inspect::Published;
use walbraid_subscriber::inspect::tail::{Start, Tail};

use crate::config::Config;
use crate::session::{OrStop, Session};

/// Transactions with an ID and a write lock on a published table. Every role can read `pg_locks`.
const UNCOMMITTED: &str = "
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted),
published AS (
    SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE (n.nspname::text, c.relname::text) IN (SELECT * FROM unnest($1::text[], $2::text[])))
SELECT format('%s has uncommitted changes to %s',
              coalesce('pid ' || l.pid, 'prepared transaction ' || quote_literal(min(p.gid))),
              coalesce(min(nullif(l.relation::regclass::text, 'walbraid_ddl.shadow')),
                       'the schema'))
FROM locks l
JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
JOIN locks x ON x.virtualtransaction = l.virtualtransaction AND x.locktype = 'transactionid'
LEFT JOIN pg_prepared_xacts p ON p.transaction = x.transactionid
WHERE l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
  AND NOT EXISTS (SELECT FROM pg_stat_progress_vacuum v WHERE v.pid = l.pid)
  AND l.relation || ARRAY(SELECT pg_partition_ancestors(l.relation)::oid) && ARRAY(TABLE published)
GROUP BY l.pid, l.virtualtransaction ORDER BY 1 LIMIT 10";

/// Describes the open and prepared transactions that could still commit changes.
pub(super) async fn uncommitted(
    config: &Config,
    publisher: &Session,
    tables: &[Published],
) -> Result<Vec<String>, Stop> {
    let tables = tables.iter().map(Published::table);
    // Every captured command writes to the capture's shadow.
    let shadow = (config.producer_options.replicates_ddl).then_some((CAPTURE_SCHEMA, "shadow"));
    let tables = tables.map(|one| (&*one.schema, &*one.name)).chain(shadow);
    let (schemas, names): (Vec<_>, Vec<_>) = tables.unzip();
    let rows = publisher
        .fetch_all(UNCOMMITTED, &[&schemas, &names])
        .await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Describes the first transaction after `start` that changed a replicated table or the schema. The
/// stream must be drained. Logical messages and excluded tables also move its progress, so the
/// topic decides.
pub(super) async fn committed(
    config: &Config,
    subscriber: &Session,
    start: Lsn,
) -> Result<Option<String>, Stop> {
    let progress = hold::progress(subscriber, &config.stream)
        .await
        .or_stop("subscriber")?;
    let Some(applied) = progress.into_values().max().filter(|lsn| *lsn > start) else {
        return Ok(None);
    };
    let options = &config.consumer_options;
    let mut tail = Tail::open(
        &config.consumer,
        options,
        Start::Lsn(Lsn(start.0 + 1)),
        false,
    )
    .await?;
    while let Some(tail) = &mut tail
        && let Some(piece) = tail.next_piece().await?
    {
        let mut tables = piece.tables.iter().map(|one| (&one.schema, &one.name));
        let changed =
            tables.find(|(schema, name)| *schema != OWN_SCHEMA && !options.excludes(schema, name));
        if let Some((schema, name)) = changed {
            let (table, lsn) = (quote::readable(schema, name), piece.part.commit_lsn);
            return Ok(Some(format!("a transaction changed {table} at {lsn}")));
        } else if piece.part.kind == LinkKind::Ddl {
            let lsn = piece.part.commit_lsn;
            return Ok(Some(format!("a transaction changed the schema at {lsn}")));
        } else if piece.part.kind == LinkKind::CommitPrepared {
            break;
        } else if piece.end_lsn >= applied {
            return Ok(None);
        }
    }
    Ok(Some(format!("a transaction committed after {start}")))
}
