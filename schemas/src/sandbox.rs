//! Runs a statement as an object's owner, in the server's security-restricted mode.
//!
//! Reading an expression can run code, such as the CHECK of a domain. SET ROLE does not contain
//! that code, which can reset the role, and a SECURITY DEFINER function lets it change the session.
//! REFRESH MATERIALIZED VIEW does contain it. So the statement runs in the refresh of a view that
//! belongs to the owner and is dropped at once. Invariants:
//!
//! - The code cannot change its role, and its settings are undone.
//! - A statement fails if its code has left a cursor or a temporary object in the session.
//! - Nothing that the owner can change is read or executed afterwards.
//! - A privilege that is lent to the owner is taken back, and creates at most one object.
//!
//! The session's role needs CREATE on the database, and must be able to act as the owner.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use crate::inventory::TableName;
use crate::sql::quote::{identifier, literal};

/// The start of the name of the schema that exists while a statement runs.
pub const SANDBOX_SCHEMA_PREFIX: &str = "walbraid_sandbox_";

/// A PL/pgSQL block that reads the variables which [`StatementSandbox::wrap`] declares.
pub static RUN_IN_SANDBOX: LazyLock<String> = LazyLock::new(|| {
    expand_traces(include_str!("sandbox/run.sql")).replace("{refuse overloads}", REFUSE_OVERLOADS)
});

const REFUSE_OVERLOADS: &str = include_str!("sandbox/refuse_overloads.sql");

const REFUSE_TRACES: &str = "RAISE object_not_in_prerequisite_state USING SCHEMA = 'walbraid',
    MESSAGE = 'its functions have changed a table, other code or the session';";

/// The `search_path` of every session that changes a schema.
pub const PINNED_SEARCH_PATH: &str = "pg_catalog, pg_temp";

/// The role that runs a statement. Names are quoted.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum SandboxRole {
    /// The session's role, which needs no sandbox.
    #[default]
    Current,
    /// The role of this name.
    Named(String),
    /// The owner of this table or view, when the statement runs.
    OwnerOf(String),
}

/// The circumstances in which a statement runs. Schemas are unquoted.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct StatementSandbox {
    /// The role that runs it.
    pub role: SandboxRole,
    /// The schema in which it creates an object, or an empty string.
    pub home: String,
    /// The schema-qualified names in it.
    pub names: BTreeSet<TableName>,
    /// The schemas of the operators that PostgreSQL prints without one.
    pub operator_schemas: BTreeSet<String>,
    /// Whether it creates an extension, which needs CREATE on the database.
    pub creates_extension: bool,
    /// Whether it runs functions on rows, and must then change no table and no code.
    pub is_query: bool,
    /// The expressions that PostgreSQL reads again because of it.
    pub reread: String,
    /// The search path that follows the operators' schemas, if not the pinned one.
    pub later_path: Option<String>,
    /// The unquoted roles whose functions may take the place of built-in ones.
    pub trusted_roles: Vec<String>,
}

/// Fills in the checks that a role's code has done nothing but compute. `{session traces}` and
/// `{write traces}` are texts that differ after it has done more, and `{refuse traces}` raises the
/// error.
pub fn expand_traces(template: &str) -> String {
    template
        .replace(
            "{session traces}",
            include_str!("sandbox/session_traces.sql"),
        )
        .replace("{write traces}", include_str!("sandbox/write_traces.sql"))
        .replace("{refuse traces}", REFUSE_TRACES)
}

/// Runs `sql` under another `search_path`, inside a transaction.
pub fn with_search_path(path: &str, sql: &str) -> String {
    if path == PINNED_SEARCH_PATH {
        return sql.to_owned();
    }
    format!("SET LOCAL search_path = {path}; {sql}\n; SET LOCAL search_path = {PINNED_SEARCH_PATH}")
}

impl StatementSandbox {
    /// The SQL that runs `sql`, which can be several statements, inside the sandbox.
    pub fn wrap(&self, sql: &str) -> String {
        let owner = match &self.role {
            SandboxRole::Current => return self.bypass(sql),
            SandboxRole::Named(role) => format!("{}::regrole", literal(role)),
            SandboxRole::OwnerOf(table) => format!(
                "(SELECT relowner FROM pg_class WHERE oid = {}::regclass)",
                literal(table)
            ),
        };
        let block = format!(
            "{} search_path text := {}; home text := {}; schemas text[] := {}; names text[] := {};
             creates_extension boolean := {}; is_query boolean := {};
             BEGIN {} END",
            self.declare_variables(&owner, sql),
            literal(&self.write_search_path()),
            literal(&self.home),
            write_array(self.names.iter().map(|one| &one.schema)),
            write_array(self.names.iter().map(|one| &one.name)),
            self.creates_extension,
            self.is_query,
            *RUN_IN_SANDBOX
        );
        format!("DO {}", literal(&block))
    }

    /// The SQL that gives `sql` the same meaning as the session's role. Only for a trusted owner.
    pub fn bypass(&self, sql: &str) -> String {
        let with_path = with_search_path(&self.write_search_path(), sql);
        if self.operator_schemas.is_empty() {
            return with_path;
        }
        let variables = self.declare_variables("quote_ident(current_user)", sql);
        let check = format!("{variables} BEGIN {REFUSE_OVERLOADS} END");
        format!("DO {}; {with_path}", literal(&check))
    }

    /// The value of `search_path` that gives the statement its meaning.
    pub fn write_search_path(&self) -> String {
        let later = self.later_path.as_deref().unwrap_or(PINNED_SEARCH_PATH);
        if self.operator_schemas.is_empty() {
            return later.to_owned();
        }
        let listed = (self.operator_schemas.iter()).map(|one| identifier(one) + ", ");
        format!("pg_catalog, {}{later}", String::from_iter(listed))
    }

    /// The variables that [`REFUSE_OVERLOADS`] reads. `owner` is an SQL expression.
    fn declare_variables(&self, owner: &str, sql: &str) -> String {
        format!(
            "DECLARE owner_id regrole := {owner}; statement text := {}; reread text := {};
             operator_schemas text[] := {}; trusted text[] := {};",
            literal(sql),
            literal(&self.reread),
            write_array(self.operator_schemas.iter()),
            write_array(self.trusted_roles.iter())
        )
    }
}

/// Whether this SQLSTATE can mean that the owner, or the session's role, cannot use the sandbox.
pub fn may_lack_privilege(code: &str) -> bool {
    // The second is that of a role that does not exist.
    matches!(code, "42501" | "42704")
}

fn write_array<'a>(texts: impl Iterator<Item = &'a String>) -> String {
    let elements = Vec::from_iter(texts.map(|one| literal(one)));
    format!("ARRAY[{}]::text[]", elements.join(", "))
}
