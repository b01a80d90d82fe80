//! Gives each relation a version that changes with everything that the mapping of its rows needs.
//!
//! The version has up to three parts, so that its cost does not grow with a partition's siblings:
//!
//! 1. The relation's own definition, with the tables above and below it.
//! 2. Whether a foreign key fires on the partitions of a table at the other end of one of its
//!    keys. All relations that have this neighbor share the answer.
//! 3. Only if a foreign key fires: the fingerprint, which covers all that such keys can reach.
//!
//! The facts that only a TRUNCATE needs are not covered (see [`super::truncation`]).

use std::collections::{BTreeSet, HashMap};

use tokio_postgres::types::Oid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;

use super::invalidation::{DefinitionDigest, DefinitionDigests, DigestCache};
use super::session::Session;
use super::versions_sql as sql;

/// After DDL, the next row of a relation waits until its group has been read again.
const GROUP_RELATIONS_MAX: usize = 128;

/// A neighbor can have thousands of partitions.
const GROUP_NEIGHBORS_MAX: usize = 8;

/// The three parts of the versions that one session has read.
pub(super) struct VersionCache {
    own: DigestCache,
    neighbors: DigestCache,
    reached: DigestCache,
}

impl Default for VersionCache {
    fn default() -> Self {
        Self {
            own: DigestCache::new(sql::OWN, GROUP_RELATIONS_MAX),
            neighbors: DigestCache::new(sql::NEIGHBORS, GROUP_NEIGHBORS_MAX),
            reached: DigestCache::new(sql::REACHED.as_str(), GROUP_RELATIONS_MAX),
        }
    }
}

/// The version of one relation.
#[derive(Clone, Debug)]
pub struct RelationVersion {
    oid: Oid,
    own: DefinitionDigest,
    /// The third part, if a foreign key fires.
    reached: Option<String>,
}

impl RelationVersion {
    /// Whether a foreign key from or to the relation may fire in replica mode.
    pub fn has_firing_keys(&self) -> bool {
        self.reached.is_some()
    }

    /// A text that is equal for equal versions, and never empty.
    pub fn to_text(&self) -> String {
        let reached = self.reached.as_deref().unwrap_or_default();
        format!("{} {reached}", self.own.version)
    }
}

/// The text of each version whose relation has that own definition in the session's snapshot.
pub async fn confirm_versions(
    session: &Session,
    versions: &[Option<RelationVersion>],
) -> Result<HashMap<Oid, String>, Failure> {
    let oids = Vec::from_iter(versions.iter().flatten().map(|version| version.oid));
    let mut texts = HashMap::new();
    for row in session.query(sql::OWN, &[&oids]).await? {
        let (oid, own) = DefinitionDigest::from_row(&row)?;
        let mut known = versions.iter().flatten();
        if let Some(version) = known.find(|one| one.oid == oid && one.own == own) {
            texts.insert(oid, version.to_text());
        }
    }
    Ok(texts)
}

/// The current version of the relation with this name. The session must be one for lookups, and
/// must not be in a transaction.
pub async fn find_version(
    session: &Session,
    schema: &str,
    name: &str,
) -> Result<Option<RelationVersion>, Failure> {
    let tables = [TableName::new(schema, name)];
    Ok(find_versions(session, &tables).await?.pop().flatten())
}

/// Like [`find_version`], for each of `tables`.
pub async fn find_versions(
    session: &Session,
    tables: &[TableName],
) -> Result<Vec<Option<RelationVersion>>, Failure> {
    let found = session.query_named(sql::OWN_BY_NAME, tables).await?;
    let mut cache = session.version_cache.lock().await;
    let mut oids = Vec::new();
    let mut digests = DefinitionDigests::new();
    for rows in found {
        let Some(row) = rows.first() else {
            oids.push(None);
            continue;
        };
        let (oid, own) = DefinitionDigest::from_row(row)?;
        oids.push(Some(oid));
        cache.own.expire_older(oid, &own);
        cache.own.note_sources(oid, row)?;
        digests.insert(oid, Some(own));
    }
    let versions = cache.complete(session, digests).await?;
    let find = |oid: Option<Oid>| versions.get(&oid?).cloned().flatten();
    Ok(oids.into_iter().map(find).collect())
}

/// The current versions of `relations` as text, and those of other relations that cost nothing
/// more. One that no longer exists has `None`. The session must be as for [`find_version`].
pub async fn read_versions(
    session: &Session,
    relations: &BTreeSet<Oid>,
) -> Result<HashMap<Oid, Option<String>>, Failure> {
    let mut cache = session.version_cache.lock().await;
    let own = cache.own.read(session, relations).await?;
    let mut texts = HashMap::new();
    for (oid, version) in cache.complete(session, own).await? {
        texts.insert(oid, version.as_ref().map(RelationVersion::to_text));
    }
    Ok(texts)
}

impl VersionCache {
    /// Adds the second and third part to the relations' own definitions.
    async fn complete(
        &mut self,
        session: &Session,
        own: DefinitionDigests,
    ) -> Result<HashMap<Oid, Option<RelationVersion>>, Failure> {
        let wanted = list_neighbors(&own);
        let neighbors = self.neighbors.read(session, &wanted).await?;
        let firing = list_firing(&own, &neighbors);
        let mut reached = self.reached.read(session, &firing).await?;
        let mut versions = HashMap::new();
        for (oid, own) in own {
            let reached = firing.contains(&oid).then(|| {
                let digest = reached.remove(&oid).flatten();
                digest.map(|digest| digest.version).unwrap_or_default()
            });
            versions.insert(oid, own.map(|own| RelationVersion { oid, own, reached }));
        }
        Ok(versions)
    }
}

fn list_neighbors(own: &DefinitionDigests) -> BTreeSet<Oid> {
    let digests = own.values().flatten();
    digests.flat_map(|one| &one.neighbors).copied().collect()
}

fn list_firing(own: &DefinitionDigests, neighbors: &DefinitionDigests) -> BTreeSet<Oid> {
    let fires = |oid: &Oid| matches!(neighbors.get(oid), Some(Some(one)) if one.has_firing_keys);
    let mut firing = BTreeSet::new();
    for (oid, digest) in own {
        if let Some(digest) = digest
            && (digest.has_firing_keys || digest.neighbors.iter().any(fires))
        {
            firing.insert(*oid);
        }
    }
    firing
}
