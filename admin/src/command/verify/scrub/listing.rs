//! Reads from the catalogs which tables to scrub, and whether their definitions have changed.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;
use walbraid_consumer::table_sync::OtherWriters;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::inspect::PublishedOutline;

use crate::command::verify::align::ServerPair;
use crate::command::verify::compare::on_both;
use crate::servers::published::read_applied_outlines;
use crate::servers::session::Session;

/// The listing may take this much of each slice, on average.
const COST_PER_SLICE: Duration = Duration::from_millis(150);

const ESTIMATES: &str = "
SELECT c.oid, nspname::text, relname::text,
    CASE relkind WHEN 'p' THEN sum(pg_stat_get_live_tuples(c.oid)) OVER (
            PARTITION BY pg_partition_root(c.oid))::int8
        ELSE pg_stat_get_live_tuples(c.oid) END AS rows
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p')";

/// Changes with all DDL that can change the published rows of table `$1`, or how they are printed.
const STAMP: &str = "
WITH RECURSIVE tree (id) AS (
    SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id)
SELECT concat(sum(hashtextextended(version::text, 0))) AS stamp FROM (
    SELECT unnest(ARRAY[c.xmin, n.xmin]) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid IN (TABLE tree)
    UNION ALL SELECT xmin FROM pg_attribute
    WHERE attrelid = ANY (ARRAY(SELECT oid FROM pg_class WHERE relkind = 'c') || $1)
    UNION ALL SELECT xmin FROM pg_publication_rel WHERE prrelid IN (TABLE tree)
    UNION ALL SELECT xmin FROM pg_publication
    UNION ALL SELECT xmin FROM pg_enum) t (version)";

/// The published tables. Reading thousands takes seconds, so the list can be some slices old.
#[derive(Default)]
pub(super) struct TableListing {
    pub(super) tables: Vec<PublishedOutline>,
    pub(super) writers: OtherWriters,
    /// The tables that looked short in the last slice.
    pub(super) short: HashSet<u32>,
    /// The part of the list's cost that later slices have yet to make up for.
    debt: Duration,
}

impl TableListing {
    pub(super) fn expire(&mut self) {
        self.debt = Duration::ZERO;
    }

    pub(super) async fn refresh(&mut self, pair: &ServerPair<'_>) -> Result<(), Stop> {
        self.debt = self.debt.saturating_sub(COST_PER_SLICE);
        if self.debt.is_zero() {
            let began = Instant::now();
            let config = pair.config;
            self.tables = Vec::new();
            self.tables = read_applied_outlines(config, &pair.source).await?;
            self.writers =
                OtherWriters::read(&pair.control, &config.stream, &config.consumer.replication)
                    .await?;
            self.debt = began.elapsed();
        }
        Ok(())
    }
}

/// A table in a server's statistics. They decide only the order of the work.
pub(super) struct TableEstimate {
    pub(super) oid: u32,
    pub(super) rows: i64,
}

pub(super) async fn read_estimates(
    server: &Session,
) -> Result<HashMap<TableName, TableEstimate>, Stop> {
    let mut estimates = HashMap::new();
    for row in server.fetch_all(ESTIMATES, &[]).await? {
        let name = TableName::new(row.get::<_, &str>("nspname"), row.get::<_, &str>("relname"));
        estimates.insert(
            name,
            TableEstimate {
                oid: row.get("oid"),
                rows: row.get("rows"),
            },
        );
    }
    Ok(estimates)
}

/// The versions of tables' definitions on both servers, by their OIDs there.
pub(super) type DefinitionStamps = HashMap<[u32; 2], [String; 2]>;

pub(super) async fn read_stamps(
    pair: &ServerPair<'_>,
    tables: &[[u32; 2]],
) -> Result<DefinitionStamps, Stop> {
    let sessions = [&pair.source, &pair.control];
    let mut stamps = HashMap::new();
    for oids in tables {
        let rows =
            on_both(async |side| sessions[side].fetch_one(STAMP, &[&oids[side]]).await).await?;
        stamps.insert(*oids, rows.map(|row| row.get("stamp")));
    }
    Ok(stamps)
}
