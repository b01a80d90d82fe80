//! Options of `tail`.

use clap::Args;
use walbraid_admin::options::number;
use walbraid_reader::config::Pattern;
use walbraid_schemas::Lsn;

/// Options of `tail`.
#[derive(Debug, Args)]
pub(crate) struct Tail {
    /// Starts at the transaction with this commit or end LSN, or at the next one
    #[arg(long, value_name = "LSN")]
    pub(crate) lsn: Option<Lsn>,
    /// Prints only changes of this table; accepts * and ?, and may be repeated
    #[arg(long = "table", value_name = "[SCHEMA.]TABLE", value_parser = Pattern::of_tables)]
    pub(crate) tables: Vec<Pattern>,
    /// Waits for new transactions; without --lsn, starts near the end of the topic
    #[arg(long, short)]
    pub(crate) follow: bool,
    /// Stops after this many transactions
    #[arg(long, value_name = "N", value_parser = number(1))]
    pub(crate) limit: Option<u64>,
    /// Prints one JSON object per line and transaction
    #[arg(long)]
    pub(crate) json: bool,
}
