//! The SQL that creates, drops or alters one object.

use walbraid_schemas::sql::quote::literal;

use super::grants::{self, REVOKED_FROM_OWNER};
use super::{StepAction, properties};
use crate::object::{CatalogObject, CatalogSchema, OPERATORS, ObjectKind};
use crate::translation::KEEPS_SCHEMA;

/// How a fact is changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FactRemedy {
    /// By these statements, which are none if another step does it.
    Alter(Vec<String>),
    /// By dropping the object and creating it again.
    Rebuild,
}

/// Whether [`create`] leaves the fact to [`remedy`].
pub(super) fn is_set_afterwards(fact: &str) -> bool {
    SET_AFTERWARDS.contains(&fact) || fact != "access method" && properties::FACTS.contains(&fact)
}

const SET_AFTERWARDS: [&str; 17] = [
    REVOKED_FROM_OWNER,
    "owner",
    "comment",
    "enabled",
    "replica identity",
    "row security",
    "forced row security",
    "storage",
    "compression",
    "statistics target",
    "not null",
    "not null name",
    "not null no inherit",
    "owned by",
    "partition of",
    "inherits",
    "options",
];

/// The keyword and name by which ALTER, COMMENT and GRANT refer to the object.
pub(crate) fn reference(object: &CatalogObject) -> String {
    match object.kind() {
        ObjectKind::Other => object.id.name.clone(),
        ObjectKind::Identity => format!("SEQUENCE {}", value(object, "sequence")),
        kind => format!("{} {}", kind.keyword(), object.id.name),
    }
}

fn value<'a>(object: &'a CatalogObject, fact: &str) -> &'a str {
    object.fact(fact).unwrap_or_default()
}

/// `text` if the object has the fact, with the fact's value in place of `{}`.
fn clause(object: &CatalogObject, fact: &str, text: &str) -> String {
    let value = object.fact(fact);
    value.map_or_else(String::new, |value| text.replace("{}", value))
}

/// The elements of a fact that is a JSON array.
pub(crate) fn list(object: &CatalogObject, fact: &str) -> Vec<String> {
    serde_json::from_str(value(object, fact)).unwrap_or_default()
}

/// The same for a note. An array that has a null counts as empty.
pub(crate) fn list_note(object: &CatalogObject, note: &str) -> Vec<String> {
    serde_json::from_str(object.note(note)).unwrap_or_default()
}

/// A column as CREATE TABLE and ADD COLUMN write it, without its default and NOT NULL.
pub(crate) fn define_column(column: &CatalogObject) -> String {
    let generated = clause(column, "generated", " GENERATED ALWAYS AS {}");
    format!(
        "{} {}{generated}",
        column.note("local"),
        value(column, "type")
    )
}

/// The clause that makes a column an identity column.
pub(super) fn define_identity(identity: &CatalogObject) -> String {
    let [mode, sequence, definition] =
        ["mode", "sequence", "definition"].map(|fact| value(identity, fact));
    format!("GENERATED {mode} AS IDENTITY (SEQUENCE NAME {sequence} {definition})")
}

/// Creates a table with its `columns`, which are in order. With `parents`, it is an inheritance
/// child from the start, so that its inherited columns go when a parent drops them.
pub(crate) fn create_table(
    table: &CatalogObject,
    columns: &[&CatalogObject],
    parents: &[String],
    source: &CatalogSchema,
) -> String {
    let define = |column: &&CatalogObject| {
        let mut sql = format!("\n    {}", define_column(column));
        // Parents with different defaults need one here. The right one follows.
        if parents.len() > 1 && source.get_part(&column.id, ObjectKind::Default).is_some() {
            sql += " DEFAULT NULL";
        }
        if column.fact("not null") == Some("true") {
            if let Some(name) = column.notes.get("not null name") {
                sql += &format!(" CONSTRAINT {name}");
            }
            sql += " NOT NULL";
            sql += &clause(column, "not null no inherit", " NO INHERIT");
        }
        sql
    };
    let own = columns
        .iter()
        .filter(|one| parents.is_empty() || !one.is_inherited());
    let columns = Vec::from_iter(own.map(define)).join(",");
    let last = match parents {
        [] => clause(table, "partition key", " PARTITION BY {}"),
        _ => format!(" INHERITS ({})", parents.join(", ")),
    };
    let (unlogged, name) = (clause(table, "unlogged", "UNLOGGED "), &table.id.name);
    let method = clause(table, "access method", " USING {}");
    format!("CREATE {unlogged}TABLE {name} ({columns}\n){last}{method}")
}

