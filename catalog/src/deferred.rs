//! A statement that waits for a copy or runs beside the stream.
//!
//! Its data is stored in columns. Only SQL that has none, such as that of releases up to 0.2.0, is
//! parsed.

use std::collections::BTreeSet;

use walbraid_schemas::Lsn;
use walbraid_schemas::ddl::{ChangeSubject, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::sql::quote::{identifier, qualified};

use crate::name::{former_name, list_names, unquote_table};
use crate::object::{CatalogObject, CatalogSchema, ObjectKind};
use crate::plan::{MigrationStep, StepAction};

/// A statement, with the data that its readers decide on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeferredStatement {
    /// The SQL.
    pub sql: String,
    /// The tables, types and functions that it names, and the parents of those tables.
    pub uses: BTreeSet<TableName>,
    /// If it adds a foreign key and checks the rows: the quoted table and constraint.
    pub checked_key: Option<(String, String)>,
    /// Whether it attaches an index to its parent, as only statements of earlier releases do.
    pub attaches_index: bool,
    /// Whether it adds a table's key, which a change of any other object can need.
    pub is_table_key: bool,
    /// Whether it adds a unique index or constraint, which a foreign key can need.
    pub is_unique: bool,
    /// Set if it only creates this index, which needs no other and takes a SHARE lock.
    pub created_index: Option<TableName>,
    /// Set if it builds an index beside the stream.
    pub build: Option<IndexBuild>,
}

impl DeferredStatement {
    /// The statement of a step that was planned from `source`.
    pub fn new(step: &MigrationStep, source: &CatalogSchema) -> Self {
        let mut statement = Self::unrelated(step.confine());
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
        statement.is_table_key = object.note("index") == "key";
        let definition = object.fact("definition").unwrap_or_default();
        statement.is_unique = step.action == StepAction::Create
            && (object.fact("unique").is_some() || definition.starts_with("UNIQUE"));
        let table = object.parent.as_ref().and_then(|id| source.get(id));
        // A partitioned table's index adopts those of the partitions.
        if object.kind() == ObjectKind::Index
            && step.action == StepAction::Create
            && table.is_some_and(|table| table.fact("partition key").is_none())
        {
            statement.created_index = unquote_table(&object.id.name);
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
        is_among(subject, &self.uses)
    }

    /// The statements that must run before `change`, while their names still hold. Keys and unique
    /// indexes come first, because a foreign key or a view can need one. Index builds have their
    /// own rules.
    pub fn select_due<Id>(mut pending: Vec<(Id, Self)>, change: &SchemaChange) -> Vec<(Id, Self)> {
        let is_affected = |one: &Self| {
            let mut subjects = change.subjects.iter();
            subjects
                .any(|subject| !subject.is_new && !subject.is_needed && one.is_affected_by(subject))
        };
        let may_need_key = |subject: &ChangeSubject| {
            matches!(&*subject.kind, "VIEW" | "MATERIALIZED VIEW")
                || (subject.objects.iter()).any(|one| one.notes.contains_key("references"))
        };
        let needs_keys = change.subjects.iter().any(may_need_key)
            || pending.iter().any(|(_, one)| is_affected(one));
        let objects = change.subjects.iter().flat_map(|subject| &subject.objects);
        let referenced = objects.filter_map(|one| unquote_table(one.notes.get("references")?));
        let mut referenced = BTreeSet::from_iter(referenced);
        for (_, one) in pending.iter().filter(|(_, one)| is_affected(one)) {
            referenced.extend(one.uses.iter().cloned());
        }
        pending.retain(|(_, one)| {
            let is_needed = one.is_table_key && needs_keys
                || one.is_unique && !one.uses.is_disjoint(&referenced);
            one.build.is_none() && (is_needed || is_affected(one))
        });
        pending.sort_by_key(|(_, one)| (!one.is_table_key, !one.is_unique));
        pending
    }

    /// Reads SQL of pg_dump or of an earlier release. Both qualify every name.
    pub fn parse_released(text: &str) -> Self {
        let sql = text.trim_end().trim_end_matches(';');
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
            uses: list_names(sql),
            checked_key: added_key().filter(|_| !sql.ends_with(" NOT VALID")),
            attaches_index: sql.starts_with("ALTER INDEX "),
            ..Self::default()
        }
    }
}

/// A concurrent index of the publisher, which the subscriber builds beside the stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexBuild {
    /// The index's schema and name.
    pub index: TableName,
    /// Its table.
    pub table: TableName,
    /// The table under whose name the rows are published and copied.
    pub target: Option<TableName>,
    /// The publisher's transaction that created it.
    pub commit_lsn: Lsn,
    /// Its table with that table's ancestors, and the types and functions that it names.
    pub uses: BTreeSet<TableName>,
    /// Statements of later commands that need the index, and run once it is built.
    pub follow_ups: Vec<String>,
    /// The quoted index of the table's parent, to which one of those attaches it.
    pub parent: Option<String>,
    /// Whether the index is unique.
    pub is_unique: bool,
    /// The part of CREATE INDEX that follows the table.
    pub definition: String,
}

