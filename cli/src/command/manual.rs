//! `walbraid help PAGE [SECTION]`: prints the manual, which is compiled into the binary.
//!
//! `walbraid help` and `walbraid help COMMAND` are left to clap. No page has the name of a command.

mod page;

use clap::{CommandFactory, Parser};
use walbraid_schemas::{Stop, StopKind};

use self::page::{ManualPage, PAGES};
use crate::args::CommandLine;
use crate::args::install::{HelpArgs, HelpCommand, HelpLine};
use crate::report::output::{block, line};

/// The name that lists the pages.
const INDEX: &str = "manual";

/// The command line of this process, if it asks for help on something other than a command.
pub(crate) fn requested() -> Option<HelpLine> {
    let line = HelpLine::try_parse().ok()?;
    let HelpCommand::Help(HelpArgs { page, .. }) = &line.command;
    let is_command = page == "help" || CommandLine::command().find_subcommand(page).is_some();
    (!is_command).then_some(line)
}

/// Prints the list of pages, a page, or a section.
pub(crate) fn run(HelpCommand::Help(options): &HelpCommand) -> Result<(), Stop> {
    if options.page == INDEX {
        print_index();
        return Ok(());
    }
    let page = find_page(&options.page).ok_or_else(|| unknown_page(&options.page))?;
    let text = match &options.section {
        None => page.text,
        Some(anchor) => page
            .section(anchor)
            .ok_or_else(|| unknown_section(page, anchor))?,
    };
    block(page::plain_text(text).trim_end());
    Ok(())
}

fn find_page(name: &str) -> Option<&'static ManualPage> {
    PAGES.iter().find(|page| page.name() == name)
}

fn print_index() {
    line("Usage: walbraid help PAGE [SECTION]");
    for pages in PAGES.chunk_by(|one, other| one.part == other.part) {
        line("");
        line(format_args!("{}:", pages[0].part));
        for page in pages {
            line(format_args!("  {:<23}{}", page.name(), page.title()));
        }
    }
}

fn unknown_page(name: &str) -> Stop {
    let command = CommandLine::command();
    let commands = command.get_subcommands().map(|one| one.get_name().into());
    let names = PAGES.iter().map(ManualPage::name).chain(commands);
    let nearest = names.min_by_key(|known| strsim::levenshtein(known, name));
    let guess = nearest
        .filter(|known| strsim::levenshtein(known, name) <= 2)
        .map(|known| format!("Did you mean \"{known}\"? "));
    let message = format!("there is no command or manual page named \"{name}\"");
    Stop::new(StopKind::Usage, message).hint(format!(
        "{}\"walbraid help\" lists the commands, and \"walbraid help manual\" the pages.",
        guess.unwrap_or_default()
    ))
}

fn unknown_section(page: &ManualPage, anchor: &str) -> Stop {
    let anchors = Vec::from_iter(page.headings().into_iter().map(|heading| heading.anchor));
    let message = format!("page \"{}\" has no section \"{anchor}\"", page.name());
    Stop::new(StopKind::Usage, message).hint(format!("Its sections are: {}.", anchors.join(", ")))
}
