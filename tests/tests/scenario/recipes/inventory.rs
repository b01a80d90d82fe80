//! Finds the recipes in the manual that the tests run.
//!
//! A recipe is a shell or SQL block, or a statement in the text that the reader is told to run.

use walbraid_tests::workspace::root;

use super::{archive, by_hand, node, restore};

/// A page, from the repository's root, and words that only one of its recipes has.
pub(super) type RecipeName = (&'static str, &'static str);

const WRITING_VERBS: [&str; 13] = [
    "ALTER", "CREATE", "DELETE", "DROP", "GRANT", "INSERT", "LOCK", "REFRESH", "REINDEX", "REVOKE",
    "TRUNCATE", "UPDATE", "VACUUM",
];

fn parse_recipes(page: &str) -> Vec<String> {
    let mut recipes = Vec::new();
    for (position, part) in page.split("```").enumerate() {
        if position.is_multiple_of(2) {
            recipes.extend(parse_statements(part));
        } else if let Some(("sh" | "bash" | "sql", text)) = part.split_once('\n') {
            recipes.push(text.trim().to_owned());
        }
    }
    recipes
}

/// The statements between backticks that follow the word "run" or "running".
fn parse_statements(prose: &str) -> Vec<String> {
    let parts = prose.split('`');
    let pairs = parts.clone().zip(parts.skip(1)).step_by(2);
    let statements = pairs.filter_map(|(text, code)| {
        let before = text.split_whitespace().next_back()?.to_lowercase();
        let verb = code.split(' ').next()?;
        let is_sql = verb == "SELECT" || WRITING_VERBS.contains(&verb);
        let is_recipe = is_sql || ["psql", "pg_restore"].contains(&verb);
        (is_recipe && ["run", "running"].contains(&before.as_str())).then(|| code.to_owned())
    });
    statements.collect()
}

fn read_recipes(page: &str) -> Vec<String> {
    parse_recipes(&std::fs::read_to_string(root().join(page)).unwrap())
}

pub(super) fn find_recipe((page, words): RecipeName) -> String {
    let mut found = read_recipes(page);
    found.retain(|recipe| recipe.contains(words));
    assert_eq!(found.len(), 1, "recipes of {page} with {words:?}");
    found.remove(0)
}

/// The recipes run only in long tests, which an edit of the manual would otherwise break unnoticed.
#[test]
fn each_recipe_that_a_test_runs_is_in_the_manual_once() {
    let declared = [
        archive::RECIPES,
        by_hand::RECIPES,
        node::RECIPES,
        restore::RECIPES,
    ];
    for name in declared.concat() {
        assert!(find_recipe(name).contains(name.1));
    }
}
