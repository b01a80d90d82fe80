//! Whatever change `pg_dump` sees, `schema diff` sees too, and `schema apply` or replicated DDL
//! makes it or names it.
//!
//! Each change in `mutations.sql` has its own schema, so one pair of databases serves them all. A
//! line of output belongs to the change whose schema it names.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::clients::Client;
use walbraid_tests::session::Session;

use super::census::read_exceptions;
use crate::schema_diff::create_schema::long::bed;

const MUTATIONS: &str = include_str!("mutations.sql");

const DUMP_OPTIONS: &str = "--schema-only --no-publications -N 'walbraid*'";

/// One change of one fixture.
struct SchemaMutation {
    schema: String,
    fixture: String,
    change: &'static str,
    tags: Vec<&'static str>,
}

impl SchemaMutation {
    fn in_schema(&self, sql: &str) -> String {
        format!("SET search_path = @; {sql}").replace('@', &self.schema)
    }

    fn create_fixture(&self) -> String {
        self.in_schema(&format!("CREATE SCHEMA @; {};", self.fixture))
    }

    fn has(&self, tag: &str) -> bool {
        self.tags.contains(&tag)
    }

    fn exception(&self) -> Option<&str> {
        self.tags.iter().find_map(|tag| tag.strip_prefix("except "))
    }
}

fn read_mutations() -> Vec<SchemaMutation> {
    let (mut mutations, mut fixture) = (Vec::new(), String::new());
    for (number, line) in (1..).zip(MUTATIONS.lines()) {
        if line.is_empty() || line.starts_with("--") {
            fixture.clear();
        } else if let Some(sql) = line.strip_prefix('>') {
            fixture += sql;
        } else {
            let (change, tags) = line.split_once(" -- ").unwrap_or((line, ""));
            mutations.push(SchemaMutation {
                schema: format!("line{number:03}"),
                fixture: fixture.clone(),
                change,
                tags: tags.split(", ").collect(),
            });
        }
    }
    mutations
}

/// The SQL that creates one copy of each fixture.
pub(super) fn create_each_fixture() -> String {
    let mut mutations = read_mutations();
    mutations.dedup_by(|one, other| one.fixture == other.fixture);
    mutations
        .iter()
        .map(SchemaMutation::create_fixture)
        .collect()
}

/// Two databases with the fixtures of the changes that their version has.
struct MutationRun<'a> {
    bed: &'a Bed,
    pg_dump: &'a Client,
    mutations: Vec<SchemaMutation>,
    failures: Vec<String>,
}

impl<'a> MutationRun<'a> {
    async fn prepare(bed: &'a Bed, pg_dump: &'a Client) -> Self {
        let (publisher, subscriber) = bed.sessions().await;
        let major = "SELECT current_setting('server_version_num')::int / 10000";
        let major: u32 = publisher.value(major).await.parse().unwrap();
        let mut mutations = read_mutations();
        mutations.retain(|one| one.tags[0].parse().unwrap_or(0) <= major);
        for mutation in &mutations {
            let sql = mutation.create_fixture();
            tokio::join!(publisher.run(&sql), subscriber.run(&sql));
        }
        Self {
            bed,
            pg_dump,
            mutations,
            failures: Vec::new(),
        }
    }

    async fn mutate(&self, session: &Session) {
        for mutation in &self.mutations {
            session.run(&mutation.in_schema(mutation.change)).await;
        }
    }

    /// The entries of a dump.
    async fn dump(&self, url: &str) -> BTreeSet<String> {
        let text = self.pg_dump.dump_with_headings(url, DUMP_OPTIONS).await;
        let (mut entries, mut method) = (Vec::<String>::new(), "");
        for line in text.lines() {
            if line.starts_with("SET default_table_access_method") {
                method = line;
            } else if line.starts_with("-- Name: ") {
                entries.push(line.to_owned());
            } else if let Some(entry) = entries.last_mut()
                && !["--", "\\", "SET default_"]
                    .iter()
                    .any(|one| line.starts_with(one))
            {
                *entry += line;
                let is_stored =
                    ["CREATE TABLE", "CREATE MATERIALIZED"].map(|one| line.starts_with(one));
                // The setting outlives its table, and a partitioned table does not use it.
                if is_stored.contains(&true) && method.contains(&entry_schema(entry)) {
                    *entry += method;
                }
            }
        }
        entries.into_iter().collect()
    }

    /// The entries that only one of the dumps has.
    async fn compare_dumps(&self) -> Vec<String> {
        let (source, target) = tokio::join!(
            self.dump(&self.bed.publisher_url),
            self.dump(&self.bed.subscriber_url)
        );
        source.symmetric_difference(&target).cloned().collect()
    }

    /// `check` gets each change, and the lines about it in each of `outputs`. It returns a fault.
    fn judge<const N: usize>(
        &mut self,
        outputs: [&[String]; N],
        check: impl Fn(&SchemaMutation, [bool; N]) -> Option<&'static str>,
    ) {
        for mutation in &self.mutations {
            let lines = outputs.map(|output| {
                Vec::from_iter(output.iter().filter(|line| line.contains(&mutation.schema)))
            });
            if let Some(fault) = check(mutation, lines.each_ref().map(|one| !one.is_empty())) {
                let SchemaMutation { schema, change, .. } = mutation;
                self.failures
                    .push(format!("{schema}: {fault}: {change}\n    {lines:?}"));
            }
        }
    }

