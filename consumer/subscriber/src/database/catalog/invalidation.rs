//! Caches fingerprints until the server invalidates one of their tables.
//!
//! PostgreSQL analyzes a prepared statement again after DDL on a table that the statement names,
//! even if only as a `regclass` constant, which takes no lock. The literal `'now'` is evaluated
//! during that analysis. So a statement with both returns the same time until a table changes, at
//! a cost that does not depend on the number of tables.
//!
//! VACUUM, ANALYZE and TRUNCATE invalidate a table too. The relations are therefore split into
//! groups, and only the affected group is read again.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio_postgres::Statement;
use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;

use super::fingerprint;
use super::session::Session;

const GROUP_RELATIONS_MAX: usize = 256;

/// Bounds the delay for changes that invalidate no table, such as granting BYPASSRLS.
const AGE_MAX: Duration = Duration::from_secs(600);

/// The fingerprints that one session has read.
#[derive(Default)]
pub(super) struct FingerprintCache {
    groups: Vec<SentinelGroup>,
}

#[derive(Default)]
struct SentinelGroup {
    relations: Vec<Oid>,
    fingerprints: HashMap<Oid, String>,
    /// `None` if the fingerprints must be read again.
    sentinel: Option<CatalogSentinel>,
}

impl FingerprintCache {
    /// The current fingerprints of `relations`. All others are dropped from the cache.
    pub(super) async fn get(
        &mut self,
        session: &Session,
        relations: &[Oid],
    ) -> Result<HashMap<Oid, String>, Failure> {
        let mut missing: BTreeSet<Oid> = relations.iter().copied().collect();
        self.groups.retain_mut(|group| {
            group.relations.retain(|oid| missing.remove(oid));
            !group.relations.is_empty()
        });
        self.add(missing.into_iter().collect());
        let refreshes: Vec<_> = self
            .groups
            .iter_mut()
            .map(|group| group.refresh(session))
            .collect();
        try_join_all(refreshes).await?;
        Ok(self
            .groups
            .iter()
            .flat_map(|group| group.fingerprints.clone())
            .collect())
    }

    /// Merging a group means reading it again, so new relations absorb only groups of similar size.
    fn add(&mut self, mut relations: Vec<Oid>) {
        self.groups
            .sort_by_key(|group| Reverse(group.relations.len()));
        while let Some(small) = self
            .groups
            .pop_if(|group| group.relations.len() < GROUP_RELATIONS_MAX.min(relations.len() * 4))
        {
            relations.extend(small.relations);
        }
        self.groups.extend(
            relations
                .chunks(GROUP_RELATIONS_MAX)
                .map(|relations| SentinelGroup {
                    relations: relations.to_vec(),
                    ..SentinelGroup::default()
                }),
        );
    }

    /// Makes the next call of [`Self::get`] read `relations` again.
    pub(super) fn expire(&mut self, relations: &[Oid]) {
        for group in &mut self.groups {
            if relations
                .iter()
                .any(|oid| group.fingerprints.contains_key(oid))
            {
                group.sentinel = None;
            }
        }
    }
}

impl SentinelGroup {
    async fn refresh(&mut self, session: &Session) -> Result<(), Failure> {
        if let Some(sentinel) = &self.sentinel
            && sentinel.is_current(session).await?
        {
            return Ok(());
        }
        let tables = fingerprint::sources(session, &self.relations).await?;
        let sentinel = CatalogSentinel::new(session, &tables).await?;
        self.fingerprints = fingerprint::read(session, &self.relations).await?;
        // A partition or foreign key may have been added just before the sentinel was prepared.
        let is_complete = fingerprint::sources(session, &self.relations).await? == tables;
        self.sentinel = is_complete.then_some(sentinel);
        Ok(())
    }
}

/// A statement whose result changes when one of its tables does.
struct CatalogSentinel {
    statement: Statement,
    result: String,
    created: Instant,
}

impl CatalogSentinel {
    async fn new(session: &Session, tables: &[Oid]) -> Result<Self, Failure> {
        let tables: Vec<String> = tables
            .iter()
            .map(|oid| format!("'{oid}'::regclass"))
            .collect();
        // ALTER DOMAIN invalidates no table, so the constraints of domains are read each time.
        let query = format!(
            "SELECT concat_ws(' ', 'now'::timestamptz, sum(xmin::text::int8),
                              cardinality(ARRAY[{}]::regclass[]))
             FROM pg_catalog.pg_constraint WHERE contypid > 0",
            tables.join(",")
        );
        let statement = session.prepare(&query).await?;
        Ok(Self {
            result: execute(session, &statement).await?,
            statement,
            created: Instant::now(),
        })
    }

    async fn is_current(&self, session: &Session) -> Result<bool, Failure> {
        Ok(self.created.elapsed() < AGE_MAX
            && execute(session, &self.statement).await? == self.result)
    }
}

async fn execute(
    client: &tokio_postgres::Client,
    statement: &Statement,
) -> Result<String, Failure> {
    Ok(client.query_one(statement, &[]).await?.try_get(0)?)
}
