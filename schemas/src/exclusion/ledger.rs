//! The names under which rules have matched tables and columns, and the verdicts that follow.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::alignment::{ColumnSlot, align_columns};
use super::{ColumnFate, ColumnName, ExclusionRules, TableAlias, TableFate, TableVerdict};
use crate::sql::object_name::TableName;
use crate::sql::work_table::is_work_table;

/// A table as the publisher's catalog has it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct TableOutline {
    /// Its OID.
    pub oid: u32,
    /// Its name.
    pub name: TableName,
    /// The tables of which it is a partition or a child.
    pub parents: Vec<u32>,
    /// Whether it is partitioned.
    pub is_partitioned: bool,
    /// Whether any publication has a column list for it.
    pub has_column_list: bool,
    /// All of its column numbers, in order.
    pub columns: Vec<ColumnOutline>,
}

/// One column number of a table.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ColumnOutline {
    /// Its `attnum`.
    pub number: i16,
    /// `None` if it was dropped.
    pub name: Option<String>,
    /// For a generated column, the numbers that its expression uses.
    pub sources: Option<Vec<i16>>,
    /// Whether it is in the primary key, or in the replica identity's index.
    pub is_key: bool,
}

impl TableOutline {
    /// The names of its present columns.
    pub fn list_columns(&self) -> Vec<&str> {
        Vec::from_iter(self.columns.iter().filter_map(|one| one.name.as_deref()))
    }
}

/// What is remembered of a table of which a rule has matched something.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct TableRecord {
    /// The matched names of the table.
    aliases: BTreeSet<TableAlias>,
    /// The matched names of each column number.
    columns: BTreeMap<i16, BTreeSet<ColumnName>>,
    /// The names that each column number is known to have had.
    layout: BTreeMap<i16, BTreeSet<String>>,
    is_partitioned: bool,
}

impl TableRecord {
    fn find_numbers(&self, name: &str) -> impl Iterator<Item = i16> {
        let named = self
            .layout
            .iter()
            .filter(move |(_, names)| names.contains(name));
        named.map(|(number, _)| *number)
    }

    fn list_aliases(&self, numbers: impl IntoIterator<Item = i16>) -> BTreeSet<ColumnName> {
        let known = numbers.into_iter().filter_map(|one| self.columns.get(&one));
        known.flatten().cloned().collect()
    }

    fn add_aliases(&mut self, number: i16, aliases: impl IntoIterator<Item = ColumnName>) {
        for alias in aliases {
            self.columns.entry(number).or_default().insert(alias);
        }
    }

    fn inherit_aliases(&mut self, number: i16, sources: &[i16]) {
        self.add_aliases(number, self.list_aliases(sources.iter().copied()));
    }

    fn add_name(&mut self, number: i16, name: &str) {
        self.layout
            .entry(number)
            .or_default()
            .insert(name.to_owned());
    }

    fn list_inherited_aliases(&self) -> impl Iterator<Item = TableAlias> {
        (self.aliases.iter()).map(|alias| TableAlias::Inherited(alias.name().clone()))
    }
}

/// The records of a stream, by the OIDs of their tables.
#[derive(Debug, Default)]
pub struct ExclusionLedger {
    records: BTreeMap<u32, TableRecord>,
    /// The records that have changed since they were last taken.
    changed: BTreeSet<u32>,
}

impl ExclusionLedger {
    /// Adds a stored record to what is known.
    pub fn add_stored(&mut self, oid: u32, stored: TableRecord) {
        let record = self.records.entry(oid).or_default();
        record.aliases.extend(stored.aliases);
        record.is_partitioned |= stored.is_partitioned;
        for (number, aliases) in stored.columns {
            record.add_aliases(number, aliases);
        }
        for (number, names) in stored.layout {
            record.layout.entry(number).or_default().extend(names);
        }
    }

    /// The records that must be stored.
    pub fn list_changes(&self) -> BTreeMap<u32, TableRecord> {
        let changed = self.changed.iter();
        changed
            .map(|oid| (*oid, self.records[oid].clone()))
            .collect()
    }

