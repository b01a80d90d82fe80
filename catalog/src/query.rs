//! The catalog query that describes objects, and the conversion of its rows.

use std::collections::BTreeMap;

use crate::object::{CatalogObject, EXPRESSION_FACTS, OPERATORS, ObjectId, ObjectKind};

/// The query that consists of these branches.
macro_rules! join_branches {
    ($first:literal $(, $next:literal)*) => {
        concat!(
            include_str!("query/common.sql"),
            include_str!(concat!("query/", $first, ".sql")),
            $("UNION ALL\n", include_str!(concat!("query/", $next, ".sql")),)*
            include_str!("query/operators.sql"),
        )
    };
}

/// Describes every object. `$1` is the lower major version of the two servers.
pub(crate) const ALL_OBJECTS: &str = join_branches!(
    "wholes",
    "columns",
    "constraints",
    "indexes",
    "other_parts",
    "uncarried"
);

/// The facts that the capture of 0.2.0 did not describe.
const LATER_FACTS: [&str; 13] = [
    "access method",
    "attached to",
    "attribute comments",
    "clustered",
    "column options",
    "detach pending",
    "index comment",
    "internal triggers",
    "not null comment",
    "not null no inherit",
    "of type",
    "persistence",
    "statistics targets",
];

/// The facts that it described only for the columns of tables.
const TABLE_COLUMN_FACTS: [&str; 3] = ["compression", "statistics target", "storage"];

/// Like [`ALL_OBJECTS`], without the fact `query` of views. Printing that locks the view's tables
/// until the end of the transaction. An extension also gets the note `creator`, which the capture
/// reports with its subject instead.
pub fn objects_without_queries() -> String {
    let notes = "'version', e.extversion, 'creator', (
        SELECT quote_ident(rolname) FROM pg_roles WHERE oid = e.extowner AND NOT rolsuper)";
    let query = ALL_OBJECTS.replace("pg_get_viewdef(r.oid)", "NULL::text");
    query.replace("'version', e.extversion", notes)
}

/// Like [`ALL_OBJECTS`], for the objects whose OIDs are in `$2` and for their parts. It leaves out
/// the kinds that replicated DDL does not carry.
pub fn listed_objects() -> String {
    restrict_to_list(join_branches!(
        "wholes",
        "columns",
        "constraints",
        "indexes",
        "other_parts"
    ))
}

