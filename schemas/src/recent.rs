//! A map for caches, which evicts its least recently used entries.

use std::collections::HashMap;
use std::hash::Hash;

/// The size of each cache that has an entry for each table.
const TABLES_MAX: usize = 20_000;

/// A map with a limit. Only [`RecentMap::trim`] evicts, so its owner chooses the moment.
#[derive(Debug)]
pub struct RecentMap<K, V> {
    /// Each value with the time of its last use.
    entries: HashMap<K, (u64, V)>,
    clock: u64,
    limit: usize,
}

/// A map with room for the tables of a large stream.
impl<K, V> Default for RecentMap<K, V> {
    fn default() -> Self {
        Self::new(TABLES_MAX)
    }
}

impl<K, V> RecentMap<K, V> {
    /// An empty map that keeps up to `limit` entries.
    pub fn new(limit: usize) -> Self {
        Self {
            entries: HashMap::new(),
            clock: 0,
            limit,
        }
    }

    /// All values, in any order.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.entries.values().map(|(_, value)| value)
    }

    /// All entries, in any order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, (_, value))| (key, value))
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
    }
}

impl<K: Eq + Hash, V> RecentMap<K, V> {
    /// The key's value, which becomes the most recently used.
    pub fn get(&mut self, key: &K) -> Option<&mut V> {
        let (used_at, value) = self.entries.get_mut(key)?;
        self.clock += 1;
        *used_at = self.clock;
        Some(value)
    }

    /// The key's value. This does not count as a use.
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|(_, value)| value)
    }

    /// Stores a value as the most recently used, and returns the one that it replaces.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.clock += 1;
        let replaced = self.entries.insert(key, (self.clock, value));
        replaced.map(|(_, value)| value)
    }

    /// Removes the key's value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.entries.remove(key).map(|(_, value)| value)
    }

    /// Beyond the limit, evicts and returns the oldest entries. It frees an eighth of the room, so
    /// that few calls have to look at all entries.
    pub fn trim(&mut self) -> Vec<(K, V)> {
        if self.entries.len() <= self.limit {
            return Vec::new();
        }
        let excess = self.entries.len() - (self.limit - self.limit / 8);
        let mut times = Vec::from_iter(self.entries.values().map(|(used_at, _)| *used_at));
        let last = *times.select_nth_unstable(excess - 1).1;
        let evicted = self.entries.extract_if(|_, (used_at, _)| *used_at <= last);
        evicted.map(|(key, (_, value))| (key, value)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_least_recently_used_entries_are_evicted() {
        let mut map = RecentMap::new(16);
        for key in 0..16 {
            map.insert(key, ());
        }
        assert!(map.trim().is_empty());
        map.get(&0);
        map.peek(&1);
        map.insert(2, ());
        map.insert(16, ());
        let mut evicted = Vec::from_iter(map.trim().into_iter().map(|(key, ())| key));
        evicted.sort_unstable();
        assert_eq!(evicted, [1, 3, 4]);
        assert_eq!(map.values().count(), 14);
    }
}
