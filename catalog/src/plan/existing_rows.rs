//! Decides what the existing rows get when a column is added or changes its type.

use std::collections::BTreeSet;

use super::CopyNeed;
use crate::object::{CatalogObject, CatalogSchema, ObjectId, ObjectKind};

/// The value that the source gave its existing rows, and the copy needed where that is unknown.
///
/// PostgreSQL keeps the value in `attmissingval` of each leaf, until the leaf is rewritten.
pub(super) fn fill_column<'a>(
    column: &CatalogObject,
    table: &ObjectId,
    source: &'a CatalogSchema,
) -> (Option<&'a str>, Option<CopyNeed>) {
    let local = column.note("local");
    let (mut values, mut is_uncertain) = (BTreeSet::new(), false);
    for leaf in source.list_leaves(table) {
        let id = ObjectId::new(ObjectKind::Column, format!("{}.{local}", leaf.id.name));
        match source
            .get(&id)
            .and_then(|one| one.notes.get("missing value"))
        {
            Some(value) => drop(values.insert(value.as_str())),
            None => is_uncertain |= leaf.notes.contains_key("rewritten"),
        }
    }
    let has_default = source.get_part(&column.id, ObjectKind::Default);
    let may_have_values =
        is_uncertain || has_default.is_some() || column.notes.contains_key("original");
    let copy = match values.len() {
        0 if may_have_values => Some(CopyNeed::UnlessNull(table.clone(), local.to_owned())),
        0 => None,
        1 if !is_uncertain => None,
        _ => Some(CopyNeed::UnknownValues(table.clone())),
    };
    (values.first().copied(), copy)
}

/// Whether PostgreSQL changes the type without touching a value: a longer limit, or none.
pub(super) fn only_widens(old: &str, new: &str) -> bool {
    let parse = |text: &str| {
        let text = text
            .split(" COLLATE ")
            .next()
            .unwrap_or_default()
            .replace('"', "");
        let (name, limits) = text.split_once('(').unwrap_or((&text, ""));
        let limits = limits.trim_end_matches(')').split_terminator(',');
        let limits: Option<Vec<i32>> = limits.map(|limit| limit.parse().ok()).collect();
        (
            name.replace("character varying", "text"),
            limits,
            text.clone(),
        )
    };
    let ((old_name, old_limits, old_text), (new_name, new_limits, new_text)) =
        (parse(old), parse(new));
    let grows = match (old_limits.as_deref(), new_limits.as_deref()) {
        (Some(_), Some([])) => true,
        (Some([old, old_scale @ ..]), Some([new, new_scale @ ..])) => {
            new >= old && old_scale == new_scale
        }
        _ => false,
    };
    old_text == new_text
        || old_name == new_name && ["text", "numeric"].contains(&&*old_name) && grows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_longer_limit_needs_no_copy() {
        for (old, new, expected) in [
            ("character varying(10)", "character varying(20)", true),
            ("character varying(10)", "\"text\"", true),
            ("text", "text COLLATE \"C\"", true),
            ("numeric(8,2)", "numeric(12,2)", true),
            ("character varying(20)", "character varying(10)", false),
            ("text", "character varying(10)", false),
            ("numeric(8,2)", "numeric(12,4)", false),
            ("character varying(10)[]", "text", false),
            ("integer", "bigint", false),
        ] {
            assert_eq!(only_widens(old, new), expected, "{old} to {new}");
        }
    }
}
