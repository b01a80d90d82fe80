//! Caches the mapping of each table in the topic, and the version of each mapped relation.
//!
//! A mapping is returned only if its relation was verified in the current *round*. A round ends
//! with each periodic check and with each replicated schema change. Only the relations in use are
//! verified at a check, so neither event costs more for a larger schema.
//!
//! When a relation's version changes, all mappings to it are forgotten. A table without a relation
//! is not watched: a unit that needs it makes the lane read the catalog again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};

use lru::LruCache;
use tokio_postgres::types::Oid;
use walbraid_apply::mapping::{Mapped, Target};
use walbraid_schemas::envelope::TableRef;
use walbraid_schemas::process::CACHED_TABLES_MAX;

use crate::table_sync::gate::ParkedTables;

/// Up to this many relations always count as in use, so that no row waits for a verification.
const FEW_RELATIONS_MAX: usize = 128;

/// A relation stays in use for this many checks after its last record.
const IDLE_CHECKS_MAX: u64 = 1;

/// A table of the topic on the subscriber.
struct CachedTarget {
    target: Target,
    relation: Option<Oid>,
}

struct WatchedRelation {
    version: String,
    tables: Vec<TableRef>,
    /// The rounds of its last verification and of its last record.
    verified_in: u64,
    used_in: u64,
    /// The mappings that a TRUNCATE's has replaced. Records may still hold them.
    replaced: Vec<Weak<Mapped>>,
}

/// The cached mappings.
pub(crate) struct RelationCache {
    targets: LruCache<TableRef, CachedTarget>,
    watched: HashMap<Oid, WatchedRelation>,
    /// The tables that have no relation to watch, or whose mapping is an error.
    provisional: HashSet<TableRef>,
    round: u64,
    /// At the start of this round, the engine had no records.
    settled_round: u64,
    changes: u64,
    revision: u64,
}

impl Default for RelationCache {
    fn default() -> Self {
        Self {
            targets: LruCache::sparse(CACHED_TABLES_MAX),
            watched: HashMap::default(),
            provisional: HashSet::default(),
            round: 0,
            settled_round: 0,
            changes: 0,
            revision: 0,
        }
    }
}

impl RelationCache {
    /// The table's mapping, unless it must be verified or read first.
    pub(crate) fn get(&mut self, table: &TableRef) -> Option<Target> {
        let cached = self.targets.get(table)?;
        if let Some(oid) = &cached.relation {
            let relation = self.watched.get_mut(oid)?;
            if relation.verified_in != self.round {
                return None;
            }
            relation.used_in = self.round;
        }
        Some(cached.target.clone())
    }

    /// Whether the table has a mapping, verified or not.
    pub(crate) fn contains(&self, table: &TableRef) -> bool {
        self.targets.peek(table).is_some()
    }

    /// Keeps a mapping that was just read, and watches its relation under that version. Mappings
    /// to another version of the relation are forgotten.
    pub(crate) fn insert(&mut self, table: TableRef, target: Target, watch: Option<(Oid, String)>) {
        self.revision += 1;
        let relation = watch.as_ref().map(|(oid, _)| *oid);
        if let Some((oid, version)) = &watch {
            self.verify(*oid, Some(version));
        }
        let mut replaced = Vec::new();
        if let Some(cached) = self.targets.peek(&table) {
            replaced.extend(cached.target.iter().map(Arc::downgrade));
        }
        if let Some(watched) = relation.and_then(|oid| self.watched.get_mut(&oid)) {
            replaced.append(&mut watched.replaced);
        }
        self.remove(&table);
        replaced.retain(|mapped| mapped.strong_count() > 0);
        if let Some((oid, version)) = watch {
            let watched = self.watched.entry(oid).or_insert(WatchedRelation {
                version,
                tables: Vec::with_capacity(1),
                verified_in: self.round,
                used_in: self.round,
                replaced: Vec::new(),
            });
            watched.tables.push(table);
            (watched.used_in, watched.replaced) = (self.round, replaced);
        }
        if relation.is_none() || target.is_err() {
            self.provisional.insert(table);
        }
        let displaced = self.targets.push(table, CachedTarget { target, relation });
        if let Some((table, evicted)) = displaced.filter(|(other, _)| *other != table) {
            self.unlist(&table, evicted.relation);
        }
    }

    /// The mappings to a relation.
    pub(crate) fn list_mapped(&self, relation: Oid) -> impl Iterator<Item = &Mapped> {
        let tables = self.watched.get(&relation).into_iter();
        let cached = tables
            .flat_map(|one| &one.tables)
            .filter_map(|table| self.targets.peek(table));
        cached.filter_map(|one| one.target.as_deref().ok())
    }

