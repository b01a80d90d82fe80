//! Finds column changes that alter values but leave the table's definition as it was.
//!
//! Changes are applied by column name, and a schema comparison matches by name and type. Neither
//! notices that a name has passed to another column, or that a rewrite has computed new values.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Difference, Inventory, Member, Storage};

/// The cause of the differences that [`ColumnHistory`] finds.
pub(crate) const ALTERED: &str = "altered";

/// The SQL for [`MemberColumn::kind`], given a row `t` of `pg_type`.
pub const COLUMN_KIND: &str = "CASE WHEN t.oid >= 16384 THEN 'user' \
    WHEN t.typname = 'varchar' THEN 'text' ELSE t.typname::text END";

/// A published column that is not generated.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct MemberColumn {
    /// Its `attnum`.
    pub number: i16,
    /// Its name.
    pub name: String,
    /// Its type without a modifier. `varchar` counts as `text`. All types that are not built in
    /// count as one, because another type can take their name.
    pub kind: String,
    /// The transaction that last wrote its catalog row.
    pub xid: u32,
    /// Whether the catalog holds its value for older rows, in `attmissingval`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_missing: bool,
    /// Whether that transaction wrote the row after the table's, as VACUUM FULL and CLUSTER do to
    /// discard `attmissingval`. ALTER COLUMN TYPE writes it before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_table: bool,
    /// Whether its catalog row is as CREATE TABLE left it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_original: bool,
    /// Whether it was added without a default, and the table has not been altered since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_blank: bool,
    /// The OIDs of the enums and composite types that its values can contain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub enums: Vec<u32>,
}

impl Member {
    /// Whether a rewrite since `was` may have computed new values for a column that existed then.
    pub fn is_recomputed(&self, was: &Self, before: &MemberColumn, now: &MemberColumn) -> bool {
        let was_compacted = before.has_missing && now.follows_table && before.kind == now.kind;
        self.is_rewritten_since(was.file) && before.xid != now.xid && !was_compacted
    }

    /// Whether rows may have been carried from `file` into another one.
    pub fn is_rewritten_since(&self, file: u32) -> bool {
        self.file != file && !matches!(self.storage, Storage::Emptied | Storage::Refilled)
    }
}

/// The names and types that columns had in earlier inventories. A migration can span several.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ColumnHistory {
    /// By the member's OID: columns that were dropped or renamed.
    #[serde(default)]
    gone: BTreeMap<u32, Vec<MemberColumn>>,
    /// By the member's OID: columns as they were before their type changed.
    #[serde(default)]
    retyped: BTreeMap<u32, Vec<MemberColumn>>,
}

impl ColumnHistory {
    /// One difference for each member that has columns with unreplicated values in `new`.
    pub fn differences<'a>(&self, old: &Inventory, new: &'a Inventory) -> Vec<Difference<'a>> {
        let reduced = list_reduced_types(old, new);
        let difference = |(was, now): (&Member, &'a Member)| {
            let altered = now.columns.iter().filter(|column| {
                self.is_altered(was, now, column)
                    || column.enums.iter().any(|oid| reduced.contains(oid))
            });
            let names = Vec::from_iter(altered.map(|column| format!("\"{}\"", column.name)));
            (!names.is_empty()).then(|| Difference {
                member: now,
                cause: ALTERED,
                event: format!(
                    "had columns replaced or rewritten by a migration: {}",
                    names.join(", ")
                ),
                remedy: None,
            })
        };
        pairs(old, new).filter_map(difference).collect()
    }

    fn is_altered(&self, was: &Member, now: &Member, column: &MemberColumn) -> bool {
        let gone = || find(self.gone.get(&now.oid)?, &column.name);
        let namesake = find(&was.columns, &column.name).or_else(gone);
        if namesake.is_some_and(|one| one.number != column.number) {
            return true;
        }
        let Some(before) = was.columns.iter().find(|one| one.number == column.number) else {
            return false;
        };
        if before.kind != column.kind {
            let mut earlier = self.retyped.get(&now.oid).into_iter().flatten();
            return earlier.any(|one| one.name == column.name && one.kind == column.kind);
        }
        now.is_recomputed(was, before, column)
    }

    /// Remembers the columns of `old` that `new` has under another name or type, or not at all.
    pub fn record(&mut self, old: &Inventory, new: &Inventory) {
        for (was, now) in pairs(old, new) {
            for before in &was.columns {
                let earlier = match find(&now.columns, &before.name) {
                    None => self.gone.entry(was.oid).or_default(),
                    Some(column) if column.kind != before.kind => {
                        self.retyped.entry(was.oid).or_default()
                    }
                    Some(_) => continue,
                };
                earlier.retain(|one| (&one.name, &one.kind) != (&before.name, &before.kind));
                earlier.insert(0, before.clone());
            }
        }
    }

    /// The OIDs of the members that have earlier columns.
    pub fn members(&self) -> impl Iterator<Item = u32> {
        self.gone.keys().chain(self.retyped.keys()).copied()
    }

    /// Forgets the columns that the subscriber has dropped or retyped too. Returns whether there
    /// were any. `kind_of` gives the kind of the subscriber's column, by member OID and name.
    pub fn forget_repeated<'a>(&mut self, kind_of: impl Fn(u32, &str) -> Option<&'a str>) -> bool {
        let mut has_forgotten = false;
        for (earlier, ignores_kind) in [(&mut self.gone, true), (&mut self.retyped, false)] {
            earlier.retain(|oid, columns| {
                let count = columns.len();
                columns.retain(|one| {
                    kind_of(*oid, &one.name).is_some_and(|kind| ignores_kind || kind == one.kind)
                });
                has_forgotten |= columns.len() < count;
                !columns.is_empty()
            });
        }
        has_forgotten
    }
}

