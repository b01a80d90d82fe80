//! Lists the objects of both servers by name, and finds those that must be described together.
//!
//! An *entry* stands for everything of one name on either server, such as a table with its parts,
//! or the overloads of a function. One further entry stands for all objects of the rare kinds.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::iter::empty;

use futures_util::TryStreamExt;
use tokio_postgres::Row;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};
use walbraid_schemas::sql::mentions::expand_mentions;

use crate::servers::session::{OrStop, Session};

/// The catalogs may have no statistics, and only hash joins are then certain to take linear time.
const BEGIN: &str = "BEGIN READ ONLY; SET LOCAL enable_nestloop = off; SET LOCAL work_mem = '16MB'";

/// The size of a piece, in columns and other parts. This is about 100 ordinary tables.
pub(super) const PIECE_PARTS_MAX: u64 = 2500;

pub(super) fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(super) enum EntryKind {
    /// Extensions, casts, operators and the like. Any expression can use one without a dependency.
    #[default]
    Other,
    Schema,
    Relation,
    Type,
    Routine,
}

/// Entries refer to each other by their place in the outline.
#[derive(Default)]
pub(super) struct OutlineEntry {
    /// A schema has no second part.
    pub(super) name: TableName,
    pub(super) kind: EntryKind,
    /// The OIDs of the catalog and of each object, on the publisher and on the subscriber.
    pub(super) addresses: [Vec<(u32, u32)>; 2],
    /// Changes whenever the entry's own description may change.
    pub(super) version: u64,
    pub(super) parts: u64,
    /// Some columns are not published, so it matters which of them another object uses.
    pub(super) has_column_list: bool,
    /// Only the subscriber has it, in a schema that is not the stream's. It is not compared.
    pub(super) is_foreign: bool,
    needs: Vec<usize>,
    /// The tables that its foreign keys reference, or the objects that its text mentions.
    referenced: Vec<usize>,
    partitions: Vec<usize>,
}

/// The entries that one comparison describes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct EntryContext {
    pub(super) with_parts: BTreeSet<usize>,
    pub(super) without_parts: BTreeSet<usize>,
}

/// The entries in the order of their names. The first is that of the rare kinds.
pub(super) struct CatalogOutline {
    pub(super) entries: Vec<OutlineEntry>,
    /// The first entry and all that it needs. Every piece has them.
    pub(super) common: BTreeSet<usize>,
}

/// One object of one server. It takes much less memory than the row of the driver.
pub(super) struct OutlineRow {
    top: i64,
    kind: EntryKind,
    schema: Box<str>,
    name: Box<str>,
    /// The hash of its catalog rows and of its roles.
    version: u64,
    weight: u64,
    parent: Option<i64>,
    needs: Box<[i64]>,
    referenced: Box<[i64]>,
}

impl OutlineRow {
    fn new(row: &Row, hash_role: &impl Fn(&str) -> u64) -> Self {
        let roles: Vec<&str> = row.get("roles");
        let roles = Vec::from_iter(roles.iter().map(|role| (role, hash_role(role))));
        Self {
            top: row.get("top"),
            kind: match row.get("kind") {
                "schema" => EntryKind::Schema,
                "relation" => EntryKind::Relation,
                "type" => EntryKind::Type,
                "routine" => EntryKind::Routine,
                _ => EntryKind::Other,
            },
            schema: row.get::<_, &str>("schema").into(),
            name: row.get::<_, &str>("name").into(),
            version: hash_of((row.get::<_, i64>("version"), roles)),
            weight: row.get::<_, i64>("weight").unsigned_abs(),
            parent: row.get("parent"),
            needs: row.get::<_, Vec<i64>>("needs").into(),
            referenced: row.get::<_, Vec<i64>>("referenced").into(),
        }
    }

    fn key(&self) -> (&str, &str, EntryKind) {
        (&self.schema, &self.name, self.kind)
    }
}

/// `hash_role` covers the properties of a quoted role that the comparison depends on.
pub(super) async fn read_rows(
    session: &Session,
    hash_role: &impl Fn(&str) -> u64,
) -> Result<Vec<OutlineRow>, Stop> {
    session.run(BEGIN).await?;
    let select = expand_mentions(include_str!("outline.sql"));
    let stream = session.query_raw(select.as_str(), empty::<i32>());
    let mut stream = Box::pin(stream.await.or_stop(session.server())?);
    let mut rows = Vec::new();
    while let Some(row) = stream.try_next().await.or_stop(session.server())? {
        rows.push(OutlineRow::new(&row, hash_role));
    }
    session.run("COMMIT").await?;
    Ok(rows)
}