    /// Notes that these records are stored.
    pub fn confirm_changes(&mut self, stored: &BTreeMap<u32, TableRecord>) {
        (self.changed).retain(|oid| stored.get(oid) != self.records.get(oid));
    }

    /// A table keeps a record only if a rule has matched something of it.
    fn change_record(&mut self, oid: u32, change: impl FnOnce(&mut TableRecord)) {
        let mut record = self.records.get(&oid).cloned().unwrap_or_default();
        change(&mut record);
        let is_needed = !(record.aliases.is_empty() && record.columns.is_empty());
        if is_needed && self.records.get(&oid) != Some(&record) {
            self.records.insert(oid, record);
            self.changed.insert(oid);
        }
    }

    /// Records the names in the catalog. `tables` must include their ancestors.
    pub fn follow_catalog(&mut self, rules: &ExclusionRules, tables: &BTreeMap<u32, TableOutline>) {
        let mut followed = BTreeSet::new();
        for table in tables.values() {
            self.follow_lineage(rules, tables, table, &mut followed);
        }
    }

    fn follow_lineage(
        &mut self,
        rules: &ExclusionRules,
        tables: &BTreeMap<u32, TableOutline>,
        table: &TableOutline,
        followed: &mut BTreeSet<u32>,
    ) {
        if !followed.insert(table.oid) {
            return;
        }
        let parents = Vec::from_iter(table.parents.iter().filter_map(|oid| tables.get(oid)));
        let mut aliases = vec![TableAlias::Own(table.name.clone())];
        let mut inherited = BTreeMap::<&str, BTreeSet<ColumnName>>::new();
        for parent in parents {
            self.follow_lineage(rules, tables, parent, followed);
            aliases.push(TableAlias::Inherited(parent.name.clone()));
            let Some(record) = self.records.get(&parent.oid) else {
                continue;
            };
            aliases.extend(record.list_inherited_aliases());
            for column in &parent.columns {
                let known = inherited.entry(column.name.as_deref().unwrap_or_default());
                known
                    .or_default()
                    .extend(record.list_aliases([column.number]));
            }
        }
        self.change_record(table.oid, |record| {
            aliases.retain(|alias| rules.follows_table(alias));
            record.aliases.extend(aliases);
            record.is_partitioned = table.is_partitioned;
            for column in &table.columns {
                if let Some(name) = &column.name {
                    note_column(record, rules, &table.name, column.number, name);
                    record
                        .add_aliases(column.number, inherited.remove(&**name).unwrap_or_default());
                }
            }
            for column in &table.columns {
                record
                    .inherit_aliases(column.number, column.sources.as_deref().unwrap_or_default());
            }
        });
    }

    /// Records a name that a table had in the stream, and the tables that it inherited from then.
    pub fn follow_table(
        &mut self,
        rules: &ExclusionRules,
        oid: u32,
        name: &TableName,
        parents: &[u32],
    ) {
        let mut aliases = vec![TableAlias::Own(name.clone())];
        let known = parents.iter().filter_map(|parent| self.records.get(parent));
        aliases.extend(known.flat_map(TableRecord::list_inherited_aliases));
        aliases.retain(|alias| rules.follows_table(alias));
        self.change_record(oid, |record| record.aliases.extend(aliases));
    }

    /// Records the name that a command has given a column number. It is then no other's.
    pub fn follow_column(
        &mut self,
        rules: &ExclusionRules,
        oid: u32,
        number: i16,
        column: &ColumnName,
        parents: &[u32],
    ) {
        let known = parents.iter().filter_map(|parent| self.records.get(parent));
        let inherited = known.flat_map(|one| one.list_aliases(one.find_numbers(&column.name)));
        let inherited = Vec::from_iter(inherited);
        self.change_record(oid, |record| {
            for names in record.layout.values_mut() {
                names.remove(&column.name);
            }
            note_column(record, rules, &column.table, number, &column.name);
            record.add_aliases(number, inherited);
        });
    }

