//! The undo of a server's script, and the record that the script keeps for it.
//!
//! A script may add what lies in its *scopes*, such as SELECT for one role on the tables of one
//! schema. `undo/additions.sql` lists everything that exists in any scope, with the statement that
//! removes it. Before a script changes anything, it records which of those entries exist already.
//! The undo removes the others, except in scopes that another stream's script uses too.
//!
//! The record is the last line of the role's comment. No dump of the database contains it, and it
//! ends with the role. Without a record, the undo removes no privilege and only lists them.

use walbraid_producer::REMOVE_CAPTURE;
use walbraid_schemas::quote::literal;

use crate::config::Config;
use crate::options::SqlServer;
use crate::servers::capture::{INSTALLED_CAPTURE, SLOTS_OF_DATABASE};
use crate::servers::keyless;
use crate::servers::script::{PIN_SEARCH_PATH, do_block, text_array};

/// The scopes of one server's script for one stream.
pub(super) struct ScriptScopes {
    role: String,
    /// Tells the script from others in its database.
    script_name: String,
    /// Those that all databases of the server share.
    shared: Vec<String>,
    local: Vec<String>,
}

impl ScriptScopes {
    pub(super) fn new(role: &str, server: SqlServer, stream: &str) -> Self {
        Self {
            role: role.to_owned(),
            script_name: format!("{} {stream}", server.name()),
            shared: vec![format!("ROLE {role}")],
            local: Vec::new(),
        }
    }

    /// Adds a scope of the whole server, in the words of `undo/additions.sql`.
    pub(super) fn add_shared(&mut self, words: &[&str]) {
        self.shared.push(words.join(" "));
    }

    /// Adds a scope of the database.
    pub(super) fn add_local(&mut self, words: &[&str]) {
        self.local.push(words.join(" "));
    }

    /// The first statement of the script.
    pub(super) fn create_role_and_record(&self) -> String {
        format!(
            "-- Creates the role. Its comment records what existed before, for the undo.\n{}",
            self.statement(include_str!("undo/record.sql"))
        )
    }

    /// The undo. It fails while the stream exists, which needs the privileges and the publication.
    pub(super) fn undo(&self, server: SqlServer, config: &Config) -> String {
        let refuse = "RAISE EXCEPTION 'the stream still exists'\n        \
                      USING HINT = 'Run walbraid teardown first.';";
        let (first, last) = match server {
            SqlServer::Publisher => {
                let slot = literal(&config.producer.publisher.slot);
                let first = format!(
                    "IF {slot} IN ({SLOTS_OF_DATABASE}) THEN\n    {refuse}\n\
                     ELSIF EXISTS ({INSTALLED_CAPTURE})\n    \
                     AND NOT EXISTS ({SLOTS_OF_DATABASE})\nTHEN\n{REMOVE_CAPTURE}\nEND IF;"
                );
                (first, keyless::restore_statement())
            }
            SqlServer::Subscriber => {
                let stream = literal(&config.stream);
                let first = format!(
                    "IF to_regclass('walbraid.streams') IS NULL THEN\n    NULL;\n\
                     ELSIF EXISTS (SELECT FROM walbraid.streams WHERE stream = {stream}) THEN\n    \
                     {refuse}\nEND IF;"
                );
                (first, String::new())
            }
        };
        format!(
            "-- On the {}, as a superuser. Removes what init's script added.\n{}{}{last}",
            server.name(),
            do_block(&format!("{PIN_SEARCH_PATH}\n{first}")),
            self.statement(include_str!("undo/remove.sql"))
        )
    }

    /// A DO statement that reads the record and the additions, runs `body`, and stores the record.
    fn statement(&self, body: &str) -> String {
        do_block(&format!(
            "{PIN_SEARCH_PATH}\nDECLARE\n    role_name name := {};\n    \
             script_name text := current_database() || ' ' || {};\n    \
             shared_scopes text[] := {};\n    local_scopes text[] := {};\n{}{}{body}{}",
            literal(&self.role),
            literal(&self.script_name),
            text_array(&self.shared),
            text_array(&self.local),
            include_str!("undo/read.sql"),
            include_str!("undo/additions.sql"),
            include_str!("undo/store.sql").trim_end()
        ))
    }
}