impl CatalogOutline {
    /// Like a description, it lacks the publisher's schemas whose names a target has taken.
    pub(super) fn new(
        source: OnPublisher<Vec<OutlineRow>>,
        target: Vec<OutlineRow>,
        map: &SchemaMap,
    ) -> Self {
        let mut source = source.into_publisher_names();
        source.retain(|row| map.to_subscriber(&row.schema).is_some());
        for row in &mut source {
            if let Some(renamed) = map.find_target(&row.schema).map(Box::from) {
                row.schema = renamed;
            }
        }
        let sides = [source, target];
        let keys = sides.iter().flatten().map(OutlineRow::key);
        let keys = BTreeSet::from_iter(keys.chain([("", "", EntryKind::Other)]));
        let places = BTreeMap::from_iter(keys.iter().copied().zip(0_usize..));
        let mut entries = Vec::from_iter(keys.iter().map(|&(schema, name, kind)| {
            // PostgreSQL records no dependency on some built-in schemas.
            let home = if schema.is_empty() { "public" } else { schema };
            OutlineEntry {
                name: TableName::new(schema, name),
                kind,
                version: hash_of((schema, name, kind)),
                needs: Vec::from_iter(places.get(&(home, "", EntryKind::Schema)).copied()),
                ..OutlineEntry::default()
            }
        }));
        for (side, rows) in sides.iter().enumerate() {
            let tops = rows.iter().map(|row| (row.top, places[&row.key()]));
            let tops: HashMap<i64, usize> = tops.collect();
            let find = |addresses: &[i64]| {
                Vec::from_iter(addresses.iter().filter_map(|one| tops.get(one).copied()))
            };
            for row in rows {
                let (place, top) = (places[&row.key()], row.top);
                let version = hash_of((side, top, row.version));
                let entry = &mut entries[place];
                entry.addresses[side].push(((top >> 32) as u32, top as u32));
                entry.version = entry.version.wrapping_add(version);
                // A piece holds both descriptions, so each side counts for half.
                entry.parts += row.weight.div_ceil(2);
                entry.needs.extend(find(&row.needs));
                entry.referenced.extend(find(&row.referenced));
                if let Some(&parent) = row.parent.and_then(|one| tops.get(&one)) {
                    entries[parent].partitions.push(place);
                }
            }
        }
        Self::of_entries(entries)
    }

    fn of_entries(entries: Vec<OutlineEntry>) -> Self {
        let mut outline = Self {
            entries,
            common: BTreeSet::new(),
        };
        outline.common = outline.follow(vec![0], |entry| &entry.needs);
        outline
    }

    fn follow(
        &self,
        mut queue: Vec<usize>,
        next: impl Fn(&OutlineEntry) -> &Vec<usize>,
    ) -> BTreeSet<usize> {
        let mut found = BTreeSet::new();
        while let Some(place) = queue.pop() {
            if found.insert(place) {
                queue.extend(next(&self.entries[place]));
            }
        }
        found
    }

    /// The schemas that the publisher has.
    pub(super) fn list_published_schemas(&self) -> BTreeSet<String> {
        let entries = self.entries.iter();
        let schemas =
            entries.filter(|one| one.kind == EntryKind::Schema && !one.addresses[0].is_empty());
        schemas.map(|one| one.name.schema.clone()).collect()
    }

    /// Gives partitions the column list of the table through which they are published.
    pub(super) fn inherit_column_lists(&mut self) {
        let listed = (0..self.entries.len()).filter(|one| self.entries[*one].has_column_list);
        for place in self.follow(listed.collect(), |entry| &entry.partitions) {
            self.entries[place].has_column_list = true;
        }
    }

