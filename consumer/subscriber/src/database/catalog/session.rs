//! A session that reads the catalogue.
//!
//! A relation takes ten queries, the same ones for each, and to plan them takes the server longer
//! than to answer them. So each is prepared once, and planned once (`plan_cache_mode`).
//! Starting such a plan still costs more than running it, so a session for lookups runs it for many
//! relations at once.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex};

use futures_util::future::try_join_all;
use tokio::sync::OnceCell;
use tokio_postgres::types::{Oid, ToSql};
use tokio_postgres::{Row, Statement};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use super::readers::ReaderState;
use super::versions::VersionCache;

/// The planner overestimates recursive queries, and would scan whole catalogs to find a few rows.
/// With these settings, it joins in the written order and minimizes the index entries it reads.
const PLANNER_SETTINGS: &str = "
SET jit = off; SET max_parallel_workers_per_gather = 0;
SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off;
SET enable_material = off; SET enable_memoize = off; SET join_collapse_limit = 1;
SET random_page_cost = 0.01; SET seq_page_cost = 0.01; SET cpu_index_tuple_cost = 1";

/// How a query becomes a statement.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum QueryForm {
    Plain,
    /// It runs for each element of an array of OIDs, which stands for `$1`.
    EachOid,
    /// It runs for each pair of two arrays of names, which stands for `$1` and `$2`.
    EachName,
}

impl QueryForm {
    /// `OFFSET 0` keeps the query's own plan, and the order of its rows.
    fn write_statement(self, query: &str) -> String {
        let (arrays, columns) = match self {
            Self::Plain => return query.to_owned(),
            Self::EachOid => ("$1::oid[]", "argument_1"),
            Self::EachName => ("$1::name[], $2::name[]", "argument_1, argument_2"),
        };
        let query = query.replace("$1", "asked.argument_1");
        let query = query.replace("$2", "asked.argument_2");
        format!(
            "SELECT answer.*, asked.ordinal
             FROM unnest({arrays}) WITH ORDINALITY asked ({columns}, ordinal)
             CROSS JOIN LATERAL ({query} OFFSET 0) answer"
        )
    }
}

/// Concurrent users of a new query wait for the one that prepares it.
type StatementMap = HashMap<(&'static str, QueryForm), Arc<OnceCell<Statement>>>;

/// The session, and what is prepared on it.
pub struct Session {
    sql: Sql,
    prepared: Mutex<StatementMap>,
    /// With the default settings, a statement for many relations may scan catalogs or be compiled.
    pub(super) is_for_lookups: bool,
    pub(super) version_cache: tokio::sync::Mutex<VersionCache>,
    pub(super) reader_state: tokio::sync::Mutex<Option<ReaderState>>,
}

impl Session {
    /// Makes a session one that reads the catalogue.
    ///
    /// # Errors
    ///
    /// What the server says to `SET`, or that it says nothing any more.
    pub async fn new(sql: Sql) -> Result<Self, Failure> {
        Self::with_settings(sql, "").await
    }

    async fn with_settings(sql: Sql, settings: &str) -> Result<Self, Failure> {
        sql.batch_execute(&format!(
            "SET plan_cache_mode = force_generic_plan; {settings}"
        ))
        .await?;
        Ok(Self {
            sql,
            prepared: Mutex::default(),
            is_for_lookups: false,
            version_cache: Default::default(),
            reader_state: Default::default(),
        })
    }

    /// Like [`Self::new`], for a session that reads no user table. It plans only index lookups.
    pub async fn for_lookups(sql: Sql) -> Result<Self, Failure> {
        let mut session = Self::with_settings(sql, PLANNER_SETTINGS).await?;
        session.is_for_lookups = true;
        Ok(session)
    }

    /// Runs `lookups` with the settings of [`Self::for_lookups`], in a transaction that is rolled
    /// back. No transaction may be open. After an error the session must be discarded.
    pub(crate) async fn run_lookups<T>(
        &self,
        lookups: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let begin = format!("BEGIN; {PLANNER_SETTINGS}");
        self.sql.batch_execute(&begin).await?;
        let found = lookups.await?;
        self.sql.batch_execute("ROLLBACK").await?;
        Ok(found)
    }

    /// Ends the session, once the server has heard of everything.
    pub async fn close(self) {
        drop((self.prepared, self.version_cache));
        // It is not used any more, however it ends.
        let _ = self.sql.close().await;
    }

    pub async fn query(
        &self,
        query: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failure> {
        let statement = self.statement(query).await?;
        Ok(self.sql.query(&statement, parameters).await?)
    }

    pub async fn query_one(
        &self,
        query: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, Failure> {
        let statement = self.statement(query).await?;
        Ok(self.sql.query_one(&statement, parameters).await?)
    }

    pub async fn statement(&self, query: &'static str) -> Result<Statement, Failure> {
        self.prepare_once(query, QueryForm::Plain).await
    }

    /// The rows of `query` for each of `relations`, which is its `$1`.
    pub(crate) async fn query_each(
        &self,
        query: &'static str,
        relations: &[Oid],
    ) -> Result<Vec<Vec<Row>>, Failure> {
        if self.is_for_lookups {
            let statement = self.prepare_once(query, QueryForm::EachOid).await?;
            let rows = self.sql.query(&statement, &[&relations]).await?;
            return group_rows(rows, relations.len());
        }
        let mut queries = Vec::new();
        for oid in relations {
            queries.push(async move { self.query(query, &[oid]).await });
        }
        try_join_all(queries).await
    }

    /// The rows of `query` for each of `tables`, whose schema and name are its `$1` and `$2`.
    pub(crate) async fn query_named(
        &self,
        query: &'static str,
        tables: &[TableName],
    ) -> Result<Vec<Vec<Row>>, Failure> {
        if self.is_for_lookups {
            let statement = self.prepare_once(query, QueryForm::EachName).await?;
            let schemas = Vec::from_iter(tables.iter().map(|table| table.schema.as_str()));
            let names = Vec::from_iter(tables.iter().map(|table| table.name.as_str()));
            let rows = self.sql.query(&statement, &[&schemas, &names]).await?;
            return group_rows(rows, tables.len());
        }
        let mut queries = Vec::new();
        for table in tables {
            queries.push(async move { self.query(query, &[&table.schema, &table.name]).await });
        }
        try_join_all(queries).await
    }

    async fn prepare_once(
        &self,
        query: &'static str,
        form: QueryForm,
    ) -> Result<Statement, Failure> {
        let cell = Arc::clone(self.lock().entry((query, form)).or_default());
        let prepare = move || async move {
            let text = form.write_statement(query);
            self.sql.prepare(&text).await
        };
        // The future is large, and each caller's frame would hold a copy of it.
        let statement = Box::pin(cell.get_or_try_init(prepare)).await?;
        Ok(statement.clone())
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, StatementMap> {
        // A map of what is prepared is whole after any panic.
        let poisoned = std::sync::PoisonError::into_inner;
        self.prepared.lock().unwrap_or_else(poisoned)
    }
}

fn group_rows(rows: Vec<Row>, count: usize) -> Result<Vec<Vec<Row>>, Failure> {
    let mut groups: Vec<Vec<Row>> = Vec::new();
    groups.resize_with(count, Vec::new);
    for row in rows {
        let ordinal: i64 = row.try_get("ordinal")?;
        groups[ordinal as usize - 1].push(row);
    }
    Ok(groups)
}

impl Deref for Session {
    type Target = Sql;

    fn deref(&self) -> &Sql {
        &self.sql
    }
}
