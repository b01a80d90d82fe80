//! The GRANT and REVOKE statements of one object.

use std::collections::{BTreeMap, BTreeSet};

use super::StepAction;
use crate::object::{CatalogObject, ObjectKind, PrivilegeGrant};

/// The statements that change the object's privileges from `present` to `wanted`.
pub(crate) fn change(
    object: &CatalogObject,
    present: &BTreeSet<PrivilegeGrant>,
    wanted: &BTreeSet<PrivilegeGrant>,
) -> Vec<(StepAction, String)> {
    let (name, table) = (&object.id.name, object.note("table"));
    let (prefix, columns, on) = match object.kind() {
        ObjectKind::DefaultPrivileges => (
            format!("ALTER DEFAULT PRIVILEGES {} ", object.note("clause")),
            String::new(),
            object.note("objects").to_owned(),
        ),
        ObjectKind::Column => (
            String::new(),
            format!(" ({})", object.note("local")),
            table.to_owned(),
        ),
        kind => {
            let on = match kind {
                ObjectKind::View | ObjectKind::MaterializedView => format!("TABLE {name}"),
                _ => super::statements::reference(object),
            };
            (String::new(), String::new(), on)
        }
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