    /// The relations of `tables` that were not verified in this round.
    pub(crate) fn list_unverified(&self, tables: &[TableRef]) -> BTreeSet<Oid> {
        let relations = tables
            .iter()
            .filter_map(|table| self.targets.peek(table)?.relation);
        let is_verified = |oid: &Oid| {
            let relation = self.watched.get(oid);
            relation.is_some_and(|one| one.verified_in == self.round)
        };
        relations.filter(|oid| !is_verified(oid)).collect()
    }

    /// The relations that had a record lately, or whose records are not applied yet.
    pub(crate) fn list_used(&self) -> BTreeSet<Oid> {
        let mut used = BTreeSet::new();
        for (oid, relation) in &self.watched {
            if self.watched.len() <= FEW_RELATIONS_MAX
                || relation.used_in + IDLE_CHECKS_MAX >= self.round
                || self.is_held(relation)
            {
                used.insert(*oid);
            }
        }
        used
    }

    /// Starts the round of a periodic check.
    pub(crate) fn start_period(&mut self) {
        self.round += 1;
    }

    /// Starts the round of a schema change. No record may be waiting in the engine.
    pub(crate) fn doubt_all(&mut self) {
        self.round += 1;
        self.revision += 1;
        self.settled_round = self.round;
        self.forget_provisional(|_| true);
    }

    /// Verifies the relations in `versions`, and returns how many had changed.
    pub(crate) fn compare(&mut self, versions: &HashMap<Oid, Option<String>>) -> usize {
        let before = self.watched.len();
        for (oid, version) in versions {
            self.verify(*oid, version.as_ref());
        }
        before - self.watched.len()
    }

    /// How often a mapping became outdated while a record held it.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Increases whenever versions that were read earlier can no longer be compared.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Forgets those of the mappings without a relation, and of the errors, that `is_chosen`.
    pub(crate) fn forget_provisional(&mut self, is_chosen: impl Fn(&Target) -> bool) {
        let mut tables = Vec::from_iter(self.provisional.iter().copied());
        tables.retain(|table| (self.targets.peek(table)).is_some_and(|one| is_chosen(&one.target)));
        for table in tables {
            self.remove(&table);
        }
    }

    /// Forgets the tables that are now parked.
    pub(crate) fn forget_parked(&mut self, parked: &ParkedTables) {
        let mut tables = Vec::new();
        for (table, cached) in &self.targets {
            if (cached.target.as_ref()).is_ok_and(|mapped| parked.id(mapped.table()).is_some()) {
                tables.push(*table);
            }
        }
        for table in tables {
            self.remove(&table);
        }
    }

    /// Forgets all.
    pub(crate) fn forget(&mut self) {
        self.revision += 1;
        self.targets.clear();
        self.watched.clear();
        self.provisional.clear();
    }

    fn verify(&mut self, oid: Oid, version: Option<&String>) {
        let Some(mut relation) = self.watched.remove(&oid) else {
            return;
        };
        if version == Some(&relation.version) {
            relation.verified_in = self.round;
            self.watched.insert(oid, relation);
            return;
        }
        self.changes += u64::from(self.is_held(&relation));
        for table in &relation.tables {
            self.remove(table);
        }
    }

    /// Whether a record that is not applied yet may hold one of the relation's mappings.
    fn is_held(&self, relation: &WatchedRelation) -> bool {
        let is_shared = |cached: &CachedTarget| match &cached.target {
            Ok(mapped) => Arc::strong_count(mapped) > 1,
            Err(error) => Arc::strong_count(error) > 1,
        };
        let mut cached = (relation.tables.iter()).filter_map(|table| self.targets.peek(table));
        let mut replaced = relation.replaced.iter();
        relation.used_in >= self.settled_round
            && (cached.any(is_shared) || replaced.any(|mapped| mapped.strong_count() > 0))
    }

    fn remove(&mut self, table: &TableRef) {
        if let Some(removed) = self.targets.pop(table) {
            self.unlist(table, removed.relation);
        }
    }

