//! The options of `init` that shape the SQL but are not configuration keys.
//!
//! They are kept in a comment of the configuration file, so that `--print-sql` can repeat the SQL.

use std::ops::Not;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use walbraid_schemas::{Stop, StopKind};

use crate::options::init::{InitArgs, StreamGoal};

const DEFAULT_SCHEMA: &str = "public";
const PREFIX: &str = "# For walbraid init --print-sql: ";

/// The schemas, owners and publication that the SQL covers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SqlRequest {
    pub schemas: Vec<String>,
    /// The application's owners, in a migration.
    pub owners: Vec<String>,
    /// The publication that the SQL creates.
    pub publication: Option<String>,
    /// The other roles that the subscriber needs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) roles: Vec<String>,
    /// The SQL then also sets the password, creates the roles, and grants what may be needed later.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_goal: bool,
    /// The application will log in on the subscriber.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_migration: bool,
    /// The publication has all tables, if the server allows that.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_whole: bool,
    /// The SQL also prepares `cutover --reverse`.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_reversible: bool,
    /// The subscriber begins as a clone of the publisher.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_clone: bool,
    /// For a reverse stream, the configuration whose SQL prepared it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reverse_of: Option<PathBuf>,
}

impl SqlRequest {
    /// Overrides the fields for which options are given.
    pub fn apply_options(mut self, options: &InitArgs) -> Result<Self, Stop> {
        if !options.goals.is_empty() {
            self.has_goal = true;
            self.is_migration = options.goals.contains(&StreamGoal::Migration);
            self.is_reversible = self.is_migration && !options.no_reverse;
        }
        if !options.schemas.is_empty() {
            self.schemas.clone_from(&options.schemas);
            self.is_whole = false;
        } else if self.schemas.is_empty() {
            self.schemas.push(DEFAULT_SCHEMA.to_owned());
            self.is_whole = self.is_migration;
        }
        for (field, given) in [
            (&mut self.owners, &options.owners),
            (&mut self.roles, &options.roles),
        ] {
            if !given.is_empty() {
                field.clone_from(given);
            }
        }
        let refuse =
            |message: &str, hint: &str| Err(Stop::new(StopKind::Usage, message).hint(hint));
        self.is_clone |= options.is_clone;
        if options.is_clone && !options.has_subscriber() {
            let hint = "Omit --clone, or use --goal replica,export.";
            return refuse("--clone needs a subscriber", hint);
        }
        if !self.has_goal && !self.roles.is_empty() {
            return refuse(
                "--role needs a goal",
                "Add --goal, or create the role yourself.",
            );
        }
        if self
            .roles
            .iter()
            .any(|role| role.eq_ignore_ascii_case("public"))
        {
            return refuse("PUBLIC is not a role that can be created", "Omit it.");
        }
        if self.is_migration && self.owners.is_empty() {
            let hint = "Pass --owner for each role that owns the application's tables.";
            return refuse("a migration needs --owner", hint);
        }
        Ok(self)
    }

    /// The comment, as one line.
    pub fn to_comment(&self) -> String {
        // JSON allows DEL unescaped, but a TOML comment does not.
        let json = serde_json::json!(self)
            .to_string()
            .replace('\x7f', "\\u007f");
        format!("{PREFIX}{json}")
    }

    /// Reads the comment from a configuration file, if it has one.
    pub fn from_comment(configuration: &str) -> Result<Option<Self>, Stop> {
        let mut lines = configuration.lines();
        let json = lines.find_map(|line| line.strip_prefix(PREFIX));
        json.map(serde_json::from_str).transpose().map_err(|error| {
            let message = format!("the comment \"{}\" is invalid: {error}", PREFIX.trim_end());
            Stop::new(StopKind::Usage, message)
                .hint("Correct the comment, or remove it and pass --schema and --owner.")
        })
    }
}
