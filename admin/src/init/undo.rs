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

use super::reverse::name_function;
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

    /// The first statement of the script. A new role gets the password that `hash` stands for.
    pub(super) fn create_role_and_record(&self, hash: Option<&str>) -> String {
        let hash = hash.map_or("NULL".to_owned(), literal);
        let body = format!(
            "DECLARE\n    password_hash text := {hash};\n{}",
            include_str!("undo/record.sql")
        );
        format!(
            "-- Creates the role. Its comment records what existed before, for the undo.\n{}",
            self.statement(&body)
        )
    }

    /// The undo. It fails while the stream or its reverse exists, which need the privileges and
    /// the publications.
    pub(super) fn undo(
        &self,
        server: SqlServer,
        config: &Config,
        reverse: Option<&Config>,
    ) -> String {
        let mut parts = vec![(server, config)];
        parts.extend(reverse.map(|reverse| (server.reverse(), reverse)));
        let (mut first, mut last) = (PIN_SEARCH_PATH.to_owned(), String::new());
        for (server, config) in parts {
            first += "\n";
            first += &release_server(server, config);
            if let SqlServer::Publisher = server {
                last = keyless::restore_statement();
            }
        }
        if let (SqlServer::Subscriber, Some(reverse)) = (server, reverse) {
            first.extend(["\nDROP FUNCTION IF EXISTS ", &name_function(reverse), ";"]);
        }
        format!(
            "-- On the {}, as its administrator. Removes what init's script added.\n\
             SET LOCAL client_min_messages = warning;\n{}{}{last}",
            server.name(),
            do_block(&first),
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

/// Fails if the server still has the stream. On a publisher, removes a capture that is unused.
fn release_server(server: SqlServer, config: &Config) -> String {
    let stream = literal(&config.stream);
    let refuse = format!(
        "RAISE EXCEPTION 'stream \"%\" still exists', {stream}\n        \
         USING HINT = 'Run walbraid teardown first.';"
    );
    match server {
        SqlServer::Publisher => format!(
            "IF {} IN ({SLOTS_OF_DATABASE}) THEN\n    {refuse}\n\
             ELSIF EXISTS ({INSTALLED_CAPTURE})\n    \
             AND NOT EXISTS ({SLOTS_OF_DATABASE})\nTHEN\n{REMOVE_CAPTURE}\nEND IF;",
            literal(&config.producer.publisher.slot)
        ),
        SqlServer::Subscriber => format!(
            "IF to_regclass('walbraid.streams') IS NULL THEN\n    NULL;\n\
             ELSIF EXISTS (SELECT FROM walbraid.streams WHERE stream = {stream}) THEN\n    \
             {refuse}\nEND IF;"
        ),
    }
}
