//! Caches the results of a catalog query until the server invalidates one of their tables.
//!
//! PostgreSQL analyzes a prepared statement again after DDL on a table that the statement names,
//! even if only as a `regclass` constant, which takes no lock. The literal `'now'` is evaluated
//! during that analysis. So a statement with both returns the same time until a table changes, at
//! a cost that does not depend on the number of tables.
//!
//! VACUUM, ANALYZE and TRUNCATE invalidate a table too, and CREATE SCHEMA invalidates all
//! statements. The relations are therefore split into groups, and a group is read again only when
//! one of its relations is asked for.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lru::LruCache;
use tokio_postgres::types::Oid;
use tokio_postgres::{Row, Statement};
use walbraid_reader::error::Failure;

use super::session::Session;

/// Each group has a prepared statement on the server.
const GROUPS_MAX: usize = 512;

/// More than are mapped between two checks.
const NOTED_RELATIONS_MAX: NonZeroUsize = NonZeroUsize::new(4_096).unwrap();

/// Bounds the delay for changes that invalidate no table, such as granting BYPASSRLS.
const AGE_MAX: Duration = Duration::from_secs(600);

/// The result of a query for one relation.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DefinitionDigest {
    /// Changes with the catalog rows that the query reads.
    pub(super) version: String,
    /// Whether a trigger of a foreign key fires in replica mode.
    pub(super) has_firing_keys: bool,
    /// The partitioned tables at the other end of its foreign keys.
    pub(super) neighbors: Vec<Oid>,
}

impl DefinitionDigest {
    /// The row's columns are the relation, the version, the three lists of [`CatalogSources`], and
    /// the other two fields.
    pub(super) fn from_row(row: &Row) -> Result<(Oid, Self), Failure> {
        let mut digest = Self {
            version: row.try_get(1)?,
            has_firing_keys: row.try_get(5)?,
            neighbors: row.try_get(6)?,
        };
        digest.neighbors.sort_unstable();
        Ok((row.try_get(0)?, digest))
    }
}

/// The relations, types and functions on which some results depend.
type CatalogSources = [BTreeSet<Oid>; 3];

fn add_sources(sources: &mut CatalogSources, row: &Row) -> Result<(), Failure> {
    for (place, list) in sources.iter_mut().enumerate() {
        let oids: Option<Vec<Oid>> = row.try_get(place + 2)?;
        list.extend(oids.unwrap_or_default());
    }
    Ok(())
}

/// Results by relation. A relation that does not exist has none.
pub(super) type DefinitionDigests = HashMap<Oid, Option<DefinitionDigest>>;

/// The results of one query that a session has read.
pub(super) struct DigestCache {
    query: &'static str,
    group_relations_max: usize,
    groups: LruCache<u64, SentinelGroup>,
    /// The group of each relation.
    places: HashMap<Oid, u64>,
    last_id: u64,
    /// The sources that relations had when they were mapped. They may be outdated.
    noted: LruCache<Oid, CatalogSources>,
}

struct SentinelGroup {
    digests: DefinitionDigests,
    /// `None` if the digests must be read again.
    sentinel: Option<CatalogSentinel>,
}

impl DigestCache {
    pub(super) fn new(query: &'static str, group_relations_max: usize) -> Self {
        Self {
            query,
            group_relations_max,
            groups: LruCache::unbounded(),
            places: HashMap::new(),
            last_id: 0,
            noted: LruCache::sparse(NOTED_RELATIONS_MAX),
        }
    }

    /// The current results of `relations`, and of the other relations in their groups. The session
    /// must not be in a transaction.
    pub(super) async fn read(
        &mut self,
        session: &Session,
        relations: &BTreeSet<Oid>,
    ) -> Result<DefinitionDigests, Failure> {
        // After an error or a cancellation, these groups are missing from the cache.
        let mut groups = self.take_groups(relations);
        let mut refreshes = Vec::new();
        for group in &mut groups {
            let expected = self.predict_sources(group);
            refreshes.push(group.refresh(session, self.query, expected));
        }
        try_join_all(refreshes).await?;
        let mut digests = HashMap::new();
        for mut group in groups {
            digests.extend(group.digests.clone());
            group.digests.retain(|_, digest| digest.is_some());
            if !group.digests.is_empty() {
                self.last_id += 1;
                for oid in group.digests.keys() {
                    self.places.insert(*oid, self.last_id);
                }
                self.groups.put(self.last_id, group);
            }
        }
        while self.groups.len() > GROUPS_MAX
            && let Some((_, group)) = self.groups.pop_lru()
        {
            self.unlist(&group);
        }
        Ok(digests)
    }

    /// Makes sure that the cache never returns something older than `digest`.
    pub(super) fn expire_older(&mut self, relation: Oid, digest: &DefinitionDigest) {
        if let Some(id) = self.places.get(&relation)
            && let Some(group) = self.groups.get_mut(id)
            && group.digests.get(&relation).and_then(Option::as_ref) != Some(digest)
        {
            group.sentinel = None;
        }
    }

    /// Keeps the sources in a row that was read elsewhere, which saves its group one of two reads.
    pub(super) fn note_sources(&mut self, relation: Oid, row: &Row) -> Result<(), Failure> {
        let mut sources = CatalogSources::default();
        add_sources(&mut sources, row)?;
        self.noted.put(relation, sources);
        Ok(())
    }

