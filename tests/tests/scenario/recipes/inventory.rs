//! Finds the manual's recipes, and checks that none that writes to a database is overlooked.
//!
//! A recipe is a shell or SQL block, or a statement in the text that the reader is told to run.

use std::path::Path;

use walbraid_tests::workspace::root;

use super::{archive, by_hand, node, restore};

/// A page, from the repository's root, and words that only one of its recipes has.
pub(super) type RecipeName = (&'static str, &'static str);

/// `crate::tutorials` runs every shell block of these pages beside an application.
const TUTORIALS: [&str; 5] = [
    "docs/start/live-migration.md",
    "docs/start/events.md",
    "docs/start/major-upgrade.md",
    "docs/start/migration.md",
    "docs/start/replica.md",
];

/// `crate::tutorials` also runs every block of this page. Its recipes write only to the sinks.
const SINKS: &str = "docs/guides/sinks.md";

/// `crate::tutorials` runs every block of these pages while clients write through a pooler.
const SWITCH: &str = "docs/guides/switch.md";
const POOLERS: &str = "docs/guides/poolers.md";

/// `crate::tutorials` follows this page through a site's life, with separate processes for `run`.
const OTHER_READERS: &str = "docs/guides/other-readers.md";

/// `crate::schema_map` runs every block of this page. They are the tutorials' commands.
const SEVERAL_DATABASES: &str = "docs/guides/several-databases.md";

const AS_TUTORIAL: &str = "a tutorial runs the same commands";
const NEW_DATABASE: &str = "it fills a new database, which has no application; `capture` runs it";

/// The recipes that no test runs beside an application, and why.
const NOT_RUN: &[(RecipeName, &str)] = &[
    (("README.md", "walbraid init"), AS_TUTORIAL),
    (
        ("docs/guides/coming-from-debezium.md", "--from-debezium"),
        "it writes only files; `debezium` runs it",
    ),
    (("docs/guides/export.md", "walbraid setup"), AS_TUTORIAL),
    (
        ("docs/guides/fan-out.md", "DROP SCHEMA"),
        "it prepares a restored copy, which has no application yet",
    ),
    (
        ("docs/guides/manual-migrations.md", "ALTER PUBLICATION"),
        "it is part of the reader's own migration, and locks no table",
    ),
    (
        ("docs/guides/standby.md", "GRANT EXECUTE"),
        "it creates a slot and grants a function, and locks no table",
    ),
    (
        ("docs/guides/standby.md", "record_standby_slot"),
        "it changes only the capture's own record, and locks no table",
    ),
    (
        ("docs/operations/failover.md", "pg_drop_replication_slot"),
        "it runs on a standby, and locks no table",
    ),
    (("docs/operations/upgrading.md", "--use-list"), NEW_DATABASE),
    (("docs/operations/upgrading.md", "sed "), NEW_DATABASE),
    (
        ("docs/operations/upgrading.md", "DROP EVENT TRIGGER"),
        "it drops only the capture of 0.2.0, which locks no table; `capture` runs it",
    ),
];

/// The commands of walbraid that change no database. Any other counts as writing.
const READING_COMMANDS: [&str; 8] = [
    "--version",
    "check",
    "completions",
    "doctor",
    "man",
    "status",
    "tail",
    "wait",
];

const WRITING_VERBS: [&str; 13] = [
    "ALTER", "CREATE", "DELETE", "DROP", "GRANT", "INSERT", "LOCK", "REFRESH", "REINDEX", "REVOKE",
    "TRUNCATE", "UPDATE", "VACUUM",
];

#[derive(Debug, PartialEq)]
pub(super) struct Recipe {
    pub(super) is_sql: bool,
    pub(super) text: String,
}

impl Recipe {
    /// A query counts as writing if it has a parenthesis, because it may call a function.
    fn may_write(&self) -> bool {
        if self.is_sql {
            let is_query = self.text.starts_with("SELECT ") && self.text.matches(';').count() < 2;
            return !is_query || self.text.contains(['(', '\\']);
        }
        self.text.split(['\n', '|', '&', ';']).any(|command| {
            match Vec::from_iter(command.split_whitespace())[..] {
                ["walbraid", verb, ..] => !READING_COMMANDS.contains(&verb),
                ref words => words.contains(&"psql") || words.contains(&"pg_restore"),
            }
        })
    }
}

