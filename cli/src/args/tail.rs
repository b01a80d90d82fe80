//! Options of `tail`.

use clap::{Args, ValueEnum};
use walbraid_admin::operator::options::number;
use walbraid_admin::operator::options::promotion::parse_target;
use walbraid_admin::text::time::parse_time_us;
use walbraid_reader::log::release::ApplyLimit;
use walbraid_schemas::Lsn;
use walbraid_schemas::sql::pattern::Pattern;

/// Options of `tail`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Tail {
    /// Starts at the transaction with this commit or end LSN, or at the next one
    #[arg(long, value_name = "LSN")]
    pub(crate) lsn: Option<Lsn>,
    /// Starts at the first transaction that committed at or after this time
    #[arg(long, value_name = "TIME", value_parser = parse_time_us, conflicts_with = "lsn")]
    pub(crate) since: Option<i64>,
    /// Stops before the first transaction that committed at or after this commit LSN or time
    #[arg(long, value_name = "LSN|TIME", value_parser = parse_target)]
    pub(crate) until: Option<ApplyLimit>,
    /// Prints only changes of this kind; may be repeated
    #[arg(
        long = "operation",
        value_name = "KIND",
        value_enum,
        ignore_case = true
    )]
    pub(crate) operations: Vec<TailOperation>,
    /// Prints only changes of this table and its partitions; accepts * and ?, and may be repeated
    #[arg(long = "table", value_name = "[SCHEMA.]TABLE", value_parser = Pattern::of_tables)]
    pub(crate) tables: Vec<Pattern>,
    /// Waits for new transactions; without --lsn or --since, starts near the end of the topic
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Stops after this many transactions
    #[arg(long, value_name = "N", value_parser = number(1))]
    pub(crate) limit: Option<u64>,
    /// Prints one JSON object per line and transaction
    #[arg(long)]
    pub(crate) json: bool,
}

/// A kind of change.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum TailOperation {
    Insert,
    Update,
    Delete,
    Truncate,
    Ddl,
    Message,
}

impl Tail {
    /// Whether some changes are left out.
    pub(crate) fn has_filter(&self) -> bool {
        !self.tables.is_empty() || !self.operations.is_empty()
    }

    pub(crate) fn selects_operation(&self, operation: TailOperation) -> bool {
        self.operations.is_empty() || self.operations.contains(&operation)
    }
}
