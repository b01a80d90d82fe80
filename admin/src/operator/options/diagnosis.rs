//! Options of the commands that examine the servers and the copy.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use walbraid_schemas::Table;
use walbraid_schemas::sql::pattern::Pattern;

use super::{at_most, number, seconds};

const JOBS: u64 = 2;
const MAX_KEYS: usize = 100;

/// Options of `doctor`.
#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Examines this PostgreSQL server; no configuration file or stream is needed
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// Prints JSON
    #[arg(long)]
    pub json: bool,
    /// Age at which an open transaction is a warning, even if it has no visible effect
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    pub(crate) max_age: Duration,
    /// Retained WAL at which an active replication slot is a warning
    #[arg(long, value_name = "MB", default_value_t = 1024)]
    pub(crate) max_wal: u32,
}

/// Options of `verify`.
#[derive(Debug, Default, Args)]
pub struct VerifyArgs {
    /// Compares only this table; accepts * and ?, and may be repeated
    #[arg(long = "table", value_name = "[SCHEMA.]TABLE", value_parser = Pattern::of_tables)]
    pub tables: Vec<Pattern>,
    /// Inserts, updates and deletes the subscriber's rows that differ, after confirmation
    #[arg(long)]
    pub repair: bool,
    /// Repairs without asking for confirmation
    #[arg(long, short)]
    pub yes: bool,
    /// Accepts rows that only the subscriber has
    #[arg(long)]
    pub(crate) ignore_extra: bool,
    /// Limits reading to this many megabytes per second, for both servers together
    #[arg(long, value_name = "MB", value_parser = number(1))]
    pub(crate) max_rate: Option<u64>,
    /// Sessions that read each server
    #[arg(long, short, value_name = "N", default_value_t = JOBS, value_parser = at_most(64))]
    pub(crate) jobs: u64,
    /// Also lists the tables that are equal, and all that are skipped
    #[arg(long)]
    pub verbose: bool,
    /// Keys to print for each table
    #[arg(long, value_name = "N", default_value_t = MAX_KEYS)]
    pub max_keys: usize,
    /// Exits with code 3 if the consumer does not catch up within this time
    #[arg(long, value_name = "SECONDS", default_value = "300", value_parser = seconds)]
    pub timeout: Duration,
    /// Prints JSON
    #[arg(long)]
    pub json: bool,
}

impl VerifyArgs {
    /// The command line's defaults, with another timeout.
    pub(crate) fn with_timeout(timeout: Duration) -> Self {
        Self {
            jobs: JOBS,
            max_keys: MAX_KEYS,
            timeout,
            ..Self::default()
        }
    }
}

/// Options of `cutover`.
#[derive(Debug, Args)]
pub struct CutoverArgs {
    /// Compares the rows, which is the default; cancels an earlier --no-verify
    #[arg(long, overrides_with_all = ["verify", "no_verify"])]
    verify: bool,
    /// Cuts over without comparing the rows; cancels an earlier --verify
    #[arg(long, overrides_with_all = ["verify", "no_verify"])]
    no_verify: bool,
    /// Only lists the obstacles and compares the rows, while the publisher still takes writes
    #[arg(long)]
    pub check: bool,
    /// Replaces the stream with one in the other direction, and writes its configuration to FILE
    /// [default: walbraid.reverse.toml for walbraid.toml]
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    pub reverse: Option<Option<PathBuf>>,
    /// Pauses the clients, moves them to the subscriber and resumes them, with the commands in
    /// the configuration's cutover section
    #[arg(long)]
    pub switch: bool,
    /// Continues the export that FILE configures on the new server, and writes its configuration
    /// beside FILE; may be repeated
    #[arg(long = "move-export", value_name = "FILE")]
    pub(crate) moved_exports: Vec<PathBuf>,
    /// The configuration file of the stream.
    #[arg(skip)]
    pub config_file: PathBuf,
    /// Waives the obstacles of a kind, or one of them; may be repeated
    #[arg(long = "accept", value_name = "KIND[:NAME]", value_parser = ObstacleWaiver::parse)]
    pub accepted: Vec<ObstacleWaiver>,
    /// How long the publisher must be without writes; not used with --switch
    #[arg(long, value_name = "SECONDS", default_value = "3", value_parser = seconds)]
    pub(crate) quiet_period: Duration,
    /// Exits with code 3 if the stream does not drain within this time
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    pub timeout: Duration,
    /// Prints JSON
    #[arg(long)]
    pub json: bool,
}