    /// Records that a generated column uses these numbers.
    pub fn follow_sources(&mut self, oid: u32, number: i16, name: &str, sources: &[i16]) {
        self.change_record(oid, |record| {
            // The table may have had no record when the column was followed.
            record.add_name(number, name);
            record.inherit_aliases(number, sources);
        });
    }

    /// Records the new name of a column of which only the former name is known.
    pub fn follow_rename(&mut self, oid: u32, former: &str, name: &str) {
        self.change_record(oid, |record| {
            for number in Vec::from_iter(record.find_numbers(former)) {
                record.add_name(number, name);
            }
        });
    }

    /// Judges a table of the catalog, after [`Self::follow_catalog`].
    pub fn judge_outline(
        &self,
        rules: &ExclusionRules,
        table: &TableOutline,
        key: &[String],
    ) -> TableVerdict {
        let present = table.columns.iter();
        let columns = present.filter_map(|one| Some((one.name.as_deref()?, vec![one.number])));
        judge(
            rules,
            self.records.get(&table.oid),
            &table.name,
            columns,
            key,
        )
    }

    /// Judges a table of which only some names of columns are known, as in a schema change.
    pub fn judge_names(
        &self,
        rules: &ExclusionRules,
        oid: u32,
        table: &TableName,
        names: &[&str],
    ) -> TableVerdict {
        let record = self.records.get(&oid);
        let find = |name| Vec::from_iter(record.into_iter().flat_map(|one| one.find_numbers(name)));
        judge(
            rules,
            record,
            table,
            names.iter().map(|name| (*name, find(name))),
            &[],
        )
    }

    /// The names under which a rule of the publisher excludes the table with this OID.
    pub fn list_excluded_names(&self, rules: &ExclusionRules, oid: u32) -> Vec<&TableName> {
        let aliases = self
            .records
            .get(&oid)
            .into_iter()
            .flat_map(|one| &one.aliases);
        let names = aliases.map(TableAlias::name);
        names.filter(|name| rules.excludes_table(name)).collect()
    }

    /// Whether a rule of the publisher excludes the table with this OID, or one of its numbers.
    pub fn is_excluded(&self, rules: &ExclusionRules, oid: u32, number: i16) -> bool {
        let aliases = self.records.get(&oid).map(|one| one.list_aliases([number]));
        !self.list_excluded_names(rules, oid).is_empty()
            || aliases
                .iter()
                .flatten()
                .any(|alias| rules.excludes_column(alias))
    }

    /// Judges the table of a change, and records its names. `outline` has been followed, and is
    /// `None` if the catalog lacks the table.
    pub fn judge_change(
        &mut self,
        rules: &ExclusionRules,
        change: &TableOutline,
        outline: Option<&TableOutline>,
        key: &[String],
    ) -> TableVerdict {
        let (oid, names) = (change.oid, change.list_columns());
        if outline.is_none() && !self.records.contains_key(&oid) {
            self.adopt_partition(rules, change);
        }
        self.follow_table(rules, oid, &change.name, &[]);
        let record = self.records.get(&oid);
        let numbers = match outline {
            Some(table) if table.list_columns() == names => {
                let present = table.columns.iter().filter(|one| one.name.is_some());
                present.map(|one| vec![one.number]).collect()
            }
            _ => align_columns(&names, &list_slots(record, outline)),
        };
        self.change_record(oid, |record| {
            for (name, numbers) in names.iter().zip(&numbers) {
                if let [number] = numbers[..] {
                    note_column(record, rules, &change.name, number, name);
                }
            }
        });
        let columns = names.iter().copied().zip(numbers);
        judge(rules, self.records.get(&oid), &change.name, columns, key)
    }

    /// A table that has come and gone unseen may have been a partition of one with its columns.
    fn adopt_partition(&mut self, rules: &ExclusionRules, change: &TableOutline) {
        let names = change.list_columns();
        let is_alike = |record: &TableRecord| {
            record.is_partitioned
                && names
                    .iter()
                    .all(|name| record.find_numbers(name).count() > 0)
        };
        let alike = self.records.iter().filter(|(_, record)| is_alike(record));
        let parents = Vec::from_iter(alike.map(|(oid, _)| *oid));
        if parents.is_empty() {
            return;
        }
        self.follow_table(rules, change.oid, &change.name, &parents);
        for (number, name) in (1..).zip(names) {
            let (table, name) = (change.name.clone(), name.to_owned());
            self.follow_column(
                rules,
                change.oid,
                number,
                &ColumnName { table, name },
                &parents,
            );
        }
    }
}

