//! Decides which statements run in a [`StatementSandbox`], and as which role.
//!
//! The expressions of tables and domains also run when rows are applied, so they are either
//! harmless or trusted. Their sandbox keeps the session's role, and only sets the search path.

use std::collections::BTreeSet;

use walbraid_schemas::sandbox::{SandboxRole, StatementSandbox};

use super::{StepAction, statements};
use crate::name::{list_names, split_name};
use crate::object::{CatalogObject, CatalogSchema, OPERATORS, ObjectId, ObjectKind};

/// The sandbox of the statement `sql`, which has this effect on an object of `source`.
pub(crate) fn choose_sandbox(
    object: &CatalogObject,
    action: &StepAction,
    sql: &str,
    source: &CatalogSchema,
) -> Option<StatementSandbox> {
    let is_retyped = *action == StepAction::alter("type");
    let defines = match action {
        StepAction::Create => true,
        StepAction::Alter(fact) => ["definition", "generated", OPERATORS].contains(&fact.as_str()),
        _ => false,
    };
    if !defines && !is_retyped {
        return None;
    }
    let table = object.note("table");
    let runs_as_owner = match object.kind() {
        ObjectKind::View | ObjectKind::MaterializedView | ObjectKind::Policy | ObjectKind::Rule => {
            true
        }
        ObjectKind::Routine => !object.note("parsed body").is_empty(),
        ObjectKind::Extension => object.notes.contains_key("creator"),
        ObjectKind::Trigger => !statements::list_note(object, "expressions").is_empty(),
        _ => is_on_view(source, table),
    };
    if runs_as_owner {
        return Some(prepare_sandbox(object, sql));
    }
    let (mut operator_schemas, mut reread) = (list_operator_schemas(object), String::new());
    if is_retyped {
        // PostgreSQL prints and reads the expressions on a column again when its type changes.
        let parts = source
            .objects
            .values()
            .filter(|one| one.note("table") == table);
        for part in parts {
            operator_schemas.extend(list_operator_schemas(part));
            reread.extend(part.fact("definition"));
        }
    } else if object.kind() == ObjectKind::Table {
        // The names of a table's columns begin with its own.
        let prefix = format!("{}.", object.id.name);
        let after = source
            .objects
            .range(ObjectId::new(ObjectKind::Column, &prefix)..);
        let columns = after.take_while(|(id, _)| id.name.starts_with(&prefix));
        operator_schemas.extend(columns.flat_map(|(_, column)| list_operator_schemas(column)));
    }
    (!operator_schemas.is_empty()).then(|| StatementSandbox {
        operator_schemas,
        reread,
        ..StatementSandbox::default()
    })
}

/// The sandbox in which the object's owner runs `sql`.
pub(crate) fn prepare_sandbox(object: &CatalogObject, sql: &str) -> StatementSandbox {
    let kind = object.kind();
    let owner = (object.notes.get("creator").map(String::as_str)).or(object.fact("owner"));
    let role = match object.parent {
        None => owner.map(|role| SandboxRole::Named(role.to_owned())),
        Some(_) => Some(SandboxRole::OwnerOf(object.note("table").to_owned())),
    };
    let is_in_schema = object.parent.is_none() && kind != ObjectKind::Extension
        || object.notes.contains_key("index")
        || kind == ObjectKind::Statistics;
    StatementSandbox {
        role: role.unwrap_or_default(),
        home: if is_in_schema {
            object.schema.clone()
        } else {
            String::new()
        },
        names: list_names(sql),
        operator_schemas: list_operator_schemas(object),
        creates_extension: kind == ObjectKind::Extension,
        is_query: matches!(kind, ObjectKind::Index | ObjectKind::Statistics),
        ..StatementSandbox::default()
    }
}

/// Whether the quoted name is that of a view or a materialized view.
fn is_on_view(source: &CatalogSchema, table: &str) -> bool {
    let kinds = [ObjectKind::View, ObjectKind::MaterializedView];
    (kinds.into_iter()).any(|kind| source.get(&ObjectId::new(kind, table)).is_some())
}

fn list_operator_schemas(object: &CatalogObject) -> BTreeSet<String> {
    let operators = statements::list(object, OPERATORS);
    let qualified = operators.iter().filter_map(|one| split_name(one));
    qualified.map(|(schema, _)| schema).collect()
}
