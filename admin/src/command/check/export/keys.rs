//! Warns of exported tables whose rows can share a key, or that have no key for that reason,
//! and of hashed columns that may not match their foreign keys.

use walbraid_debezium::{MaskKind, MaskSettings, TableEncoder};
use walbraid_schemas::Table;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::sql::pattern::Pattern;
use walbraid_schemas::table::facts::TableFacts;

const SUBJECT: &str = "export: keys";

/// `named` has the patterns of `export.key_columns`.
pub(super) fn check_key(
    (table, facts): (&Table, &TableFacts),
    encoder: &TableEncoder,
    named: &[Pattern],
) -> Option<Finding> {
    let name = format!("{}.{}", table.schema, table.name);
    let key = Vec::from_iter(encoder.key_columns());
    if key.is_empty() && !facts.ambiguous_key.is_empty() {
        let message = format!(
            "the events of table {name} have no key, because its unique index on ({}) is \
             deferrable or nullable",
            facts.ambiguous_key.join(", ")
        );
        let hint = "Add a unique index that is neither. If no two rows ever share those values, \
            not even within a statement, list the columns in \"export.key_columns\".";
        let summary = "the events have no key, because the unique index is deferrable or nullable";
        return Some(Finding::warning(SUBJECT, message, hint).grouped(SUBJECT, summary, name));
    }
    let is_named = key.iter().any(|column| {
        let mut patterns = named.iter();
        patterns.any(|pattern| pattern.matches_column(&table.schema, &table.name, column))
    });
    let includes = |index: &[String]| {
        !index.is_empty() && index.iter().all(|column| key.contains(&column.as_str()))
    };
    if !is_named || includes(&facts.primary_key) || includes(&facts.unique_key) {
        return None;
    }
    let message = format!(
        "\"export.key_columns\" gives table {name} the key ({}), which does not include its unique \
         key",
        key.join(", ")
    );
    let hint = "Make sure that no two rows ever share those values, not even as NULL or within a \
        statement. Otherwise a reader that keeps the last event of each key loses rows.";
    let summary = "\"export.key_columns\" does not include the table's unique key";
    Some(Finding::warning(SUBJECT, message, hint).grouped(SUBJECT, summary, name))
}

/// Warns of hashed columns whose type has several texts for one value. A hash is of the text.
pub(super) fn check_hashed_types(
    (table, facts): (&Table, &TableFacts),
    masks: &MaskSettings,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for column in &table.columns {
        let mask = masks.find_mask(&table.schema, &table.name, &column.name);
        let base = facts
            .find_column(&column.name)
            .map(|one| &one.column_type.name);
        if mask == Some(MaskKind::Hash)
            && let Some(difference) = name_text_difference(base.unwrap_or(&column.type_name))
        {
            let name = format!("{}.{}.{}", table.schema, table.name, column.name);
            let message = format!(
                "equal values of column {name} get different hashes if they differ in {difference}"
            );
            let hint = "If readers join on the hashes, store each value in one form, and give a \
                key and its foreign keys the same type.";
            let summary = "equal values can get different hashes";
            findings.push(Finding::warning(SUBJECT, message, hint).grouped(SUBJECT, summary, name));
        }
    }
    findings
}

/// How the texts of two equal values of a type can differ.
fn name_text_difference(type_name: &str) -> Option<&'static str> {
    match type_name {
        "pg_catalog.bpchar" => Some("padding"),
        "pg_catalog.numeric" => Some("scale"),
        _ => type_name.ends_with(".citext").then_some("case"),
    }
}

#[cfg(test)]
mod tests {
    use super::name_text_difference;

    #[test]
    fn types_with_several_texts_for_a_value_are_known() {
        for (name, expected) in [
            ("extensions.citext", Some("case")),
            ("pg_catalog.bpchar", Some("padding")),
            ("pg_catalog.numeric", Some("scale")),
            ("pg_catalog.varchar", None),
            ("pg_catalog.int8", None),
        ] {
            assert_eq!(name_text_difference(name), expected, "{name}");
        }
    }
}
