//! The groups and the examples of `--help` and of the man pages.
//!
//! clap lists all commands under one heading, so the overview is a template that is built here.

use std::fmt::Write;

use clap::{Command, Subcommand};

use super::CliCommand;

/// Each task and its commands, in the order in which a new user needs them.
pub(crate) const GROUPS: &[(&str, &[&str])] = &[
    ("Set up a stream", &["init", "check", "setup", "teardown"]),
    ("Replicate", &["run", "produce", "consume", "export"]),
    ("Monitor", &["status", "wait", "doctor"]),
    ("Migrate", &["schema", "verify", "cutover"]),
    (
        "Repair",
        &["resync", "promote", "conflicts", "skip", "mark-synced"],
    ),
    ("Inspect", &["tail", "explain", "dag"]),
    ("Other", &["demo", "completions", "man"]),
];

/// The commands whose first example is also in the overview.
const MAIN_COMMANDS: &[&str] = &[
    "init", "check", "setup", "run", "status", "wait", "doctor", "schema", "verify", "cutover",
    "resync", "tail",
];

/// Each example's arguments, and what it does.
#[rustfmt::skip]
const EXAMPLES: &[(&str, &str)] = &[
    ("init --goal replica --owner app --publisher postgres://walbraid@db1/shop",
     "Write walbraid.toml and the SQL, with placeholders for the other servers"),
    ("init --goal migration,export --owner app", "Move an application, and export its changes"),
    ("init --print-sql publisher", "Print the publisher's SQL again"),
    ("check --config shop.toml", "Check a configuration, before or after setup"),
    ("check --verbose", "List every table and SQL statement"),
    ("setup --create-schema", "Create the stream and the tables that the subscriber lacks"),
    ("setup --create-schema=all", "For a migration, also create views, functions and grants"),
    ("teardown", "Remove the stream, after its processes have been stopped"),
    ("run --config shop.toml", "Replicate until stopped"),
    ("produce --config shop.toml", "Run the publisher's side in a process of its own"),
    ("consume --set consumer.workers=4", "Apply with four workers"),
    ("consume --until 0/5A3C1ED8", "Apply what committed before that transaction, and exit"),
    ("export", "Run the export until stopped"),
    ("export --again public.orders", "Have the running export write a table's rows again"),
    ("status --watch", "Repeat the report every 2 seconds"),
    ("status --strict", "For monitoring, exit with code 4 unless the stream is healthy"),
    ("status --listen 127.0.0.1:9188", "Serve the status page"),
    ("wait --timeout 600", "Wait up to 10 minutes for copies, index builds and changes"),
    ("wait --lsn 0/5A3C1F08", "Wait for one position of the publisher's WAL"),
    ("doctor --max-age 300", "Examine both servers, and tolerate transactions of 5 minutes"),
    ("doctor --url postgres://me@db1/shop", "Examine any server, without a configuration"),
    ("schema diff --sql", "Print the statements that would make the schemas equal"),
    ("schema apply", "Run those statements on the subscriber, after confirmation"),
    ("verify --table 'public.order*'", "Compare some tables; without --table, compare all"),
    ("verify --repair", "Compare all tables, and fix the subscriber's rows after confirmation"),
    ("cutover --check", "Rehearse while the applications still write"),
    ("cutover", "After stopping the applications, make the subscriber their server"),
    ("cutover --reverse", "Also replace the stream with one in the other direction"),
    ("cutover --switch --reverse", "Move running applications, with a short pause"),
    ("promote", "After losing the publisher, find out whether the subscriber can take writes"),
    ("promote --until 0/5A3C1ED8", "Promote a delayed subscriber just before that transaction"),
    ("resync public.orders", "Copy one table again, while the others keep replicating"),
    ("conflicts --table public.orders --limit 10", "Show a table's newest conflicts"),
    ("skip --lsn 0/5A3C1ED8", "Skip the transaction that the error message names"),
    ("mark-synced public.orders", "Clear a table's mark, and accept what differs now"),
    ("tail --follow --table public.orders", "Print a table's changes as they arrive"),
    ("tail --since 2026-05-01T08:30:00Z --operation delete", "Find a mistaken DELETE"),
    ("explain", "Show why transactions waited"),
    ("dag --html dag.html", "Draw the dependencies of the next 200 transactions"),
    ("completions bash", "Print the script for bash"),
    ("man /usr/local/share/man/man1", "Install the man pages"),
];

