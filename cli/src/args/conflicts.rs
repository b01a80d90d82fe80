//! Options of `conflicts` and `skip`.

use clap::Args;
use walbraid_schemas::Lsn;
use walbraid_subscriber::config::ConflictType;

/// Options of `conflicts`.
#[derive(Debug, Args)]
pub(crate) struct ConflictsArgs {
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Lists only conflicts of this type, such as update_deleted
    #[arg(long = "type", value_name = "TYPE", value_parser = conflict_type)]
    pub(crate) conflict: Option<ConflictType>,
    /// Lists only conflicts on this table
    #[arg(long, value_name = "[SCHEMA.]TABLE")]
    pub(crate) table: Option<String>,
    /// Lists only the newest N conflicts
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub(crate) limit: u32,
}

/// Options of `skip`.
#[derive(Debug, Args)]
pub(crate) struct SkipArgs {
    /// The transaction's commit LSN, as printed in the error
    #[arg(long, value_name = "LSN")]
    pub(crate) lsn: Lsn,
}

fn conflict_type(name: &str) -> Result<ConflictType, String> {
    ConflictType::named(name).ok_or_else(|| {
        let names: Vec<&str> = ConflictType::ALL.iter().map(|one| one.name()).collect();
        format!("expected one of {}", names.join(", "))
    })
}
