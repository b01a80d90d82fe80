//! Removes from a schema change what the stream must not have: defaults, constants and checksums.
//!
//! An excluded table or column is left to [`SchemaChange::restrict`], as one that is not published.
//! An export still needs to know what happened to the names of what it hides, so those stay.

use serde::Deserialize;

use super::{ChangeSubject, ObjectDescription, ObjectDrop, SchemaChange};
use crate::exclusion::{ColumnName, ExclusionLedger, ExclusionRules, TableFate, TableVerdict};
use crate::inventory::TableName;

/// The OID of `pg_class`.
const RELATIONS: u32 = 1259;

/// The properties from which the export learns a column's origin.
const KEPT_PROPERTIES: [&str; 3] = ["generated", "position", "unquoted"];

/// A column that a view or routine reads.
#[derive(Clone, Debug, Deserialize, PartialEq)]
pub struct SourceColumn {
    table: u32,
    /// It is 0 for the table as a whole.
    number: i16,
}

impl SchemaChange {
    /// Records the names that the command has given, and applies the rules.
    pub fn exclude(&mut self, rules: &ExclusionRules, ledger: &mut ExclusionLedger) {
        for subject in self
            .subjects
            .iter()
            .filter(|one| one.is_table() && one.oid != 0)
        {
            subject.record_names(rules, ledger);
        }
        for subject in &mut self.subjects {
            subject.exclude_reader(rules, ledger);
            for object in &mut subject.objects {
                if object.needs_excluded(rules, ledger) {
                    // No publication covers what it reads.
                    object.reads.push(Vec::new());
                }
            }
            if subject.is_table() {
                let verdict = ledger.judge_names(
                    rules,
                    subject.oid,
                    &subject.table_name(),
                    &subject.list_columns(),
                );
                if !subject.drop_if_renamed(rules, ledger) {
                    subject.exclude(&verdict);
                    subject.drop_renamed_columns(rules);
                    subject.redact(&verdict);
                }
            }
        }
        for access in self.access.iter_mut().flatten() {
            access.subject.exclude_reader(rules, ledger);
            if !access.subject.is_table() {
                continue;
            }
            let rules_of_parts = access.rules.iter().map(|one| &one.part);
            let parts = rules_of_parts.chain(access.comments.iter().map(|one| &one.part));
            let names = Vec::from_iter(parts.flatten().map(|part| part.name.as_str()));
            let subject = &mut access.subject;
            let verdict = ledger.judge_names(rules, subject.oid, &subject.table_name(), &names);
            subject.exclude(&verdict);
            access.comments.retain(|one| {
                let part = one.part.as_ref();
                verdict.fate == TableFate::Sent
                    && part.is_none_or(|part| !verdict.columns.contains_key(&part.name))
            });
        }
    }
}

impl ObjectDescription {
    fn needs_excluded(&self, rules: &ExclusionRules, ledger: &ExclusionLedger) -> bool {
        self.needs.iter().any(|&(class, oid, number)| {
            class == RELATIONS && ledger.is_excluded(rules, oid, number.try_into().unwrap_or(0))
        })
    }
}

impl ChangeSubject {
    fn record_names(&self, rules: &ExclusionRules, ledger: &mut ExclusionLedger) {
        let table = self.table_name();
        for rename in &self.renames {
            if let Some(schema) = &rename.schema {
                ledger.follow_table(rules, self.oid, &TableName::new(schema, &rename.from), &[]);
            } else if rename.kind == "COLUMN" {
                ledger.follow_rename(self.oid, &rename.from, &rename.to);
            }
        }
        ledger.follow_table(rules, self.oid, &table, &self.parents);
        for object in self.objects.iter().filter(|one| one.kind == "column") {
            let (_, _, number) = object.address;
            if let (Some(name), Ok(number)) = (object.notes.get("unquoted"), number.try_into()) {
                let (table, name) = (table.clone(), name.clone());
                ledger.follow_column(
                    rules,
                    self.oid,
                    number,
                    &ColumnName { table, name },
                    &self.parents,
                );
            }
        }
        for object in self.objects.iter().filter(|one| !one.sources.is_empty()) {
            let (_, _, number) = object.address;
            if let (Some(name), Ok(number)) = (object.notes.get("unquoted"), number.try_into()) {
                ledger.follow_sources(self.oid, number, name, &object.sources);
            }
        }
    }

