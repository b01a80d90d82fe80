//! Finds the tables that lack rows on the subscriber.
//!
//! Invariant: lag is never taken for a loss. A row counts as missing only if the publisher had it,
//! unchanged, from before a drain until after the subscriber's count. Extra rows are ignored,
//! because they may be another writer's.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use futures_util::future::try_join;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind, quote};
use walbraid_subscriber::inspect::Published;
use walbraid_subscriber::store::table_sync::read_unready_progress;

use super::obstacle::CutoverObstacle;
use crate::command::verify::sample::{RowBounds, choose_fraction};
use crate::command::wait;
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::ObstacleKind;
use crate::servers::copies::copy_targets;
use crate::servers::session::{OrStop, Session};
use crate::servers::subscriber::out_of_sync;

const PIPELINED_MAX: usize = 16;
/// A server's large tables share this many samples, and each gets at least one.
const SAMPLES: usize = 64;
/// A table looks short below this result of [`TablePair::estimate_share`].
const SHORT_SHARE: f64 = 0.9;

/// Extensions' tables and unlogged partitions have their own checks.
const TABLES: &str = "
SELECT t.schema, t.name, c.relkind = 'p' AS is_partitioned, s.bytes, s.estimated_rows,
       has_schema_privilege(c.relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
           AND NOT row_security_active(c.oid) AS is_readable,
       s.is_unlogged IS TRUE OR c.oid IN (
           SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND deptype = 'e'
       ) AS is_exempt
FROM unnest($1::text[], $2::text[]) AS t (schema, name), LATERAL (
    SELECT oid, relnamespace, relkind FROM pg_class WHERE relname = t.name::name
        AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = t.schema::name)
        AND relkind IN ('r', 'p')
    OFFSET 0) c, LATERAL (
    SELECT coalesce(sum(pg_relation_size(p.id)), 0)::float8 AS bytes,
           coalesce(sum(greatest(l.reltuples::int8, pg_stat_get_live_tuples(p.id))), 0)::float8
               AS estimated_rows,
           bool_or(l.relpersistence = 'u') AS is_unlogged
    FROM (SELECT c.oid
          UNION ALL SELECT relid::oid FROM pg_partition_tree(c.oid) WHERE c.relkind = 'p') p (id),
         LATERAL (SELECT reltuples, relpersistence FROM pg_class
                  WHERE oid = p.id AND relkind = 'r' OFFSET 0) l) s";

/// The oldest transaction that may still be running.
const OLDEST_XID: &str = "pg_snapshot_xmin(pg_current_snapshot())::xid";

/// One obstacle for each such table that is not marked. The stream must be running.
pub(super) async fn find_obstacles(
    config: &Config,
    sessions: (&Session, &Session),
    tables: &[Published],
    timeout: Duration,
    operator: &dyn Operator,
) -> Result<Vec<CutoverObstacle>, Stop> {
    let (publisher, subscriber) = sessions;
    // A missing row can be a local DELETE on its way to the publisher.
    if config.consumer_options.may_be_two_way() {
        return Ok(Vec::new());
    }
    let pairs = read_pairs(sessions, &list_complete(config, tables)).await?;
    let suspects = find_suspects(sessions, pairs, operator).await?;
    if suspects.is_empty() {
        return Ok(Vec::new());
    }
    let select = format!("SELECT {OLDEST_XID}::text::oid AS horizon");
    let horizon: u32 = publisher.fetch_one(&select, &[]).await?.get("horizon");
    wait::wait(config, None, Some(timeout), operator).await?;
    // A frozen row can have any age. A DELETE can be replicated before it becomes visible, while
    // its commit waits for a standby.
    let is_settled = format!(
        "age(xmin) NOT BETWEEN 0 AND age('{horizon}'::xid)
         AND age(xmax) NOT BETWEEN 0 AND (SELECT age({OLDEST_XID}))"
    );
    let mut short = Vec::new();
    for pair in suspects {
        if pair.lacks_rows(sessions, &is_settled).await? {
            short.push(pair.target.name);
        }
    }
    if !short.is_empty() {
        let marks = out_of_sync::read(config, subscriber).await?;
        let copies = read_unready_progress(subscriber, &config.stream).await?;
        let mut marked: HashSet<&TableName> = marks.iter().map(|mark| &mark.table).collect();
        marked.extend(copies.iter().map(|copy| &copy.table));
        short.retain(|table| !marked.contains(table));
    }
    short.sort();
    Ok(short.iter().map(describe_table).collect())
}