    /// The entry and those that its comparison depends on, apart from the common ones.
    ///
    /// Nothing needs a foreign key, so those of other tables are not followed. A key is compared
    /// only if all partitions that it references are replicated, for which their names suffice.
    pub(super) fn find_context(&self, place: usize) -> EntryContext {
        let referenced = &self.entries[place].referenced;
        let mut with_parts = self.follow([&[place][..], referenced].concat(), |one| &one.needs);
        let mut without_parts = self.follow(referenced.clone(), |one| &one.partitions);
        with_parts.retain(|one| !self.common.contains(one));
        if self.count_parts(&with_parts) > PIECE_PARTS_MAX {
            // Such as a view of every tenant's table. A sequence needs the column that owns it.
            let is_large = |one: &usize| {
                let entry = &self.entries[*one];
                *one != place && entry.kind == EntryKind::Relation && !entry.has_column_list
            };
            let large = Vec::from_iter(with_parts.iter().copied().filter(is_large));
            if large.len() > SMALL_CONTEXT_RELATIONS_MAX {
                with_parts.retain(|one| !is_large(one));
                without_parts.extend(large);
            }
        }
        without_parts.retain(|one| !with_parts.contains(one));
        EntryContext {
            with_parts,
            without_parts,
        }
    }

    fn count_parts<'a>(&self, places: impl IntoIterator<Item = &'a usize>) -> u64 {
        places.into_iter().map(|one| self.entries[*one].parts).sum()
    }

    /// Takes as many of the `pending` entries as fit into one piece, and at least one.
    pub(super) fn take_piece<'a>(&self, pending: &mut &'a [usize]) -> (&'a [usize], EntryContext) {
        let (mut piece, mut parts, mut count) = (EntryContext::default(), 0, 0);
        for &place in *pending {
            let context = self.find_context(place);
            let added = self.count_parts(context.with_parts.difference(&piece.with_parts))
                + context
                    .without_parts
                    .difference(&piece.without_parts)
                    .count() as u64;
            if count > 0 && parts + added > PIECE_PARTS_MAX {
                break;
            }
            // The first entry's context can fill a piece, and its neighbors often share it.
            parts += if count == 0 {
                added.min(PIECE_PARTS_MAX / 2)
            } else {
                added
            };
            count += 1;
            piece.with_parts.extend(context.with_parts);
            piece.without_parts.extend(context.without_parts);
        }
        piece.with_parts.extend(&self.common);
        (piece.without_parts).retain(|one| !piece.with_parts.contains(one));
        let members;
        (members, *pending) = pending.split_at(count);
        (members, piece)
    }
}

/// A context with at most this many other relations keeps their parts, however wide they are.
const SMALL_CONTEXT_RELATIONS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    /// The entry of the rare kinds, followed by tables of 25 parts each.
    fn make_outline(tables: usize, link: impl Fn(usize, &mut OutlineEntry)) -> CatalogOutline {
        let mut entries = vec![OutlineEntry::default()];
        for place in 1..=tables {
            let mut entry = OutlineEntry::default();
            (entry.kind, entry.parts) = (EntryKind::Relation, 25);
            link(place, &mut entry);
            entries.push(entry);
        }
        CatalogOutline::of_entries(entries)
    }

    #[test]
    fn a_chain_of_foreign_keys_is_compared_in_bounded_pieces() {
        let outline = make_outline(1000, |place, entry| {
            entry.referenced = vec![place % 1000 + 1];
        });
        let all = Vec::from_iter(0..=1000);
        let (mut pending, mut compared) = (&all[..], Vec::new());
        while !pending.is_empty() {
            let (members, piece) = outline.take_piece(&mut pending);
            assert!(outline.count_parts(&piece.with_parts) <= PIECE_PARTS_MAX);
            for member in members.iter().filter(|one| **one > 0) {
                assert!(piece.with_parts.contains(&(member % 1000 + 1)));
            }
            compared.extend_from_slice(members);
        }
        assert_eq!(compared, all);
    }

    #[test]
    fn many_partitions_or_tables_of_a_view_are_described_without_their_parts() {
        let mut outline = make_outline(500, |place, entry| match place {
            1 => entry.partitions = Vec::from_iter(5..=500),
            2 => entry.referenced = vec![1],
            3 => entry.needs = Vec::from_iter(4..=500),
            4 => entry.has_column_list = true,
            _ => {}
        });
        outline.inherit_column_lists();
        for (place, with_parts) in [(2, [1, 2]), (3, [3, 4])] {
            let context = outline.find_context(place);
            assert_eq!(context.with_parts, BTreeSet::from(with_parts));
            assert_eq!(context.without_parts, BTreeSet::from_iter(5..=500));
        }
    }
}
