//! Options of the commands that examine the servers, the copy and the topic.

use std::time::Duration;

use clap::Args;

use super::seconds;

/// Options of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Examines this PostgreSQL server; no configuration file or stream is needed
    #[arg(long, value_name = "URL")]
    pub(crate) url: Option<String>,
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Age at which an open transaction is a warning, even if it has no visible effect
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    pub(crate) max_age: Duration,
    /// Retained WAL at which an active replication slot is a warning
    #[arg(long, value_name = "MB", default_value_t = 1024)]
    pub(crate) max_wal: u32,
}