/// Creates an object that is neither a table nor a column.
pub(crate) fn create(object: &CatalogObject) -> Option<String> {
    let (name, table, local) = (&object.id.name, object.note("table"), object.note("local"));
    let (definition, query) = (value(object, "definition"), value(object, "query"));
    let with = |fact: &str, text: &str| clause(object, fact, text);
    let unlogged = with("unlogged", "UNLOGGED ");
    let (not_valid, only) = (with("not valid", " NOT VALID"), with("invalid", "ONLY "));
    Some(match object.kind() {
        ObjectKind::Schema => format!("CREATE SCHEMA {name}"),
        ObjectKind::Extension => {
            let schema = value(object, "schema");
            let create = format!("CREATE EXTENSION {name} SCHEMA {schema}");
            match object.notes.contains_key(KEEPS_SCHEMA) {
                true => format!("CREATE SCHEMA IF NOT EXISTS {schema}; {create}"),
                false => create,
            }
        }
        ObjectKind::Other => format!("CREATE {name} {definition}"),
        ObjectKind::Enum => {
            let labels = Vec::from_iter(list(object, "labels").iter().map(|one| literal(one)));
            format!("CREATE TYPE {name} AS ENUM ({})", labels.join(", "))
        }
        ObjectKind::Domain => format!(
            "CREATE DOMAIN {name} AS {}{}",
            value(object, "base type"),
            with("default", " DEFAULT {}")
        ),
        ObjectKind::DomainConstraint => {
            format!("ALTER DOMAIN {table} ADD CONSTRAINT {local} {definition}{not_valid}")
        }
        ObjectKind::Composite => {
            format!(
                "CREATE TYPE {name} AS ({})",
                list(object, "attributes").join(", ")
            )
        }
        ObjectKind::Routine | ObjectKind::Trigger | ObjectKind::Rule | ObjectKind::Statistics => {
            definition.to_owned()
        }
        ObjectKind::Sequence => format!("CREATE {unlogged}SEQUENCE {name} {definition}"),
        ObjectKind::Default => {
            format!("ALTER TABLE ONLY {table} ALTER {local} SET DEFAULT {definition}")
        }
        ObjectKind::Identity => {
            format!(
                "ALTER TABLE {table} ALTER {local} ADD {}",
                define_identity(object)
            )
        }
        ObjectKind::Constraint | ObjectKind::ForeignKey => {
            format!("ALTER TABLE {only}{table} ADD CONSTRAINT {local} {definition}{not_valid}")
        }
        ObjectKind::View => format!("CREATE VIEW {name} AS\n{query}"),
        ObjectKind::MaterializedView => {
            let method = with("access method", " USING {}");
            format!("CREATE MATERIALIZED VIEW {name}{method} AS\n{query}\nWITH NO DATA")
        }
        ObjectKind::Index => {
            let unique = with("unique", "UNIQUE ");
            format!("CREATE {unique}INDEX {local} ON {only}{table} {definition}")
        }
        ObjectKind::Policy => format!("CREATE POLICY {name} {definition}"),
        ObjectKind::Table | ObjectKind::Column | ObjectKind::DefaultPrivileges => return None,
    })
}

