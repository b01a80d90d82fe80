//! Every column of every system catalog is compared, or is an exception with a reason.
//!
//! A new version of PostgreSQL fails this test until `census.txt` classifies what it adds.

use std::collections::BTreeSet;

use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;
use walbraid_tests::workspace::root;

const CENSUS: &str = include_str!("census.txt");

/// The file that holds the comparison's SQL for privileges, comments and dependencies.
const READER: &str = "admin/src/schema/schema_diff/reader.rs";

const COLUMNS: &str = "
SELECT relname, attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
WHERE relnamespace = 'pg_catalog'::regnamespace AND relkind = 'r' AND attnum > 0
  AND attname <> 'oid'";

/// A catalog and one of its columns, or a star.
type CatalogColumn = (String, String);

/// Each listed column with its treatment.
fn read_census() -> Vec<(CatalogColumn, &'static str)> {
    let mut entries = Vec::new();
    for line in CENSUS.lines().filter(|line| line.starts_with("pg_")) {
        let [catalog, treatment, columns] = Vec::from_iter(line.split(" | "))[..] else {
            panic!("not three fields: {line}");
        };
        let entry = |column: &str| ((catalog.to_owned(), column.to_owned()), treatment);
        entries.extend(columns.split(' ').map(entry));
    }
    entries
}

/// The first cell of each row of the manual's table of exceptions.
pub(super) fn read_exceptions() -> Vec<String> {
    let page = std::fs::read_to_string(root().join("docs/guides/manual-migrations.md")).unwrap();
    let table = page
        .lines()
        .skip_while(|line| !line.starts_with("| Not compared |"));
    let rows = table.skip(2).map_while(|line| line.strip_prefix("| "));
    rows.map(|row| row.split_once(" | ").unwrap().0.to_owned())
        .collect()
}

/// Fails if the server has a column that the census lacks. Returns the entries that it matches.
async fn check_server(session: &Session) -> BTreeSet<CatalogColumn> {
    let listed = BTreeSet::from_iter(read_census().into_iter().map(|(column, _)| column));
    let (mut matched, mut unknown) = (BTreeSet::new(), Vec::new());
    for row in session.rows(COLUMNS).await {
        let [catalog, column] = [0, 1].map(|at| row[at].clone().unwrap());
        let entries = [&*column, "*"].map(|name| (catalog.clone(), name.to_owned()));
        match entries.into_iter().find(|entry| listed.contains(entry)) {
            Some(entry) => drop(matched.insert(entry)),
            None => unknown.push(format!("{catalog}.{column}")),
        }
    }
    let version = session.value("SHOW server_version").await;
    assert!(unknown.is_empty(), "new in {version}: {unknown:?}");
    matched
}

#[test]
fn the_census_agrees_with_the_queries_and_the_manual() {
    let queries = std::fs::read_dir(root().join("catalog/src/query")).unwrap();
    let files = queries.map(|file| file.unwrap().path());
    let read = |path| std::fs::read_to_string(path).unwrap();
    let sql = String::from_iter(files.chain([root().join(READER)]).map(read));
    let words = BTreeSet::from_iter(sql.split(|one: char| !one.is_alphanumeric() && one != '_'));
    let exceptions = read_exceptions();
    let mut unused = BTreeSet::from_iter(&exceptions);
    for ((catalog, column), treatment) in read_census() {
        let is_true = match (treatment, treatment.strip_suffix("()")) {
            ("read", _) => words.contains(&*catalog) && words.contains(&*column),
            (_, Some(function)) => words.contains(function) && column != "*",
            ("derived" | "physical", _) => true,
            _ => {
                unused.retain(|row| !row.starts_with(treatment));
                exceptions.iter().any(|row| row.starts_with(treatment))
            }
        };
        assert!(is_true, "{catalog}.{column}: {treatment}");
    }
    assert!(unused.is_empty(), "only in the manual: {unused:?}");
}

#[tokio::test]
async fn the_census_has_every_column() {
    let bed = Bed::new().await.bare();
    check_server(&bed.publisher().await).await;
}

mod long {
    use walbraid_tests::stack::Stack;

    use super::*;

    #[tokio::test]
    async fn the_census_has_exactly_the_columns_of_all_versions() {
        let mut matched = BTreeSet::new();
        for (publisher, subscriber) in [(14, 19), (15, 18), (16, 17)] {
            let bed = Bed::on(Stack::own(publisher, subscriber).await)
                .await
                .bare();
            matched.extend(check_server(&bed.publisher().await).await);
            matched.extend(check_server(&bed.subscriber().await).await);
            // Each version describes each kind of object as the others do.
            let fixtures = super::super::mutations::create_each_fixture();
            bed.both(&fixtures).await;
            let pipeline = bed.not_set_up(&bed.config());
            pipeline.succeed(&["schema", "diff"]).await;
        }
        let mut obsolete = read_census();
        obsolete.retain(|(column, _)| !matched.contains(column));
        assert!(obsolete.is_empty(), "in no version: {obsolete:?}");
    }
}
