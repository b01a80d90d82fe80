//! The privileges, row-level security and comments in a schema change.

use serde::{Deserialize, Serialize};

use super::{ChangeSubject, is_default};

/// The access rules and comments of one object and its parts.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct AccessChange {
    /// The object's kind, name and owner. For the kind `DEFAULT PRIVILEGES`, the name is a keyword
    /// such as `TABLES`, and the owner is the role whose future objects get them.
    pub subject: ChangeSubject,
    /// The rules that changed, and all of them if the object is described whole.
    #[serde(skip_serializing_if = "is_default")]
    pub rules: Vec<RuleChange>,
    /// The comments that changed, and those of described objects.
    #[serde(skip_serializing_if = "is_default")]
    pub comments: Vec<ObjectComment>,
}

/// A column, constraint, index or other part of an object.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct ObjectPart {
    /// Its keyword in SQL, or `IDENTITY` for the sequence of the named column.
    pub kind: String,
    /// Its unquoted name.
    pub name: String,
}

/// The access rules of an object or part, before and after the command.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct RuleChange {
    /// `None` for the object itself.
    #[serde(skip_serializing_if = "is_default")]
    pub part: Option<ObjectPart>,
    /// The rules after the command.
    pub now: AccessRules,
    /// `None` if the command created the object.
    #[serde(skip_serializing_if = "is_default")]
    pub former: Option<AccessRules>,
}

impl RuleChange {
    /// Whether the command created or changed the rules.
    pub fn is_changed(&self) -> bool {
        self.former.as_ref() != Some(&self.now)
    }
}

/// The owner, privileges and row-level security of an object or part.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct AccessRules {
    /// The unquoted owner; empty for a column and for default privileges.
    #[serde(skip_serializing_if = "is_default")]
    pub owner: String,
    /// The privileges of other roles.
    #[serde(skip_serializing_if = "is_default")]
    pub grants: Vec<RoleGrant>,
    /// The privileges that the owner has revoked from itself.
    #[serde(skip_serializing_if = "is_default")]
    pub withheld: Vec<String>,
    /// Row-level security is enabled.
    #[serde(skip_serializing_if = "is_default")]
    pub has_row_security: bool,
    /// Row-level security also applies to the owner.
    #[serde(skip_serializing_if = "is_default")]
    pub forces_row_security: bool,
}

/// One privilege of one role.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct RoleGrant {
    /// The unquoted role; `None` for PUBLIC.
    #[serde(skip_serializing_if = "is_default")]
    pub role: Option<String>,
    /// Such as `SELECT`.
    pub privilege: String,
    /// The role may pass it on.
    #[serde(skip_serializing_if = "is_default")]
    pub is_grantable: bool,
    /// It lets a producer's role read. A subscriber does not need it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_for_producer: bool,
}

/// The comment on an object or part.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct ObjectComment {
    /// `None` for the object itself.
    #[serde(skip_serializing_if = "is_default")]
    pub part: Option<ObjectPart>,
    /// `None` if the comment was removed.
    #[serde(skip_serializing_if = "is_default")]
    pub text: Option<String>,
    /// The command set or removed it.
    #[serde(skip_serializing_if = "is_default")]
    pub is_changed: bool,
}