/// Drops an object. It may have gone with another one already.
pub(super) fn drop(object: &CatalogObject) -> Option<String> {
    let (name, table, local) = (&object.id.name, object.note("table"), object.note("local"));
    Some(match object.kind() {
        ObjectKind::DefaultPrivileges => return None,
        ObjectKind::Other => format!("DROP {name}"),
        ObjectKind::Column => format!("ALTER TABLE {table} DROP COLUMN {local}"),
        ObjectKind::Default => format!("ALTER TABLE ONLY {table} ALTER {local} DROP DEFAULT"),
        ObjectKind::Identity => format!("ALTER TABLE {table} ALTER {local} DROP IDENTITY"),
        ObjectKind::Constraint | ObjectKind::ForeignKey => {
            format!("ALTER TABLE {table} DROP CONSTRAINT IF EXISTS {local}")
        }
        ObjectKind::DomainConstraint => format!("ALTER DOMAIN {table} DROP CONSTRAINT {local}"),
        kind => format!("DROP {} IF EXISTS {name}", kind.keyword()),
    })
}

/// Gives a table, column, index or constraint the name of `new`.
pub(super) fn rename(old: &CatalogObject, new: &CatalogObject) -> String {
    let (from, to) = (old.note("local"), new.note("local"));
    match old.kind() {
        ObjectKind::Column | ObjectKind::Constraint | ObjectKind::ForeignKey => {
            let (table, keyword) = (old.note("table"), old.kind().keyword());
            format!("ALTER TABLE {table} RENAME {keyword} {from} TO {to}")
        }
        ObjectKind::Table if old.schema != new.schema => {
            let schema = new.note("qualifier");
            let moved = format!("ALTER {} SET SCHEMA {schema}", reference(old));
            match from == to {
                true => moved,
                false => format!("{moved}; ALTER TABLE {schema}.{from} RENAME TO {to}"),
            }
        }
        _ => format!("ALTER {} RENAME TO {to}", reference(old)),
    }
}

/// How `fact` of `old` gets the value that it has in `new`.
pub(super) fn remedy(new: &CatalogObject, old: &CatalogObject, fact: &str) -> FactRemedy {
    let (object, wanted) = (reference(new), new.fact(fact));
    let alter = |action: &str| vec![format!("ALTER {object} {action}")];
    let choose =
        |set: &str, unset: &str| wanted.map_or(unset.to_owned(), |one| set.replace("{}", one));
    FactRemedy::Alter(match (new.kind(), fact) {
        (_, fact) if fact.starts_with("the grant to ") => Vec::new(),
        (_, fact) if properties::FACTS.contains(&fact) => properties::change(new, old, fact),
        (_, REVOKED_FROM_OWNER) => grants::change_owners_own(new, old),
        (_, "comment") => {
            let comment = wanted.map_or("NULL".to_owned(), literal);
            vec![format!("COMMENT ON {object} IS {comment}")]
        }
        // An owned sequence changes its owner with its table.
        (ObjectKind::Sequence, "owner") if old.fact("owned by").is_some() => Vec::new(),
        (_, "owner") => alter(&choose("OWNER TO {}", "OWNER TO CURRENT_USER")),
        (_, "unlogged") => alter(&choose("SET UNLOGGED", "SET LOGGED")),
        (_, "options") => {
            let actions = properties::change_options(new, old, fact).join(", ");
            if new.kind() == ObjectKind::Constraint {
                let (schema, index) = (new.note("qualifier"), new.note("local"));
                vec![format!("ALTER INDEX {schema}.{index} {actions}")]
            } else {
                alter(&actions)
            }
        }
        (ObjectKind::Extension, "schema") => alter(&choose("SET SCHEMA {}", "")),
        (ObjectKind::Other, "definition" | "range")
            if new.notes.contains_key("range") && new.note("range") == old.note("range") =>
        {
            rename_multirange(new, old)
        }
        (ObjectKind::Statistics, "statistics target") => {
            alter(&choose("SET STATISTICS {}", "SET STATISTICS -1"))
        }
        (ObjectKind::Enum, "labels") => return add_labels(new, old),
        (ObjectKind::Composite, "attributes") => {
            let (wanted, present) = (list(new, fact), list(old, fact));
            let Some(added) = wanted.strip_prefix(present.as_slice()) else {
                return FactRemedy::Rebuild;
            };
            let actions = added.iter().map(|one| format!("ADD ATTRIBUTE {one}"));
            alter(&Vec::from_iter(actions).join(", "))
        }
        (ObjectKind::Domain, "default") => alter(&choose("SET DEFAULT {}", "DROP DEFAULT")),
        (ObjectKind::Domain, "not null") => alter(&choose("SET NOT NULL", "DROP NOT NULL")),
        (ObjectKind::Routine | ObjectKind::Default, "definition") => Vec::from_iter(create(new)),
        (ObjectKind::Routine | ObjectKind::Default, OPERATORS) => {
            let is_replaced = new.fact("definition") != old.fact("definition");
            Vec::from_iter(create(new).filter(|_| !is_replaced))
        }
        (ObjectKind::Sequence | ObjectKind::Identity, "definition") => alter(value(new, fact)),
        (ObjectKind::Sequence, "owned by") => alter(&choose("OWNED BY {}", "OWNED BY NONE")),
        (ObjectKind::Table, _) => return alter_table(new, old, fact),
        (ObjectKind::Column, _) => return alter_column(new, old, fact),
        _ => return alter_part(new, old, fact),
    })
}