    fn unlist(&mut self, table: &TableRef, relation: Option<Oid>) {
        self.provisional.remove(table);
        if let Some(oid) = relation
            && let Some(watched) = self.watched.get_mut(&oid)
        {
            watched.tables.retain(|one| one != table);
            if watched.tables.is_empty() {
                self.watched.remove(&oid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::table::{Identity, Table};

    use super::*;

    const fn table(schema_id: i32) -> TableRef {
        TableRef {
            schema_id,
            fingerprint: 0,
        }
    }

    fn create_target() -> Target {
        Ok(Arc::new(Mapped::excluded(&Table {
            schema: "public".to_owned(),
            name: "t".to_owned(),
            identity: Identity::Default,
            columns: Vec::new(),
        })))
    }

    /// Tables 1 to 4: two share relation 20, and the last has none.
    fn create_cache() -> RelationCache {
        let mut cache = RelationCache::default();
        for (id, relation) in [(1, Some(10)), (2, Some(20)), (3, Some(20)), (4, None)] {
            let watch = relation.map(|oid| (oid, "a".to_owned()));
            cache.insert(table(id), create_target(), watch);
        }
        cache
    }

    fn list_usable(cache: &mut RelationCache) -> Vec<i32> {
        let ids = 1..=4;
        ids.filter(|id| cache.get(&table(*id)).is_some()).collect()
    }

    fn compare(cache: &mut RelationCache, oid: Oid, version: Option<&str>) -> usize {
        cache.compare(&HashMap::from([(oid, version.map(str::to_owned))]))
    }

    #[test]
    fn only_the_mappings_to_a_changed_relation_are_forgotten() {
        let mut cache = create_cache();
        assert_eq!(compare(&mut cache, 20, Some("a")), 0);
        assert_eq!(list_usable(&mut cache), [1, 2, 3, 4]);
        assert_eq!(compare(&mut cache, 20, Some("b")), 1);
        assert_eq!(list_usable(&mut cache), [1, 4]);
        assert_eq!(compare(&mut cache, 10, None), 1, "it was dropped");
        assert_eq!(list_usable(&mut cache), [4]);
    }

    #[test]
    fn a_table_that_is_read_later_shows_that_its_relation_has_changed() {
        let mut cache = create_cache();
        cache.insert(table(3), create_target(), Some((20, "b".to_owned())));
        assert_eq!(list_usable(&mut cache), [1, 3, 4]);
    }

    #[test]
    fn after_a_schema_change_a_mapping_is_kept_but_must_be_verified() {
        let mut cache = create_cache();
        cache.doubt_all();
        assert!(list_usable(&mut cache).is_empty());
        let unverified = cache.list_unverified(&[table(2), table(4)]);
        assert_eq!(unverified, BTreeSet::from([20]));
        compare(&mut cache, 20, Some("a"));
        assert_eq!(list_usable(&mut cache), [2, 3]);
    }

    #[test]
    fn a_change_counts_only_if_a_waiting_record_may_hold_the_mapping() {
        for (is_held, is_settled, expected) in
            [(true, false, 1), (false, false, 0), (true, true, 0)]
        {
            let mut cache = create_cache();
            let _held = cache.get(&table(1)).filter(|_| is_held);
            if is_settled {
                cache.doubt_all();
            }
            compare(&mut cache, 10, Some("b"));
            assert_eq!(cache.changes(), expected, "{is_held} {is_settled}");
        }
    }

    #[test]
    fn among_many_relations_only_those_in_use_are_checked() {
        let mut cache = RelationCache::default();
        for oid in 1..=200_u32 {
            let watch = Some((oid, "a".to_owned()));
            cache.insert(table(oid.cast_signed()), create_target(), watch);
        }
        let _held = cache.get(&table(7));
        cache.start_period();
        assert_eq!(cache.list_used().len(), 200);
        compare(&mut cache, 9, Some("a"));
        cache.get(&table(9));
        cache.start_period();
        assert_eq!(cache.list_used(), BTreeSet::from([7, 9]));
    }

    #[test]
    fn versions_in_flight_are_outdated_by_a_new_mapping_or_a_schema_change() {
        let mut cache = create_cache();
        let mut revisions = BTreeSet::from([cache.revision()]);
        list_usable(&mut cache);
        assert!(!revisions.insert(cache.revision()));
        cache.insert(table(1), create_target(), Some((10, "b".to_owned())));
        assert!(revisions.insert(cache.revision()));
        cache.doubt_all();
        assert!(revisions.insert(cache.revision()));
        cache.forget();
        assert!(revisions.insert(cache.revision()));
    }

    #[test]
    fn an_evicted_mapping_is_no_longer_watched() {
        let mut cache = RelationCache {
            targets: LruCache::new(2.try_into().unwrap()),
            ..RelationCache::default()
        };
        for oid in 1..=3_u32 {
            let watch = Some((oid, "a".to_owned()));
            cache.insert(table(oid.cast_signed()), create_target(), watch);
        }
        assert_eq!(list_usable(&mut cache), [2, 3]);
        assert_eq!(cache.list_used(), BTreeSet::from([2, 3]));
    }
}
