//! Runs the recipes that a test has declared, and checks that it runs them all.

use std::cell::RefCell;
use std::path::PathBuf;

use tempfile::TempDir;
use walbraid_tests::clients::Client;
use walbraid_tests::process::Outcome;
use walbraid_tests::wait::{PATIENCE, until};
use walbraid_tests::workspace::walbraid;

use super::inventory::{RecipeName, find_recipe};

/// The harness's variables would override keys of the configuration.
const PROLOGUE: &str = r#"unset "${!WALBRAID_@}"; cd "$DIRECTORY"; PATH=$BINARIES:$PATH"#;

/// Pairs of a text in the manual and what the test has in its place.
type Replacements<'a> = &'a [(&'a str, &'a str)];

pub(super) struct RecipeRunner {
    programs: Client,
    declared: &'static [RecipeName],
    unread: RefCell<Vec<RecipeName>>,
    /// The recipes' working directory.
    directory: TempDir,
}

impl RecipeRunner {
    pub(super) fn new(programs: Client, declared: &'static [RecipeName]) -> Self {
        Self {
            programs,
            declared,
            unread: RefCell::new(declared.to_vec()),
            directory: TempDir::new().unwrap(),
        }
    }

    pub(super) fn locate(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// The text of the recipe that was declared with these words.
    pub(super) fn read(&self, words: &str, replacements: Replacements<'_>) -> String {
        let name = self.declared.iter().find(|name| name.1 == words).unwrap();
        self.unread.borrow_mut().retain(|one| one != name);
        let replace = |text: String, (from, to): &(&str, &str)| text.replace(from, to);
        replacements.iter().fold(find_recipe(*name), replace)
    }

    pub(super) async fn try_shell(&self, script: &str, variables: &[(&str, &str)]) -> Outcome {
        let own = [
            ("DIRECTORY", self.directory.path().to_str().unwrap()),
            ("BINARIES", walbraid().parent().unwrap().to_str().unwrap()),
        ];
        let (line, variables) = (format!("{PROLOGUE}\n{script}"), [&own, variables].concat());
        let outcome = self.programs.shell(&line, &variables).await;
        eprintln!("$ {script}\n{}", outcome.stderr);
        outcome
    }

    /// Runs a script, and repeats it after a lock timeout, as the manual says.
    pub(super) async fn run_shell(&self, script: &str, variables: &[(&str, &str)]) {
        let outcome = until("a recipe gets its locks", PATIENCE, async || {
            let outcome = self.try_shell(script, variables).await;
            (!outcome.stderr.contains("due to lock timeout")).then_some(outcome)
        });
        outcome.await.expect(0);
    }

    /// Like [`Self::run_shell`], for input of psql.
    pub(super) async fn run_sql(&self, url: &str, sql: &str) {
        eprintln!("{sql}");
        let psql = r#"psql -v ON_ERROR_STOP=1 "$URL" <<<"$SQL""#;
        self.run_shell(psql, &[("URL", url), ("SQL", sql)]).await;
    }

    pub(super) fn finish(self) {
        assert_eq!(self.unread.into_inner(), [], "recipes that were not run");
    }
}