fn rename_multirange(new: &CatalogObject, old: &CatalogObject) -> Vec<String> {
    let [(schema, name), (old_schema, old_name)] =
        [new, old].map(|range| (range.note("multirange schema"), range.note("multirange")));
    let rename = format!("ALTER TYPE {old_schema}.{old_name} RENAME TO {name}");
    let relocate = format!("ALTER TYPE {old_schema}.{name} SET SCHEMA {schema}");
    let rename = (name != old_name).then_some(rename);
    let relocate = (schema != old_schema).then_some(relocate);
    rename.into_iter().chain(relocate).collect()
}

/// The action of the statements that [`remedy`] returns.
pub(super) fn name_action(new: &CatalogObject, old: &CatalogObject, fact: &str) -> StepAction {
    if (new.kind(), fact) == (ObjectKind::Column, "not null") && added_not_null(new, old).is_none()
    {
        return StepAction::Require(new.fact(fact).is_some());
    }
    StepAction::alter(fact)
}

/// The name of the NOT NULL constraint that a column gains, from PostgreSQL 18.
fn added_not_null<'a>(new: &'a CatalogObject, old: &CatalogObject) -> Option<&'a str> {
    new.fact("not null name")
        .filter(|_| old.fact("not null").is_none())
}

/// Sets or drops a column's NOT NULL. `only` is empty or `"ONLY "`.
pub(crate) fn require(column: &CatalogObject, is_required: bool, only: &str) -> String {
    let (table, local) = (column.note("table"), column.note("local"));
    let verb = if is_required { "SET" } else { "DROP" };
    format!("ALTER TABLE {only}{table} ALTER {local} {verb} NOT NULL")
}

fn add_labels(new: &CatalogObject, old: &CatalogObject) -> FactRemedy {
    let (wanted, present) = (list(new, "labels"), list(old, "labels"));
    if !wanted
        .iter()
        .filter(|label| present.contains(label))
        .eq(&present)
    {
        return FactRemedy::Rebuild;
    }
    let added = wanted
        .iter()
        .enumerate()
        .filter(|(_, label)| !present.contains(label));
    let add = |(place, label): (usize, &String)| {
        let next = wanted[place..].iter().find(|label| present.contains(label));
        let before = next.map(|next| format!(" BEFORE {}", literal(next)));
        let (name, label) = (&new.id.name, literal(label));
        format!(
            "ALTER TYPE {name} ADD VALUE {label}{}",
            before.unwrap_or_default()
        )
    };
    FactRemedy::Alter(added.map(add).collect())
}

/// The statements that take a table out of its parents, if those or its bound change.
pub(crate) fn detach(new: &CatalogObject, old: &CatalogObject) -> Vec<(StepAction, String)> {
    let detached = detach_partition(new, old).map(|sql| (StepAction::alter("partition of"), sql));
    let freed = end_inheritance(new, old).into_iter();
    let freed = freed.map(|sql| (StepAction::alter("inherits"), sql));
    detached.into_iter().chain(freed).collect()
}