impl CutoverArgs {
    /// Whether the rows are compared. The parser keeps only the last of the two options.
    pub(crate) fn compares_rows(&self) -> bool {
        self.verify || !self.no_verify
    }
}

/// A kind of reason for which `cutover` or `promote` refuses to call a switch safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ObstacleKind {
    Schema,
    Deferred,
    Index,
    Mark,
    Rows,
    LargeObjects,
    Unlogged,
    MaterializedView,
    Sequence,
    Report,
    Copy,
    Gap,
    Writer,
    ReadOnly,
    LateWrites,
    Login,
    Failover,
    Stale,
    Job,
    Reader,
    /// Cannot be waived.
    #[value(skip)]
    Writes,
    /// Cannot be waived.
    #[value(skip)]
    Prepared,
    /// Cannot be waived.
    #[value(skip)]
    Reverse,
    /// Cannot be waived.
    #[value(skip)]
    Pending,
    /// Cannot be waived.
    #[value(skip)]
    Export,
}

impl ObstacleKind {
    /// The name that `--accept` takes; `None` if the kind cannot be waived.
    pub fn name(self) -> Option<String> {
        Some(self.to_possible_value()?.get_name().to_owned())
    }

    /// The name in JSON.
    pub(crate) fn label(self) -> String {
        match self {
            Self::Writes => "writes".to_owned(),
            Self::Prepared => "prepared".to_owned(),
            Self::Reverse => "reverse".to_owned(),
            Self::Pending => "pending".to_owned(),
            Self::Export => "export".to_owned(),
            _ => self.name().unwrap_or_default(),
        }
    }
}

/// One `--accept` option.
#[derive(Clone, Debug)]
pub struct ObstacleWaiver {
    pub kind: ObstacleKind,
    /// `None` waives the whole kind.
    pub name: Option<String>,
}

impl ObstacleWaiver {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (kind, name) = match text.split_once(':') {
            Some((_, "")) => return Err("the name after the colon is empty".to_owned()),
            Some((kind, name)) => (kind, Some(name.to_owned())),
            None => (text, None),
        };
        let kind = ObstacleKind::from_str(kind, false).map_err(|_| {
            let kinds = ObstacleKind::value_variants().iter();
            let names = Vec::from_iter(kinds.filter_map(|kind| kind.name()));
            format!("KIND must be one of {}", names.join(", "))
        })?;
        Ok(Self { kind, name })
    }
}

/// Whether the `--table` options select the table. Without any, all tables are selected.
pub fn selects(patterns: &[Pattern], table: &Table) -> bool {
    selects_name(patterns, &table.schema, &table.name)
}

/// Like [`selects`], for a table of which only the name is known.
pub(crate) fn selects_name(patterns: &[Pattern], schema: &str, name: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|one| one.matches_table(schema, name))
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches};

    use super::*;

    #[test]
    fn the_last_of_verify_and_no_verify_wins() {
        for (line, compares_rows) in [
            ("cutover", true),
            ("cutover --verify", true),
            ("cutover --no-verify", false),
            ("cutover --no-verify --verify", true),
            ("cutover --verify --no-verify", false),
            ("cutover --no-verify --no-verify", false),
            ("cutover --verify --no-verify --verify", true),
        ] {
            let command = CutoverArgs::augment_args(Command::new("cutover"));
            let matches = command.try_get_matches_from(line.split(' ')).unwrap();
            let options = CutoverArgs::from_arg_matches(&matches).unwrap();
            assert_eq!(options.compares_rows(), compares_rows, "{line}");
        }
    }
}
