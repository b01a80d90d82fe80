//! Makes the commands in a hint act on the configuration that is in use.
//!
//! Hints name commands without `--config`. If the default configuration is another one, a pasted
//! command would act on the wrong stream or subscriber. If there is none, it would fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::CommandFactory;
use walbraid_admin::operator::options::SqlServer;
use walbraid_schemas::error::name_init_script;

use super::output::line;
use crate::args::{CommandLine, GlobalArgs};

/// The texts that precede a command. "The walbraid schema" is none.
const COMMAND_LEADS: [&str; 6] = ["`", "\"", ": ", "run ", "Run ", "with "];

/// Set if commands need `--config`.
static CONFIG_OPTION: OnceLock<ConfigOption> = OnceLock::new();

/// For each script that `init` has written beside the configuration: a hint's words, and its file.
static SCRIPTS: OnceLock<Vec<(String, String)>> = OnceLock::new();

struct ConfigOption {
    /// The configuration's path as a shell word.
    path: String,
    /// The commands that must be given it.
    commands: Vec<String>,
}

impl ConfigOption {
    fn add_to_commands(&self, text: &str) -> String {
        let mut pieces = text.split("walbraid ");
        let mut rendered = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let mut words = piece.split(|one: char| one != '-' && !one.is_ascii_lowercase());
            let word = words.next().unwrap_or_default();
            let is_command = self.commands.iter().any(|command| command == word)
                && COMMAND_LEADS.iter().any(|lead| rendered.ends_with(lead));
            rendered.push_str("walbraid ");
            if is_command {
                rendered.extend(["--config ", self.path.as_str(), " "]);
            }
            rendered.push_str(piece);
        }
        rendered
    }
}

/// The file of a server's script.
pub(crate) fn locate_script(configuration: &Path, server: SqlServer) -> PathBuf {
    configuration.with_extension(format!("{}.sql", server.name()))
}

/// Notes the configuration of this process. Called once.
pub(crate) fn use_configuration(shared: &GlobalArgs) {
    let (file, default) = (shared.file(), GlobalArgs::default_file());
    let find_script = |server: SqlServer| {
        let script = locate_script(&file, server);
        (script.is_file()).then(|| (name_init_script(server.name()), shell_word(&script)))
    };
    let servers = [SqlServer::Publisher, SqlServer::Subscriber];
    SCRIPTS.get_or_init(|| servers.into_iter().filter_map(find_script).collect());
    let is_other = match fs::canonicalize(default) {
        Ok(default) => fs::canonicalize(&file).ok() != Some(default),
        Err(_) => file.is_file(),
    };
    if is_other {
        let command_line = CommandLine::command();
        let commands = command_line.get_subcommands();
        let names = commands.map(|command| command.get_name().to_owned());
        CONFIG_OPTION.get_or_init(|| ConfigOption {
            path: shell_word(&file),
            commands: names.collect(),
        });
    }
}

/// Adds `--config` to the commands in `text`, if they need it, and names the scripts' files.
pub(crate) fn qualify_commands(text: &str) -> String {
    let text =
        (CONFIG_OPTION.get()).map_or_else(|| text.to_owned(), |one| one.add_to_commands(text));
    let scripts = SCRIPTS.get().into_iter().flatten();
    scripts.fold(text, |text, (words, file)| text.replace(words, file))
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
            commands: ["schema", "mark-synced", "skip"].map(str::to_owned).into(),
        };
        for (hint, is_command) in [
            ("Run `walbraid schema apply`.", true),
            ("Run walbraid mark-synced.", true),
            ("Or run: walbraid skip --lsn 0/1", true),
            ("Drop the walbraid schema.", false),
            ("See \"walbraid help x\".", false),
            ("Run \"walbraid --config a.toml skip\".", false),
        ] {
            let option = if is_command { "--config b.toml " } else { "" };
            let expected = hint.replace("walbraid ", &format!("walbraid {option}"));
            assert_eq!(config.add_to_commands(hint), expected);
        }
    }
}
