//! `walbraid completions` and `walbraid man`: files generated from the command-line definition.

use std::io::{self, Write};
use std::path::Path;

use clap::{Command, CommandFactory};
use clap_complete::Shell;
use clap_mangen::Man;
use walbraid_schemas::{Stop, StopKind};

use crate::args::{CommandLine, help};
use crate::report::output::block;

/// Prints the completion script.
pub(crate) fn completions(shell: Shell) {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CommandLine::command(), "walbraid", &mut script);
    block(String::from_utf8_lossy(&script));
}

/// Writes `walbraid.1` and one page per command.
pub(crate) fn man(directory: &Path) -> Result<(), Stop> {
    let mut command = CommandLine::command().disable_help_subcommand(true);
    command.build();
    std::fs::create_dir_all(directory)
        .and_then(|()| write_pages(&command, "", directory))
        .map_err(|error| {
            let message = format!("cannot write to \"{}\": {error}", directory.display());
            Stop::new(StopKind::Usage, message).hint("Specify a writable directory.")
        })
}

/// Writes the pages of a command and its subcommands. `path` is empty, or such as "schema diff".
fn write_pages(command: &Command, path: &str, directory: &Path) -> io::Result<()> {
    for inner in command.get_subcommands() {
        let path = format!("{path} {}", inner.get_name());
        write_pages(inner, path.trim_start(), directory)?;
    }
    let (man, mut page) = (Man::new(command.clone()), Vec::new());
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if path.is_empty() {
        write_groups(command, &mut page)?;
        man.render_version_section(&mut page)?;
    } else if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    for (place, (line, effect)) in help::examples(path).enumerate() {
        if place == 0 {
            writeln!(page, ".SH EXAMPLES")?;
        }
        writeln!(
            page,
            ".TP\n\\fB{}\\fR\n{}",
            escape_roff(&line),
            escape_roff(effect)
        )?;
    }
    std::fs::write(directory.join(man.get_filename()), page)
}

fn write_groups(command: &Command, page: &mut Vec<u8>) -> io::Result<()> {
    writeln!(page, ".SH COMMANDS")?;
    for (task, names) in help::GROUPS {
        writeln!(page, ".SS {task}")?;
        for name in *names {
            let title = escape_roff(&format!("walbraid-{name}"));
            let summary = escape_roff(&help::summary(command, name));
            writeln!(page, ".TP\n\\fB{title}\\fR(1)\n{summary}")?;
            if let Some(example) = help::main_example(name) {
                writeln!(page, ".br\n$ {}", escape_roff(&example))?;
            }
        }
    }
    Ok(())
}

/// Keeps hyphens and quotes in ASCII, so that an example can be pasted.
fn escape_roff(text: &str) -> String {
    let text = text.replace('\\', r"\e").replace('-', r"\-");
    text.replace('\'', r"\(aq")
}
