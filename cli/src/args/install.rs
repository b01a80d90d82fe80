//! Options of the commands that need no configuration file.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};
use walbraid_admin::options::SqlServer;

use super::GlobalArgs;

/// Options of `init`.
#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// The stream's name, from which the slot's and the topic's names are derived
    #[arg(long, value_name = "NAME", default_value = "main")]
    pub(crate) stream: String,
    /// The source database
    #[arg(
        long,
        value_name = "URL",
        default_value = "postgres://walbraid@publisher.example/app"
    )]
    pub(crate) publisher: String,
    /// The target database
    #[arg(
        long,
        value_name = "URL",
        default_value = "postgres://walbraid@subscriber.example/app"
    )]
    pub(crate) subscriber: String,
    /// Kafka's bootstrap servers
    #[arg(long, value_name = "HOST:PORT", default_value = "kafka.example:9092")]
    pub(crate) kafka: String,
    /// The schema registry
    #[arg(
        long,
        value_name = "URL",
        default_value = "http://registry.example:8081"
    )]
    pub(crate) registry: String,
    /// An existing publication [default: the publisher's SQL creates one]
    #[arg(long, value_name = "NAME")]
    pub(crate) publication: Option<String>,
    /// A schema with tables to replicate; may be repeated [default: public]
    #[arg(long = "schema", value_name = "NAME")]
    pub(crate) schemas: Vec<String>,
    /// A role that owns the application's objects; selects the grants for a full migration, and
    /// may be repeated
    #[arg(long = "owner", value_name = "ROLE", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) owners: Vec<String>,
    /// Prints one server's SQL for the existing configuration, for psql, and writes no file
    #[arg(long, value_enum, value_name = "SERVER")]
    #[arg(conflicts_with_all = ["stream", "publisher", "subscriber", "kafka", "registry"])]
    #[arg(conflicts_with = "publication")]
    pub(crate) print_sql: Option<SqlServer>,
    /// With --print-sql, prints the SQL that removes what that server's script added; run it after
    /// teardown
    #[arg(long, requires = "print_sql")]
    pub(crate) undo: bool,
}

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