    /// The likely sources of a group without a sentinel, if all its relations were noted.
    fn predict_sources(&self, group: &SentinelGroup) -> Option<CatalogSources> {
        if group.sentinel.is_some() {
            return None;
        }
        let mut sources = CatalogSources::default();
        for oid in group.digests.keys() {
            for (list, noted) in sources.iter_mut().zip(self.noted.peek(oid)?) {
                list.extend(noted);
            }
        }
        Some(sources)
    }

    /// Removes the groups of `relations` from the cache, and makes groups of those that have none.
    /// Merging a group means reading it again, so new relations absorb only groups of similar size.
    fn take_groups(&mut self, relations: &BTreeSet<Oid>) -> Vec<SentinelGroup> {
        let is_new = |oid: &Oid| !self.places.contains_key(oid);
        let mut new = Vec::from_iter(relations.iter().copied().filter(is_new));
        if !new.is_empty() {
            let sizes = self.groups.iter().map(|(id, one)| (one.digests.len(), *id));
            for (size, id) in BTreeSet::from_iter(sizes) {
                if size < self.group_relations_max.min(new.len() * 4)
                    && let Some(small) = self.take_group(id)
                {
                    new.extend(small.digests.into_keys());
                }
            }
        }
        let ids = relations.iter().filter_map(|oid| self.places.get(oid));
        let ids = BTreeSet::from_iter(ids.copied());
        let mut groups = Vec::from_iter(ids.into_iter().filter_map(|id| self.take_group(id)));
        for relations in new.chunks(self.group_relations_max) {
            groups.push(SentinelGroup {
                digests: relations.iter().map(|oid| (*oid, None)).collect(),
                sentinel: None,
            });
        }
        groups
    }

    fn take_group(&mut self, id: u64) -> Option<SentinelGroup> {
        let group = self.groups.pop(&id)?;
        self.unlist(&group);
        Some(group)
    }

    fn unlist(&mut self, group: &SentinelGroup) {
        for oid in group.digests.keys() {
            self.places.remove(oid);
        }
    }
}

impl SentinelGroup {
    /// A sentinel protects the digests that were read after its last execution. One for the
    /// `expected` sources is kept only if the read finds exactly those.
    async fn refresh(
        &mut self,
        session: &Session,
        query: &'static str,
        expected: Option<CatalogSources>,
    ) -> Result<(), Failure> {
        if let Some(expected) = expected {
            self.sentinel = Some(CatalogSentinel::new(session, expected).await?);
        } else if let Some(sentinel) = &mut self.sentinel
            && !sentinel.has_changed(session).await?
        {
            return Ok(());
        }
        let sources = self.read(session, query).await?;
        if (self.sentinel.as_ref()).is_none_or(|sentinel| sentinel.sources != sources) {
            let sentinel = CatalogSentinel::new(session, sources).await?;
            // A partition or foreign key may have been added just before it was prepared.
            let is_complete = self.read(session, query).await? == sentinel.sources;
            self.sentinel = is_complete.then_some(sentinel);
        }
        Ok(())
    }

    async fn read(
        &mut self,
        session: &Session,
        query: &'static str,
    ) -> Result<CatalogSources, Failure> {
        let relations = Vec::from_iter(self.digests.keys().copied());
        let rows = session.query(query, &[&relations]).await?;
        self.digests.values_mut().for_each(|digest| *digest = None);
        let mut sources = CatalogSources::default();
        for row in rows {
            let (oid, digest) = DefinitionDigest::from_row(&row)?;
            self.digests.insert(oid, Some(digest));
            add_sources(&mut sources, &row)?;
        }
        Ok(sources)
    }
}

/// A statement whose result changes when one of its sources does.
struct CatalogSentinel {
    sources: CatalogSources,
    statement: Statement,
    result: String,
    changed_at: Instant,
}

impl CatalogSentinel {
    async fn new(session: &Session, sources: CatalogSources) -> Result<Self, Failure> {
        let statement = session.prepare(&write_sentinel(&sources)).await?;
        Ok(Self {
            result: execute(session, &statement).await?,
            sources,
            statement,
            changed_at: Instant::now(),
        })
    }

    async fn has_changed(&mut self, session: &Session) -> Result<bool, Failure> {
        let result = execute(session, &self.statement).await?;
        if result == self.result && self.changed_at.elapsed() < AGE_MAX {
            return Ok(false);
        }
        (self.result, self.changed_at) = (result, Instant::now());
        Ok(true)
    }
}

/// A change to a type or a function invalidates no table, so their rows are read each time.
fn write_sentinel([relations, types, functions]: &CatalogSources) -> String {
    let constants = Vec::from_iter(relations.iter().map(|oid| format!("'{oid}'::regclass")));
    let mut values = format!("cardinality(ARRAY[{}]::regclass[])", constants.join(","));
    for (catalog, column, oids) in [
        ("pg_type", "oid", types),
        ("pg_enum", "enumtypid", types),
        ("pg_constraint", "contypid", types),
        ("pg_proc", "oid", functions),
    ] {
        if !oids.is_empty() {
            let oids = Vec::from_iter(oids.iter().map(Oid::to_string)).join(",");
            values += &format!(
                ", (SELECT sum(xmin::text::int8) FROM pg_catalog.{catalog}
                    WHERE {column} = ANY ('{{{oids}}}'))"
            );
        }
    }
    format!("SELECT concat_ws(' ', 'now'::timestamptz, {values})")
}

async fn execute(
    client: &tokio_postgres::Client,
    statement: &Statement,
) -> Result<String, Failure> {
    Ok(client.query_one(statement, &[]).await?.try_get(0)?)
}
