//! The role that owns schema `walbraid` in a database whose streams have different roles.
//!
//! It cannot log in, and the streams' roles are its members. Each of them can therefore set up its
//! stream, upgrade the schema and drop it, and each can be dropped while the others remain.

use tokio_postgres::{Client, Error};

/// The start of the role's name. The subscriber's script of `init` creates the role.
pub const STATE_ROLE_PREFIX: &str = "walbraid_state_";

/// Selects the name of this database's state role. Any role with CREATEROLE could create one of
/// that name, so it counts only if the database's owner has granted it CREATE.
pub fn select_state_roles() -> String {
    format!(
        "SELECT rolname FROM pg_catalog.pg_database, pg_catalog.aclexplode(datacl)
    JOIN pg_catalog.pg_roles r ON r.oid = grantee
    WHERE datname = pg_catalog.current_database() AND privilege_type = 'CREATE'
        AND pg_catalog.starts_with(rolname, '{STATE_ROLE_PREFIX}') AND NOT rolcanlogin"
    )
}

/// Switches to the state role until the transaction ends, if the session's role is its member.
pub(crate) async fn assume_state_role(client: &Client) -> Result<(), Error> {
    let switch = format!(
        "SELECT pg_catalog.set_config('role', rolname::text, true)
         FROM ({} AND pg_catalog.pg_has_role(r.oid, 'USAGE') ORDER BY r.oid DESC LIMIT 1) found",
        select_state_roles()
    );
    client.batch_execute(&switch).await
}
