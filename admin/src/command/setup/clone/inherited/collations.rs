//! Finds the collations whose library on the clone is not the one that built the inherited indexes.
//!
//! Such an index can miss rows and accept duplicates without an error. A collation counts only if
//! an index, a CHECK constraint or a partition key uses it.

use tokio_postgres::Row;
use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::identifier;

use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;

const CHANGED_COLLATIONS: &str = include_str!("collations.sql");

/// The versions of the database's default collation, from PostgreSQL 15.
const DEFAULT_OF_DATABASE: &str = "
SELECT 100, NULL, datcollversion, pg_database_collation_actual_version(oid)
FROM pg_database WHERE datname = current_database()";

/// PostgreSQL 14 records no version for a database, but initdb has recorded one for its locale.
const DEFAULT_OF_LOCALE: &str = "(
SELECT 100, c.oid::regcollation::text, collversion, pg_collation_actual_version(c.oid)
FROM pg_database JOIN pg_collation c
    ON lower(replace(collcollate, '-', '')) = lower(replace(datcollate, '-', ''))
WHERE datname = current_database() AND collprovider = 'c' AND collencoding = encoding
ORDER BY c.oid LIMIT 1)";

/// A collation in use whose actual version is not the recorded one.
#[derive(Debug, PartialEq)]
pub(super) struct ChangedCollation {
    /// The start of a sentence about it.
    subject: String,
    recorded: String,
    actual: String,
    /// Their quoted names.
    indexes: Vec<String>,
    /// The constraints and partition keys, which no statement repairs.
    rules: Vec<String>,
    /// The statement that records the actual version.
    refresh: String,
}

impl ChangedCollation {
    pub(super) async fn find_all(clone: &Session) -> Result<Vec<Self>, Stop> {
        let default = match clone.server_version().major {
            ..15 => DEFAULT_OF_LOCALE,
            _ => DEFAULT_OF_DATABASE,
        };
        let select = CHANGED_COLLATIONS.replace("{default collation}", default);
        let rows = clone.fetch_all(&select, &[]).await?;
        Ok(rows.iter().map(Self::from_row).collect())
    }

    fn from_row(row: &Row) -> Self {
        let name: Option<&str> = row.get("name");
        Self {
            subject: match name {
                Some(name) if !row.get::<_, bool>("is_default") => format!("Collation {name}"),
                _ => "The database's default collation".to_owned(),
            },
            recorded: row.get("recorded"),
            actual: row.get("actual"),
            indexes: row.get("indexes"),
            rules: row.get("rules"),
            refresh: match name {
                Some(name) => format!("ALTER COLLATION {name} REFRESH VERSION;"),
                None => format!(
                    "ALTER DATABASE {} REFRESH COLLATION VERSION;",
                    identifier(row.get("database"))
                ),
            },
        }
    }

    /// The cause and the remedy, with only the first few names.
    pub(super) fn describe(&self) -> String {
        let mut text = format!(
            "{} had version {}, but the clone's library has {}, which can sort text differently.",
            self.subject, self.recorded, self.actual
        );
        if !self.indexes.is_empty() {
            text += &format!(" Run REINDEX INDEX for {}.", list(&self.indexes));
        }
        if !self.rules.is_empty() {
            let rules = list(&self.rules);
            text += &format!(" Check yourself that the rows still satisfy {rules}.");
        }
        format!("{text} Then run: {}", self.refresh)
    }

    /// The version is recorded last, so an interrupted repair is found again.
    pub(super) fn write_repair(&self) -> String {
        let rebuild = |index: &String| format!("REINDEX INDEX {index};\n");
        self.indexes.iter().map(rebuild).collect::<String>() + &self.refresh
    }
}
