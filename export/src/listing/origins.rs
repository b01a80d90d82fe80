//! Establishes whether a column's values were generated from a masked or excluded column.
//!
//! The catalog forgets a derivation when the column or its expression is dropped, and the producer
//! can read it long after a row was written. So each derivation is recorded when a command or a
//! table's facts show it. A column that is neither recorded nor provably plain needs a decision.

use std::collections::BTreeSet;

use walbraid_schemas::ddl::{ChangeSubject, DescriptionReason, SchemaChange};
use walbraid_schemas::inventory::{Inventory, Member, TableName};
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, Table};

use crate::config::ExportConfig;
use crate::exposure::{find_number, is_between_neighbors, is_hidden, require_decision};
use crate::state::{ColumnOrigins, ExportState, PlainColumn};

/// The patterns that can hide a column of the table.
fn list_hiding_patterns<'a>(
    config: &'a ExportConfig,
    table: &'a TableName,
) -> impl Iterator<Item = &'a Pattern> {
    let events = &config.events;
    let masks = events.masks.columns.iter().map(|mask| &mask.columns);
    let all = masks
        .chain(&events.exclude_columns)
        .chain(&events.include_columns);
    all.filter(|pattern| pattern.matches_table(&table.schema, &table.name))
}

fn may_hide_columns(config: &ExportConfig, table: &TableName) -> bool {
    list_hiding_patterns(config, table).next().is_some() && config.includes(table)
}

fn find_origins<'s>(state: &'s ExportState, table: &TableName) -> Option<&'s ColumnOrigins> {
    state.tables().get(table)?.origins.as_deref()
}

/// The origins of the table with this OID, which may have been renamed, or have replaced another.
fn load_origins(state: &ExportState, table: &TableName, oid: u32) -> ColumnOrigins {
    let named = find_origins(state, table);
    let own = named.filter(|one| one.oid == oid || one.oid == 0);
    let mut all = state
        .tables()
        .values()
        .filter_map(|one| one.origins.as_deref());
    let found = own.or_else(|| all.find(|one| one.oid == oid));
    let mut origins = found.or(named).cloned().unwrap_or_default();
    if found.is_none() {
        origins.forget_numbers();
    }
    origins
}

fn store_origins(state: &mut ExportState, table: &TableName, origins: ColumnOrigins) {
    if find_origins(state, table) != Some(&origins) {
        state.change_table(table).origins = Some(Box::new(origins));
    }
}

/// Takes the ordinary columns of a table that the export has not watched before for plain.
fn adopt_member(origins: &mut ColumnOrigins, member: &Member) {
    origins.last_column = member.last_column;
    origins
        .plain
        .extend(member.columns.iter().map(|column| PlainColumn {
            name: column.name.clone(),
            number: member.root.is_none().then_some(column.number),
        }));
}

/// Starts to watch the tables of an inventory. Those newer than `old` must show their origins.
pub(super) fn note_listed_origins(
    state: &mut ExportState,
    config: &ExportConfig,
    old: Option<&Inventory>,
    new: &Inventory,
) {
    for member in new.members.iter().filter(|one| !one.routes.is_empty()) {
        let table = member.target();
        let oid = member.target_oid();
        if !may_hide_columns(config, table)
            || find_origins(state, table).is_some_and(|one| one.oid == oid)
        {
            continue;
        }
        let mut origins = load_origins(state, table, oid);
        if origins.oid == 0 && old.is_none_or(|old| oid <= old.last_oid) {
            adopt_member(&mut origins, member);
        }
        origins.oid = oid;
        store_origins(state, table, origins);
    }
}

/// Records the columns of a replicated command. Returns whether a derivation has changed.
pub(crate) fn follow_column_origins(
    state: &mut ExportState,
    config: &ExportConfig,
    change: &SchemaChange,
) -> bool {
    let mut has_derivation = false;
    for subject in change.subjects.iter().filter(|one| one.is_table()) {
        let Some(table) = subject
            .target
            .as_ref()
            .filter(|one| may_hide_columns(config, one))
        else {
            continue;
        };
        let is_own = *table == subject.table_name();
        let former = subject.former_target.as_ref().filter(|_| is_own);
        let found = find_origins(state, former.unwrap_or(table));
        let mut origins = found.cloned().unwrap_or_default();
        let before = origins.derived.clone();
        if is_own && subject.is_new {
            origins.oid = 0;
        }
        follow_renames(&mut origins, subject);
        follow_descriptions(&mut origins, subject, is_own);
        has_derivation |= origins.derived != before;
        store_origins(state, table, origins);
    }
    has_derivation
}

fn follow_renames(origins: &mut ColumnOrigins, subject: &ChangeSubject) {
    for rename in subject.renames.iter().filter(|one| one.kind == "COLUMN") {
        if let Some(plain) = origins.plain.iter().rfind(|one| one.name == rename.from) {
            let number = plain.number;
            origins.plain.insert(PlainColumn {
                name: rename.to.clone(),
                number,
            });
        }
        if let Some(sources) = origins.derived.get(&rename.from).cloned() {
            origins
                .derived
                .entry(rename.to.clone())
                .or_default()
                .extend(sources);
        }
        for sources in origins.derived.values_mut() {
            if sources.contains(&rename.from) {
                sources.insert(rename.to.clone());
            }
        }
    }
}

