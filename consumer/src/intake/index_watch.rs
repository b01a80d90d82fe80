//! Warns when `indcheckxmin` hides the only index by which a table's rows can be found.
//!
//! Such an index is valid, so the mapping relies on it. But the planner skips it until every
//! transaction older than the index has ended, and each UPDATE and DELETE scans the table.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_apply::mapping::Mapped;
use walbraid_subscriber::database::catalog::Session;

use crate::intake::relation_cache::RelationCache;

const INTERVAL: Duration = Duration::from_secs(3);

/// Each hidden index of the tables `$1` and their partitions, its table with that table's
/// ancestors, its first column, and the first columns of the table's usable indexes.
const HIDDEN: &str = "
WITH RECURSIVE tree (oid) AS (
    SELECT unnest($1::oid[])
    UNION ALL SELECT inhrelid FROM tree, LATERAL (
        SELECT inhrelid FROM pg_inherits WHERE inhparent = tree.oid OFFSET 0) part
), indexes AS NOT MATERIALIZED (
    SELECT i.indexrelid, i.indrelid, i.xmin, a.attname::text, i.indcheckxmin AND age(i.xmin)
           BETWEEN 0 AND age(pg_snapshot_xmin(pg_current_snapshot())::xid) AS hidden
    FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
    WHERE i.indisvalid AND i.indpred IS NULL
)
SELECT i.indexrelid::regclass::text AS index, i.indrelid::regclass::text AS table, i.attname,
       i.indrelid || ARRAY(SELECT pg_partition_ancestors(i.indrelid)::oid) AS tables,
       ARRAY(SELECT attname FROM indexes WHERE indrelid = i.indrelid AND NOT hidden) AS usable,
       array_to_string(ARRAY(
           SELECT format('xid %s (pid %s)', backend_xid, pid) FROM pg_stat_activity
           WHERE age(backend_xid) >= age(i.xmin)
           UNION ALL
           SELECT format('xid %s (prepared as %L)', transaction, gid) FROM pg_prepared_xacts
           WHERE age(transaction) >= age(i.xmin)), ', ') AS older
FROM indexes i WHERE i.hidden
  AND i.indexrelid = ANY (ARRAY(
      SELECT indexrelid FROM pg_index
      WHERE indrelid = ANY (ARRAY(TABLE tree)) AND indcheckxmin))";

/// Remembers which indexes were reported, so that each is reported once.
#[derive(Default)]
pub(crate) struct IndexWatch {
    checked: Option<Instant>,
    /// The relations that were in use since the last check.
    used: BTreeSet<Oid>,
    /// Each with the mapped relation that needs it.
    reported: BTreeMap<String, Oid>,
}

impl IndexWatch {
    /// Notes the tables in use. Returns those to check, if a check is due.
    pub(crate) fn list_due(&mut self, used: &BTreeSet<Oid>) -> Option<Vec<Oid>> {
        self.used.extend(used);
        if used.is_empty() || self.checked.is_some_and(|at| at.elapsed() < INTERVAL) {
            return None;
        }
        self.checked = Some(Instant::now());
        let mut tables = Vec::from_iter(std::mem::take(&mut self.used));
        tables.extend(self.reported.values());
        Some(tables)
    }

    /// Reads the hidden indexes of `tables`. A failure only delays the warning.
    pub(crate) async fn read_hidden(sql: &Session, tables: Option<Vec<Oid>>) -> Option<Vec<Row>> {
        let tables = tables?;
        let rows = sql.query(HIDDEN, &[&tables]).await;
        rows.inspect_err(|error| tracing::debug!(?error, "could not check for unusable indexes"))
            .ok()
    }

    /// Logs the changes that the rows of [`Self::read_hidden`] show.
    pub(crate) fn report(&mut self, rows: &[Row], known: &RelationCache) {
        self.reported.retain(|index, _| {
            let is_hidden = rows.iter().any(|row| row.get::<_, &str>("index") == index);
            if !is_hidden {
                tracing::info!(
                    event = "index_usable",
                    index,
                    "the index no longer waits for older transactions"
                );
            }
            is_hidden
        });
        for row in rows {
            let [index, table, older]: [&str; 3] = ["index", "table", "older"].map(|c| row.get(c));
            let tables: Vec<Oid> = row.get("tables");
            let needs_index = |oid: &Oid| known.list_mapped(*oid).any(|one| depends_on(one, row));
            if let Some(oid) = tables.into_iter().find(needs_index)
                && self.reported.insert(index.to_owned(), oid).is_none()
            {
                tracing::warn!(
                    event = "index_unusable",
                    "each UPDATE and DELETE scans table {table}: index {index} has indcheckxmin \
                     set and is unusable until these transactions end: {older}; \
                     run \"walbraid doctor\" for details"
                );
            }
        }
    }
}

fn depends_on(mapped: &Mapped, hidden: &Row) -> bool {
    let relation = mapped.relation();
    let is_compared = |name: &str| {
        let mut columns = mapped.lookup().columns().iter();
        columns.any(|one| relation.columns[one.column].name == name)
    };
    is_compared(hidden.get("attname"))
        && !hidden
            .get::<_, Vec<&str>>("usable")
            .into_iter()
            .any(is_compared)
}
