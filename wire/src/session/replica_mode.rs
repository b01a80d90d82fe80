//! The statements that change `session_replication_role`.
//!
//! Managed servers may refuse the parameter at startup and in `set_config`, and allow it only in a
//! SET statement, or only as a role's default. So these statements use SET, and only if the value
//! differs.

pub(crate) const REPLICATION_ROLE: &str = "session_replication_role";

/// Enters replica mode until the transaction ends.
pub const ENTER_REPLICA_MODE: &str = "DO $$ BEGIN
    IF pg_catalog.textne(pg_catalog.current_setting('session_replication_role'), 'replica') THEN
        SET LOCAL session_replication_role = replica;
    END IF;
END $$";

/// Returns to the session's default until the transaction ends.
pub const LEAVE_REPLICA_MODE: &str = "DO $$ BEGIN
    IF (SELECT pg_catalog.textne(setting, reset_val) FROM pg_catalog.pg_settings
        WHERE pg_catalog.texteq(name, 'session_replication_role'))
    THEN
        SET LOCAL session_replication_role = DEFAULT;
    END IF;
END $$";

/// Sets the parameter for the session. `literal` is quoted. Operators are avoided, because the
/// search path is not pinned yet.
pub(crate) fn set_replication_role(literal: &str) -> String {
    let body = format!(
        "BEGIN IF pg_catalog.textne(pg_catalog.current_setting('{REPLICATION_ROLE}'), {literal}) \
         THEN SET {REPLICATION_ROLE} = {literal}; END IF; END"
    );
    format!("DO {}; ", postgres_protocol::escape::escape_literal(&body))
}
