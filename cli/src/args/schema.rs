//! Options of `schema`.

use clap::{Args, Subcommand};
use walbraid_admin::operator::options::SchemaApplyArgs;

/// The subcommands of `schema`.
#[derive(Debug, Subcommand)]
pub(crate) enum SchemaCommand {
    /// Lists how the subscriber's schema differs from the publisher's, and exits with 7 if it does
    Diff(SchemaDiffArgs),
    /// Makes the subscriber's schema like the publisher's, also on a running stream
    Apply(SchemaApplyArgs),
}

/// Options of `schema diff`.
#[derive(Debug, Args)]
pub(crate) struct SchemaDiffArgs {
    /// Prints the statements that remove the differences
    #[arg(long, conflicts_with = "json")]
    pub(crate) sql: bool,
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
}
