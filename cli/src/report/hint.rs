//! Makes the commands in a hint act on the configuration that is in use.
//!
//! Hints name commands without `--config`. If the default configuration is another one, a pasted
//! command would act on the wrong stream or subscriber. If there is none, it would fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::CommandFactory;
use walbraid_admin::operator::options::SqlServer;
use walbraid_admin::text;
use walbraid_schemas::stop_text::{HintContext, name_init_script, render_hint};

use super::output::line;
use crate::args::{CommandLine, GlobalArgs};

/// Set if commands need `--config`.
static CONTEXT: OnceLock<HintContext> = OnceLock::new();

/// For each script that `init` has written beside the configuration: a hint's words, and its file.
static SCRIPTS: OnceLock<Vec<(String, String)>> = OnceLock::new();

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
        CONTEXT.get_or_init(|| HintContext {
            is_retried: false,
            config: Some((shell_word(&file), names.collect())),
        });
    }
}

/// Adds `--config` to the commands in `text`, if they need it, and names the scripts' files.
pub(crate) fn qualify_commands(text: &str) -> String {
    let text = render_hint(text, CONTEXT.get().unwrap_or(&HintContext::default()));
    let scripts = SCRIPTS.get().into_iter().flatten();
    scripts.fold(text, |text, (words, file)| text.replace(words, file))
}

/// Prints a line that recommends commands.
pub(crate) fn advice(text: impl ToString) {
    line(qualify_commands(&text.to_string()));
}

/// The path as one word of a shell command.
pub(crate) fn shell_word(path: &Path) -> String {
    text::shell_word(&path.to_string_lossy())
}