fn note_column(
    record: &mut TableRecord,
    rules: &ExclusionRules,
    table: &TableName,
    number: i16,
    name: &str,
) {
    record.add_name(number, name);
    let alias = ColumnName {
        table: table.clone(),
        name: name.to_owned(),
    };
    record.add_aliases(number, rules.follows_column(&alias).then_some(alias));
}

/// Without the catalog, any recorded number may have been dropped.
fn list_slots<'a>(
    record: Option<&'a TableRecord>,
    outline: Option<&'a TableOutline>,
) -> Vec<ColumnSlot<'a>> {
    let mut slots = BTreeMap::new();
    if let Some(TableRecord { layout, .. }) = record {
        // The columns before the first hidden one may have gone unrecorded.
        for number in 1..=layout.keys().next_back().copied().unwrap_or(0) {
            let names = layout
                .get(&number)
                .into_iter()
                .flatten()
                .map(String::as_str)
                .collect();
            slots.insert(
                number,
                ColumnSlot {
                    number,
                    names,
                    is_optional: true,
                },
            );
        }
    }
    for table in outline.iter() {
        for column in &table.columns {
            let number = column.number;
            let mut names = slots.remove(&number).map_or_else(Vec::new, |one| one.names);
            names.extend(column.name.as_deref());
            let is_optional =
                table.has_column_list || column.name.is_none() || column.sources.is_some();
            slots.insert(
                number,
                ColumnSlot {
                    number,
                    names,
                    is_optional,
                },
            );
        }
    }
    slots.into_values().collect()
}

/// `columns` has each name with the numbers that it may stand for.
fn judge<'a>(
    rules: &ExclusionRules,
    record: Option<&TableRecord>,
    table: &TableName,
    columns: impl Iterator<Item = (&'a str, Vec<i16>)>,
    key: &[String],
) -> TableVerdict {
    let mut verdict = TableVerdict::default();
    let aliases = || record.into_iter().flat_map(|one| &one.aliases);
    // A maintenance tool's table can hold the rows of any other.
    if rules.excludes_table(table)
        || aliases().any(|alias| rules.excludes_table(alias.name()))
        || rules.has_patterns() && is_work_table(&table.schema, &table.name)
    {
        verdict.fate = TableFate::Excluded;
        return verdict;
    }
    let export = rules.export.as_deref();
    let guarded = export.and_then(|one| aliases().find(|alias| one.guards_table(alias)));
    if guarded.is_some() || export.is_some_and(|one| !one.includes_table(table)) {
        verdict.fate = TableFate::Withheld;
        verdict.aliases.table = guarded.cloned();
    }
    for (name, numbers) in columns {
        let own = ColumnName {
            table: table.clone(),
            name: name.to_owned(),
        };
        let is_certain = numbers.len() == 1;
        let others = record
            .map(|one| one.list_aliases(numbers))
            .unwrap_or_default();
        let mut names = std::iter::once(&own).chain(&others);
        let fate = if names.clone().any(|alias| rules.excludes_column(alias)) {
            Some(ColumnFate::Excluded)
        } else {
            let is_key = key.contains(&own.name);
            let hide = |alias: &ColumnName| export?.hide_column(&own, alias, is_key);
            let cause = names.find(|alias| hide(alias).is_some());
            if let Some(alias) = cause.filter(|alias| is_certain && **alias != own) {
                (verdict.aliases.columns).insert(own.name.clone(), alias.clone());
            }
            cause.and_then(hide).map(ColumnFate::Hidden)
        };
        verdict
            .columns
            .extend(fate.map(|fate| (own.name.clone(), fate)));
    }
    verdict
}
