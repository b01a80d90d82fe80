//! Reads the rows of a database's tables and views, and its dump. Both are normalized,
//! so that two servers can be compared.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};
use walbraid_tests::clients::Client;
use walbraid_tests::session::Session;

pub(super) const TABLES: &str = "'r', 'p'";
pub(super) const TABLES_AND_VIEWS: &str = "'r', 'p', 'v', 'm'";

pub(super) type AnswerRow = Map<String, Value>;

/// The rows, or the SQLSTATE of the error.
pub(super) type QueryAnswer = Result<Vec<AnswerRow>, String>;

/// Words that select each name, or line of a dump, that contains one of them.
#[derive(Clone, Default)]
pub(super) struct NameWords(pub(super) Vec<String>);

impl NameWords {
    pub(super) fn matches(&self, name: &str) -> bool {
        self.0.iter().any(|word| name.contains(word))
    }

    pub(super) fn of(words: &str) -> Self {
        Self::default().with(words)
    }

    pub(super) fn with(mut self, words: &str) -> Self {
        self.0.extend(words.split(' ').map(str::to_owned));
        self
    }
}

/// A session whose answers do not depend on the settings of its database.
pub(super) async fn open_session(url: &str) -> Session {
    let session = Session::open(url).await;
    session.run("SET timezone = 'UTC'").await;
    session
}

/// Runs one line of statements, and returns the first column of their rows, or the SQLSTATE.
pub(super) async fn attempt(session: &Session, sql: &str) -> Result<Vec<String>, String> {
    match session.try_rows(sql).await {
        Ok(rows) => Ok(Vec::from_iter(
            rows.into_iter().flat_map(|row| row.into_iter().next()?),
        )),
        Err(error) => {
            drop(session.try_rows("ROLLBACK").await);
            Err(error.code().map_or("closed", |code| code.code()).to_owned())
        }
    }
}

/// The application's relations of these kinds.
pub(super) async fn list_relations(session: &Session, kinds: &str) -> Vec<String> {
    let select = format!(
        "SELECT oid::regclass FROM pg_class WHERE relkind IN ({kinds}) AND relpersistence = 'p'
         AND relnamespace::regnamespace::text IN ('public', 'shared')"
    );
    attempt(session, &select).await.unwrap_or_default()
}

/// The rows in a fixed order, without the ignored columns.
pub(super) async fn read_rows(session: &Session, name: &str, ignored: &NameWords) -> QueryAnswer {
    let mut rows = attempt(session, &format!("SELECT to_jsonb(t) FROM {name} t")).await?;
    let parse = |text: String| {
        let mut row: AnswerRow = text.parse().unwrap();
        row.retain(|column, _| !ignored.matches(column));
        row
    };
    let mut rows = Vec::from_iter(rows.drain(..).map(parse));
    rows.sort_by_cached_key(|row| serde_json::to_string(row).unwrap());
    Ok(rows)
}

/// The answer of each relation of these kinds that is not ignored.
pub(super) async fn read_all(
    session: &Session,
    kinds: &str,
    ignored: &NameWords,
) -> BTreeMap<String, QueryAnswer> {
    let mut answers = BTreeMap::new();
    for name in list_relations(session, kinds).await {
        if !ignored.matches(&name) {
            let answer = read_rows(session, &name, ignored).await;
            answers.insert(name, answer);
        }
    }
    answers
}

/// One line for each row or error, and one for each relation, so that a missing one shows.
pub(super) fn list_lines(answers: &BTreeMap<String, QueryAnswer>) -> BTreeSet<String> {
    let mut lines = BTreeSet::new();
    for (name, answer) in answers {
        lines.insert(format!("{name}: {:?}", answer.as_ref().map(|_| "rows")));
        for row in answer.iter().flatten() {
            let mut line = format!("{name}: {}", serde_json::to_string(row).unwrap());
            while !lines.insert(line.clone()) {
                line += " again";
            }
        }
    }
    lines
}

/// The statements of the schema, with `~` for the database's name. An ignored word removes a
/// table's column, or else the whole statement.
pub(super) async fn dump_schema(
    pg_dump: &Client,
    url: &str,
    database: &str,
    ignored: &NameWords,
) -> BTreeSet<String> {
    let schemas = ignored
        .0
        .iter()
        .map(|word| format!(" --exclude-schema='*{word}*'"));
    let options = format!("--schema-only{}", String::from_iter(schemas));
    let text = pg_dump.dump(url, &options).await;
    let normalize = |statement: &str| {
        let is_table = statement.starts_with("CREATE TABLE ");
        let head = statement.lines().next().filter(|_| is_table);
        let lines = statement.lines().filter(|line| !ignored.matches(line));
        let lines = Vec::from_iter(lines.map(|line| line.trim().trim_end_matches(',')));
        (!ignored.matches(head.unwrap_or(statement))).then(|| lines.join(" "))
    };
    let text = text.replace(database, "~");
    text.split_terminator(";\n").filter_map(normalize).collect()
}

/// Describes the first lines that only one side has.
pub(super) fn find_difference(
    expected: &BTreeSet<String>,
    found: &BTreeSet<String>,
) -> Option<String> {
    let missing = expected.difference(found).map(|line| format!("\n- {line}"));
    let extra = found.difference(expected).map(|line| format!("\n+ {line}"));
    (expected != found).then(|| missing.take(6).chain(extra.take(6)).collect())
}
