//! Copies and compares databases with `pg_dump`, independently of walbraid's own catalog code.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_tests::clients::Client;
use walbraid_tests::session::Session;

const SCOPE: &str = "--no-publications --exclude-schema=walbraid --exclude-schema=walbraid_ddl";

/// The lines of each entry of a dump, by schema and label. A label is `TYPE schema.name`, from the
/// entry's heading. Schemas themselves, and objects without a schema, are left out.
#[derive(Default)]
pub(super) struct DatabaseDump {
    entries: BTreeMap<(String, String), Vec<String>>,
}

/// Copies a database without walbraid's objects and without event triggers.
pub(super) async fn copy_database(from_url: &str, to_url: &str, options: &str) {
    let script = format!(
        r#"pg_dump --format=custom --compress=0 --file=dump {SCOPE} {options} "$FROM"
        pg_restore --list dump | grep -v ' EVENT TRIGGER ' >list
        pg_restore --single-transaction --use-list=list --dbname="$TO" dump"#
    );
    let variables = [("FROM", from_url), ("TO", to_url)];
    let client = Client::find("pg_dump").await;
    client.shell(&script, &variables).await.expect(0);
}

impl DatabaseDump {
    pub(super) async fn read(url: &str, options: &str) -> Self {
        let options = format!("{SCOPE} {options}");
        let client = Client::find("pg_dump").await;
        let text = client.dump_with_headings(url, &options).await;
        let (mut dump, mut key) = (Self::default(), None);
        for line in text.lines() {
            let is_noise = ["--", "SET default_table", "\\unrestrict"]
                .iter()
                .any(|start| line.starts_with(start));
            if let Some((schema, label)) = parse_heading(line) {
                key = (schema != "-").then(|| (schema.to_owned(), label));
            } else if let Some(key) = key.as_ref().filter(|_| !is_noise && !line.is_empty()) {
                let lines = dump.entries.entry(key.clone()).or_default();
                lines.push(line.to_owned());
            }
        }
        dump
    }

    /// Adds an entry `ROWS schema.table` for each table.
    pub(super) async fn add_checksums(&mut self, session: &Session) {
        const TABLES: &str = "SELECT nspname, relname, format('%I.%I', nspname, relname)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind = 'r' AND relpersistence = 'p' AND c.oid >= 16384
              AND nspname NOT IN ('walbraid', 'walbraid_ddl')";
        for row in session.rows(TABLES).await {
            let [schema, name, table] = <[_; 3]>::try_from(row).unwrap().map(Option::unwrap);
            let select = format!(
                "SELECT concat(count(*), ' rows, checksum ', sum(hashtextextended((x.*)::text, 0)))
                 FROM ONLY {table} x"
            );
            let label = format!("ROWS {schema}.{name}");
            let checksum = session.value(&select).await;
            self.entries.insert((schema, label), vec![checksum]);
        }
    }

    pub(super) fn list_schemas(&self) -> BTreeSet<String> {
        let keys = self.entries.keys();
        keys.map(|(schema, _)| schema.clone()).collect()
    }

    pub(super) fn retain_schemas(&mut self, schemas: &BTreeSet<String>) {
        self.entries
            .retain(|(schema, _), _| schemas.contains(schema));
    }

    /// Fails the test unless exactly the entries with the labels in `except` differ.
    pub(super) fn assert_equal(&self, found: &Self, except: &[&str]) {
        let keys = BTreeSet::from_iter(self.entries.keys().chain(found.entries.keys()));
        let (mut labels, mut details) = (BTreeSet::new(), Vec::new());
        for key in keys {
            let (expected, actual) = (self.entries.get(key), found.entries.get(key));
            if expected != actual {
                let label = key.1.as_str();
                labels.insert(label);
                details.push(format!("{label}\nexpected {expected:?}\nfound {actual:?}"));
            }
        }
        let except = BTreeSet::from_iter(except.iter().copied());
        assert_eq!(labels, except, "\n{}", details.join("\n"));
    }
}

/// The schema and the label in `-- Name: t; Type: TABLE; Schema: public; Owner: -`.
fn parse_heading(line: &str) -> Option<(&str, String)> {
    let rest = line.strip_prefix("-- Name: ");
    let rest = rest.or_else(|| line.strip_prefix("-- Data for Name: "))?;
    let (name, rest) = rest.split_once("; Type: ")?;
    let (kind, rest) = rest.split_once("; Schema: ")?;
    let (schema, _) = rest.split_once("; Owner: ")?;
    Some((schema, format!("{kind} {schema}.{name}")))
}
