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

/// What replaces "walbraid " before a command, and the commands that read a configuration.
static REWRITE: OnceLock<(String, Vec<String>)> = OnceLock::new();

/// Notes the configuration of this process. Called once.
pub(crate) fn use_configuration(shared: &GlobalArgs) {
    let (file, default) = (shared.file(), GlobalArgs::default_file());
    if fs::canonicalize(default).is_ok_and(|one| fs::canonicalize(&file).ok() != Some(one)) {
        let program = format!("walbraid --config {} ", shell_word(&file));
        let command_line = CommandLine::command();
        let names = command_line.get_subcommands().map(|one| one.get_name());
        let names = names.filter(|name| *name != "help").map(str::to_owned);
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

/// A command follows a quotation mark, a colon, "run" or "with". "The walbraid schema" is none.
fn replace_program(text: &str, program: &str, commands: &[String]) -> String {
    let mut pieces = text.split("walbraid ");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let word = piece.split(|one: char| one != '-' && !one.is_ascii_lowercase());
        let is_command = word
            .take(1)
            .any(|word| commands.iter().any(|one| one == word))
            && ["`", "\"", ": ", "run ", "Run ", "with "]
                .iter()
                .any(|before| result.ends_with(before));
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
