//! The statements of a script that concern extensions' tables.

use walbraid_subscriber::store::streams;

use super::GrantScript;
use crate::operator::options::SqlServer;
use crate::servers::extensions::access::ExtensionAccess;
use crate::servers::script::{PIN_SEARCH_PATH, attempt, do_block};

impl GrantScript<'_> {
    pub(super) fn allow_extension_tables(&mut self, server: SqlServer) {
        let request = self.request;
        let is_subscriber = matches!(server, SqlServer::Subscriber);
        if !(is_subscriber || request.is_migration) {
            return;
        }
        let access = ExtensionAccess {
            role: self.role,
            schemas: (!request.is_whole).then_some(request.schemas.as_slice()),
            is_applying: is_subscriber || request.is_reversible,
            moves_jobs: request.is_migration,
        };
        for privilege in [
            "USAGE", "CREATE", "SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE",
        ] {
            self.scopes.add_local(&["EXTENSION", privilege, self.role]);
        }
        self.sql += "-- The tables of extensions keep their owners, so the role needs grants.\n";
        self.sql += &do_block(&format!("{PIN_SEARCH_PATH}\n{}", access.build_grants()));
        if is_subscriber && request.has_goal && !request.is_clone {
            let guard = streams::build_if_exists(self.stream, "RETURN;");
            let creation = format!("{guard}\n{}", access.create_function(self.stream));
            let refusal = "RAISE NOTICE 'run this script again after CREATE EXTENSION';";
            self.sql += "-- \"walbraid setup\" calls this function, which then removes itself.\n";
            self.sql += &do_block(&format!(
                "{PIN_SEARCH_PATH}\n{}",
                attempt(&creation, refusal)
            ));
        }
    }
}
