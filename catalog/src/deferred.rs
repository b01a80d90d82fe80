//! A statement that waits for a copy, and the form in which the subscriber stores it.
//!
//! The stored text is a comment line with the statement's data as JSON, followed by the SQL. It is
//! therefore valid SQL as a whole. Releases up to 0.2.0 stored only the SQL, and only such text is
//! parsed.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use walbraid_schemas::ddl::ChangeSubject;
use walbraid_schemas::inventory::TableName;

use crate::command::former_name;
use crate::name::{find_qualified, unquote_table};
use crate::object::{CatalogSchema, ObjectKind};
use crate::plan::{MigrationStep, StepAction};

const HEADER: &str = "-- walbraid ";

/// A statement, with the data that its readers decide on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeferredStatement {
    /// The SQL.
    pub sql: String,
    /// The tables, types and functions that it names, and the parents of those tables.
    pub uses: BTreeSet<TableName>,
    /// If it adds a foreign key and checks the rows: the quoted table and constraint.
    pub checked_key: Option<(String, String)>,
    /// Whether it attaches an index to its parent, as only statements of earlier releases do.
    pub attaches_index: bool,
}

impl DeferredStatement {
    /// The statement of a step that was planned from `source`.
    pub fn new(step: &MigrationStep, source: &CatalogSchema) -> Self {
        let mut statement = Self::unrelated(step.sql.clone());
        let Some(object) = source.get(&step.object) else {
            return statement;
        };
        let tables = ["table", "references"].map(|note| unquote_table(object.note(note)));
        statement.uses.extend(tables.into_iter().flatten());
        let mut queue = Vec::from_iter(object.needs.iter().chain([&object.id]));
        while let Some(id) = queue.pop() {
            statement.uses.extend(unquote_table(&id.name));
            let needs = source.get(id).into_iter().flat_map(|one| &one.needs);
            queue.extend(needs.filter(|need| need.kind == ObjectKind::Table));
        }
        let adds_key = object.kind() == ObjectKind::ForeignKey && step.action == StepAction::Create;
        statement.checked_key = (adds_key && object.fact("not valid").is_none())
            .then(|| (object.note("table").into(), object.note("local").into()));
        statement
    }

    /// A statement that no schema change can outdate.
    pub fn unrelated(sql: String) -> Self {
        Self {
            sql,
            ..Self::default()
        }
    }

    /// Whether the statement may no longer work after the change of `subject`.
    pub fn is_affected_by(&self, subject: &ChangeSubject) -> bool {
        let name = former_name(subject).unwrap_or_else(|| subject.table_name());
        self.uses.contains(&name)
            || subject.kind == "SCHEMA" && self.uses.iter().any(|one| one.schema == name.name)
    }

    /// The text to store.
    pub fn encode(&self) -> String {
        let data = json!({ "uses": self.uses, "checked_key": self.checked_key });
        format!("{HEADER}{data}\n{}", self.sql)
    }

    /// Reads stored text.
    pub fn decode(text: &str) -> Self {
        let read = || {
            let (data, sql) = text.strip_prefix(HEADER)?.split_once('\n')?;
            let data: Value = serde_json::from_str(data).ok()?;
            Some(Self {
                uses: serde_json::from_value(data["uses"].clone()).ok()?,
                checked_key: serde_json::from_value(data["checked_key"].clone()).ok()?,
                ..Self::unrelated(sql.to_owned())
            })
        };
        read().unwrap_or_else(|| Self::parse_released(text))
    }

    /// Reads SQL of pg_dump or of an earlier release. Both qualify every name.
    fn parse_released(text: &str) -> Self {
        let sql = text.trim_end().trim_end_matches(';');
        let names = std::iter::successors(find_qualified(sql), |(_, rest)| find_qualified(rest));
        let added_key = || {
            let rest = sql
                .strip_prefix("ALTER TABLE ")?
                .trim_start_matches("ONLY ");
            let (table, rest) = rest.split_once(" ADD CONSTRAINT ")?;
            let (key, _) = rest.split_once(" FOREIGN KEY ")?;
            Some((table.trim().to_owned(), key.to_owned()))
        };
        Self {
            sql: text.to_owned(),
            uses: names.map(|(name, _)| name).collect(),
            checked_key: added_key().filter(|_| !sql.ends_with(" NOT VALID")),
            attaches_index: sql.starts_with("ALTER INDEX "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "ALTER TABLE ONLY public.orders\n    ADD CONSTRAINT \"By\" FOREIGN KEY (c) \
                       REFERENCES \"Shop\".customers(id);\n";

    #[test]
    fn statements_of_earlier_releases_are_understood() {
        let key = DeferredStatement::decode(KEY);
        let tables = [("public", "orders"), ("Shop", "customers")];
        let tables = tables.map(|(schema, name)| TableName::new(schema, name));
        assert_eq!(key.uses, BTreeSet::from(tables));
        let expected = ("public.orders".to_owned(), "\"By\"".to_owned());
        assert_eq!(key.checked_key, Some(expected));
        let unchecked = DeferredStatement::decode(&KEY.replace(';', " NOT VALID;"));
        assert_eq!(unchecked.checked_key, None);
        assert!(DeferredStatement::decode("ALTER INDEX a.i ATTACH PARTITION a.j").attaches_index);
        let block = DeferredStatement::decode("DO 'BEGIN PERFORM one.conname, ''a.b''; END'");
        assert!(block.uses.is_empty());
    }

    #[test]
    fn only_the_change_of_an_object_that_it_names_affects_a_statement() {
        let key = DeferredStatement::decode(KEY);
        for (kind, schema, name, expected) in [
            ("TABLE", "public", "orders", true),
            ("TABLE", "Shop", "customers", true),
            ("SCHEMA", "Shop", "Shop", true),
            ("TABLE", "public", "order", false),
            ("TABLE", "public", "c", false),
            ("TABLE", "public", "customers", false),
        ] {
            let subject = json!({ "kind": kind, "schema": schema, "name": name, "owner": "app" });
            let subject = serde_json::from_value(subject).expect("every other field is optional");
            assert_eq!(key.is_affected_by(&subject), expected, "{schema}.{name}");
        }
    }

    #[test]
    fn the_stored_form_is_stable() {
        let stored = concat!(
            r#"-- walbraid {"checked_key":["a.t","k"],"uses":[{"name":"x\ny","schema":"a"}]}"#,
            "\nSELECT b.c\n"
        );
        let statement = DeferredStatement {
            uses: BTreeSet::from([TableName::new("a", "x\ny")]),
            checked_key: Some(("a.t".to_owned(), "k".to_owned())),
            ..DeferredStatement::unrelated("SELECT b.c\n".to_owned())
        };
        assert_eq!(DeferredStatement::decode(stored), statement);
        assert_eq!(DeferredStatement::decode(&statement.encode()), statement);
    }
}
