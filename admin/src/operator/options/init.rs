//! Options of `init`.

use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, ValueEnum};

use super::SqlServer;
use crate::config::draft::ConfigDraft;
use crate::config::names::derive_slot_name;

pub(crate) const EXAMPLE_PUBLISHER: &str = "postgres://walbraid@publisher.example/app";
pub(crate) const EXAMPLE_KAFKA: &str = "kafka.example:9092";
pub(crate) const EXAMPLE_SUBSCRIBER: &str = "postgres://walbraid@subscriber.example/app";
pub(crate) const EXAMPLE_REGISTRY: &str = "http://registry.example:8081";

/// Options of `init`.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("purpose").args(["goals", "from_debezium"]).multiple(true)))]
pub struct InitArgs {
    /// The goal of the stream. The configuration then needs no edit, and each server's SQL is
    /// complete. Separate several goals with commas
    #[arg(long = "goal", value_enum, value_name = "GOAL", value_delimiter = ',')]
    pub goals: Vec<StreamGoal>,
    /// Configures an export like this Debezium connector, given as a file of Kafka Connect, Strimzi
    /// or Debezium Server. It implies the goal "export"
    #[arg(long, value_name = "FILE", conflicts_with_all = ["print_sql", "print_kafka"])]
    pub from_debezium: Option<PathBuf>,
    /// The keys that follow from that connector and the other options.
    #[arg(skip)]
    pub(crate) translated: ConfigDraft,
    /// Whether the script creates the connector's publication if it is missing.
    #[arg(skip)]
    pub creates_publication: bool,
    /// With a goal, does not replicate schema changes
    #[arg(long, requires = "purpose", conflicts_with = "print_sql")]
    pub(crate) no_ddl: bool,
    /// With a goal, does not replicate sequences
    #[arg(long, requires = "goals", conflicts_with = "print_sql")]
    pub(crate) no_sequences: bool,
    /// For a migration, omits the privileges that cutover --reverse needs
    #[arg(long, requires = "goals")]
    pub(crate) no_reverse: bool,
    /// With --from-debezium, writes whole rows instead of placeholders, as other exports do by
    /// default
    #[arg(long, requires = "purpose", conflicts_with = "print_sql")]
    pub(crate) whole_rows: bool,
    /// The subscriber will be a clone of the publisher, for setup --from-clone
    #[arg(long = "clone")]
    pub is_clone: bool,
    /// The stream's name, from which the slot's and the topic's names are derived
    #[arg(long, value_name = "NAME", default_value = "main")]
    pub stream: String,
    /// The source database
    #[arg(
        long,
        value_name = "URL",
        default_value = EXAMPLE_PUBLISHER
    )]
    pub publisher: String,
    /// The source database on a standby, from which tables are copied
    #[arg(long, value_name = "URL", conflicts_with = "print_sql")]
    pub standby: Option<String>,
    /// With --standby, keeps the slot on the standby, and decodes the stream there
    #[arg(long, requires = "standby")]
    pub slot_on_standby: bool,
    /// The target database
    #[arg(long, value_name = "URL", default_value = EXAMPLE_SUBSCRIBER)]
    pub subscriber: String,
    /// Kafka's bootstrap servers
    #[arg(long, value_name = "HOST:PORT", default_value = EXAMPLE_KAFKA)]
    pub kafka: String,
    /// The schema registry.
    #[arg(long, value_name = "URL")]
    #[arg(help = format!(
        "The schema registry. Only an Avro export needs one, and only it gets the default \
         [default: {EXAMPLE_REGISTRY}]"
    ))]
    pub registry: Option<String>,
    /// An existing publication [default: the publisher's SQL creates one]
    #[arg(long, value_name = "NAME")]
    pub publication: Option<String>,
    /// A schema of the publisher with tables to replicate; may be repeated. With --set
    /// subscriber.schemas=SOURCE=TARGET, which gives a schema another name on the subscriber, the
    /// sources replace the default [default: the whole database]
    #[arg(long = "schema", value_name = "NAME")]
    pub schemas: Vec<String>,
    /// A role that owns the application's objects; selects the grants for a full migration, and
    /// may be repeated. With a goal, they are read from the publisher if its login works
    #[arg(long = "owner", value_name = "ROLE", value_parser = NonEmptyStringValueParser::new())]
    pub owners: Vec<String>,
    /// With a goal, another role that has privileges on the application's objects; may be repeated
    #[arg(long = "role", value_name = "ROLE", value_parser = NonEmptyStringValueParser::new())]
    pub roles: Vec<String>,
    /// Prints one server's SQL for the existing configuration, for psql, and writes no file
    #[arg(long, value_enum, value_name = "SERVER")]
    #[arg(conflicts_with_all = ["stream", "publisher", "subscriber", "kafka", "registry"])]
    #[arg(conflicts_with = "publication")]
    pub print_sql: Option<SqlServer>,
    /// With --print-sql, prints the SQL that removes what that server's script added; run it after
    /// teardown
    #[arg(long, requires = "print_sql")]
    pub undo: bool,
    /// Prints the Kafka topics and ACLs that the existing configuration needs, and writes no file
    #[arg(long, value_enum, value_name = "FORMAT")]
    #[arg(num_args = 0..=1, default_missing_value = "commands")]
    #[arg(conflicts_with_all = ["stream", "publisher", "subscriber", "kafka", "registry"])]
    #[arg(conflicts_with_all = ["publication", "print_sql", "goals", "standby", "is_clone"])]
    #[arg(conflicts_with_all = ["schemas", "owners", "roles", "undo", "no_reverse"])]
    pub print_kafka: Option<KafkaListFormat>,
}

/// The output of `init --print-kafka`.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum KafkaListFormat {
    /// A shell script with kafka-topics.sh and kafka-acls.sh
    Commands,
    /// Resources for Strimzi's operators
    Strimzi,
}

impl InitArgs {
    /// Whether the stream has a subscriber.
    pub fn has_subscriber(&self) -> bool {
        self.goals.is_empty() || self.goals.iter().any(|goal| *goal != StreamGoal::Export)
    }

    /// The name of the slot, and of the publication that the SQL creates.
    pub fn name_slot(&self) -> String {
        derive_slot_name(&self.stream)
    }
}

/// A purpose of a stream.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum StreamGoal {
    /// Keep a copy of the database
    Replica,
    /// Move the application to the subscriber, with a way back
    Migration,
    /// Write one topic per table, for other systems
    Export,
}