/// Turns a lock timeout of [`find_obstacles`] into an obstacle, and passes other errors on.
pub(super) fn describe_lock(stop: Stop) -> Result<Vec<CutoverObstacle>, Stop> {
    if stop.kind != StopKind::OpenTransactions {
        return Err(stop);
    }
    let text = format!(
        "a locked table could not be counted: {}. Let the transaction that locks it end, and \
         repeat the command.",
        stop.message
    );
    Ok(vec![CutoverObstacle::new(ObstacleKind::Writes, "", text)])
}

/// The remedy covers all tables, because equal counts prove little about the others.
fn describe_table(table: &TableName) -> CutoverObstacle {
    let name = quote::readable(&table.schema, &table.name);
    let text = format!(
        "table {name} lacks rows on the subscriber. Run `walbraid verify`, and then \
         `walbraid resync TABLE` for each table that differs."
    );
    CutoverObstacle::new(ObstacleKind::Rows, name, text)
}

/// The tables of which the subscriber should have every published row.
fn list_complete<'a>(config: &Config, tables: &'a [Published]) -> Vec<&'a Published> {
    let replicated: HashSet<TableName> =
        HashSet::from_iter(copy_targets::select(config, tables.iter().map(name_target)));
    let has_all_rows = |one: &Published| {
        one.is_mirrored() || one.publishes("INSERT") && one.row_filter().is_none()
    };
    Vec::from_iter(
        tables
            .iter()
            .filter(|one| has_all_rows(one) && replicated.contains(&name_target(one))),
    )
}

fn name_source(table: &Published) -> TableName {
    table.publisher_name().publisher_names().clone()
}

fn name_target(table: &Published) -> TableName {
    TableName::new(&table.table().schema, &table.table().name)
}

/// The tables that both servers have, and that can have rows on the publisher.
async fn read_pairs(
    (publisher, subscriber): (&Session, &Session),
    tables: &[&Published],
) -> Result<Vec<TablePair>, Stop> {
    let source_names = Vec::from_iter(tables.iter().copied().map(name_source));
    let target_names = Vec::from_iter(tables.iter().copied().map(name_target));
    let (mut sources, mut targets) = try_join(
        TableFacts::read(publisher, &source_names),
        TableFacts::read(subscriber, &target_names),
    )
    .await?;
    let mut pairs = Vec::new();
    for table in tables {
        if let Some(source) = sources.remove(&name_source(table))
            && let Some(target) = targets.remove(&name_target(table))
            && source.bytes > 0.0
            && !source.is_exempt
        {
            let filter = table.row_filter().unwrap_or("true").to_owned();
            pairs.push(TablePair {
                source,
                target,
                filter,
            });
        }
    }
    Ok(pairs)
}

/// The tables that have fewer rows on the subscriber, perhaps only because of lag.
async fn find_suspects(
    sessions: (&Session, &Session),
    mut pairs: Vec<TablePair>,
    operator: &dyn Operator,
) -> Result<Vec<TablePair>, Stop> {
    let unreadable = pairs.extract_if(.., |pair| {
        !pair.source.is_readable || !pair.target.is_readable
    });
    let unreadable = unreadable.filter(|pair| pair.estimate_share() < SHORT_SHARE);
    let unreadable = Vec::from_iter(unreadable.map(|pair| pair.target.name));
    if !unreadable.is_empty() {
        operator.report(&format!(
            "warning   these tables look smaller on the subscriber, and walbraid may not count \
             their rows: {}. Compare them yourself.",
            copy_targets::list(&unreadable)
        ));
    }
    let count = async |pair: TablePair| {
        Ok::<_, Stop>(pair.lacks_rows(sessions, "true").await?.then_some(pair))
    };
    let counted: Vec<_> = stream::iter(pairs)
        .map(count)
        .buffered(PIPELINED_MAX)
        .try_collect()
        .await?;
    Ok(counted.into_iter().flatten().collect())
}

