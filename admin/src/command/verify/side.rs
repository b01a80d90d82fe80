//! The sessions that read one server under one snapshot, and the meter that paces them.
//!
//! Each query runs in a savepoint that is rolled back, which releases its table lock. So a
//! TRUNCATE or ALTER TABLE waits for one chunk at most, and [`VerifySide::was_rewritten`] must
//! be checked afterwards: an old snapshot sees a rewritten table as empty.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};
use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote;
use walbraid_wire::{ConnectOptions, ENTER_REPLICA_MODE};

use super::plan::ComparisonPlan;
use crate::operator::{Operator, ProgressDisplay};
use crate::servers::session::{OrStop, Session};

const CHUNK_PAGES: u64 = 4096;
const PAGES_PER_MB: u64 = 128;
const BATCH_BYTES: usize = 256 << 10;

/// Both servers must print equal values alike. Row security must fail instead of hiding rows.
const SETTINGS: &[(&str, &str)] = &[
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("extra_float_digits", "3"),
    ("bytea_output", "hex"),
    ("lc_monetary", "C"),
    ("xmloption", "content"),
    ("array_nulls", "on"),
    ("quote_all_identifiers", "off"),
    ("standard_conforming_strings", "on"),
    ("search_path", "pg_catalog"),
    ("row_security", "off"),
    ("work_mem", "32MB"),
    // The planner expects a group for each key, and would sort the rows into their buckets.
    ("enable_sort", "off"),
    // Planning the query of a table's columns takes longer than running it.
    ("plan_cache_mode", "force_generic_plan"),
    ("max_parallel_workers_per_gather", "0"),
    ("statement_timeout", "0"),
    ("lock_timeout", "30s"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
];

const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
const RELEASE: &str = "ROLLBACK TO chunk";

pub struct VerifySide {
    sessions: Vec<Session>,
}

impl VerifySide {
    pub async fn connect(name: &'static str, to: &ConnectOptions, jobs: u64) -> Result<Self, Stop> {
        let sessions = try_join_all((0..jobs).map(|_| Session::connect(name, to, SETTINGS)));
        let side = Self {
            sessions: sessions.await?,
        };
        if side.main().server_version().major >= 17 {
            side.execute(0, "SET transaction_timeout = 0").await?;
        }
        Ok(side)
    }

    /// The session that takes the snapshot.
    pub fn main(&self) -> &Session {
        &self.sessions[0]
    }

    async fn execute(&self, first: usize, sql: &str) -> Result<(), Stop> {
        let all = self.sessions[first..].iter().map(|one| one.run(sql));
        try_join_all(all).await.map(drop)
    }

    /// Takes a snapshot. With `lock`, first locks that table against writers, and returns false if
    /// it is busy. A frozen client loses that lock after 30 seconds.
    pub(super) async fn begin(&self, lock: Option<&str>) -> Result<bool, Stop> {
        // A DO statement takes the snapshot, so it must follow the lock.
        let begin = lock.map_or(BEGIN.to_owned(), |table| {
            format!(
                "BEGIN ISOLATION LEVEL REPEATABLE READ READ WRITE;
                 SET LOCAL lock_timeout = 1200;
                 SET LOCAL idle_in_transaction_session_timeout = '30s';
                 LOCK {table} IN EXCLUSIVE MODE; {ENTER_REPLICA_MODE}"
            )
        });
        match self.main().batch_execute(&format!("{begin}; SELECT")).await {
            Err(error) if error.code().is_some_and(|state| state.code() == "55P03") => Ok(false),
            begun => begun.map(|()| true).or_stop(self.main().server()),
        }
    }

    /// Like [`VerifySide::begin`], with an exported snapshot.
    pub(super) async fn import(&self, snapshot: &str) -> Result<(), Stop> {
        let begin = format!(
            "{BEGIN}; SET TRANSACTION SNAPSHOT {}",
            quote::literal(snapshot)
        );
        self.main().run(&begin).await
    }

    /// Gives the snapshot to all sessions.
    pub(super) async fn share(&self) -> Result<(), Stop> {
        let row = self
            .main()
            .fetch_one("SELECT pg_export_snapshot()", &[])
            .await?;
        let snapshot = quote::literal(row.get(0));
        self.execute(1, &format!("{BEGIN}; SET TRANSACTION SNAPSHOT {snapshot}"))
            .await?;
        self.execute(0, "SAVEPOINT chunk").await
    }

    pub async fn end(&self) -> Result<(), Stop> {
        self.execute(0, "ROLLBACK").await
    }

    pub async fn query(&self, sql: &str) -> Result<Vec<Row>, Stop> {
        let rows = self.query_with(sql, &[]).await;
        rows.or_stop(self.main().server())
    }

    /// Like [`Self::query`], with parameters and the server's own error.
    pub(super) async fn query_with(
        &self,
        sql: &str,
        values: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, tokio_postgres::Error> {
        let session = self.main();
        // Both requests are sent at once, so that no other query meets a failed savepoint.
        let (rows, released) = tokio::join!(
            biased;
            session.query_typed(sql, values),
            session.batch_execute(RELEASE)
        );
        rows.and_then(|rows| released.map(|()| rows))
    }

    /// Passes on the rows in batches as they arrive, because a chunk's rows can hold large values.
    async fn stream_rows(
        session: &Session,
        sql: &str,
        receive: impl AsyncFn(Vec<Row>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let server = session.server();
        let read = async {
            let rows = session.query_typed_raw(sql, Vec::<(i32, Type)>::new());
            let mut rows = pin!(rows.await.or_stop(server)?);
            let (mut batch, mut bytes) = (Vec::new(), 0);
            while let Some(row) = rows.try_next().await.or_stop(server)? {
                bytes += row.raw_size_bytes();
                batch.push(row);
                if bytes >= BATCH_BYTES {
                    receive(std::mem::take(&mut batch)).await?;
                    bytes = 0;
                }
            }
            receive(batch).await
        };
        let (read, released) = tokio::join!(biased; read, session.run(RELEASE));
        read.and(released)
    }

    /// Runs `query` for `range`, or else for each range of pages, given as a condition.
    pub(super) async fn scan(
        &self,
        plan: &ComparisonPlan,
        side: usize,
        range: Option<&str>,
        meter: &PageMeter,
        query: impl Fn(&str) -> String,
        receive: impl AsyncFn(Vec<Row>) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        if let Some(range) = range {
            return Self::stream_rows(self.main(), &query(range), receive).await;
        }
        let name = &plan.name.to_string();
        // The last range has no end, so a size may be outdated.
        let sizes = match plan.is_partitioned[side] {
            true => self.measure_partitions(plan.oids[side]).await?,
            false => vec![plan.side_pages[side]],
        };
        let next = Cell::new(Some(0));
        let work = async |session: &Session| {
            while let Some(first) = next.get() {
                // The condition applies to every partition that is long enough.
                let left = Vec::from_iter(sizes.iter().filter_map(|size| size.checked_sub(first)));
                let step = meter.chunk_pages().div_ceil(left.len().max(1) as u64);
                next.set(left.iter().any(|left| *left > step).then_some(first + step));
                let range = match next.get() {
                    Some(end) => format!("ctid >= '({first},0)' AND ctid < '({end},0)'"),
                    None if first == 0 => "true".to_owned(),
                    None => format!("ctid >= '({first},0)'"),
                };
                meter
                    .advance(left.iter().map(|left| step.min(*left)).sum(), name)
                    .await;
                let read = Self::stream_rows(session, &query(&range), &receive).await;
                read.inspect_err(|_| next.set(None))?;
            }
            Ok(())
        };
        join_all(self.sessions.iter().map(work))
            .await
            .into_iter()
            .collect()
    }

    /// The pages of each partition.
    async fn measure_partitions(&self, oid: u32) -> Result<Vec<u64>, Stop> {
        let select = format!(
            "SELECT coalesce(pg_relation_size(relid), 0) / current_setting('block_size')::int
                 AS pages FROM pg_partition_tree({oid})"
        );
        let rows = self.query(&select).await?;
        let pages = rows
            .iter()
            .map(|row| row.get::<_, i64>("pages").unsigned_abs());
        Ok(pages.collect())
    }

    /// Whether the table's files or partitions differ from those in the snapshot's catalog.
    pub(super) async fn was_rewritten(&self, oid: u32) -> Result<bool, Stop> {
        let rows = self
            .query(&format!(
                "WITH RECURSIVE tree AS (
                 SELECT oid, relkind, relfilenode FROM pg_class WHERE oid = {oid}
                 UNION ALL
                 SELECT c.oid, c.relkind, c.relfilenode FROM tree
                 JOIN pg_inherits i ON i.inhparent = tree.oid AND tree.relkind = 'p'
                 JOIN pg_class c ON c.oid = i.inhrelid AND NOT i.inhdetachpending)
             SELECT WHERE ARRAY(SELECT nullif(relfilenode, 0) FROM tree ORDER BY 1) <> ARRAY(
                 SELECT pg_relation_filenode(relid)
                 FROM (SELECT {oid}::oid UNION SELECT relid FROM pg_partition_tree({oid})) t (relid)
                 ORDER BY 1)"
            ))
            .await?;
        Ok(!rows.is_empty())
    }
}

/// Counts the pages read from both servers, for the progress bar and the rate limit.
pub(super) struct PageMeter {
    operator: Option<&'static dyn Operator>,
    bar: RefCell<Option<Box<dyn ProgressDisplay>>>,
    done: Cell<u64>,
    total: Cell<u64>,
    pages_per_second: Option<u64>,
    next_read: Cell<Instant>,
}

impl PageMeter {
    pub(super) fn new(mb_per_second: Option<u64>, operator: Option<&'static dyn Operator>) -> Self {
        Self {
            operator,
            bar: RefCell::default(),
            done: Cell::default(),
            total: Cell::default(),
            pages_per_second: mb_per_second.map(|mb| mb.saturating_mul(PAGES_PER_MB)),
            next_read: Cell::new(Instant::now()),
        }
    }

    fn chunk_pages(&self) -> u64 {
        self.pages_per_second
            .map_or(CHUNK_PAGES, |rate| CHUNK_PAGES.min(rate / 4))
    }

    /// Announces more pages to read.
    pub(super) fn expect(&self, pages: u64) {
        self.total.update(|total| total + pages);
    }

    pub(super) fn show(&self, message: &str) {
        let Some(operator) = self.operator else {
            return;
        };
        let mut bar = self.bar.borrow_mut();
        bar.get_or_insert_with(|| operator.start_progress("verify"))
            .show(self.done.get(), self.total.get(), message);
    }

    /// Waits until the rate limit allows reading `pages`.
    async fn advance(&self, pages: u64, table: &str) {
        if let Some(rate) = self.pages_per_second {
            let start = self.next_read.get().max(Instant::now());
            self.next_read
                .set(start + Duration::from_secs_f64(pages as f64 / rate as f64));
            tokio::time::sleep_until(start).await;
        }
        self.show(table);
        self.done.update(|done| done + pages);
    }

    /// Erases the bar.
    pub(super) fn finish(&self) {
        self.bar.take();
    }
}