    /// A table that takes its first excluded name is dropped, so that another can take the former.
    fn drop_if_renamed(&mut self, rules: &ExclusionRules, ledger: &ExclusionLedger) -> bool {
        let mut renames = self.renames.iter();
        let former = renames.find_map(|one| Some(TableName::new(one.schema.as_ref()?, &one.from)));
        let is_first = ledger.list_excluded_names(rules, self.oid) == [&self.table_name()];
        let Some(former) = former.filter(|one| is_first && *one != self.table_name()) else {
            return false;
        };
        (self.schema, self.name) = (former.schema, former.name);
        self.coverage.clone_from(&self.former_coverage);
        (self.objects, self.renames, self.checksum) = (Vec::new(), Vec::new(), None);
        self.drops = vec![ObjectDrop {
            kind: self.kind.clone(),
            ..ObjectDrop::default()
        }];
        true
    }

    /// Leaves out a view or routine that reads something excluded. An export needs none at all.
    fn exclude_reader(&mut self, rules: &ExclusionRules, ledger: &ExclusionLedger) {
        let is_hidden = |one: &SourceColumn| {
            rules.export.is_some() || ledger.is_excluded(rules, one.table, one.number)
        };
        if self.sources.iter().any(is_hidden) {
            self.coverage.clear();
            self.former_coverage.clear();
        }
    }

    /// Every name in the subject that can be a column's.
    fn list_columns(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(self.objects.iter().flat_map(|one| &one.columns));
        names.extend(self.drops.iter().filter_map(|one| one.part.as_ref()));
        names.extend(self.renames.iter().flat_map(|one| [&one.from, &one.to]));
        if let Some(checksum) = &self.checksum {
            names.extend(checksum.columns.iter().chain(&checksum.changed));
            names.extend(
                checksum
                    .recomputed
                    .iter()
                    .chain(&checksum.all_columns)
                    .flatten(),
            );
        }
        names.into_iter().map(String::as_str).collect()
    }

    fn exclude(&mut self, verdict: &TableVerdict) {
        if verdict.fate == TableFate::Excluded {
            self.coverage.clear();
            self.former_coverage.clear();
        }
        self.excluded_columns = verdict
            .list_excluded_columns()
            .into_iter()
            .cloned()
            .collect();
    }

    /// A column that takes an excluded name is dropped, after those that are generated from it.
    fn drop_renamed_columns(&mut self, rules: &ExclusionRules) {
        let table = self.table_name();
        let is_excluded = |name: &String| {
            let (table, name) = (table.clone(), name.clone());
            rules.excludes_column(&ColumnName { table, name })
        };
        for rename in self.renames.iter().filter(|one| one.kind == "COLUMN") {
            if is_excluded(&rename.to) && !is_excluded(&rename.from) {
                for name in rename.derived.iter().chain([&rename.from]) {
                    self.excluded_columns.retain(|one| one != name);
                    self.drops.push(ObjectDrop {
                        kind: rename.kind.clone(),
                        part: Some(name.clone()),
                        identity: None,
                        is_implied: rename.is_implied,
                    });
                }
            }
        }
    }

    fn redact(&mut self, verdict: &TableVerdict) {
        let is_hidden = |columns: &[String]| {
            verdict.fate == TableFate::Withheld
                || (columns.iter()).any(|name| {
                    verdict.columns.contains_key(name) && !verdict.excludes_column(name)
                })
        };
        for object in self
            .objects
            .iter_mut()
            .filter(|one| is_hidden(&one.columns))
        {
            for (name, value) in object.facts.iter_mut().chain(&mut object.notes) {
                if !KEPT_PROPERTIES.contains(&name.as_str()) {
                    value.clear();
                }
            }
        }
        if let Some(checksum) = self.checksum.as_mut().filter(|one| is_hidden(&one.columns))
            && let Some(sum) = &mut checksum.sum
        {
            // The number of rows stays.
            sum.truncate(sum.find(' ').unwrap_or(sum.len()));
            checksum.stable_sum = None;
        }
    }
}