/// A table on the publisher and on the subscriber.
struct TablePair {
    source: TableFacts,
    target: TableFacts,
    /// The condition that the published rows meet.
    filter: String,
}

impl TablePair {
    /// How much of the table the subscriber seems to have, from 0 to 1.
    fn estimate_share(&self) -> f64 {
        let divide = |part: f64, whole: f64| ((part + 1.0) / (whole + 1.0)).min(1.0);
        divide(self.target.bytes, self.source.bytes)
            * divide(self.target.estimated_rows, self.source.estimated_rows)
    }

    /// Whether the published rows that meet `condition` outnumber all of the subscriber's.
    async fn lacks_rows(
        &self,
        (publisher, subscriber): (&Session, &Session),
        condition: &str,
    ) -> Result<bool, Stop> {
        let condition = format!("({}) AND {condition}", self.filter);
        let present = self.target.count_rows(subscriber, "true").await?;
        let expected = self.source.count_rows(publisher, &condition).await?;
        let counts = present.zip(expected);
        Ok(counts.is_some_and(|(present, expected)| present.is_below(&expected)))
    }
}

/// The size and properties of a table and its partitions on one server.
struct TableFacts {
    name: TableName,
    bytes: f64,
    /// The fraction of its pages to count.
    fraction: f64,
    estimated_rows: f64,
    is_partitioned: bool,
    is_readable: bool,
    is_exempt: bool,
}

impl TableFacts {
    async fn read(server: &Session, names: &[TableName]) -> Result<HashMap<TableName, Self>, Stop> {
        let rows = copy_targets::query(server, TABLES, names).await?;
        let large = rows
            .iter()
            .filter(|row| choose_fraction(row.get("bytes")) < 1.0)
            .count();
        let samples = (SAMPLES / large.max(1)).max(1) as f64;
        let tables = rows.iter().map(|row| Self::from_row(row, samples));
        Ok(tables.map(|table| (table.name.clone(), table)).collect())
    }

    fn from_row(row: &Row, samples: f64) -> Self {
        Self {
            name: TableName::new(row.get::<_, &str>("schema"), row.get::<_, &str>("name")),
            bytes: row.get("bytes"),
            fraction: choose_fraction(row.get::<_, f64>("bytes") / samples),
            estimated_rows: row.get("estimated_rows"),
            is_partitioned: row.get("is_partitioned"),
            is_readable: row.get("is_readable"),
            is_exempt: row.get("is_exempt"),
        }
    }

    /// `None` if the table has been dropped or renamed meanwhile.
    async fn count_rows(
        &self,
        server: &Session,
        condition: &str,
    ) -> Result<Option<RowBounds>, Stop> {
        let fraction = self.fraction;
        let only = if self.is_partitioned { "" } else { "ONLY " };
        let table = format!(
            "{only}{}",
            quote::qualified(&self.name.schema, &self.name.name)
        );
        // A table keeps its size after a DELETE, and a sample cannot prove that it is empty.
        let select = format!(
            "SELECT count(*)::float8 AS seen,
                 count(*) = 0 AND NOT EXISTS (SELECT FROM {table}) AS is_empty
             FROM {table} TABLESAMPLE SYSTEM ({}) WHERE {condition}",
            fraction * 100.0
        );
        let rows = match server.query_typed(&select, &[]).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => return Ok(None),
            rows => rows.or_stop(server.server())?,
        };
        Ok(rows.first().map(|row| {
            RowBounds::of_sample(
                row.get("seen"),
                if row.get("is_empty") { 1.0 } else { fraction },
            )
        }))
    }
}
