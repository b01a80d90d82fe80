//! Refuses a table whose events could hold values that should be masked or excluded.

use walbraid_schemas::inventory::TableName;
use walbraid_schemas::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, StopKind, Table};

use crate::config::ExportConfig;

const PARTITION_HINT: &str = "Add a pattern that matches the names of all partitions, such as one \
    that ends in *, or remove the parent's pattern.";

impl ExportConfig {
    /// Fails if a mask or an exclusion misses the table only by case, or if an exclusion matches
    /// only a table of which it is a partition.
    #[doc(hidden)]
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
        Ok(())
    }
}

/// Fails if values have a column that a filter leaves out under its other name. A column that
/// `include_columns` names without wildcards is meant to be exported.
pub(crate) fn require_exclusion(
    config: &ExportConfig,
    (table, column): (&Table, &Column),
    (other, other_column): (&TableName, &str),
    detail: &str,
    hint: &str,
) -> Result<(), Stop> {
    let (events, schema, name, column) = (&config.events, &table.schema, &table.name, &column.name);
    let included = || events.include_columns.iter();
    let names_it =
        |one: &Pattern| one.names_one_column() && one.matches_column(schema, name, column);
    if !events.includes_column(schema, name, column) || included().any(names_it) {
        return Ok(());
    }
    let matches = |one: &Pattern, column| one.matches_any_case(&other.schema, &other.name, column);
    let matches_other = |one: &Pattern| matches(one, Some(other_column));
    let key = if events.exclude_columns.iter().any(matches_other) {
        "exclude_columns"
    } else if included().any(|one| matches(one, None))
        && !included().any(|one| matches_other(one) || one.matches_table(schema, name))
    {
        "include_columns"
    } else {
        return Ok(());
    };
    let message = format!(
        "cannot export column \"{column}\" of table {}, because \"export.{key}\" leaves out \
         column \"{other_column}\" of table {other}",
        TableName::new(schema, name)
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
