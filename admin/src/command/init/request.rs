//! The options of `init` that shape the SQL but are not configuration keys.
//!
//! They are kept in a comment of the configuration file, so that `--print-sql` can repeat the SQL.

use std::ops::Not;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;
use crate::config::draft::ConfigDraft;
use crate::config::init_comment::PREFIX;
use crate::operator::options::SqlServer;
use crate::operator::options::init::{InitArgs, StreamGoal};
use crate::servers::publisher::own_publication::assume_schemas;

/// The key of the schema map.
pub(super) const SCHEMA_MAP_KEY: &str = "subscriber.schemas";

/// The schema map among `--set` options.
pub fn read_schema_map(settings: &[String]) -> Result<SchemaMap, Stop> {
    let mut draft = ConfigDraft::default();
    // The invalid options are reported when the configuration is written.
    let _ = draft.override_keys(settings);
    SchemaMap::parse(&draft.get_list(SCHEMA_MAP_KEY)).map_err(|error| {
        let message = format!("key \"{SCHEMA_MAP_KEY}\": {error}");
        Stop::new(StopKind::Usage, message).hint(error.hint())
    })
}

/// The schemas, owners and publication that the SQL covers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SqlRequest {
    /// With the publisher's names.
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
    pub(crate) reverse_of: Option<PathBuf>,
}

impl SqlRequest {
    /// The request for the configured publication, if walbraid has named it. Others are the user's.
    pub(crate) fn for_own_publication(config: &Config) -> Option<Self> {
        let mut request = Self {
            has_goal: true,
            is_whole: config.is_whole(),
            schemas: config.init.schemas.clone(),
            publication: Some(config.name_own_publication()?),
            ..Self::default()
        };
        if request.schemas.is_empty() {
            request.schemas = assume_schemas(config.schema_map(), request.is_whole);
        }
        Some(request)
    }

    /// Empty if the request covers the whole database.
    pub(crate) fn list_chosen_schemas(&self) -> &[String] {
        if self.is_whole { &[] } else { &self.schemas }
    }

    /// Overrides the fields for which options are given.
    pub fn apply_options(mut self, options: &InitArgs, map: &SchemaMap) -> Result<Self, Stop> {
        if !options.goals.is_empty() {
            self.has_goal = true;
            self.is_migration = options.goals.contains(&StreamGoal::Migration);
            self.is_reversible = self.is_migration && !options.no_reverse;
        }
        if !options.schemas.is_empty() {
            self.schemas.clone_from(&options.schemas);
            self.is_whole = false;
        } else if self.schemas.is_empty() {
            self.is_whole = self.is_migration || self.publication.is_some() && map.is_empty();
            self.schemas = assume_schemas(map, self.is_whole);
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
        // The undo follows the script's record, whatever the configuration says now.
        if !map.is_empty() && !options.undo {
            self.refuse_unmappable(map)?;
        }
        Ok(self)
    }

    fn refuse_unmappable(&self, map: &SchemaMap) -> Result<(), Stop> {
        let refuse =
            |message: &str, hint: &str| Err(Stop::new(StopKind::Usage, message).hint(hint));
        if self.is_clone {
            return refuse(
                "--clone cannot be used with \"subscriber.schemas\"",
                "A clone has the publisher's schema names. Omit --clone to copy the rows instead.",
            );
        }
        if self.is_reversible {
            return refuse(
                "a migration with \"subscriber.schemas\" has no way back",
                "A reverse stream cannot map schemas. Pass --goal migration --no-reverse.",
            );
        }
        for schema in &self.schemas {
            if let (Some(source), None) = (map.find_source(schema), map.find_target(schema)) {
                return refuse(
                    &format!(
                        "schema \"{schema}\" is to be published, but \"subscriber.schemas\" maps \
                         \"{source}\" to that name"
                    ),
                    "--schema takes the publisher's names. If the publisher has both schemas, map \
                     them to different names.",
                );
            }
        }
        Ok(())
    }

    /// The request with the names that its schemas have on `server`.
    pub(super) fn name_schemas_on(&self, server: SqlServer, map: &SchemaMap) -> Self {
        let mut request = self.clone();
        if let SqlServer::Subscriber = server {
            let targets = self.schemas.iter().filter_map(|one| map.to_subscriber(one));
            request.schemas = targets.map(str::to_owned).collect();
        }
        request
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
    pub(crate) fn from_comment(configuration: &str) -> Result<Option<Self>, Stop> {
        let mut lines = configuration.lines();
        let json = lines.find_map(|line| line.strip_prefix(PREFIX));
        json.map(serde_json::from_str).transpose().map_err(|error| {
            let message = format!("the comment \"{}\" is invalid: {error}", PREFIX.trim_end());
            Stop::new(StopKind::Usage, message)
                .hint("Correct the comment, or remove it and pass --schema and --owner.")
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Args, Command, FromArgMatches};

    use super::*;

    /// The schemas of both servers' scripts, or the refusal.
    fn list_schemas(entries: &str, arguments: &str) -> String {
        let command = InitArgs::augment_args(Command::new("init")).no_binary_name(true);
        let matches = command.get_matches_from(arguments.split_whitespace());
        let options = InitArgs::from_arg_matches(&matches).unwrap();
        let settings = ["other=1".to_owned(), format!("{SCHEMA_MAP_KEY}={entries}")];
        let map = read_schema_map(&settings).unwrap();
        match SqlRequest::default().apply_options(&options, &map) {
            Ok(request) => [SqlServer::Publisher, SqlServer::Subscriber]
                .map(|server| request.name_schemas_on(server, &map).schemas.join(" "))
                .join(" -> "),
            Err(stop) => stop.message,
        }
    }

    #[test]
    fn each_script_has_the_names_of_its_server_or_is_refused() {
        let one_way = "--goal migration --owner app --no-reverse";
        for (entries, arguments, expected) in [
            ("public=billing", "", "public -> billing"),
            ("a=b, b=a", "", "a b -> b a"),
            (r#"a="x,y",b=c"#, "", "a b -> x,y c"),
            ("a=b", "--schema a --schema c", "a c -> b c"),
            ("a=b", one_way, "public a -> public b"),
            ("a=public", one_way, "a -> public"),
            ("public=b", one_way, "public -> b"),
            ("a=b", "--schema b", r#"schema "b" is to be published"#),
            ("a=b", "--clone", "--clone cannot be used"),
            ("a=b", "--goal migration --owner app", "a migration with"),
            ("a=b", "--clone --print-sql subscriber --undo", "a -> b"),
        ] {
            let found = list_schemas(entries, arguments);
            let is_refusal = !expected.contains(" -> ") && found.starts_with(expected);
            assert!(
                found == expected || is_refusal,
                "{entries} {arguments}: {found}"
            );
        }
    }
}