/// Like [`listed_objects`], for one class of parts each. The server starts them much faster.
pub fn listed_parts() -> [(&'static str, String); 3] {
    [
        ("columns", restrict_to_list(join_branches!("columns"))),
        (
            "constraints",
            restrict_to_list(join_branches!("constraints")),
        ),
        ("indexes", restrict_to_list(join_branches!("indexes"))),
    ]
}

pub(crate) fn restrict_to_list(query: &str) -> String {
    query.replace("/*+", "").replace("+*/", "")
}

/// The map of an array in which names and values alternate. A NULL value is left out.
pub fn pair_values(values: &[Option<&str>]) -> BTreeMap<String, String> {
    let pair = |&[name, value]: &[Option<&str>; 2]| Some((name?.to_owned(), value?.to_owned()));
    values.as_chunks().0.iter().filter_map(pair).collect()
}

impl CatalogObject {
    /// The object of a row of the query, unless this build does not know its kind.
    pub fn from_row(
        (kind, schema, name): (&str, &str, &str),
        facts: BTreeMap<String, String>,
        notes: BTreeMap<String, String>,
    ) -> Option<Self> {
        let mut object = Self::new(ObjectId::new(ObjectKind::named(kind)?, name), schema);
        (object.facts, object.notes) = (facts, notes);
        // The captures of 0.3.0 to 0.7.0 have stored some facts as notes with a plus sign.
        let stored = object.notes.extract_if(.., |name, _| name.starts_with('+'));
        (object.facts).extend(stored.map(|(name, value)| (name[1..].to_owned(), value)));
        // The query has this fact only below an invalid index, which needs an ATTACH.
        if let Some(parent) = object.notes.get("parent index") {
            (object.facts).insert("attached to".to_owned(), parent.clone());
        }
        unquote_json(&mut object);
        Some(object)
    }

    /// Fits a captured description to a subscriber of version `major`, whose own object is `old`.
    /// The capture of 0.2.0 says nothing about the later facts, so those keep their values.
    pub(crate) fn adapt_facts(&mut self, old: Option<&Self>, major: u32) {
        if !self.notes.contains_key("revision") {
            let is_table_column = self.kind() == ObjectKind::Column && self.fact("type").is_some();
            let others = TABLE_COLUMN_FACTS.into_iter().filter(|_| !is_table_column);
            for name in LATER_FACTS.into_iter().chain(others) {
                if let Some(value) = old.and_then(|old| old.fact(name)) {
                    self.facts.insert(name.to_owned(), value.to_owned());
                }
            }
        }
        // Captures before 0.8.0 do not describe the operators.
        if let Some(old) = old
            && let Some(operators) = old.fact(OPERATORS)
            && (EXPRESSION_FACTS.iter()).all(|fact| old.fact(fact) == self.fact(fact))
        {
            let fact = self.facts.entry(OPERATORS.to_owned());
            fact.or_insert_with(|| operators.to_owned());
        }
        let is_partitioned = self.facts.contains_key("partition key");
        self.facts.retain(|fact, _| match fact.as_str() {
            "not null no inherit" | "not null comment" => major >= 18,
            "access method" => major >= 17 || !is_partitioned,
            "persistence" => major >= 15,
            _ => true,
        });
    }
}

/// With `quote_all_identifiers`, older versions quote the type `json` and newer ones do not.
fn unquote_json(object: &mut CatalogObject) {
    let unquote = |text: &str, quoted: &str| {
        let mut pieces = text.split(quoted);
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for rest in pieces {
            // A key in a JSON literal, and a part of a qualified name, keep their quotes.
            let is_type = !result.ends_with(['.', '{']) && !rest.starts_with(['.', ':']);
            result.extend([if is_type { "json" } else { quoted }, rest]);
        }
        result
    };
    let is_routine = object.id.kind == ObjectKind::Routine;
    let is_other = object.id.kind == ObjectKind::Other;
    if is_routine || is_other {
        object.id.name = unquote(&object.id.name, "\"json\"");
    }
    for (fact, value) in &mut object.facts {
        match fact.as_str() {
            "type" | "base type" | "signature" => *value = unquote(value, "\"json\""),
            "attributes" => *value = unquote(value, "\\\"json\\\""),
            "definition" if is_routine => {
                let (head, body) = value.split_at(value.find("\n LANGUAGE ").unwrap_or(0));
                *value = unquote(head, "\"json\"") + body;
            }
            _ if is_other => *value = unquote(value, "\"json\""),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn describe_column(notes: &[Option<&str>]) -> CatalogObject {
        let names = ("column", "public", "public.t.a");
        CatalogObject::from_row(names, BTreeMap::new(), pair_values(notes)).expect("a known kind")
    }

    #[test]
    fn the_comparison_reads_the_creator_of_an_extension() {
        assert_eq!(objects_without_queries().matches("'creator'").count(), 1);
    }

    #[test]
    fn only_a_capture_that_knows_a_fact_can_reset_it() {
        let old = describe_column(&[Some("+column options"), Some("[]")]);
        assert_eq!(old.fact("column options"), Some("[]"));
        let mut earlier = describe_column(&[]);
        earlier.adapt_facts(Some(&old), 18);
        assert_eq!(earlier.facts, old.facts);
        let notes = ["revision", "2", "+not null no inherit", "true"];
        let mut current = describe_column(&notes.map(Some));
        current.adapt_facts(Some(&old), 17);
        assert_eq!(current.facts, BTreeMap::new());

        // The column of a materialized view has no type, and had no storage.
        let old = describe_column(&["+storage", "MAIN"].map(Some));
        for (facts, storage) in [(&[][..], Some("MAIN")), (&["type", "text"].map(Some), None)] {
            let mut earlier = describe_column(&[]);
            earlier.facts = pair_values(facts);
            earlier.adapt_facts(Some(&old), 18);
            assert_eq!(earlier.fact("storage"), storage);
        }
    }
}
