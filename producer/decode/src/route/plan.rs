//! The keys of one table shape, and the accesses that a change of a row makes to them.
//!
//! A column that is not published or not comparable is left out of a unique key. That only makes
//! more rows share a key; with no column left, the key stands for the whole table.

use std::sync::Arc;

use walbraid_schemas::Identity;
use walbraid_schemas::envelope::lanes::{Cause, KeyKind, Rules, TrackedKey};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::catalog::{ForeignKey, TableKeys};
use super::history::{KeyAccess, KeyAction, WriteHistory};
use super::value::{TextEquality, lane_of_value};
use crate::decoder::relation::Relation;
use crate::pgoutput::tuple::{Datum, OldTuple, Tuple};

#[derive(Debug)]
pub(super) struct TableRoutePlan {
    pub(super) relation: Arc<Relation>,
    /// The schema fingerprint.
    pub(super) table: i64,
    pub(super) keys: TableKeys,
    /// The position of the routing column.
    route: Option<usize>,
    /// The text that is routed if a row has no routing value.
    name: String,
    /// The table by name and by OID, so that replacing it and renaming it are both noticed.
    shape_spaces: [u32; 2],
    /// Identifies the OID and the definition. Unlike the shape number, it outlasts the decoder.
    shape_key: u64,
    definitions: Vec<RouteKey>,
    /// By position, up to the last column in a key.
    columns: Vec<Option<RouteKeyColumn>>,
}

#[derive(Debug)]
struct RouteKey {
    kind: KeyKind,
    space: u32,
    columns: Vec<usize>,
    /// The position of the routing column, if it is among `columns`.
    home: Option<usize>,
    /// What a NULL in one of the columns makes of the key. `None`: it is an ordinary value.
    on_null: Option<RouteKeyValue>,
    /// For a foreign key: whether all of its columns are published, and also comparable.
    is_complete: bool,
    is_comparable: bool,
}

#[derive(Clone, Copy, Debug)]
struct RouteKeyColumn {
    equality: TextEquality,
    is_home: bool,
}

/// A key's value in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RouteKeyValue {
    Absent,
    Unknown,
    Hash(u64),
}

/// A column's value in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ColumnValue {
    Unknown,
    Null,
    Known {
        text: u64,
        canonical: u64,
        lane: Option<u8>,
    },
}

/// The key columns of the old and the new row.
#[derive(Debug, Default)]
pub(super) struct KeyScratch {
    old: Vec<ColumnValue>,
    new: Vec<ColumnValue>,
}

impl TableRoutePlan {
    pub(super) fn new(
        relation: Arc<Relation>,
        fingerprint: i64,
        keys: TableKeys,
        rules: &Rules,
        history: &mut WriteHistory,
    ) -> Self {
        let table = &relation.table;
        let names = [relation.qualified_name(), relation.oid.to_string()];
        let mut plan = Self {
            relation: Arc::clone(&relation),
            table: fingerprint,
            keys: keys.clone(),
            route: None,
            name: format!("{}.{}", table.schema, table.name),
            shape_spaces: names.map(|name| history.space(name)),
            shape_key: xxh3_64_with_seed(&fingerprint.to_le_bytes(), relation.oid.into()),
            definitions: Vec::new(),
            columns: Vec::new(),
        };
        let key = rules.key_of(&table.schema, &table.name);
        plan.route = key.and_then(|name| plan.position(name));
        let identity = table.columns.iter().filter(|column| column.key);
        let identity: Vec<_> = identity.map(|column| column.name.clone()).collect();
        // A NULL in a primary key means that a partition has logged other columns than its root.
        let (identity, on_null) = match table.identity {
            Identity::Full if keys.primary.is_empty() => (&identity, None),
            Identity::Full => (&keys.primary, Some(RouteKeyValue::Unknown)),
            _ => (&identity, Some(RouteKeyValue::Unknown)),
        };
        if !identity.is_empty() || table.identity == Identity::Full {
            plan.add_unique(KeyKind::Identity, identity, on_null, rules, history);
        }
        for key in &keys.unique {
            let (kind, on_null) = match key.nulls_equal {
                true => (KeyKind::UniqueWithNulls, None),
                false => (KeyKind::Unique, Some(RouteKeyValue::Absent)),
            };
            plan.add_unique(kind, &key.columns, on_null, rules, history);
        }
        for key in &keys.references {
            plan.add_foreign(KeyKind::References, key, rules, history);
        }
        for key in &keys.referenced {
            plan.add_foreign(KeyKind::Referenced, key, rules, history);
        }
        plan
    }

    fn position(&self, name: &str) -> Option<usize> {
        let mut columns = self.relation.table.columns.iter();
        columns.position(|column| column.name == name)
    }