impl IndexBuild {
    /// The build of `index`, which `change` describes. The caller adds the table's ancestors.
    pub fn new(index: &CatalogObject, change: &SchemaChange, commit_lsn: Lsn) -> Option<Self> {
        let (table, definition) = (
            unquote_table(index.note("table"))?,
            index.fact("definition")?,
        );
        let mut subjects = change.subjects.iter();
        let subject = subjects.find(|one| one.is_concurrent && one.table_name() == table)?;
        let mut uses = list_names(definition);
        uses.extend(subject.target.iter().chain([&table]).cloned());
        Some(Self {
            index: unquote_table(&index.id.name)?,
            table,
            target: subject.target.clone(),
            commit_lsn,
            uses,
            is_unique: index.fact("unique").is_some(),
            definition: definition.to_owned(),
            ..Self::default()
        })
    }

    /// Creates the index. It must run outside a transaction.
    pub fn create_sql(&self) -> String {
        self.format_creation("CONCURRENTLY ")
    }

    /// Drops the index. It must run outside a transaction.
    pub fn drop_sql(&self) -> String {
        self.format_drop("CONCURRENTLY ")
    }

    /// Creates the index in a transaction, in place of what an interrupted build has left.
    pub fn blocking_sql(&self) -> String {
        let own = [self.format_drop(""), self.format_creation("")];
        [&own[..], &self.follow_ups].concat().join("; ")
    }

    fn format_creation(&self, manner: &str) -> String {
        let unique = if self.is_unique { "UNIQUE " } else { "" };
        let table = qualified(&self.table.schema, &self.table.name);
        let (name, definition) = (identifier(&self.index.name), &self.definition);
        format!("CREATE {unique}INDEX {manner}{name} ON {table} {definition}")
    }

    fn format_drop(&self, manner: &str) -> String {
        let index = qualified(&self.index.schema, &self.index.name);
        format!("DROP INDEX {manner}IF EXISTS {index}")
    }

    /// Whether the change may need the index, or outdate its statement.
    pub fn is_affected_by(&self, change: &SchemaChange) -> bool {
        change.subjects.iter().any(|subject| {
            let mut objects = subject.objects.iter();
            if subject.is_concurrent {
                return objects.any(|one| unquote_table(&one.name).as_ref() == Some(&self.index));
            }
            let mut referenced = objects.filter_map(|one| one.notes.get("references"));
            let is_used =
                |name: &String| unquote_table(name).is_some_and(|t| self.uses.contains(&t));
            let is_changed = !subject.is_new && !subject.is_needed;
            is_changed && (subject.kind == "EXTENSION" || is_among(subject, &self.uses))
                || self.is_unique && referenced.any(is_used)
        })
    }

    /// Whether the change drops the index or its table.
    pub fn is_dropped_by(&self, change: &SchemaChange) -> bool {
        let subjects = change.subjects.iter();
        let own = subjects.filter(|one| one.is_table() && one.table_name() == self.table);
        own.flat_map(|subject| &subject.drops).any(|one| {
            (one.part.as_ref()).is_none_or(|part| one.kind == "INDEX" && *part == self.index.name)
        })
    }
}

