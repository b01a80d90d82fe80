//! A session that reads the catalogue.
//!
//! A relation takes ten queries, the same ones for each, and to plan them takes the server longer
//! than to answer them. So each is prepared once, and planned once (`plan_cache_mode`).

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Mutex;

use tokio_postgres::types::ToSql;
use tokio_postgres::{Row, Statement};
use walbraid_reader::error::Failure;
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

/// The session, and what is prepared on it.
pub struct Session {
    sql: Sql,
    prepared: Mutex<HashMap<&'static str, Statement>>,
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
            version_cache: Default::default(),
            reader_state: Default::default(),
        })
    }

    /// Like [`Self::new`], for a session that reads no user table. It plans only index lookups.
    pub async fn for_lookups(sql: Sql) -> Result<Self, Failure> {
        Self::with_settings(sql, PLANNER_SETTINGS).await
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

    #[doc(hidden)]
    pub async fn query(
        &self,
        query: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Failure> {
        let statement = self.statement(query).await?;
        Ok(self.sql.query(&statement, parameters).await?)
    }

    #[doc(hidden)]
    pub async fn query_one(
        &self,
        query: &'static str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Row, Failure> {
        let statement = self.statement(query).await?;
        Ok(self.sql.query_one(&statement, parameters).await?)
    }

    #[doc(hidden)]
    pub async fn statement(&self, query: &'static str) -> Result<Statement, Failure> {
        let known = self.lock().get(query).cloned();
        if let Some(statement) = known {
            return Ok(statement);
        }
        let statement = self.sql.prepare(query).await?;
        self.lock().insert(query, statement.clone());
        Ok(statement)
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<&'static str, Statement>> {
        // A map of what is prepared is whole after any panic.
        let poisoned = std::sync::PoisonError::into_inner;
        self.prepared.lock().unwrap_or_else(poisoned)
    }
}

impl Deref for Session {
    type Target = Sql;

    fn deref(&self) -> &Sql {
        &self.sql
    }
}
