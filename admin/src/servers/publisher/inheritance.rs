//! The function with which `setup --from-clone` removes the publisher's objects from a clone.
//!
//! The capture and the publication belong to an administrator. A script cannot remove them: it
//! cannot tell the clone from the publisher, and setup still reads the publication. The
//! administrator therefore leaves a SECURITY DEFINER function, which removes them and then itself.

use walbraid_producer::REMOVE_CAPTURE;
use walbraid_schemas::sql::quote::{identifier, literal};

use super::capture::INSTALLED_CAPTURE;
use super::script_records::select_scripts;
use crate::servers::script::dollar_quote;

/// Holds the function.
pub(crate) const CLONE_SCHEMA: &str = "walbraid_clone";

/// The qualified name of the function, with its parentheses.
pub(crate) const REMOVAL_FUNCTION: &str = "walbraid_clone.remove_inherited()";

/// Selects a row if the session's role may call the function, and does not lend it its privileges.
pub(crate) const CALLABLE_REMOVAL: &str = "
    SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
    WHERE (nspname, proname, pronargs) = ('walbraid_clone', 'remove_inherited', 0) AND prosecdef
        AND has_schema_privilege(n.oid, 'USAGE') AND has_function_privilege(p.oid, 'EXECUTE')";

/// The statements that drop the function and its schema, if they exist.
pub(crate) fn drop_removal() -> String {
    format!("DROP FUNCTION IF EXISTS {REMOVAL_FUNCTION};\nDROP SCHEMA IF EXISTS {CLONE_SCHEMA};")
}

/// Selects a row if a stream reads the clone itself. Setup refuses the slots that it has inherited.
pub(crate) const OWN_SLOTS: &str =
    "SELECT FROM pg_replication_slots WHERE database = current_database()";

/// A block that drops the publications that the scripts of `init` have created for any stream, as
/// far as the role may. The hashes are those of `command/init/undo/additions.sql`.
pub(crate) fn drop_publications() -> String {
    format!(
        "DECLARE next_drop text;
BEGIN
FOR next_drop IN SELECT removal FROM (
    SELECT format('DROP PUBLICATION %I', pubname),
        concat_ws(' ', current_database(), 'PUBLICATION', pubname)
    FROM pg_publication WHERE pg_has_role(pubowner, 'USAGE') AND NOT EXISTS ({OWN_SLOTS})
    ) p (removal, scope)
    JOIN ({}) listed ON recorded_scopes @> to_jsonb(hashtextextended(scope, 0))
    GROUP BY removal HAVING NOT bool_or(existed @> to_jsonb(hashtextextended(scope || removal, 0)))
LOOP
    EXECUTE next_drop;
END LOOP;
END;\n",
        select_scripts()
    )
}

/// The statements that create the function for an unquoted role. `publication` is the one that
/// `init` has created on the publisher. `undo` is further PL/pgSQL for the function.
pub(crate) fn create_removal(role: &str, publication: Option<&String>, undo: &str) -> String {
    let others = drop_publications();
    let (name, role, removal) = (literal(role), identifier(role), drop_removal());
    let publication = publication.map_or(String::new(), |name| {
        format!("DROP PUBLICATION IF EXISTS {};\n", identifier(name))
    });
    let body = dollar_quote(&format!(
        " BEGIN
-- Default privileges may have granted the function to further roles.
IF NOT pg_has_role(session_user, {name}, 'MEMBER') THEN
    RAISE insufficient_privilege;
END IF;
IF EXISTS ({INSTALLED_CAPTURE}) THEN
{REMOVE_CAPTURE}
END IF;
{publication}{others}{undo}{removal}
END "
    ));
    format!(
        "{removal}
CREATE SCHEMA {CLONE_SCHEMA};
CREATE FUNCTION {REMOVAL_FUNCTION} RETURNS void LANGUAGE plpgsql SET jit = off
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS {body};
REVOKE ALL ON FUNCTION {REMOVAL_FUNCTION} FROM PUBLIC;
GRANT USAGE ON SCHEMA {CLONE_SCHEMA} TO {role};
GRANT EXECUTE ON FUNCTION {REMOVAL_FUNCTION} TO {role};"
    )
}
