//! Finds facts that may differ only in how PostgreSQL spells their expressions.
//!
//! PostgreSQL prints some expressions differently after reading its own output, and between
//! versions. The caller has the target's server read and print both spellings, through a temporary
//! object. That runs none of their code, and scans no table.

use crate::object::{CatalogObject, CatalogSchema, EXPRESSION_FACTS, ObjectId, ObjectKind};

/// Two spellings of a fact that agree apart from their expressions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpellingProbe {
    /// The object.
    pub object: ObjectId,
    /// The fact's name.
    pub fact: &'static str,
    /// For the source and the target: SQL that creates a temporary object and selects its text.
    pub statements: [String; 2],
}

/// The facts that are equal if both statements of their probe return the same text.
pub fn find_respellings(source: &CatalogSchema, target: &CatalogSchema) -> Vec<SpellingProbe> {
    let mut probes = Vec::new();
    for object in source.objects.values() {
        let Some(other) = target
            .get(&object.id)
            .filter(|one| one.facts != object.facts)
        else {
            continue;
        };
        for fact in EXPRESSION_FACTS {
            if object.fact(fact) != other.fact(fact)
                && let Some((frame, first)) = split(object, fact)
                && let Some((other_frame, second)) = split(other, fact)
                && frame == other_frame
            {
                probes.push(SpellingProbe {
                    object: object.id.clone(),
                    fact,
                    statements: [first, second],
                });
            }
        }
    }
    probes
}

/// The fact without its expressions, and the SQL that prints those again.
fn split(object: &CatalogObject, fact: &str) -> Option<(String, String)> {
    let value = object.fact(fact)?;
    if object.kind() == ObjectKind::Routine {
        // A body that is a string is never respelled.
        let name = object.notes.get("parsed body")?;
        let schema = object.note("qualifier");
        let create = value.replacen(
            &format!(" {schema}.{name}("),
            &format!(" pg_temp.{name}("),
            1,
        );
        let select = "SELECT pg_get_functiondef(oid) FROM pg_proc \
                      WHERE pronamespace = pg_my_temp_schema()";
        return (create != value).then(|| (String::new(), format!("{create}; {select}")));
    }
    if fact == "query" {
        return Some((String::new(), print_query(value)));
    }
    let expressions: Vec<Option<String>> = serde_json::from_str(object.note("expressions")).ok()?;
    let (mut frame, mut columns) = (value.to_owned(), Vec::new());
    for expression in expressions.iter().flatten() {
        if frame.contains(expression) {
            frame = frame.replacen(expression, "\0", 1);
            columns.push(format!("({expression}) IS NULL AS c{}", columns.len()));
        }
    }
    let from = object.notes.get("from").map(|from| format!(" FROM {from}"));
    let query = format!("SELECT {}{}", columns.join(", "), from.unwrap_or_default());
    (!columns.is_empty()).then(|| (frame, print_query(&query)))
}

fn print_query(query: &str) -> String {
    format!(
        "CREATE TEMP VIEW walbraid_spelling AS {query}; \
         SELECT pg_get_viewdef('pg_temp.walbraid_spelling'::regclass)"
    )
}
