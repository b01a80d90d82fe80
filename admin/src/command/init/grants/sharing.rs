//! The statements of the subscriber's script for a database that several streams share.
//!
//! The script of a stream with a schema map creates the state role, which owns schema `walbraid`.
//! The script of any other stream only joins that role if it exists.

use walbraid_schemas::sql::quote::{identifier, literal};
use walbraid_subscriber::state_role::{STATE_ROLE_PREFIX, select_state_roles};
use walbraid_subscriber::store::schema_maps::build_if_foreign_target;

use super::GrantScript;
use crate::command::init::undo::select_subscriber_roles;
use crate::servers::script::{PIN_SEARCH_PATH, attempt, do_block, locks, text_array};

/// The longest name that PostgreSQL keeps whole.
const NAME_BYTES_MAX: usize = 63;

const NOT_SHARED: &str = "RAISE WARNING 'schema \"walbraid\" is not shared: %', SQLERRM
    USING HINT = 'Use one role in subscriber.url for all streams into this database.';";

/// The name of a database's state role. A long one ends with a checksum, so that two databases do
/// not get the same role.
pub(in crate::command::init) fn name_state_role(database: &str) -> String {
    let name = format!("{STATE_ROLE_PREFIX}{database}");
    if name.len() <= NAME_BYTES_MAX {
        return name;
    }
    let add = |sum: u32, byte: u8| sum.wrapping_mul(31).wrapping_add(byte.into());
    let suffix = format!("_{:08x}", database.bytes().fold(0, add));
    let end = name.floor_char_boundary(NAME_BYTES_MAX - suffix.len());
    format!("{}{suffix}", &name[..end])
}

impl GrantScript<'_> {
    /// Lets the roles of all streams into the database use schema `walbraid`, in whatever order
    /// their scripts and setups run. The administrator joins too, because the undo reads it.
    pub(super) fn share_state(&mut self) {
        let state_role = name_state_role(self.database);
        self.scopes.add_unlisted(
            &[&["ROLE", &state_role], &["MEMBER", self.role, &state_role]],
            &[&["DATABASE", "CREATE", &state_role]],
        );
        let name = literal(&state_role);
        let is_present = format!("{name}::name IN ({})", select_state_roles());
        let mut creation = String::new();
        if !self.schema_map.is_empty() {
            let (role, database) = (identifier(&state_role), identifier(self.database));
            creation = format!(
                "IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = {name}) THEN
    CREATE ROLE {role};
END IF;
GRANT CREATE ON DATABASE {database} TO {role};\n"
            );
            let handover = format!(
                "DECLARE\n    state_role name := {name};\n    \
                 is_present boolean := {is_present};\n{}",
                include_str!("handover.sql")
            );
            self.later_sql += "-- Shares schema walbraid, if another stream has created it.\n";
            let subject = "the tables of schema \"walbraid\"";
            self.later_sql += &do_block(&locks::give_way(&handover, subject));
        }
        let statements = format!(
            "{creation}DECLARE member_name name;
BEGIN
IF NOT ({is_present}) THEN
    RETURN;
END IF;
FOR member_name IN SELECT current_user UNION SELECT {}::name UNION {}
LOOP
    CONTINUE WHEN pg_has_role(member_name, {name}::name, 'USAGE');
    EXECUTE format('GRANT %I TO %I', {name}, member_name);
END LOOP;
END;",
            literal(self.role),
            select_subscriber_roles()
        );
        self.sql += "-- All streams into this database share schema walbraid.\n";
        self.sql += &do_block(&format!(
            "{PIN_SEARCH_PATH}\n{}",
            attempt(&statements, NOT_SHARED)
        ));
    }

    /// `setup` refuses such a target too, but by then the role would have privileges on its tables.
    pub(super) fn refuse_foreign_targets(&mut self) {
        for (_, target) in self.schema_map.pairs() {
            let refusal = format!(
                "RAISE EXCEPTION 'schema \"%\" belongs to another stream', {}
        USING HINT = 'Choose another target in subscriber.schemas, or tear that stream down.';",
                literal(target)
            );
            let check = build_if_foreign_target(self.stream, &[target.to_owned()], &refusal);
            self.sql += &do_block(&attempt(&check, "NULL;"));
        }
    }

    /// Owners are not mapped, so an owner's name that two publishers use is one role here.
    pub(super) fn warn_of_shared_owners(&mut self) {
        if self.schema_map.is_empty() || self.request.owners.is_empty() {
            return;
        }
        self.sql += &do_block(&format!(
            "{PIN_SEARCH_PATH}
DECLARE other_name name; owner_name name;
BEGIN
FOR other_name, owner_name IN SELECT rolname, one FROM pg_roles, unnest({}::name[]) one
    WHERE NOT rolsuper AND rolname <> {} AND pg_has_role(rolname, one, 'USAGE')
        AND rolname IN ({})
LOOP
    RAISE WARNING 'role \"%\" of another stream also acts for owner \"%\"', other_name, owner_name
        USING DETAIL = 'The roles of both streams can use all tables of that owner.',
            HINT = 'To keep them apart, give the owners different names on the publishers.';
END LOOP;
END;",
            text_array(&self.request.owners),
            literal(self.role),
            select_subscriber_roles()
        ));
    }

    /// Extensions keep their schema, so the role must be able to name their members in a source.
    pub(super) fn allow_extensions_in_sources(&mut self) {
        let (role, map) = (self.role, self.schema_map);
        for (source, _) in map.pairs() {
            self.scopes
                .add_unlisted(&[], &[&["SCHEMA", "USAGE", role, source]]);
            let (schema, grantee) = (identifier(source), identifier(role));
            let grant = attempt(
                &format!("GRANT USAGE ON SCHEMA {schema} TO {grantee};"),
                "RAISE WARNING 'the schema of an extension is not granted: %', SQLERRM;",
            );
            self.sql += &do_block(&format!(
                "IF EXISTS (
    SELECT FROM pg_catalog.pg_extension JOIN pg_catalog.pg_namespace n ON n.oid = extnamespace
    WHERE nspname = {} AND NOT pg_catalog.has_schema_privilege({}::name, n.oid, 'USAGE'))
THEN\n{grant}\nEND IF;",
                literal(source),
                literal(role)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_database_has_its_own_state_role_whose_name_fits() {
        assert_eq!(name_state_role("analytics"), "walbraid_state_analytics");
        for start in ["a".repeat(62), "é".repeat(31)] {
            let [first, second] = ["1", "2"].map(|end| name_state_role(&format!("{start}{end}")));
            assert_ne!(first, second);
            assert!(first.len() <= NAME_BYTES_MAX && first.starts_with(STATE_ROLE_PREFIX));
        }
    }
}
