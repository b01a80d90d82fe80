//! The options of `init` that shape the SQL but are not configuration keys.
//!
//! They are kept in a comment of the configuration file, so that `--print-sql` can repeat the SQL.

use serde::{Deserialize, Serialize};
use walbraid_schemas::{Stop, StopKind};

const PREFIX: &str = "# For walbraid init --print-sql: ";

/// The schemas, owners and publication that the SQL covers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SqlRequest {
    pub schemas: Vec<String>,
    /// The application's owners, in a migration.
    pub owners: Vec<String>,
    /// The publication that the SQL creates.
    pub publication: Option<String>,
}

impl SqlRequest {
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