/// A partition can have an expression of its own, but has other numbers than its root.
fn follow_descriptions(origins: &mut ColumnOrigins, subject: &ChangeSubject, is_own: bool) {
    for column in subject.objects.iter().filter(|one| one.kind == "column") {
        let Some(name) = column.notes.get("unquoted").cloned() else {
            continue;
        };
        if let Some(expression) = column.facts.get("generated") {
            origins
                .derived
                .entry(name)
                .or_default()
                .extend(list_identifiers(expression));
        } else if is_own && (subject.is_new || column.reason == DescriptionReason::New) {
            let number = column
                .notes
                .get("position")
                .and_then(|text| text.parse().ok());
            origins.plain.insert(PlainColumn { name, number });
        }
    }
}

/// The names in an expression as PostgreSQL prints it. They include all columns that it uses.
pub(super) fn list_identifiers(expression: &str) -> BTreeSet<String> {
    let is_bare = |letter: &char| letter.is_ascii_alphanumeric() || *letter == '_';
    let mut names = BTreeSet::new();
    let mut letters = expression.chars().peekable();
    while let Some(first) = letters.next() {
        let mut name = String::new();
        if matches!(first, '"' | '\'') {
            while let Some(letter) = letters.next()
                && (letter != first || letters.next_if_eq(&first).is_some())
            {
                name.push(letter);
            }
        } else if is_bare(&first) {
            name.push(first);
            name.extend(std::iter::from_fn(|| letters.next_if(is_bare)));
        }
        if first != '\'' && !name.is_empty() {
            names.insert(name);
        }
    }
    names
}

/// Fails if events would have a column in clear that is, or may be, generated from a hidden one.
pub(crate) fn check_origins(
    state: &mut ExportState,
    config: &ExportConfig,
    table: &Table,
    facts: &TableFacts,
) -> Result<(), Stop> {
    let name = TableName::new(&table.schema, &table.name);
    if !may_hide_columns(config, &name) {
        return Ok(());
    }
    let mut origins = load_origins(state, &name, facts.oid);
    let mut members = state.inventory().into_iter().flat_map(|one| &one.members);
    if origins.oid == 0
        && let Some(member) = members.find(|one| one.target_oid() == facts.oid)
    {
        adopt_member(&mut origins, member);
    }
    origins.oid = facts.oid;
    let is_captured = state.inventory().is_some_and(|one| one.capture != 0);
    let rows = RowDefinition {
        config,
        table,
        facts,
        is_captured,
    };
    // A source can be outside the publication's column list.
    let mut patterns = list_hiding_patterns(config, &name);
    let has_hidden_column = facts.has_other_columns
        || patterns.any(Pattern::is_table_name)
        || (table.columns.iter()).any(|one| is_hidden(config, &name, &one.name));
    for column in &table.columns {
        let sources = origins.derived.get(&column.name);
        if let Some(source) = sources
            .into_iter()
            .flatten()
            .find(|one| rows.hides_source(one))
        {
            require_decision(config, table, facts, column, Some(source))?;
        } else if !rows.has_known_origin(&origins, column) {
            if has_hidden_column {
                require_decision(config, table, facts, column, None)?;
            }
        } else if sources.is_none()
            && !facts.derivations.contains_key(&column.name)
            && let number @ Some(_) = find_number(facts, &column.name)
        {
            let plain = PlainColumn {
                name: column.name.clone(),
                number: None,
            };
            origins.plain.remove(&plain);
            origins.plain.insert(PlainColumn { number, ..plain });
        }
    }
    for (column, sources) in &facts.derivations {
        origins
            .derived
            .entry(column.clone())
            .or_default()
            .extend(sources.iter().cloned());
    }
    store_origins(state, &name, origins);
    Ok(())
}

/// The columns of some rows, and the catalog of that time or a later one.
struct RowDefinition<'a> {
    config: &'a ExportConfig,
    table: &'a Table,
    facts: &'a TableFacts,
    /// Whether the stream has the commands that precede the rows.
    is_captured: bool,
}

impl RowDefinition<'_> {
    /// A name that the rows lack can be a function's, which `include_columns` leaves out too.
    fn hides_source(&self, source: &str) -> bool {
        let table = self.table;
        if table.columns.iter().any(|one| one.name == source) {
            let name = TableName::new(&table.schema, &table.name);
            return is_hidden(self.config, &name, source);
        }
        let events = &self.config.events;
        let masks = events.masks.columns.iter().map(|mask| &mask.columns);
        let mut patterns = masks.chain(&events.exclude_columns);
        patterns.any(|one| one.matches_column(&table.schema, &table.name, source))
    }

    fn has_known_origin(&self, origins: &ColumnOrigins, column: &Column) -> bool {
        let facts = self.facts;
        let own = find_number(facts, &column.name);
        let is_plain = |number: i16| origins.plain.iter().any(|one| one.number == Some(number));
        let is_recorded = |one: &PlainColumn| {
            one.name == column.name && (self.is_captured || !facts.is_known || one.number.is_none())
        };
        let is_derived = origins.derived.contains_key(&column.name);
        let is_old = own.is_some_and(|number| number <= origins.last_column);
        let is_generated = facts.derivations.contains_key(&column.name);
        if !facts.may_publish_generated
            || own.is_some_and(is_plain)
            || origins.plain.iter().any(is_recorded)
            || is_derived && (self.is_captured || is_old)
            || is_generated && is_old
        {
            return true;
        }
        // The name can have passed to this column from an earlier one between its neighbors.
        let may_be_meant = |number: &i16| match own {
            Some(own) if own <= *number => own == *number,
            _ => is_between_neighbors((self.table, facts), column, Some(*number)),
        };
        let doubtful = facts.doubtful_numbers.iter().chain(&facts.dropped_numbers);
        facts.is_known
            && !doubtful
                .filter(|number| !is_plain(**number))
                .any(may_be_meant)
    }
}
