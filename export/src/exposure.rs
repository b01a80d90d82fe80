//! Refuses a table whose events could hold values that should be masked or excluded.

use walbraid_schemas::exclusion::ColumnName;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::sql::quote;
use walbraid_schemas::table::facts::{ColumnFacts, TableFacts};
use walbraid_schemas::{Column, Stop, StopKind, Table};

use crate::config::ExportConfig;

const PARTITION_HINT: &str = "Add a pattern that matches the names of all partitions, such as one \
    that ends in *, or remove the parent's pattern.";

impl ExportConfig {
    /// Fails if a mask or an exclusion misses the table only by case, if an exclusion matches
    /// only a table of which it is a partition, or if a generated column would bypass either.
    pub fn check_patterns(&self, (table, facts): (&Table, &TableFacts)) -> Result<(), Stop> {
        self.check_pattern_case((table, facts))?;
        for (schema, name) in &facts.ancestors {
            let parent = TableName::new(schema, name);
            let detail =
                format!("It is a partition of {parent}, and published under its own name.");
            let mut excluded = self.exclude_tables.iter();
            if excluded.any(|one| one.matches_any_case(schema, name, None)) {
                let message = format!(
                    "cannot export table {}, because \"export.exclude_tables\" matches its parent",
                    TableName::new(&table.schema, &table.name)
                );
                let stop = Stop::new(StopKind::SubscriberShape, message);
                return Err(stop.detail(detail).hint(PARTITION_HINT));
            }
            for column in &table.columns {
                let other = (&parent, column.name.as_str());
                require_exclusion(self, (table, column), other, &detail, PARTITION_HINT)?;
            }
        }
        self.check_generated_columns((table, facts))
    }

    /// Fails if events would have a column in clear that is generated from a masked or excluded
    /// one, unless `include_columns` names it without wildcards.
    pub fn check_generated_columns(
        &self,
        (table, facts): (&Table, &TableFacts),
    ) -> Result<(), Stop> {
        for column in &table.columns {
            if let Some(source) = find_hidden_source(self, (table, facts), column) {
                require_decision(self, table, facts, column, Some(source))?;
            }
        }
        Ok(())
    }
}

/// A masked or excluded column from which `column` is generated.
fn find_hidden_source<'a>(
    config: &ExportConfig,
    (table, facts): (&'a Table, &'a TableFacts),
    column: &Column,
) -> Option<&'a String> {
    let candidates = list_possible_facts((table, facts), column);
    let sources = Vec::from_iter(candidates.into_iter().flat_map(|one| &one.generated_from));
    // The catalog can be ahead of the stream. A source that was renamed since then may be any
    // column that has no facts.
    let is_renamed = sources.iter().any(|one| facts.find_column(one).is_none());
    let names = table.columns.iter().map(|one| &one.name);
    let former = names.filter(|one| is_renamed && facts.find_column(one).is_none());
    former
        .chain(sources)
        .find(|source| is_hidden(config, &TableName::new(&table.schema, &table.name), source))
}

/// Whether the column is masked or excluded.
pub(crate) fn is_hidden(config: &ExportConfig, table: &TableName, column: &str) -> bool {
    config.is_masked(table, column)
        || !(config.events).includes_column(&table.schema, &table.name, column)
}

/// Whether events would have the column in clear, although no pattern asks for it by name.
fn is_undecided(
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
    column: &Column,
) -> bool {
    let name = TableName::new(&table.schema, &table.name);
    config.may_export((table, facts), column)
        && !config.is_masked(&name, &column.name)
        && !is_included_by_name(config, &name, &column.name)
}

/// Fails if events would have in clear a column that is generated from the hidden `source`, or
/// whose origin is unknown.
pub(crate) fn require_decision(
    config: &ExportConfig,
    table: &Table,
    facts: &TableFacts,
    column: &Column,
    source: Option<&str>,
) -> Result<(), Stop> {
    if !is_undecided(config, (table, facts), column) {
        return Ok(());
    }
    let cause = match source {
        Some(source) => format!("it is generated from masked or excluded column \"{source}\""),
        None => "it may be generated from a masked or excluded column".to_owned(),
    };
    let name = TableName::new(&table.schema, &table.name);
    let message = format!(
        "cannot export column \"{}\" of table {name}, because {cause}",
        column.name
    );
    let mut stop = Stop::new(StopKind::SubscriberShape, message);
    if source.is_none() {
        stop = stop.detail("Neither a replicated command nor the catalog shows how it was added.");
    }
    Err(stop.hint(describe_choices(config, table, column)))
}

/// The column's facts. One that was renamed since its change may be any between its neighbors.
fn list_possible_facts<'a>(
    (table, facts): (&Table, &'a TableFacts),
    column: &Column,
) -> Vec<&'a ColumnFacts> {
    if let Some(own) = facts.find_column(&column.name) {
        return vec![own];
    }
    let is_between = |one: &&ColumnFacts| is_between_neighbors((table, facts), column, one.number);
    facts.columns.iter().filter(is_between).collect()
}

