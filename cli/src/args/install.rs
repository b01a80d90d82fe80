//! Options of the commands that need no configuration file.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::GlobalArgs;

/// A command line that asks for a page of the manual. It is parsed separately, because clap's own
/// `help` command accepts only the names of commands.
#[derive(Debug, Parser)]
#[command(disable_help_subcommand = true)]
pub(crate) struct HelpLine {
    #[command(subcommand)]
    pub(crate) command: HelpCommand,
    #[command(flatten)]
    pub(crate) shared: GlobalArgs,
}

/// The only command of a [`HelpLine`].
#[derive(Debug, Subcommand)]
pub(crate) enum HelpCommand {
    Help(HelpArgs),
}

/// Options of `help`.
#[derive(Debug, Args)]
pub(crate) struct HelpArgs {
    pub(crate) page: String,
    pub(crate) section: Option<String>,
}

/// Options of `completions`.
#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell
    pub(crate) shell: clap_complete::Shell,
}

/// Options of `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// The directory for the pages
    pub(crate) directory: PathBuf,
}