    fn equality(&self, position: usize) -> TextEquality {
        let column = &self.relation.table.columns[position];
        if self.keys.nondeterministic.contains(&column.name) {
            TextEquality::Opaque
        } else if self.keys.enums.contains(&column.name) {
            TextEquality::Exact
        } else {
            TextEquality::of(&column.type_name)
        }
    }

    fn is_comparable(&self, name: &str) -> bool {
        let equality = self.position(name).map(|at| self.equality(at));
        equality.is_some_and(|equality| equality != TextEquality::Opaque)
    }

    fn add_unique(
        &mut self,
        kind: KeyKind,
        names: &[String],
        on_null: Option<RouteKeyValue>,
        rules: &Rules,
        history: &mut WriteHistory,
    ) {
        let mut names = names.to_vec();
        names.retain(|name| self.is_comparable(name));
        names.sort();
        let columns: Vec<_> = names.iter().filter_map(|one| self.position(one)).collect();
        let covers = |key: &RouteKey| {
            (key.kind == KeyKind::Identity || key.kind == kind)
                && key.columns.iter().all(|column| columns.contains(column))
        };
        if self.definitions.iter().any(covers) {
            return;
        }
        let table = &self.relation.table;
        let own = (table.schema.clone(), table.name.clone());
        let root = self.keys.root.as_ref().unwrap_or(&own);
        let home = rules.key_of(&root.0, &root.1);
        let home = home.and_then(|name| self.position(name));
        self.add(RouteKey {
            kind,
            space: history.space(format!("unique {root:?} {names:?}")),
            home: home.filter(|home| columns.contains(home)),
            columns,
            on_null,
            is_complete: true,
            is_comparable: true,
        });
    }

    /// A referenced value is a key of its own, so children do not wait for updates of a parent.
    fn add_foreign(
        &mut self,
        kind: KeyKind,
        key: &ForeignKey,
        rules: &Rules,
        history: &mut WriteHistory,
    ) {
        let (parent, parent_columns) = (&key.parent, &key.parent_columns);
        let names = match kind {
            KeyKind::References => &key.columns,
            _ => parent_columns,
        };
        let columns: Vec<_> = names.iter().filter_map(|one| self.position(one)).collect();
        let is_comparable = !key.is_inexact && names.iter().all(|name| self.is_comparable(name));
        let home = rules.key_of(&parent.0, &parent.1).filter(|_| is_comparable);
        let home = home.and_then(|home| parent_columns.iter().position(|name| name == home));
        self.add(RouteKey {
            kind,
            space: history.space(format!("referenced {parent:?} {parent_columns:?}")),
            home: home.and_then(|index| columns.get(index).copied()),
            is_complete: columns.len() == names.len(),
            columns,
            on_null: Some(RouteKeyValue::Absent),
            is_comparable,
        });
    }

    fn add(&mut self, key: RouteKey) {
        for &position in &key.columns {
            if self.columns.len() <= position {
                self.columns.resize(position + 1, None);
            }
            let equality = self.equality(position);
            let column = self.columns[position].get_or_insert(RouteKeyColumn {
                equality,
                is_home: false,
            });
            column.is_home |= key.home == Some(position) && equality == TextEquality::Exact;
        }
        self.definitions.push(key);
    }

    /// Whether a key uses the column at this position.
    pub(super) fn is_in_key(&self, position: usize) -> bool {
        self.columns.get(position).is_some_and(Option::is_some)
    }

    /// The keys, as records list them.
    pub(super) fn tracked(&self) -> Vec<TrackedKey> {
        let listed = |key: &RouteKey| TrackedKey::new(self.table, key.kind, &key.columns);
        self.definitions.iter().filter_map(listed).collect()
    }

    /// The lane of a transaction that starts with this change.
    pub(super) fn lane(
        &self,
        old: Option<OldTuple<'_>>,
        new: Option<Tuple<'_>>,
        lanes: u32,
    ) -> u32 {
        let mut tuples = new.into_iter().chain(old.map(|old| old.tuple()));
        let value = tuples.find_map(|tuple| match tuple.columns().nth(self.route?)? {
            Datum::Text(text) => Some(text),
            _ => None,
        });
        lane_of_value(value.unwrap_or(self.name.as_bytes()), lanes)
    }

