//! The command line: definitions of the commands and their options, without their implementation.
//!
//! `--config`, `--set` and `--log-format` apply to every command and may come before or after it. A
//! usage error exits with code 2, like a configuration error.

mod conflicts;
mod export;
pub(crate) mod help;
pub(crate) mod install;
pub(crate) mod schema;
mod status;
mod tail;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use walbraid_admin::config::{self, Config, ConfigViolations, ServerSides};
use walbraid_admin::operator::options::init::InitArgs;
use walbraid_admin::operator::options::promotion::{PromoteArgs, parse_target};
use walbraid_admin::operator::options::{
    ResyncArgs, SetupArgs, TeardownArgs, at_most, diagnosis, number, seconds,
};
use walbraid_reader::log::release::ApplyLimit;
use walbraid_schemas::Lsn;
use walbraid_subscriber::diagnostics::recording::TRANSACTIONS_MAX;

pub(crate) use self::conflicts::{ConflictsArgs, SkipArgs};
pub(crate) use self::export::ExportArgs;
pub(crate) use self::status::StatusArgs;
pub(crate) use self::tail::{Tail, TailOperation};

/// Replicates PostgreSQL to PostgreSQL through Kafka: each transaction whole, exactly once and in
/// commit order.
#[derive(Debug, Parser)]
#[command(name = "walbraid", version, max_term_width = 100)]
#[command(help_template = help::overview(), mut_subcommands = help::add_examples)]
pub(crate) struct CommandLine {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: CliCommand,
    /// Options of every command.
    #[command(flatten)]
    pub(crate) shared: GlobalArgs,
}

/// Options of every command.
#[derive(Debug, Clone, Args)]
pub(crate) struct GlobalArgs {
    /// The configuration file [default: WALBRAID_CONFIG, else walbraid.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Overrides a key from the file or the environment; may be repeated
    #[arg(long = "set", global = true, value_name = "KEY=VALUE")]
    pub(crate) settings: Vec<String>,
    /// Format of the log on standard error
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

impl GlobalArgs {
    /// The file the configuration is read from.
    pub(crate) fn file(&self) -> PathBuf {
        self.config.clone().unwrap_or_else(Self::default_file)
    }

    /// Reads the configuration in `file`. Variables and `--set` can stand in for a default file.
    pub(crate) fn load(&self, file: &Path, needs: ServerSides) -> Result<Config, ConfigViolations> {
        let is_named = self.config.is_some() || std::env::var_os("WALBRAID_CONFIG").is_some();
        let has_settings = !(self.settings.is_empty() && config::variables().is_empty());
        let is_absent = |error: io::Error| error.kind() == io::ErrorKind::NotFound;
        if has_settings && !is_named && file.symlink_metadata().is_err_and(is_absent) {
            return config::load_environment(&self.settings, needs);
        }
        config::load(file, &self.settings, needs)
    }

    /// The file that is read without `--config`.
    pub(crate) fn default_file() -> PathBuf {
        std::env::var_os("WALBRAID_CONFIG").map_or_else(|| "walbraid.toml".into(), Into::into)
    }
}

/// Form of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Writes a configuration file and each server's SQL
    Init(InitArgs),
    /// Creates the replication slot, the topic and the walbraid schema; safe to rerun
    Setup(SetupArgs),
    /// Checks connections, privileges and settings without changing anything
    Check(CheckArgs),
    /// Writes the publisher's transactions to Kafka until stopped
    Produce,
    /// Applies transactions from Kafka to the subscriber until stopped
    Consume(ConsumeArgs),
    /// Writes the changes to one topic per table, in Debezium's format, until stopped
    Export(ExportArgs),
    /// Runs the producer, the consumer and the export in one process
    Run,
    /// Shows the stream's state, positions and lag
    Status(StatusArgs),
    /// Shows, per table, why transactions waited or ran serially, and how to fix it
    Explain(ReportArgs),
    /// Records the next transactions and shows their dependencies and workers
    Dag(DagArgs),
    /// Lists apply conflicts with both row versions and their resolution
    Conflicts(ConflictsArgs),
    /// Skips the transaction that stopped the stream, and keeps its changes for inspection
    Skip(SkipArgs),
    /// Lists what holds back vacuum, WAL or locks on each server, and how to fix it
    Doctor(diagnosis::DoctorArgs),
    /// Compares the tables of both servers at the same LSN, while writes continue
    Verify(diagnosis::VerifyArgs),
    /// Compares the schemas of both servers, or changes the subscriber's to match
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// Prints the topic's transactions with table and column names
    Tail(Tail),
    /// Compares the rows, closes the publisher to writes, and ends the stream
    Cutover(diagnosis::CutoverArgs),
    /// Makes the subscriber writable after losing the publisher, or just before a mistake
    Promote(PromoteArgs),
    /// Waits until the subscriber has caught up with the publisher
    Wait(WaitArgs),
    /// Requests a new copy of tables; --all also recovers from a lost slot or topic
    Resync(ResyncArgs),
    /// Clears the out-of-sync marks of tables, and accepts the rows that differ now
    MarkSynced(MarkSynced),
    /// Removes what setup created; replicated tables are kept
    Teardown(TeardownArgs),
    /// Replicates a sample shop under load, kills the consumer, and checks the recovery
    Demo(DemoArgs),
    /// Prints a shell completion script
    Completions(install::CompletionsArgs),
    /// Writes the man pages
    Man(install::ManArgs),
}

