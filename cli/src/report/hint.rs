//! Makes the commands in a hint act on the configuration that is in use.
//!
//! Hints name commands without `--config`. If the default configuration is another one, a pasted
//! command would act on the wrong stream or subscriber.

use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use clap::CommandFactory;

use super::output::line;
use crate::args::{CommandLine, GlobalArgs};

/// The text that replaces "walbraid " before a command, and the names of all commands but `help`.
static REWRITE: OnceLock<(String, Vec<String>)> = OnceLock::new();

/// The texts that precede a command. "The walbraid schema" is none.
const COMMAND_LEADS: [&str; 6] = ["`", "\"", ": ", "run ", "Run ", "with "];

/// Notes the configuration of this process. Called once.
pub(crate) fn use_configuration(shared: &GlobalArgs) {
    let (file, default) = (shared.file(), GlobalArgs::default_file());
    if fs::canonicalize(default).is_ok_and(|one| fs::canonicalize(&file).ok() != Some(one)) {
        let program = format!("walbraid --config {} ", shell_word(&file));
        let command_line = CommandLine::command();
        let commands = command_line.get_subcommands();
        let names = commands.map(|command| command.get_name().to_owned());
        REWRITE.get_or_init(|| (program, names.collect()));
    }
}

/// Adds `--config` to the commands in `text`, if they need it.
pub(crate) fn qualify_commands(text: &str) -> String {
    match REWRITE.get() {
        Some((program, commands)) => replace_program(text, program, commands),
        None => text.to_owned(),
    }
}

/// Prints a line that recommends commands.
pub(crate) fn advice(text: impl ToString) {
    line(qualify_commands(&text.to_string()));
}

fn replace_program(text: &str, program: &str, commands: &[String]) -> String {
    let mut pieces = text.split("walbraid ");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let mut words = piece.split(|one: char| one != '-' && !one.is_ascii_lowercase());
        let word = words.next().unwrap_or_default();
        let is_command = commands.iter().any(|command| command == word)
            && COMMAND_LEADS.iter().any(|lead| result.ends_with(lead));
        result.extend([if is_command { program } else { "walbraid " }, piece]);
    }
    result
}

/// The path as one word of a shell command.
pub(crate) fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.contains(|one: char| !one.is_ascii_alphanumeric() && !"/._-".contains(one)) {
        format!("'{}'", text.replace('\'', "'\\''"))
    } else {
        text.into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_get_the_option() {
        let commands = ["schema", "mark-synced", "skip"].map(str::to_owned);
        let text = "Run `walbraid schema apply` on the walbraid schema, or \"walbraid help x\". \
                    Run walbraid mark-synced. Or run: walbraid skip --lsn 0/1";
        let expected = "Run `W schema apply` on the walbraid schema, or \"walbraid help x\". \
                        Run W mark-synced. Or run: W skip --lsn 0/1";
        assert_eq!(replace_program(text, "W ", &commands), expected);
    }
}