    /// Hashes the key columns of a change into `rows`.
    pub(super) fn read(
        &self,
        old: Option<OldTuple<'_>>,
        new: Option<Tuple<'_>>,
        lanes: u32,
        rows: &mut KeyScratch,
    ) {
        self.read_tuple(new, lanes, &mut rows.new);
        self.read_tuple(old.map(|old| old.tuple()), lanes, &mut rows.old);
        let table = &self.relation.table;
        let cells = rows.old.iter_mut().zip(&mut rows.new);
        for ((before, after), column) in cells.zip(&table.columns) {
            match old {
                None if column.key && table.identity != Identity::Full => *before = *after,
                Some(OldTuple::Key(_)) if *before == ColumnValue::Null => {
                    *before = ColumnValue::Unknown;
                }
                // An unchanged TOAST value.
                Some(_) if *after == ColumnValue::Unknown => *after = *before,
                _ => {}
            }
        }
    }

    fn read_tuple(&self, tuple: Option<Tuple<'_>>, lanes: u32, cells: &mut Vec<ColumnValue>) {
        cells.clear();
        let data = tuple.iter().flat_map(Tuple::columns);
        cells.extend(self.columns.iter().zip(data).map(|pair| match pair {
            (Some(column), Datum::Text(bytes)) => {
                let text = xxh3_64(bytes);
                ColumnValue::Known {
                    text,
                    canonical: match column.equality {
                        TextEquality::Exact => text,
                        equality => equality.hash(bytes),
                    },
                    lane: column.is_home.then(|| lane_of_value(bytes, lanes) as u8),
                }
            }
            (Some(_), Datum::Null) => ColumnValue::Null,
            _ => ColumnValue::Unknown,
        }));
        cells.resize(self.columns.len(), ColumnValue::Unknown);
    }

    /// Appends the accesses of the change in `rows`.
    pub(super) fn trace(
        &self,
        rows: &KeyScratch,
        has_old: bool,
        has_new: bool,
        out: &mut Vec<KeyAccess>,
    ) {
        out.extend(self.shape_spaces.map(|space| KeyAccess {
            action: KeyAction::Shape,
            space,
            key: Some(self.shape_key),
            home: None,
            table: self.table,
            cause: Cause::Table,
        }));
        for key in &self.definitions {
            let is_same =
                |&at: &usize| rows.old[at] == rows.new[at] && rows.old[at] != ColumnValue::Unknown;
            let is_unchanged =
                has_old && has_new && key.is_complete && key.columns.iter().all(is_same);
            let (on_old, on_new) = match key.kind {
                KeyKind::References | KeyKind::Referenced if is_unchanged => continue,
                KeyKind::References => (KeyAction::Unlink, KeyAction::Read),
                KeyKind::Referenced => (KeyAction::Remove, KeyAction::Write),
                _ => (KeyAction::Write, KeyAction::Write),
            };
            if has_old && !is_unchanged {
                // The old value of a secondary index is usually not sent. A consumer that takes it
                // too early gets a unique violation, and retries in order.
                let is_secondary = matches!(key.kind, KeyKind::Unique | KeyKind::UniqueWithNulls);
                let access = key.access(on_old, &rows.old, self.table);
                out.extend(access.filter(|access| access.key.is_some() || !is_secondary));
            }
            if has_new {
                out.extend(key.access(on_new, &rows.new, self.table));
            }
        }
    }
}

impl RouteKey {
    fn value(&self, row: &[ColumnValue]) -> RouteKeyValue {
        let (mut hash, mut is_known) = (xxh3_64(&self.space.to_le_bytes()), self.is_comparable);
        for &position in &self.columns {
            match (row[position], self.on_null) {
                (ColumnValue::Null, Some(value)) => return value,
                (ColumnValue::Null, None) => hash = xxh3_64_with_seed(&[0], hash),
                (ColumnValue::Unknown, _) => is_known = false,
                (ColumnValue::Known { canonical, .. }, _) => {
                    hash = xxh3_64_with_seed(&canonical.to_le_bytes(), hash);
                }
            }
        }
        match is_known {
            true => RouteKeyValue::Hash(hash),
            false => RouteKeyValue::Unknown,
        }
    }

    fn access(&self, action: KeyAction, row: &[ColumnValue], table: i64) -> Option<KeyAccess> {
        Some(KeyAccess {
            action,
            space: self.space,
            key: match self.value(row) {
                RouteKeyValue::Absent => return None,
                RouteKeyValue::Unknown => None,
                RouteKeyValue::Hash(hash) => Some(hash),
            },
            home: match self.home.map(|position| row[position]) {
                Some(ColumnValue::Known { lane, .. }) => lane,
                _ => None,
            },
            table,
            cause: match self.kind {
                KeyKind::References | KeyKind::Referenced => Cause::ForeignKey,
                _ if self.columns.is_empty() => Cause::Table,
                KeyKind::Identity => Cause::Row,
                _ => Cause::Unique,
            },
        })
    }
}