/// Whether the subject was one of `names`, or the schema of one.
fn is_among(subject: &ChangeSubject, names: &BTreeSet<TableName>) -> bool {
    let name = former_name(subject).unwrap_or_else(|| subject.table_name());
    names.contains(&name)
        || subject.kind == "SCHEMA" && names.iter().any(|one| one.schema == name.name)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const KEY: &str = "ALTER TABLE ONLY public.orders\n    ADD CONSTRAINT \"By\" FOREIGN KEY (c) \
                       REFERENCES \"Shop\".customers(id);\n";

    #[test]
    fn statements_of_earlier_releases_are_understood() {
        let key = DeferredStatement::parse_released(KEY);
        let tables = [("public", "orders"), ("Shop", "customers")];
        let tables = tables.map(|(schema, name)| TableName::new(schema, name));
        assert_eq!(key.uses, BTreeSet::from(tables));
        let expected = ("public.orders".to_owned(), "\"By\"".to_owned());
        assert_eq!(key.checked_key, Some(expected));
        let unchecked = DeferredStatement::parse_released(&KEY.replace(';', " NOT VALID;"));
        assert_eq!(unchecked.checked_key, None);
        assert!(
            DeferredStatement::parse_released("ALTER INDEX a.i ATTACH PARTITION a.j")
                .attaches_index
        );
        let block =
            DeferredStatement::parse_released("DO 'BEGIN PERFORM one.conname, ''a.b''; END'");
        assert!(block.uses.is_empty());
    }

    #[test]
    fn only_the_change_of_an_object_that_it_names_affects_a_statement() {
        let key = DeferredStatement::parse_released(KEY);
        for (kind, schema, name, expected) in [
            ("TABLE", "public", "orders", true),
            ("TABLE", "Shop", "customers", true),
            ("SCHEMA", "Shop", "Shop", true),
            ("TABLE", "public", "order", false),
            ("TABLE", "public", "c", false),
            ("TABLE", "public", "customers", false),
        ] {
            let subject = json!({ "kind": kind, "schema": schema, "name": name, "owner": "app" });
            let subject = from_value(subject).expect("every other field is optional");
            assert_eq!(key.is_affected_by(&subject), expected, "{schema}.{name}");
        }
    }

    fn unique_build() -> IndexBuild {
        let name = |name| TableName::new("a", name);
        IndexBuild {
            index: name("i"),
            table: name("t"),
            uses: BTreeSet::from(["t", "root", "f"].map(name)),
            follow_ups: vec!["SELECT".to_owned()],
            is_unique: true,
            definition: "USING btree (a.f(c))".to_owned(),
            ..IndexBuild::default()
        }
    }

    #[test]
    fn a_change_waits_for_a_build_cancels_it_or_passes_it() {
        let (passes, waits, cancels) = ((false, false), (true, false), (true, true));
        let index = |name: &str| json!([{ "kind": "index", "name": name }]);
        let dropping = |part: Value| json!([{ "kind": "INDEX", "part": part }]);
        let key = json!([{ "notes": { "references": "a.t" } }]);
        for (mut subject, expected) in [
            (json!({ "name": "t" }), waits),
            (json!({ "name": "root" }), waits),
            (json!({ "name": "other" }), passes),
            (json!({ "name": "f", "kind": "ROUTINE" }), waits),
            (
                json!({ "name": "f", "kind": "ROUTINE", "is_needed": true }),
                passes,
            ),
            (
                json!({ "name": "u", "is_new": true, "objects": key }),
                waits,
            ),
            (
                json!({ "name": "t", "is_concurrent": true, "objects": index("a.j") }),
                passes,
            ),
            (
                json!({ "name": "t", "is_concurrent": true, "objects": index("a.i") }),
                waits,
            ),
            (json!({ "name": "t", "drops": dropping(json!("j")) }), waits),
            (
                json!({ "name": "t", "drops": dropping(json!("i")) }),
                cancels,
            ),
            (
                json!({ "name": "t", "drops": dropping(Value::Null) }),
                cancels,
            ),
        ] {
            subject["schema"] = json!("a");
            subject["kind"] = subject.get("kind").cloned().unwrap_or(json!("TABLE"));
            let change = from_value(json!({ "subjects": [&subject] })).expect("it is valid");
            let build = unique_build();
            let found = (build.is_affected_by(&change), build.is_dropped_by(&change));
            assert_eq!(found, expected, "{subject}");
        }
    }

    #[test]
    fn a_change_runs_the_keys_and_then_the_statements_that_it_affects() {
        let using = |name: &str| DeferredStatement {
            uses: BTreeSet::from([TableName::new("a", name)]),
            ..DeferredStatement::default()
        };
        let key = DeferredStatement {
            is_table_key: true,
            ..using("k")
        };
        let build = DeferredStatement {
            uses: unique_build().uses,
            build: Some(unique_build()),
            ..DeferredStatement::default()
        };
        let pending = [
            ("t", using("t")),
            ("u", using("u")),
            ("key", key),
            ("build", build),
        ];
        let references = json!([{ "notes": { "references": "a.k" } }]);
        for (mut subject, expected) in [
            (json!({ "name": "other" }), ""),
            (json!({ "name": "t" }), "key t"),
            (json!({ "name": "k" }), "key"),
            (json!({ "name": "root" }), "key"),
            (json!({ "name": "t", "is_new": true }), ""),
            (json!({ "name": "t", "is_needed": true }), ""),
            (json!({ "name": "a", "kind": "SCHEMA" }), "key t u"),
            (
                json!({ "name": "v", "kind": "VIEW", "is_new": true }),
                "key",
            ),
            (
                json!({ "name": "n", "is_new": true, "objects": references }),
                "key",
            ),
        ] {
            subject["schema"] = json!("a");
            subject["kind"] = subject.get("kind").cloned().unwrap_or(json!("TABLE"));
            let change = from_value(json!({ "subjects": [&subject] })).expect("it is valid");
            let due = DeferredStatement::select_due(pending.to_vec(), &change);
            let names = Vec::from_iter(due.into_iter().map(|(name, _)| name));
            assert_eq!(names.join(" "), expected, "{subject}");
        }
    }
}
