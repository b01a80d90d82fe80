//! Reads the options and the code blocks of `docs/guides/sinks.md`.

use walbraid_tests::workspace::root;

/// The end of the lines that a recipe has only for the migration's columns.
const ADDED_LATER: &str = "-- added later";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum EventFormat {
    Avro,
    Json,
}

impl EventFormat {
    pub(super) fn choose<T>(self, avro: T, json: T) -> T {
        match self {
            Self::Avro => avro,
            Self::Json => json,
        }
    }
}

fn read_page() -> String {
    std::fs::read_to_string(root().join("docs/guides/sinks.md")).unwrap()
}

/// The options of `init` for a sink, from the page's table.
pub(super) fn find_options(sink: &str, format: EventFormat) -> String {
    let page = read_page();
    let start = format!("| {sink} |");
    let row = page.lines().find_map(|line| line.strip_prefix(&start));
    let (avro, json) = row.unwrap().split_once('|').unwrap();
    let code = format.choose(avro, json).split('`').nth(1);
    code.unwrap_or_default().to_owned()
}

/// All code blocks of a section. Their number must fit, so that no new block goes untested.
pub(super) fn read_blocks<const COUNT: usize>(heading: &str) -> [String; COUNT] {
    let page = read_page();
    let start = format!("{heading}\n");
    let section = page.split("\n## ").find(|one| one.starts_with(&start));
    let blocks = section.unwrap().split("```").skip(1).step_by(2);
    let blocks = blocks.map(|block| block.split_once('\n').unwrap().1.to_owned());
    Vec::from_iter(blocks).try_into().unwrap()
}

/// A recipe as it is before the migration.
pub(super) fn omit_new_columns(recipe: &str) -> String {
    let lines = recipe.lines().filter(|line| !line.ends_with(ADDED_LATER));
    Vec::from_iter(lines).join("\n")
}

pub(super) fn split_statements(script: &str) -> impl Iterator<Item = &str> {
    let statements = script.split(';').map(str::trim);
    statements.filter(|statement| !statement.is_empty())
}