/// The statement that detaches a partition whose parent or bound changes.
pub(crate) fn detach_partition(new: &CatalogObject, old: &CatalogObject) -> Option<String> {
    let name = &old.id.name;
    let moves = ["partition of", "partition bound"].map(|fact| new.fact(fact) != old.fact(fact));
    let parent = old.fact("partition of").filter(|_| moves.contains(&true))?;
    Some(format!("ALTER TABLE {parent} DETACH PARTITION {name}"))
}

/// A statement for each parent that the table no longer inherits from.
pub(crate) fn end_inheritance(new: &CatalogObject, old: &CatalogObject) -> Vec<String> {
    let (name, wanted) = (&old.id.name, list(new, "inherits"));
    let former = list(old, "inherits")
        .into_iter()
        .filter(|one| !wanted.contains(one));
    Vec::from_iter(former.map(|parent| format!("ALTER TABLE {name} NO INHERIT {parent}")))
}

fn alter_table(new: &CatalogObject, old: &CatalogObject, fact: &str) -> FactRemedy {
    let (name, wanted) = (&new.id.name, new.fact(fact));
    let action = match (fact, wanted) {
        ("partition bound", _) if new.fact("partition of") != old.fact("partition of") => None,
        ("partition of" | "partition bound", Some(_)) => {
            let (parent, bound) = (value(new, "partition of"), value(new, "partition bound"));
            let attach = format!("ALTER TABLE {parent} ATTACH PARTITION {name} {bound}");
            return FactRemedy::Alter(vec![attach]);
        }
        ("inherits", _) => {
            let present = list(old, fact);
            let added = list(new, fact)
                .into_iter()
                .filter(|one| !present.contains(one));
            let inherit = |parent: String| format!("ALTER TABLE {name} INHERIT {parent}");
            return FactRemedy::Alter(added.map(inherit).collect());
        }
        // The index sets this itself.
        ("partition of", None) | ("replica identity", Some("USING INDEX")) => None,
        ("replica identity", _) => {
            Some(format!("REPLICA IDENTITY {}", wanted.unwrap_or("DEFAULT")))
        }
        ("row security", Some(_)) => Some("ENABLE ROW LEVEL SECURITY".to_owned()),
        ("row security", None) => Some("DISABLE ROW LEVEL SECURITY".to_owned()),
        ("forced row security", Some(_)) => Some("FORCE ROW LEVEL SECURITY".to_owned()),
        ("forced row security", None) => Some("NO FORCE ROW LEVEL SECURITY".to_owned()),
        _ => return FactRemedy::Rebuild,
    };
    FactRemedy::Alter(Vec::from_iter(
        action.map(|action| format!("ALTER TABLE ONLY {name} {action}")),
    ))
}

/// Changes the type of a column. `using` is the expression that is cast to it.
pub(crate) fn retype(column: &CatalogObject, using: Option<&str>) -> String {
    let (table, local, sql) = (
        column.note("table"),
        column.note("local"),
        value(column, "type"),
    );
    let uncollated = sql.split(" COLLATE ").next().unwrap_or(sql);
    let using = using.map(|using| format!(" USING {using}::{uncollated}"));
    format!(
        "ALTER TABLE {table} ALTER {local} TYPE {sql}{}",
        using.unwrap_or_default()
    )
}

/// Makes a generated column an ordinary one.
pub(crate) fn drop_expression(column: &CatalogObject) -> String {
    let (table, local) = (column.note("table"), column.note("local"));
    format!("ALTER TABLE {table} ALTER {local} DROP EXPRESSION")
}

