//! Tables of the crate's main decisions: what is compared, what differs, and what a command runs.

use serde_json::{Value, from_value, json};
use walbraid_schemas::ddl::SchemaChange;
use walbraid_schemas::inventory::TableName;

use crate::{
    CatalogObject, CatalogSchema, CommandPlanner, ObjectId, ObjectKind, ReplicatedTable,
    SchemaScope, StepFailure, SubscriberRules, compare, omit_tables,
};

/// Describes tables of schema `a` that are written as `t(x:integer,y:text) u()`.
fn describe_tables(text: &str) -> CatalogSchema {
    let mut schema = CatalogSchema::default();
    let create = |kind, name: String, unquoted: &str| {
        let mut object = CatalogObject::new(ObjectId::new(kind, name), "a");
        (object.notes).insert("unquoted".to_owned(), unquoted.to_owned());
        object
    };
    for table in text.split_whitespace() {
        let (name, columns) = table.split_once('(').expect("it has a column list");
        let table = create(ObjectKind::Table, format!("a.{name}"), name);
        for column in columns.trim_end_matches(')').split_terminator(',') {
            let (local, of) = column.split_once(':').unwrap_or((column, "integer"));
            let mut column = create(ObjectKind::Column, format!("a.{name}.{local}"), local);
            column.facts.insert("type".to_owned(), of.to_owned());
            column.parent = Some(table.id.clone());
            column.needs.insert(table.id.clone());
            schema.objects.insert(column.id.clone(), column);
        }
        schema.objects.insert(table.id.clone(), table);
    }
    schema
}

fn list_differences(source: &CatalogSchema, target: &CatalogSchema) -> String {
    let mut lines = Vec::new();
    for one in compare(source, target) {
        let mut line = format!("{} {}", one.kind.name(), one.object.name);
        line.extend(
            one.possible_renames
                .iter()
                .map(|old| format!(" was {}", old.name)),
        );
        lines.push(line);
    }
    lines.join(", ")
}

fn read_change(mut subject: Value) -> SchemaChange {
    for (field, default) in [
        ("kind", "TABLE"),
        ("schema", "a"),
        ("name", "t"),
        ("owner", "app"),
    ] {
        subject[field] = subject.get(field).cloned().unwrap_or(json!(default));
    }
    from_value(json!({ "subjects": [subject] })).expect("every other field is optional")
}

#[test]
fn a_difference_names_the_whole_object_and_its_possible_renames() {
    for (source, target, expected) in [
        ("t(x)", "t(x)", ""),
        ("t(x:text)", "t(x)", "changed a.t.x"),
        ("t(x,y)", "", "missing a.t"),
        ("", "t(x,y)", "extra a.t"),
        ("t(x)", "t(y)", "missing a.t.x was a.t.y, extra a.t.y"),
        ("t(x) u()", "t() u(x)", "missing a.t.x, extra a.u.x"),
        ("t(x,y)", "u(x,z)", "missing a.t was a.u, extra a.u"),
        ("t(x,y,z)", "u(x)", "missing a.t, extra a.u"),
    ] {
        let found = list_differences(&describe_tables(source), &describe_tables(target));
        assert_eq!(found, expected, "{source} against {target}");
    }
}

#[test]
fn a_table_that_is_not_replicated_counts_only_in_a_whole_schema() {
    let table = |name: &str| TableName::new("a", name);
    for (is_whole, excluded, expected) in [
        (false, "none", "extra a.t.own"),
        (true, "none", "missing a.p, extra a.s, extra a.t.own"),
        (true, "p", "extra a.s, extra a.t.own"),
        (true, "s", "missing a.p, extra a.t.own"),
    ] {
        let mut scope = SchemaScope::default();
        let mut replicated = ReplicatedTable::default();
        replicated.unpublished_columns.push("secret".to_owned());
        scope.tables.insert(table("t"), replicated);
        scope.whole_schemas.extend(is_whole.then(|| "a".to_owned()));
        scope.excluded.insert(table(excluded));
        let mut source = describe_tables("t(x,secret) p(y)");
        let mut target = describe_tables("t(x,own) s(z)");
        scope.restrict(&mut source, &mut target);
        assert_eq!(list_differences(&source, &target), expected);
    }
}

#[test]
fn a_failed_drop_stops_the_stream_only_if_rows_or_access_depend_on_it() {
    use StepFailure::{Ignore, ReportIfPresent, StopIfPresent};
    let (rules, owner) = (SubscriberRules::default(), Some("\"app\""));
    for (dropped, failure, role) in [
        (json!({ "kind": "TABLE" }), StopIfPresent, None),
        (
            json!({ "kind": "COLUMN", "part": "x" }),
            StopIfPresent,
            None,
        ),
        (
            json!({ "kind": "POLICY", "part": "x" }),
            StopIfPresent,
            None,
        ),
        (
            json!({ "kind": "INDEX", "part": "x" }),
            ReportIfPresent,
            None,
        ),
        (
            json!({ "kind": "TRIGGER", "part": "x" }),
            ReportIfPresent,
            None,
        ),
        (json!({ "kind": "VIEW" }), ReportIfPresent, owner),
        (json!({ "kind": "TABLE", "is_implied": true }), Ignore, None),
    ] {
        let change = read_change(json!({ "drops": [&dropped] }));
        let plan = CommandPlanner::new(&change, &rules).plan_names();
        let found = Vec::from_iter(
            plan.steps
                .iter()
                .map(|one| (one.failure, one.role.as_deref())),
        );
        assert_eq!(found, [(failure, role)], "{dropped}");
    }
}

#[test]
fn nothing_is_dropped_in_a_schema_of_postgresql_or_walbraid() {
    let rules = SubscriberRules::default();
    for (schema, steps) in [
        ("a", 1),
        ("walbraid", 0),
        ("walbraid_ddl", 0),
        ("pg_catalog", 0),
    ] {
        let change = read_change(json!({ "schema": schema, "drops": [{ "kind": "TABLE" }] }));
        let plan = CommandPlanner::new(&change, &rules).plan_names();
        assert_eq!(plan.steps.len(), steps, "{schema}");
    }
}

#[test]
fn a_skipped_table_is_omitted_unless_it_was_renamed_from_a_replicated_name() {
    let renamed = |from: &str| json!([{ "kind": "TABLE", "schema": "a", "from": from }]);
    for (subject, stays) in [
        (json!({ "name": "t" }), true),
        (json!({ "name": "skip" }), false),
        (json!({ "name": "skip", "kind": "VIEW" }), true),
        (json!({ "name": "skip", "renames": renamed("t") }), true),
        (json!({ "name": "t", "renames": renamed("skip") }), true),
        (
            json!({ "name": "skip", "renames": renamed("skip_2") }),
            false,
        ),
    ] {
        let mut change = read_change(subject.clone());
        omit_tables(&mut change, |table| table.name.starts_with("skip"));
        assert_eq!(!change.subjects.is_empty(), stays, "{subject}");
    }
}
