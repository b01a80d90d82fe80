//! Makes the commands in a hint act on the configuration that is in use.
//!
//! Hints name commands without `--config`. If the default configuration is another one, a pasted
//! command would act on the wrong stream or subscriber. If there is none, it would fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::{Command, CommandFactory};
use walbraid_admin::operator::options::SqlServer;

use super::output::line;
use crate::args::{CommandLine, GlobalArgs};

/// Set if commands need `--config`.
static CONFIG_OPTION: OnceLock<ConfigOption> = OnceLock::new();

struct ConfigOption {
    /// The configuration's path as a shell word.
    path: String,
    /// The grammar of the command line, which says what is a command.
    program: Command,
}

impl ConfigOption {
    fn add_to_commands(&self, text: &str) -> String {
        let mut pieces = text.split("walbraid ");
        let mut rendered = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let is_command = !rendered.ends_with(is_name_character) && self.starts_command(piece);
            rendered.push_str("walbraid ");
            if is_command {
                rendered.extend(["--config ", self.path.as_str(), " "]);
            }
            rendered.push_str(piece);
        }
        rendered
    }

    /// Whether the first words name a command, and its subcommand if it has any.
    fn starts_command(&self, text: &str) -> bool {
        let mut words = text.split(|one| !is_name_character(one));
        let mut command = &self.program;
        while command.has_subcommands() {
            match words.next().and_then(|word| command.find_subcommand(word)) {
                Some(subcommand) => command = subcommand,
                None => return false,
            }
        }
        true
    }
}

fn is_name_character(one: char) -> bool {
    one.is_alphanumeric() || matches!(one, '-' | '_')
}

/// The file of a server's script.
pub(crate) fn locate_script(configuration: &Path, server: SqlServer) -> PathBuf {
    configuration.with_extension(format!("{}.sql", server.name()))
}

/// Notes the configuration of this process. Called once.
pub(crate) fn use_configuration(shared: &GlobalArgs) {
    let (file, default) = (shared.file(), GlobalArgs::default_file());
    for server in [SqlServer::Publisher, SqlServer::Subscriber] {
        let script = locate_script(&file, server);
        if script.is_file() {
            walbraid_wire::use_init_script(server.name(), shell_word(&script));
        }
    }
    let is_other = match fs::canonicalize(default) {
        Ok(default) => fs::canonicalize(&file).ok() != Some(default),
        Err(_) => file.is_file(),
    };
    if is_other {
        CONFIG_OPTION.get_or_init(|| ConfigOption {
            path: shell_word(&file),
            program: CommandLine::command(),
        });
    }
}

/// Adds `--config` to the commands in `text`, if they need it.
pub(crate) fn qualify_commands(text: &str) -> String {
    (CONFIG_OPTION.get()).map_or_else(|| text.to_owned(), |one| one.add_to_commands(text))
}

/// Prints a line that recommends commands.
pub(crate) fn advice(text: impl ToString) {
    line(qualify_commands(&text.to_string()));
}

/// The path as one word of a shell command.
pub(crate) fn shell_word(path: &Path) -> String {
    walbraid_schemas::process::shell::shell_word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_get_the_configuration() {
        let config = ConfigOption {
            path: "b.toml".to_owned(),
            program: CommandLine::command(),
        };
        for (hint, is_command) in [
            ("Run `walbraid schema apply`.", true),
            ("Run walbraid mark-synced.", true),
            ("Or run: walbraid skip --lsn 0/1", true),
            ("Then walbraid check shows the effect.", true),
            ("Drop the walbraid schema.", false),
            ("Do it with walbraid schema locked.", false),
            ("Role \"my_walbraid status\" lacks it.", false),
            ("Run walbraid near the brokers.", false),
            ("See \"walbraid help x\".", false),
            ("Run \"walbraid --config a.toml skip\".", false),
        ] {
            let option = if is_command { "--config b.toml " } else { "" };
            let expected = hint.replace("walbraid ", &format!("walbraid {option}"));
            assert_eq!(config.add_to_commands(hint), expected);
        }
    }
}