    /// Changes one side, and checks `schema diff` and `schema apply`.
    async fn check_commands(mut self, is_publisher_changed: bool) {
        let pipeline = self.bed.not_set_up(&self.bed.config());
        if is_publisher_changed {
            self.mutate(&self.bed.publisher().await).await;
        } else {
            self.mutate(&self.bed.subscriber().await).await;
        }
        let (dumped, mut diff) = tokio::join!(self.compare_dumps(), read_diff(&pipeline));
        let [found, listed] = ["differences", "not_compared"].map(|one| diff.remove(one).unwrap());
        self.judge(
            [&dumped, &found, &listed],
            |one, [dumped, found, listed]| {
                if dumped == one.has("undumped") {
                    Some("the tag \"undumped\" does not fit")
                } else if found == one.exception().is_some() {
                    Some("either compared or an exception")
                } else {
                    (one.has("listed") && !listed).then_some("not listed")
                }
            },
        );
        let apply = ["schema", "apply", "--yes", "--allow-drop"];
        let output = pipeline.exit_with(7, &apply).await.stdout;
        let left = output.lines().filter(|line| line.starts_with("-- left: "));
        let left = Vec::from_iter(left.map(str::to_owned));
        let (dumped, diff) = tokio::join!(self.compare_dumps(), read_diff(&pipeline));
        let outputs = [&*dumped, &left, &diff["not_compared"]];
        self.judge(outputs, |one, [dumped, left, listed]| {
            let may_be_left = one.has("left") || one.has("permanent") && !is_publisher_changed;
            if left != may_be_left && (left || is_publisher_changed) {
                Some("the tag \"left\" does not fit")
            } else {
                (dumped && !left && !listed && one.exception().is_none()).then_some("silently left")
            }
        });
        self.finish();
    }

    fn finish(self) {
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
    }
}

/// The schema in the heading of a dump's entry.
fn entry_schema(entry: &str) -> String {
    let rest = entry.split_once("; Schema: ").unwrap().1;
    rest.split_once(';').unwrap().0.to_owned()
}

/// Each array of `schema diff --json`, with its elements as text.
async fn read_diff(pipeline: &Pipeline) -> BTreeMap<String, Vec<String>> {
    let outcome = pipeline.run(&["schema", "diff", "--json"]).await;
    let report: BTreeMap<String, Value> =
        serde_json::from_str(&outcome.stdout).expect(&outcome.stderr);
    let name = |element: &Value| format!("{} {}", element["name"], element["facts"]);
    let arrays = report.iter();
    let array = |(key, value): (&String, &Value)| {
        Some((key.clone(), value.as_array()?.iter().map(name).collect()))
    };
    arrays.filter_map(array).collect()
}

#[test]
fn each_exception_is_in_the_manual() {
    let rows = read_exceptions();
    for mutation in read_mutations() {
        let is_row = |start: &str| rows.iter().any(|row| row.starts_with(start));
        assert!(
            mutation.exception().is_none_or(is_row),
            "{}",
            mutation.change
        );
    }
}

mod long {
    use walbraid_tests::stack::Stack;

    use super::*;
    use crate::ddl::replicating;

    #[tokio::test]
    async fn each_change_of_the_publisher_is_found_and_made() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        let run = MutationRun::prepare(&bed, &pg_dump).await;
        run.check_commands(true).await;
    }

    #[tokio::test]
    async fn each_change_of_the_subscriber_is_found_and_undone() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.without(&["ddl.mode"]);
        let run = MutationRun::prepare(&bed, &pg_dump).await;
        run.check_commands(false).await;
    }

    #[tokio::test]
    async fn each_change_is_found_and_made_on_the_oldest_version() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = Bed::on(Stack::own(14, 14).await)
            .await
            .without(&["ddl.mode"]);
        let run = MutationRun::prepare(&bed, &pg_dump).await;
        run.check_commands(true).await;
    }

    #[tokio::test]
    async fn each_change_is_replicated_or_reported() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        let mut run = MutationRun::prepare(&bed, &pg_dump).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        run.mutate(&bed.publisher().await).await;
        pipeline.catch_up().await;
        let select = "SELECT object FROM walbraid.ddl_reports";
        let reports = bed.subscriber().await.rows(select).await.concat();
        let reports = Vec::from_iter(reports.into_iter().flatten());
        let (dumped, diff) = tokio::join!(run.compare_dumps(), read_diff(&pipeline));
        let outputs = [&*dumped, &diff["differences"], &reports];
        run.judge(outputs, |one, [dumped, found, reported]| {
            let differs = found || dumped && one.exception().is_none();
            (differs && !reported).then_some("neither replicated nor reported")
        });
        run.finish();
        pipeline.producer().expect_event("no_replica_identity");
        pipeline.terminate().await;
    }
}