/// How a report is printed.
#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Options of `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// Applies what committed before this commit LSN or time, ignoring consumer.delay, and exits
    #[arg(long, value_name = "LSN|TIME", value_parser = parse_target)]
    pub(crate) until: Option<ApplyLimit>,
}

/// Options of `check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// Prints JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Lists every finding and SQL statement, also the checks that pass
    #[arg(long)]
    pub(crate) verbose: bool,
}

/// Options of `dag`.
#[derive(Debug, Args)]
pub(crate) struct DagArgs {
    /// Writes an HTML page instead of text on standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Prints JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    /// Number of transactions to record
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = at_most(TRANSACTIONS_MAX))]
    pub(crate) transactions: u64,
    /// Stops recording after this many seconds
    #[arg(long, value_name = "SECONDS", default_value = "10", value_parser = seconds)]
    pub(crate) timeout: Duration,
}

/// Options of `wait`.
#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// The publisher's WAL position to wait for [default: its current position]
    #[arg(long, value_name = "LSN")]
    pub(crate) lsn: Option<Lsn>,
    /// Exits with code 3 after this many seconds [default: no limit]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub(crate) timeout: Option<Duration>,
}

/// Options of `mark-synced`.
#[derive(Debug, Args)]
pub(crate) struct MarkSynced {
    /// The tables, as status shows them
    #[arg(value_name = "SCHEMA.TABLE", required_unless_present = "all")]
    pub(crate) tables: Vec<String>,
    /// Clears all marks of the stream
    #[arg(long, conflicts_with = "tables")]
    pub(crate) all: bool,
}

/// Options of `demo`.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// Duration of the load, in seconds
    #[arg(long, value_name = "S", default_value_t = 30, value_parser = number(4))]
    pub(crate) seconds: u64,
    /// Transactions per second
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = number(1))]
    pub(crate) rate: u64,
    /// Kafka partitions; several are applied in dependency order
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = at_most(64))]
    pub(crate) partitions: u64,
    /// Consumer processes, which share the partitions
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = at_most(16))]
    pub(crate) consumers: u64,
    /// Writes the same rows on both servers and replicates in both directions
    #[arg(long, conflicts_with_all = ["only", "keep"])]
    pub(crate) two_way: bool,
    /// Runs one part of the demo on the configured stream, without a producer or a consumer
    #[arg(long, value_enum, value_name = "PART")]
    pub(crate) only: Option<DemoPart>,
    /// Leaves everything running and prints commands to inspect it
    #[arg(long)]
    pub(crate) keep: bool,
    /// The publisher [default: WALBRAID_PUBLISHER_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) publisher: Option<String>,
    /// The subscriber [default: WALBRAID_SUBSCRIBER_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) subscriber: Option<String>,
    /// Kafka's bootstrap servers [default: WALBRAID_KAFKA]
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) kafka: Option<String>,
    /// The Schema Registry [default: WALBRAID_REGISTRY_URL]
    #[arg(long, value_name = "URL")]
    pub(crate) registry: Option<String>,
    /// Directory for the configuration and logs [default: a new temporary directory]
    #[arg(long, value_name = "D")]
    pub(crate) dir: Option<PathBuf>,
}

/// A part of the demo.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum DemoPart {
    /// Creates the shop's tables on both sides, and the publication
    Shop,
    /// Does the same, and inserts the first rows on the publisher
    Stock,
    /// Stocks the shop, runs the load, and compares both sides
    Load,
    /// Removes the shop's tables from both sides, and the publication
    Clear,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn shared_options_stand_before_or_after_the_command() {
        let check = |line: &str| {
            let parsed = CommandLine::try_parse_from(line.split_whitespace());
            let shared = parsed
                .unwrap_or_else(|error| panic!("{line}: {error}"))
                .shared;
            assert_eq!(shared.file(), PathBuf::from("w.toml"), "{line}");
            assert_eq!(shared.settings, ["a=1", "b=2"], "{line}");
            assert_eq!(shared.log_format, LogFormat::Json, "{line}");
        };
        check("walbraid status --config w.toml --set a=1 --set b=2 --log-format json");
        check("walbraid --config w.toml --set a=1 --set b=2 --log-format json status --json");
    }
}
