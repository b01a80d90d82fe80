//! Refuses a table or a column that a mask or an exclusion misses only by case.
//!
//! Debezium's patterns ignore case and walbraid's do not, so a copied pattern could leave values in
//! clear. Every definition of a table is checked before its first event.

use walbraid_debezium::{ColumnMask, MaskKind};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, StopKind, Table};

use crate::config::ExportConfig;

impl ExportConfig {
    /// Whether a setting masks or leaves out columns, or excludes tables.
    pub fn hides_values(&self) -> bool {
        let events = &self.events;
        !(self.exclude_tables.is_empty()
            && events.exclude_columns.is_empty()
            && events.include_columns.is_empty()
            && events.masks.columns.is_empty())
    }

    /// Fails if a pattern would hide more of an exported table if it ignored case.
    pub(crate) fn check_pattern_case(
        &self,
        (table, facts): (&Table, &TableFacts),
    ) -> Result<(), Stop> {
        let name = TableName::new(&table.schema, &table.name);
        let mut excluded = self.exclude_tables.iter();
        if let Some(pattern) = excluded.find(|one| misses_table(one, table)) {
            return Err(refuse(&format!("table {name}"), "exclude_tables", pattern));
        }
        for column in &table.columns {
            let found = self.find_missed_filter(table, column);
            let found = found.or_else(|| self.find_missed_mask((table, facts), column));
            if let Some((key, pattern)) = found {
                let object = format!("column \"{}\" of table {name}", column.name);
                return Err(refuse(&object, key, pattern));
            }
        }
        Ok(())
    }

    fn find_missed_filter(&self, table: &Table, column: &Column) -> Option<(&str, &Pattern)> {
        let (events, schema, name) = (&self.events, &table.schema, &table.name);
        if !events.includes_column(schema, name, &column.name) {
            return None;
        }
        let matches = |one: &&Pattern| one.matches_any_case(schema, name, Some(&column.name));
        if let Some(pattern) = events.exclude_columns.iter().find(matches) {
            return Some(("exclude_columns", pattern));
        }
        // A table that no pattern of the included columns matches keeps all of them.
        let included = || events.include_columns.iter();
        let pattern = included().find(|one| misses_table(one, table))?;
        (!included().any(|one| matches(&one))).then_some(("include_columns", pattern))
    }

    fn find_missed_mask(
        &self,
        (table, facts): (&Table, &TableFacts),
        column: &Column,
    ) -> Option<(&str, &Pattern)> {
        let masks = &self.events.masks;
        let own = masks.find_mask(&table.schema, &table.name, &column.name);
        let misses = |pattern: &Pattern, schema: &str, name: &str| {
            pattern.matches_any_case(schema, name, Some(&column.name))
                && !pattern.matches_column(schema, name, &column.name)
        };
        let is_missed = |mask: &&ColumnMask| {
            let mut ancestors = facts.ancestors.iter();
            shows_more(own, mask.kind)
                && (misses(&mask.columns, &table.schema, &table.name)
                    || own.is_none() && ancestors.any(|one| misses(&mask.columns, &one.0, &one.1)))
        };
        let mask = masks.columns.iter().find(is_missed)?;
        let key = match mask.kind {
            MaskKind::Hash => "hash_columns",
            MaskKind::Truncated(_) => "truncate_columns",
            _ => "mask_columns",
        };
        (self.may_export((table, facts), column)).then_some((key, &mask.columns))
    }
}

fn misses_table(pattern: &Pattern, table: &Table) -> bool {
    pattern.matches_any_case(&table.schema, &table.name, None)
        && !pattern.matches_table(&table.schema, &table.name)
}

/// Whether a column with the mask `own` shows characters that `other` would hide.
fn shows_more(own: Option<MaskKind>, other: MaskKind) -> bool {
    match (own, other) {
        (Some(MaskKind::Truncated(own)), MaskKind::Truncated(other)) => own > other,
        (None | Some(MaskKind::Truncated(_)), _) => true,
        _ => false,
    }
}

fn refuse(object: &str, key: &str, pattern: &Pattern) -> Stop {
    let message =
        format!("cannot export {object}: '{pattern}' in \"export.{key}\" misses it only by case");
    Stop::new(StopKind::SubscriberShape, message)
        .detail("Patterns are case-sensitive, unlike Debezium's, so its values would be exported.")
        .hint(
            "Correct the pattern's case, or add a pattern with this spelling. If the pattern must \
             not apply here, write all of its names in double quotes, starting with the schema.",
        )
}
