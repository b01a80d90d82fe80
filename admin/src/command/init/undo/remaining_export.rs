//! The part of a script's additions that the undo leaves to the stream's export.
//!
//! After a switch, the export reads the new server through the reverse stream's slot or a moved
//! one, with the same role and publication. The undo keeps its record too, and removes the rest
//! when it is repeated after the export's end.

use crate::config::Config;
use crate::config::draft::name_moved;
use crate::operator::options::SqlServer;
use crate::servers::publisher::capture::SLOTS_OF_DATABASE;
use crate::servers::script::text_array;

/// The names under which a stream's export can outlive it on one server.
pub(super) struct RemainingExport {
    slots: Vec<String>,
    publications: Vec<String>,
}

impl RemainingExport {
    /// `None` for a stream without an export.
    pub(super) fn find(server: SqlServer, config: &Config) -> Option<Self> {
        config.export.as_ref()?;
        let settings = &config.producer.publisher;
        let reverse = config.given.reverse();
        let reverse_slot = reverse.get("publisher.slot")?;
        let mut slots = vec![name_moved(&settings.slot), name_moved(&reverse_slot)];
        let publications = match server {
            SqlServer::Publisher => settings.publications.clone(),
            SqlServer::Subscriber => {
                slots.push(reverse_slot);
                vec![reverse.get("publisher.publication")?]
            }
        };
        Some(Self {
            slots,
            publications,
        })
    }

    /// Selects the export's slot, if the database has it.
    pub(super) fn select_slot(&self) -> String {
        format!(
            "SELECT slot_name FROM ({SLOTS_OF_DATABASE}) s WHERE slot_name = ANY ({}) LIMIT 1",
            text_array(&self.slots)
        )
    }

    /// Wraps `remove.sql`, which then treats the export's scopes like another script's. `words`
    /// are those of the script's scopes.
    pub(super) fn protect(&self, role: &str, words: &[Vec<String>], removal: &str) -> String {
        let mut needed = vec![
            format!("ROLE {role}"),
            format!("REPLICATION {role}"),
            format!("BYPASSRLS {role}"),
            format!("MEMBER {role} rds_replication"),
            format!("MEMBER {role} pg_read_all_data"),
            format!("MEMBER {role} pg_read_all_stats"),
            format!("TEMP PARAMETER {role}"),
            format!("TEMP SETTING {role}"),
            format!("DATABASE CONNECT {role}"),
            format!("FUNCTION EXECUTE {role} walbraid_ddl"),
        ];
        needed.extend((self.publications.iter()).map(|name| format!("PUBLICATION {name}")));
        for scope in words {
            if let [_, privilege, grantee, ..] = scope.as_slice()
                && matches!(privilege.as_str(), "SELECT" | "USAGE")
                && grantee == role
            {
                needed.push(scope.join(" "));
            }
        }
        format!(
            "DECLARE export_slot name := ({}); whole_ledger jsonb := ledger;
BEGIN
IF export_slot IS NOT NULL THEN
    others_scopes := others_scopes || (
        SELECT jsonb_agg(hashtextextended(opening || needed, 0))
        FROM unnest({}) needed, unnest(ARRAY['', current_database()::text || ' ']) opening);
    -- The role may read only as a member of the owners.
    IF EXISTS (SELECT FROM pg_roles
        WHERE rolname = role_name AND NOT pg_has_role(rolname, 'pg_read_all_data'::name, 'USAGE'))
    THEN
        others_scopes := others_scopes || scopes;
    END IF;
END IF;
{removal}IF export_slot IS NOT NULL THEN
    ledger := whole_ledger;
    RAISE WARNING 'kept what the export needs, because slot \"%\" exists', export_slot USING
        DETAIL = format('That is role %I with its read privileges, the publication, the capture '
            'and the replica identities.', role_name),
        HINT = 'To remove them too, tear the export down, and run this script again.';
END IF;
END;\n",
            self.select_slot(),
            text_array(&needed)
        )
    }
}
