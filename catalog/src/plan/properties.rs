//! The SQL for the properties of an object that do not decide which rows it accepts.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_schemas::sql::quote::literal;

use super::statements::{list, reference};
use crate::object::CatalogObject;

/// The facts that [`change`] sets. None is part of a CREATE statement, except the access method.
pub(super) const FACTS: [&str; 11] = [
    "access method",
    "attached to",
    "attribute comments",
    "clustered",
    "column options",
    "index comment",
    "internal triggers",
    "not null comment",
    "of type",
    "persistence",
    "statistics targets",
];

/// The statements that give `fact` of `old` the value that it has in `new`.
pub(super) fn change(new: &CatalogObject, old: &CatalogObject, fact: &str) -> Vec<String> {
    let (table, local, wanted) = (new.note("table"), new.note("local"), new.fact(fact));
    let (object, index) = (reference(new), new.note("index name"));
    let comment = |text: Option<&str>| text.map_or("NULL".to_owned(), literal);
    vec![match fact {
        "access method" => {
            let is_partitioned = new.fact("partition key").is_some();
            let method = wanted.unwrap_or(if is_partitioned { "DEFAULT" } else { "heap" });
            format!("ALTER {object} SET ACCESS METHOD {method}")
        }
        "attribute comments" => {
            let attributes = list(new, "attributes");
            let exists = |name: &str| {
                let mut rests = attributes.iter().filter_map(|one| one.strip_prefix(name));
                rests.any(|rest| rest.starts_with(' '))
            };
            let set = |(name, text): (String, Option<String>)| {
                let text = comment(text.as_deref());
                format!("COMMENT ON COLUMN {}.{name} IS {text}", new.id.name)
            };
            let changed = changed_entries(new, old, fact).into_iter();
            return changed.filter(|(name, _)| exists(name)).map(set).collect();
        }
        "clustered" if wanted.is_some() => format!("ALTER TABLE {table} CLUSTER ON {local}"),
        "clustered" => format!("ALTER TABLE {table} SET WITHOUT CLUSTER"),
        "column options" => {
            let actions = change_options(new, old, fact).into_iter();
            let actions = Vec::from_iter(actions.map(|one| format!("ALTER {local} {one}")));
            format!("ALTER TABLE ONLY {table} {}", actions.join(", "))
        }
        "index comment" => format!("COMMENT ON INDEX {index} IS {}", comment(wanted)),
        "internal triggers" => return set_internal_triggers(new, old),
        "not null comment" if new.fact("not null").is_some() => {
            let (name, text) = (new.note("not null name"), comment(wanted));
            format!("COMMENT ON CONSTRAINT {name} ON {table} IS {text}")
        }
        "persistence" => format!("ALTER {object} SET {}", new.note("persistence")),
        "statistics targets" => {
            let set = |(column, target): (String, Option<String>)| {
                let target = target.as_deref().unwrap_or("-1");
                format!("ALTER INDEX {index} ALTER {column} SET STATISTICS {target}")
            };
            return Vec::from_iter(changed_entries(new, old, fact).into_iter().map(set));
        }
        // These go with their constraint, or are planned together with another object.
        _ => return Vec::new(),
    }]
}

/// The RESET and SET clauses for a fact that is a list of options.
pub(super) fn change_options(new: &CatalogObject, old: &CatalogObject, fact: &str) -> Vec<String> {
    let names = list(old, fact);
    let names = Vec::from_iter(names.iter().filter_map(|one| one.split('=').next()));
    let reset = format!("RESET ({})", names.join(", "));
    let set = format!("SET ({})", list(new, fact).join(", "));
    let actions = [old.fact(fact).map(|_| reset), new.fact(fact).map(|_| set)];
    actions.into_iter().flatten().collect()
}

/// For a fact that is a JSON object: the keys that change, each with its new value.
fn changed_entries(
    new: &CatalogObject,
    old: &CatalogObject,
    fact: &str,
) -> Vec<(String, Option<String>)> {
    let [wanted, present] = [new, old].map(|one| -> BTreeMap<String, String> {
        serde_json::from_str(one.fact(fact).unwrap_or_default()).unwrap_or_default()
    });
    let keys = BTreeSet::from_iter(wanted.keys().chain(present.keys())).into_iter();
    keys.filter(|key| wanted.get(*key) != present.get(*key))
        .map(|key| (key.clone(), wanted.get(key).cloned()))
        .collect()
}

/// Whether one of the table's internal triggers fires on replicated rows.
pub(super) fn has_replica_triggers(table: &CatalogObject) -> bool {
    let entries = list(table, "internal triggers");
    entries.iter().any(|entry| entry.starts_with(['A', 'R']))
}

/// An entry is a trigger's `tgenabled`, function and constraint. Its name differs on each server,
/// so the statement looks it up.
fn set_internal_triggers(new: &CatalogObject, old: &CatalogObject) -> Vec<String> {
    let [wanted, present] = [new, old].map(|one| list(one, "internal triggers"));
    let mut states: BTreeMap<&str, &str> = BTreeMap::new();
    for (entries, is_wanted) in [(&present, false), (&wanted, true)] {
        for (state, trigger) in entries.iter().filter_map(|entry| entry.split_once(' ')) {
            let action = match state {
                _ if !is_wanted => "ENABLE",
                "A" => "ENABLE ALWAYS",
                "R" => "ENABLE REPLICA",
                _ => "DISABLE",
            };
            states.insert(trigger, action);
        }
    }
    let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (trigger, action) in states {
        groups.entry(action).or_default().push(literal(trigger));
    }
    let set = |(action, triggers): (&str, Vec<String>)| {
        let body = format!(
            "DECLARE command text; BEGIN FOR command IN \
             SELECT format('ALTER TABLE %s {action} TRIGGER %I', tgrelid::regclass, tgname) \
             FROM pg_trigger JOIN pg_constraint k ON k.oid = tgconstraint \
             JOIN pg_proc f ON f.oid = tgfoid WHERE tgrelid = {}::regclass AND tgisinternal \
             AND concat(proname, ' ', CASE conparentid WHEN 0 THEN conname END) IN ({}) \
             LOOP EXECUTE command; END LOOP; END",
            literal(&new.id.name),
            triggers.join(", ")
        );
        format!("DO {}", literal(&body))
    };
    groups.into_iter().map(set).collect()
}