fn parse_recipes(page: &str) -> Vec<Recipe> {
    let mut recipes = Vec::new();
    for (position, part) in page.split("```").enumerate() {
        if position.is_multiple_of(2) {
            recipes.extend(parse_statements(part));
        } else if let Some((language @ ("sh" | "bash" | "sql"), text)) = part.split_once('\n') {
            recipes.push(Recipe {
                is_sql: language == "sql",
                text: text.trim().to_owned(),
            });
        }
    }
    recipes
}

/// The statements between backticks that follow the word "run" or "running".
fn parse_statements(prose: &str) -> Vec<Recipe> {
    let parts = prose.split('`');
    let pairs = parts.clone().zip(parts.skip(1)).step_by(2);
    let statements = pairs.filter_map(|(text, code)| {
        let before = text.split_whitespace().next_back()?.to_lowercase();
        let verb = code.split(' ').next()?;
        let is_sql = verb == "SELECT" || WRITING_VERBS.contains(&verb);
        let is_recipe = is_sql || ["psql", "pg_restore"].contains(&verb);
        (is_recipe && ["run", "running"].contains(&before.as_str())).then(|| Recipe {
            is_sql,
            text: code.to_owned(),
        })
    });
    statements.collect()
}

fn read_recipes(page: &str) -> Vec<Recipe> {
    parse_recipes(&std::fs::read_to_string(root().join(page)).unwrap())
}

pub(super) fn find_recipe((page, words): RecipeName) -> Recipe {
    let mut found = read_recipes(page);
    found.retain(|recipe| recipe.text.contains(words));
    assert_eq!(found.len(), 1, "recipes of {page} with {words:?}");
    found.remove(0)
}

fn list_pages(folder: &Path) -> Vec<String> {
    let mut pages = Vec::new();
    for entry in root().join(folder).read_dir().unwrap() {
        let path = folder.join(entry.unwrap().file_name());
        if root().join(&path).is_dir() {
            pages.extend(list_pages(&path));
        } else if path.extension().is_some_and(|kind| kind == "md") {
            pages.push(path.to_str().unwrap().to_owned());
        }
    }
    pages
}

#[test]
fn every_recipe_that_writes_is_run_or_has_a_reason() {
    let run = [
        archive::RECIPES,
        by_hand::RECIPES,
        node::RECIPES,
        restore::RECIPES,
    ]
    .concat();
    let names = run.into_iter().chain(NOT_RUN.iter().map(|(name, _)| *name));
    let known = Vec::from_iter(names.map(|name| (name.0, find_recipe(name))));
    let mut overlooked = Vec::new();
    for page in [list_pages(Path::new("docs")), vec!["README.md".to_owned()]].concat() {
        for recipe in read_recipes(&page) {
            let is_tutorial = TUTORIALS.contains(&page.as_str()) && !recipe.is_sql;
            let is_known = known.iter().any(|one| one.0 == page && one.1 == recipe);
            let is_page_run =
                [SINKS, SWITCH, POOLERS, OTHER_READERS, SEVERAL_DATABASES].contains(&page.as_str());
            if recipe.may_write() && !is_tutorial && !is_known && !is_page_run {
                overlooked.push(format!("{page}: {}", recipe.text));
            }
        }
    }
    assert!(
        overlooked.is_empty(),
        "run these recipes in a test of `recipes`, or add them to NOT_RUN with a reason:\n{}",
        overlooked.join("\n\n")
    );
}

#[test]
fn recipes_that_may_write_are_recognized() {
    for (page, may_write) in [
        ("```sql\nTRUNCATE t;\n```", true),
        (
            "1. Step\n   ```sql\n   SELECT setval('s', 1);\n   ```",
            true,
        ),
        ("```sql\nSELECT a FROM t;\nDELETE FROM t;\n```", true),
        ("```sh\npg_dump a | PGOPTIONS=b psql c\n```", true),
        ("```sh\nwalbraid wait && walbraid new-command\n```", true),
        ("Use `check`, then run\n`DROP SCHEMA s CASCADE`.", true),
        ("```sql\nSELECT a FROM t;\n```", false),
        ("```sh\nwalbraid status\n```", false),
        (
            "```\nDDL DROP TABLE\n``` After a `DROP TABLE`, wait.",
            false,
        ),
    ] {
        let found = parse_recipes(page).iter().any(Recipe::may_write);
        assert_eq!(found, may_write, "{page}");
    }
}
