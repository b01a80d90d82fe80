//! `walbraid completions` and `walbraid man`: files generated from the command-line definition.

use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;
use walbraid_schemas::{Stop, StopKind};

use crate::args::CommandLine;
use crate::report::output::block;

/// Prints the completion script.
pub(crate) fn completions(shell: Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::command(), "walbraid", &mut script);
    block(String::from_utf8_lossy(&script));
}

/// Writes `walbraid.1` and one page per command.
pub(crate) fn man(directory: &Path) -> Result<(), Stop> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(CommandLine::command(), directory))
        .map_err(|error| {
            let message = format!("cannot write to \"{}\": {error}", directory.display());
            Stop::new(StopKind::Usage, message).hint("Specify a writable directory.")
        })
}