/// The examples of a command such as "schema" or "schema diff": a command line, and what it does.
pub(crate) fn examples(command: &str) -> impl Iterator<Item = (String, &'static str)> {
    EXAMPLES.iter().filter_map(move |(arguments, effect)| {
        let rest = arguments.strip_prefix(command)?;
        let is_whole_name = rest.is_empty() || rest.starts_with(' ');
        is_whole_name.then(|| (format!("walbraid {arguments}"), *effect))
    })
}

/// The example that the overview shows for a command, if it is a main one.
pub(crate) fn main_example(command: &str) -> Option<String> {
    let (line, _) = examples(command).next()?;
    MAIN_COMMANDS.contains(&command).then_some(line)
}

/// The summary of a subcommand of `parent`.
pub(crate) fn summary(parent: &Command, name: &str) -> String {
    let about = parent.find_subcommand(name).and_then(Command::get_about);
    about.map(ToString::to_string).unwrap_or_default()
}

/// The template of `walbraid --help`.
pub(super) fn overview() -> String {
    let commands = CliCommand::augment_subcommands(Command::new("walbraid"));
    let styles = commands.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        let _ = writeln!(text, "\n{header}{task}:{header:#}");
        for name in *names {
            let summary = summary(&commands, name);
            let _ = writeln!(text, "  {literal}{name:<13}{literal:#}{summary}");
            if let Some(example) = main_example(name) {
                let _ = writeln!(text, "{:17}$ {example}", "");
            }
        }
    }
    format!(
        "{text}\n{header}Options:{header:#}\n{{options}}\n\n\"walbraid help COMMAND\" describes a \
         command, and \"walbraid help manual\" lists the manual's pages."
    )
}

/// Appends the examples to the help of a command and of its subcommands.
pub(super) fn add_examples(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let command = command.mut_subcommands(|inner| {
        let path = format!("{name} {}", inner.get_name());
        add_examples_of(inner, &path)
    });
    add_examples_of(command, &name)
}

fn add_examples_of(command: Command, path: &str) -> Command {
    let entries = examples(path).map(|(line, effect)| format!("  {effect}:\n    $ {line}"));
    let entries = Vec::from_iter(entries).join("\n");
    if entries.is_empty() {
        return command;
    }
    let header = *command.get_styles().get_header();
    command.after_help(format!("{header}Examples:{header:#}\n{entries}"))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::args::CommandLine;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut grouped = Vec::from_iter(GROUPS.iter().flat_map(|(_, names)| *names).copied());
        let command = CommandLine::command();
        let mut defined = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        grouped.sort_unstable();
        defined.sort_unstable();
        assert_eq!(grouped, defined);
    }

    #[test]
    fn every_example_parses() {
        for (arguments, _) in EXAMPLES {
            let words = arguments.split(' ').map(|word| word.trim_matches('\''));
            let parsed = CommandLine::try_parse_from(["walbraid"].into_iter().chain(words));
            parsed.unwrap_or_else(|error| panic!("{arguments}: {error}"));
        }
    }

    #[test]
    fn the_overview_fits_and_has_an_example_of_each_main_command() {
        let help = CommandLine::command().render_help().to_string();
        for name in MAIN_COMMANDS {
            assert!(
                help.contains(&format!("$ walbraid {name} ")),
                "{name}: {help}"
            );
        }
        let (commands, _) = help.split_once("Options:").unwrap();
        assert!(
            commands.lines().skip(1).all(|line| line.len() <= 100),
            "{help}"
        );
    }
}
