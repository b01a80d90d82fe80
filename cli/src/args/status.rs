//! Options of `status`.

use std::time::Duration;

use clap::Args;

use super::seconds;

/// Options of `status`.
#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Repeats the report at this interval until interrupted [default: 2]
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    #[arg(value_parser = seconds)]
    pub(crate) watch: Option<Duration>,
    /// Exits with code 4 if a lane or the export is stopped or down
    #[arg(long)]
    pub(crate) check: bool,
}