fn alter_column(new: &CatalogObject, old: &CatalogObject, fact: &str) -> FactRemedy {
    let (table, local, wanted) = (new.note("table"), new.note("local"), new.fact(fact));
    let action = match (fact, wanted) {
        ("type" | "generated", _) if old.is_inherited() => return FactRemedy::Alter(Vec::new()),
        ("type", _) => return FactRemedy::Alter(vec![retype(new, None)]),
        ("generated", None) if value(old, fact).ends_with("STORED") => {
            return FactRemedy::Alter(vec![drop_expression(new)]);
        }
        ("not null", Some("NOT VALID")) if old.fact(fact).is_some() => {
            return FactRemedy::Alter(Vec::new());
        }
        ("not null", state) => {
            let not_valid = if state == Some("NOT VALID") {
                " NOT VALID"
            } else {
                ""
            };
            return FactRemedy::Alter(vec![match added_not_null(new, old) {
                Some(name) => {
                    let options = clause(new, "not null no inherit", " NO INHERIT") + not_valid;
                    format!("ALTER TABLE {table} ADD CONSTRAINT {name} NOT NULL {local}{options}")
                }
                None => require(new, state.is_some(), ""),
            }]);
        }
        ("not null name", _) => {
            let rename = old
                .fact(fact)
                .zip(wanted)
                .map(|(from, to)| format!("ALTER TABLE {table} RENAME CONSTRAINT {from} TO {to}"));
            return FactRemedy::Alter(Vec::from_iter(rename));
        }
        ("not null no inherit", _) => {
            let (name, no) = (new.note("not null name"), clause(new, fact, "NO "));
            let sql = format!("ALTER TABLE {table} ALTER CONSTRAINT {name} {no}INHERIT");
            let stays = new.fact("not null").and(old.fact("not null"));
            return FactRemedy::Alter(Vec::from_iter(stays.map(|_| sql)));
        }
        ("storage", _) => {
            let storage = wanted.unwrap_or_else(|| old.note("storage"));
            format!("SET STORAGE {storage}")
        }
        ("compression", _) => format!("SET COMPRESSION {}", wanted.unwrap_or("DEFAULT")),
        ("statistics target", _) => format!("SET STATISTICS {}", wanted.unwrap_or("-1")),
        ("generated", _) => return FactRemedy::Rebuild,
        // A fact of a later release is no reason to drop a column's values.
        _ => return FactRemedy::Alter(Vec::new()),
    };
    FactRemedy::Alter(vec![format!(
        "ALTER TABLE ONLY {table} ALTER {local} {action}"
    )])
}

/// Validates a constraint of a table.
pub(crate) fn validate(constraint: &CatalogObject) -> String {
    let (table, local) = (constraint.note("table"), constraint.note("local"));
    format!("ALTER TABLE {table} VALIDATE CONSTRAINT {local}")
}

/// Alters an identity, constraint, index, trigger or rule.
fn alter_part(new: &CatalogObject, old: &CatalogObject, fact: &str) -> FactRemedy {
    let (table, local, wanted) = (new.note("table"), new.note("local"), new.fact(fact));
    let statement = match (new.kind(), fact, wanted) {
        (ObjectKind::Identity, "mode", Some(mode)) => {
            format!("ALTER TABLE {table} ALTER {local} SET GENERATED {mode}")
        }
        (ObjectKind::Identity, "sequence", _) => {
            format!(
                "ALTER {} RENAME TO {}",
                reference(old),
                new.note("sequence")
            )
        }
        (ObjectKind::DomainConstraint, "not valid", None) => {
            format!("ALTER DOMAIN {table} VALIDATE CONSTRAINT {local}")
        }
        (_, "not valid", None) => validate(new),
        (_, "replica identity", Some(_)) => {
            format!("ALTER TABLE ONLY {table} REPLICA IDENTITY USING INDEX {local}")
        }
        // The table, or the index that takes its place, sets this.
        (_, "replica identity", None) => return FactRemedy::Alter(Vec::new()),
        // It becomes valid when the indexes of its partitions are attached.
        (_, "invalid", None) if new.notes.contains_key("partitioned") => {
            return FactRemedy::Alter(Vec::new());
        }
        (kind, "enabled", _) => {
            let (only, state) = (new.note("only"), wanted.unwrap_or("ENABLE"));
            format!(
                "ALTER TABLE {only}{table} {state} {} {local}",
                kind.keyword()
            )
        }
        _ => return FactRemedy::Rebuild,
    };
    FactRemedy::Alter(vec![statement])
}
