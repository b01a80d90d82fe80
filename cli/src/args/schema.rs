//! Options of `schema`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::seconds;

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

/// Options of `schema apply`.
#[derive(Debug, Args)]
pub(crate) struct SchemaApplyArgs {
    /// Runs the statements without asking for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Also drops what only the subscriber has, and treats a possible rename as a drop
    #[arg(long)]
    pub(crate) allow_drop: bool,
    /// Deletes all reports of unreplicated commands, even those that no comparison settles
    #[arg(long)]
    pub(crate) forget_reports: bool,
    /// How long to wait for a running consumer before leaving the last statements to it
    #[arg(long, value_name = "SECONDS", default_value = "30", value_parser = seconds)]
    pub(crate) timeout: Duration,
}
