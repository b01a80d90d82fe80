//! The subscriber's objects and parts that have privileges or a comment.

use std::collections::BTreeMap;

use walbraid_schemas::ddl::{ChangeSubject, ObjectPart, RoleGrant};
use walbraid_schemas::sql::quote::{identifier, qualified};

use crate::builder::CatalogAddress;
use crate::object::{CatalogObject, ObjectId, ObjectKind};

pub(crate) const DEFAULT_PRIVILEGES: &str = "DEFAULT PRIVILEGES";

/// The holders that the subscriber has, of those that were looked for.
pub type AccessHolders = BTreeMap<HolderName, AccessHolder>;

/// The unquoted name of an object or part. Members that do not apply are empty.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct HolderName {
    /// The object's keyword in SQL.
    pub kind: String,
    /// The object's schema.
    pub schema: String,
    /// The object's name.
    pub name: String,
    /// The argument types of a routine, or the role of default privileges.
    pub variant: String,
    /// The part.
    pub part: ObjectPart,
}

impl HolderName {
    pub(super) fn new(subject: &ChangeSubject, part: Option<&ObjectPart>) -> Self {
        let role = (subject.kind == DEFAULT_PRIVILEGES).then_some(&subject.owner);
        Self {
            kind: subject.kind.clone(),
            schema: subject.schema.clone(),
            name: subject.name.clone(),
            variant: (role.or(subject.arguments.as_ref()).cloned()).unwrap_or_default(),
            part: part.cloned().unwrap_or_default(),
        }
    }
}

/// The state of an object or part on the subscriber.
#[derive(Clone, Debug, Default)]
pub struct AccessHolder {
    /// Its address.
    pub address: CatalogAddress,
    /// Its keyword in COMMENT.
    pub keyword: String,
    /// Its name as SQL writes it after the keyword.
    pub identity: String,
    /// Its unquoted owner.
    pub owner: String,
    /// Whether the apply role has the owner's privileges.
    pub is_managed: bool,
    /// It is a view or routine that reads with its owner's privileges.
    pub runs_as_owner: bool,
    /// Row-level security is enabled.
    pub has_row_security: bool,
    /// Row-level security also applies to the owner.
    pub forces_row_security: bool,
    /// Row-level security applies to the apply role.
    pub filters_apply_role: bool,
    /// Its comment.
    pub comment: Option<String>,
    /// The privileges of other roles than the owner, each with its unquoted grantor.
    pub grants: Vec<(RoleGrant, String)>,
    /// The privileges that others would get by default if its owner or the apply role created it.
    pub default_grants: Vec<RoleGrant>,
}

impl AccessHolder {
    /// The object as the planner's GRANT and REVOKE statements need it.
    pub(super) fn to_object(&self, name: &HolderName) -> CatalogObject {
        let (kind, notes) = if name.kind == DEFAULT_PRIVILEGES {
            let mut clause = format!("FOR ROLE {}", identifier(&name.variant));
            if !name.schema.is_empty() {
                clause += &format!(" IN SCHEMA {}", identifier(&name.schema));
            }
            let notes = vec![("clause", clause), ("objects", name.name.clone())];
            (ObjectKind::DefaultPrivileges, notes)
        } else if name.part.kind == "COLUMN" {
            let table = qualified(&name.schema, &name.name);
            let notes = vec![("table", table), ("local", identifier(&name.part.name))];
            (ObjectKind::Column, notes)
        } else {
            (ObjectKind::Other, Vec::new())
        };
        let keyword = match self.keyword.as_str() {
            "VIEW" | "MATERIALIZED VIEW" => "TABLE",
            keyword => keyword,
        };
        let id = ObjectId::new(kind, format!("{keyword} {}", self.identity));
        let mut object = CatalogObject::new(id, name.schema.as_str());
        let notes = notes.into_iter();
        object.notes = notes.map(|(note, text)| (note.to_owned(), text)).collect();
        object
    }
}