/// Whether a column can have had the number `candidate`.
pub(crate) fn is_between_neighbors(
    (table, facts): (&Table, &TableFacts),
    column: &Column,
    candidate: Option<i16>,
) -> bool {
    let number = |one: &Column| find_number(facts, &one.name);
    let is_other = |one: &&Column| one.name != column.name;
    let columns = || table.columns.iter();
    let before = columns().take_while(is_other).filter_map(number).max();
    let after = columns().skip_while(is_other).skip(1).find_map(number);
    candidate > before && (after.is_none() || candidate < after)
}

/// The number of the column that has this name in the catalog.
pub(crate) fn find_number(facts: &TableFacts, name: &str) -> Option<i16> {
    facts.find_column(name)?.number
}

/// The hint for a column that is generated from a hidden one.
fn describe_choices(config: &ExportConfig, table: &Table, column: &Column) -> String {
    let prefix = quote::readable(&table.schema, &table.name);
    let pattern = format!("{prefix}.{}", quote::identifier(&column.name));
    let mut included = config.events.include_columns.iter();
    // The first pattern for a table leaves out all of its other columns.
    let others = if included.any(|one| one.matches_table(&table.schema, &table.name)) {
        String::new()
    } else {
        format!(" and '{prefix}.*'")
    };
    format!(
        "Mask it, or add '{pattern}' to \"export.exclude_columns\". A key's column can only be \
         hashed. To export it in clear, add that pattern{others} to \"export.include_columns\"."
    )
}

/// Whether `include_columns` names the column without wildcards.
pub(crate) fn is_included_by_name(config: &ExportConfig, table: &TableName, column: &str) -> bool {
    let mut included = config.events.include_columns.iter();
    included
        .any(|one| one.names_one_column() && one.matches_column(&table.schema, &table.name, column))
}

/// Whether `exclude_tables` has this name without wildcards. A pattern such as `tmp_*` is a naming
/// convention, and a table that leaves it is meant to be exported.
pub(crate) fn is_excluded_by_name(config: &ExportConfig, table: &TableName) -> bool {
    config
        .exclude_tables
        .iter()
        .any(|one| one.matches_table(&table.schema, &table.name) && one.is_table_name())
}

/// The key that leaves out a column under its other name, although values would have it. A column
/// that `include_columns` names without wildcards is meant to be exported.
pub(crate) fn find_bypassed_key(
    config: &ExportConfig,
    own: &ColumnName,
    other: &ColumnName,
) -> Option<&'static str> {
    let (events, TableName { schema, name, .. }) = (&config.events, &own.table);
    if !events.includes_column(schema, name, &own.name)
        || is_included_by_name(config, &own.table, &own.name)
    {
        return None;
    }
    let included = || events.include_columns.iter();
    let matches = |one: &Pattern, column| {
        one.matches_any_case(&other.table.schema, &other.table.name, column)
    };
    let matches_other = |one: &Pattern| matches(one, Some(&other.name));
    if events.exclude_columns.iter().any(matches_other) {
        return Some("exclude_columns");
    }
    (included().any(|one| matches(one, None))
        && !included().any(|one| matches_other(one) || one.matches_table(schema, name)))
    .then_some("include_columns")
}

/// Fails if values have a column that a filter leaves out under its other name.
pub(crate) fn require_exclusion(
    config: &ExportConfig,
    (table, column): (&Table, &Column),
    (other, other_column): (&TableName, &str),
    detail: &str,
    hint: &str,
) -> Result<(), Stop> {
    let own = ColumnName {
        table: TableName::new(&table.schema, &table.name),
        name: column.name.clone(),
    };
    let alias = ColumnName {
        table: other.clone(),
        name: other_column.to_owned(),
    };
    let Some(key) = find_bypassed_key(config, &own, &alias) else {
        return Ok(());
    };
    let message = format!(
        "cannot export column \"{}\" of table {}, because \"export.{key}\" leaves out column \
         \"{other_column}\" of table {other}",
        own.name, own.table
    );
    let stop = Stop::new(StopKind::SubscriberShape, message);
    Err(stop.detail(detail).hint(hint))
}

/// Fails at the first column that needs a mask, has none, and can be in an event. `explain_need`
/// returns the error's detail for a column that needs one.
pub(crate) fn require_masks(
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
    explain_need: impl Fn(&Column) -> Option<String>,
    hint: &str,
) -> Result<(), Stop> {
    let name = TableName::new(&table.schema, &table.name);
    for column in &table.columns {
        if let Some(detail) = explain_need(column)
            && !config.is_masked(&name, &column.name)
            && config.may_export((table, facts), column)
        {
            let column = &column.name;
            let message =
                format!("cannot export column \"{column}\" of table {name} without a mask");
            let stop = Stop::new(StopKind::SubscriberShape, message);
            return Err(stop.detail(detail).hint(hint));
        }
    }
    Ok(())
}
