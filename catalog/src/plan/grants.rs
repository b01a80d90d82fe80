//! The GRANT and REVOKE statements of one object.

use std::collections::{BTreeMap, BTreeSet};

use super::StepAction;
use crate::object::{CatalogObject, ObjectKind, PrivilegeGrant};

/// The fact that lists, separated by commas, the privileges that an object's owner has given up.
pub(crate) const REVOKED_FROM_OWNER: &str = "revoked from the owner";

/// The object as GRANT names it.
fn name_object(object: &CatalogObject) -> String {
    match (object.kind(), object.notes.get("granted as")) {
        (_, Some(name)) => name.clone(),
        (ObjectKind::View | ObjectKind::MaterializedView, _) => format!("TABLE {}", object.id.name),
        _ => super::statements::reference(object),
    }
}

/// The statements that leave the owner with the privileges that it has on `new`.
pub(super) fn change_owners_own(new: &CatalogObject, old: &CatalogObject) -> Vec<String> {
    let (on, owner) = (name_object(new), new.owner());
    let restore = old.fact(REVOKED_FROM_OWNER);
    let restore = restore.map(|list| format!("GRANT {list} ON {on} TO {owner}"));
    let revoke = new.fact(REVOKED_FROM_OWNER);
    let revoke = revoke.map(|list| format!("REVOKE {list} ON {on} FROM {owner}"));
    restore.into_iter().chain(revoke).collect()
}

/// The statements that change the object's privileges from `present` to `wanted`.
pub(crate) fn change(
    object: &CatalogObject,
    present: &BTreeSet<PrivilegeGrant>,
    wanted: &BTreeSet<PrivilegeGrant>,
) -> Vec<(StepAction, String)> {
    let (prefix, columns, on) = match object.kind() {
        ObjectKind::DefaultPrivileges => (
            format!("ALTER DEFAULT PRIVILEGES {} ", object.note("clause")),
            String::new(),
            object.note("objects").to_owned(),
        ),
        ObjectKind::Column => (
            String::new(),
            format!(" ({})", object.note("local")),
            object.note("table").to_owned(),
        ),
        _ => (String::new(), String::new(), name_object(object)),
    };
    let grouped = |grants: &mut dyn Iterator<Item = &PrivilegeGrant>| {
        let mut groups: BTreeMap<(String, bool), Vec<String>> = BTreeMap::new();
        for grant in grants {
            let group = groups.entry((grant.grantee.clone(), grant.is_grantable));
            group
                .or_default()
                .push(format!("{}{columns}", grant.privilege));
        }
        groups
    };
    // A role that becomes the owner keeps its privileges as the owner's.
    let mut revoked = present
        .difference(wanted)
        .filter(|one| one.grantee != object.owner());
    let mut statements = Vec::new();
    for ((grantee, _), privileges) in grouped(&mut revoked) {
        let privileges = privileges.join(", ");
        let sql = format!("{prefix}REVOKE {privileges} ON {on} FROM {grantee}");
        statements.push((StepAction::Revoke, sql));
    }
    for ((grantee, is_grantable), privileges) in grouped(&mut wanted.difference(present)) {
        let option = if is_grantable {
            " WITH GRANT OPTION"
        } else {
            ""
        };
        let privileges = privileges.join(", ");
        let sql = format!("{prefix}GRANT {privileges} ON {on} TO {grantee}{option}");
        statements.push((StepAction::Grant, sql));
    }
    statements
}
