//! Options of the commands that need no configuration file.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;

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
    /// An existing publication [default: print the statement that creates one]
    #[arg(long, value_name = "NAME")]
    pub(crate) publication: Option<String>,
    /// A schema with tables to replicate; may be repeated
    #[arg(long = "schema", value_name = "NAME", default_value = "public")]
    pub(crate) schemas: Vec<String>,
    /// A role that owns the application's objects; prints the grants for a full migration, and
    /// may be repeated
    #[arg(long = "owner", value_name = "ROLE", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) owners: Vec<String>,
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