/// The composite types that have lost an attribute. A new one of the same name would hide that
/// from a comparison of the schemas.
pub(super) fn list_reduced_types(old: &Inventory, new: &Inventory) -> Vec<u32> {
    let is_reduced = |&&(oid, part, dropped): &&(u32, u32, u32)| {
        let at = old
            .labels
            .binary_search_by_key(&(oid, part), |was| (was.0, was.1));
        part == 1 && at.is_ok_and(|at| old.labels[at].2 < dropped)
    };
    new.labels
        .iter()
        .filter(is_reduced)
        .map(|one| one.0)
        .collect()
}

/// The published members of both inventories.
pub(super) fn pairs<'o, 'n>(
    old: &'o Inventory,
    new: &'n Inventory,
) -> impl Iterator<Item = (&'o Member, &'n Member)> {
    let published = new.members.iter().filter(|now| !now.routes.is_empty());
    published.filter_map(|now| Some((old.find_member(now.oid)?, now)))
}

fn find<'a>(columns: &'a [MemberColumn], name: &str) -> Option<&'a MemberColumn> {
    columns.iter().find(|column| column.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table's file node, and the number, name, kind and xid of each of its columns.
    type TableState<'a> = (u32, &'a [(i16, &'a str, &'a str, u32)]);

    fn inventory((file, columns): TableState<'_>) -> Inventory {
        let column = |&(number, name, kind, xid): &(i16, &str, &str, u32)| MemberColumn {
            number,
            name: name.to_owned(),
            kind: kind.to_owned(),
            xid,
            ..MemberColumn::default()
        };
        let member = Member {
            routes: vec![(1, 1)],
            file,
            columns: columns.iter().map(column).collect(),
            ..Member::default()
        };
        Inventory {
            members: vec![member],
            ..Inventory::default()
        }
    }

    /// Whether the last of `states` marks a table that began with an integer `v`. The subscriber's
    /// `v` has the kind `local` before that.
    fn marks(states: &[TableState<'_>], local: Option<&str>) -> bool {
        let mut old = inventory((1, &[(1, "v", "int4", 1)]));
        let (mut history, mut found) = (ColumnHistory::default(), false);
        for new in states.iter().copied().map(inventory) {
            assert!(!found);
            history.forget_repeated(|_, _| local);
            found = !history.differences(&old, &new).is_empty();
            history.record(&old, &new);
            old = new;
        }
        found
    }

    #[test]
    fn a_migration_in_several_steps_marks_unless_the_subscriber_followed() {
        let added_again: [TableState<'_>; 2] = [(1, &[]), (1, &[(2, "v", "int4", 3)])];
        assert!(marks(&added_again, Some("int8")));
        assert!(!marks(&added_again, None));
        let converted_back: [TableState<'_>; 2] =
            [(2, &[(1, "v", "text", 2)]), (3, &[(1, "v", "int4", 3)])];
        assert!(marks(&converted_back, Some("int4")));
        assert!(!marks(&converted_back, Some("text")));
        let renamed_back: [TableState<'_>; 2] =
            [(1, &[(1, "w", "int4", 2)]), (1, &[(1, "v", "int4", 3)])];
        assert!(!marks(&renamed_back, Some("int4")));
    }

    #[test]
    fn a_rewrite_marks_only_together_with_a_change_of_the_column() {
        let check = |file, xid| marks(&[(file, &[(1, "v", "int4", xid)])], Some("int4"));
        assert!(check(2, 2));
        assert!(!check(2, 1) && !check(1, 2));
    }
}
