//! The commands of the tutorials, on plain servers and on imitations of managed ones.
//!
//! Applications run beside each tutorial and its clean-up, and must not notice them.

mod blocked_job;
mod bystanders;
mod endings;
mod extensions;
mod life;
mod major_upgrade;
mod platform_kafka;
mod reader;
mod remedies;
mod reversal;
mod sinks;
mod switch;
mod terminal;
mod write_gate;

use serde_json::Value;
use walbraid_tests::log::event;
use walbraid_tests::managed::Provider;

use self::bystanders::Bystanders;
use self::reader::TutorialReader;
use crate::ddl::commands::assert_has;
use crate::export::reader::FoldingReader;

const WORK: &str = "
    INSERT INTO customers DEFAULT VALUES;
    INSERT INTO orders (customer) SELECT max(id) FROM customers;
    DELETE FROM customers WHERE id = (SELECT min(id) FROM customers);
    DELETE FROM visits WHERE customer = (SELECT min(customer) FROM visits)";

/// The application's release with this number.
fn upgrade(release: u32) -> String {
    let extension = ["hstore", "ltree"][release as usize % 2];
    format!(
        "CREATE EXTENSION {extension}; ALTER TABLE orders ADD extra_{release} {extension};
         CREATE TABLE notes_{release} (id serial, text text);
         INSERT INTO notes_{release} (text) VALUES ('a'), ('b');
         UPDATE notes_{release} SET text = upper(text);
         ALTER TABLE notes_{release} ADD PRIMARY KEY (id);
         ALTER TABLE notes_{release} ENABLE ROW LEVEL SECURITY;
         CREATE POLICY shown ON notes_{release} USING (text <> 'A');
         GRANT SELECT ON notes_{release} TO PUBLIC;
         CREATE TABLE tags_{release} (tag text); CREATE INDEX ON tags_{release} (tag);
         INSERT INTO tags_{release} VALUES ('a'), ('b');
         DELETE FROM tags_{release} WHERE tag = 'a';
         ALTER TABLE customers ADD token_{release} uuid DEFAULT gen_random_uuid();
         CREATE VIEW recent_{release} AS SELECT id FROM notes_{release}"
    )
}

/// Only the servers themselves cause warnings: Kafka has one broker, Supabase no origins, and the
/// imitation of RDS no BYPASSRLS.
async fn assert_no_warning(reader: &TutorialReader, options: &str, provider: Option<Provider>) {
    let check = reader
        .type_command(&format!("walbraid {options} check --json"))
        .await;
    let report: Value = check.expect(0).stdout.parse().unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    let warnings = findings.filter(|one| one["standing"] == "warning");
    let subjects = Vec::from_iter(warnings.map(|one| one["subject"].as_str().unwrap()));
    let mut expected = vec!["kafka: replication factor", "kafka: min.insync.replicas"];
    if provider == Some(Provider::Supabase) {
        expected.push("subscriber: replication origin functions");
    }
    let uses_policies = "SELECT EXISTS (SELECT FROM pg_policy)";
    if provider == Some(Provider::Rds) && reader.bed.publisher().await.holds(uses_policies).await {
        expected.push("subscriber: DDL privileges");
    }
    assert_eq!(subjects, expected);
}

fn expect_warnings(reader: &mut TutorialReader, provider: Option<Provider>) {
    if provider == Some(Provider::Supabase) {
        let process = reader.background.as_mut().unwrap();
        process.expect_event("origins_not_permitted");
    }
}

/// `walbraid run` ends when its stream is reversed.
async fn await_exit(reader: &mut TutorialReader) {
    let mut process = reader.background.take().unwrap();
    assert_eq!(process.expect_in_log("").end().await, 0);
    assert_eq!(process.count_in_log(event("stream_reversed")), 1);
}

async fn assert_no_leftovers(reader: &TutorialReader) {
    let leftovers = "
        SELECT pubname FROM pg_publication UNION ALL SELECT evtname FROM pg_event_trigger
        UNION ALL SELECT slot_name FROM pg_replication_slots
        UNION ALL SELECT nspname FROM pg_namespace WHERE nspname LIKE 'walbraid%'";
    for server in [reader.bed.publisher().await, reader.bed.subscriber().await] {
        assert_eq!(server.rows(leftovers).await, [[None; 1]; 0]);
    }
}

async fn migrate(provider: Option<Provider>, options: &str) {
    let mut reader = TutorialReader::open("migration.md", provider).await;
    let (old, new) = (
        reader.bed.publisher_url.clone(),
        reader.bed.subscriber_url.clone(),
    );
    reader.adapt("--owner app", &format!("--owner app {options}"));
    let mut bystanders = Bystanders::start(&reader).await;
    // The other migrations move the whole database, as Cloud SQL cannot publish a part by schema.
    if provider == Some(Provider::Supabase) {
        bystanders.prepare_servers_with_neighbors(&mut reader).await;
    }
    reader.follow_until("walbraid wait").await;
    expect_warnings(&mut reader, provider);
    assert_no_warning(&reader, "", provider).await;
    let application = reader.open_application(&old).await;
    application.run(&upgrade(1)).await;
    application.run(WORK).await;
    reader.follow_until("cutover --check").await;
    let publishes = "SELECT EXISTS (SELECT FROM pg_publication)";
    assert!(!reader.bed.subscriber().await.holds(publishes).await);
    bystanders.pause().await;
    let switched = reader.follow_cutover().await;
    assert_has(
        &switched.stdout,
        &["It is safe to switch", "removed   stream"],
    );
    await_exit(&mut reader).await;

    bystanders.resume(&new).await;
    let application = reader.open_application(&new).await;
    application.run(WORK).await;
    application.run(&upgrade(2)).await;
    reader.follow_until("wait").await;
    expect_warnings(&mut reader, provider);
    assert_no_warning(&reader, "--config walbraid.reverse.toml", provider).await;
    bystanders.pause().await;
    reader.follow_cutover().await;
    reader.assert_equal().await;
    bystanders.resume(&old).await;
    reader.finish().await;
    bystanders.finish().await;
    if provider.is_none() {
        let dump = async |url| reader.programs.dump(url, "--schema-only").await;
        assert_eq!(dump(&old).await, dump(&new).await);
    }
    assert_no_leftovers(&reader).await;
    let application = reader.open_application(&old).await;
    application.run(WORK).await;
    application.run("INSERT INTO notes_2 DEFAULT VALUES").await;
}

async fn replicate(provider: Option<Provider>) {
    let mut reader = TutorialReader::open("replica.md", provider).await;
    reader.adapt("--owner app", "--owner app --schema public");
    let mut bystanders = Bystanders::start(&reader).await;
    bystanders.prepare_servers_with_neighbors(&mut reader).await;
    reader.follow_until("walbraid wait").await;
    expect_warnings(&mut reader, provider);
    let application = reader.open_application(&reader.bed.publisher_url).await;
    application.run(&upgrade(1)).await;
    application.run(WORK).await;
    reader.type_command("walbraid wait").await.expect(0);
    assert_no_warning(&reader, "", provider).await;
    reader.follow_until("status --strict").await;
    bystanders.pause().await;
    reader.type_command("walbraid wait").await.expect(0);
    reader.assert_equal().await;
    bystanders.resume(&reader.bed.publisher_url).await;
    let doctor = reader.type_command("walbraid doctor").await.stdout;
    assert!(!doctor.contains("pg_read_all_stats"), "{doctor}");
    reader.finish().await;
    bystanders.finish().await;
}

async fn export(provider: Option<Provider>) {
    let mut reader = TutorialReader::open("events.md", provider).await;
    reader.adapt("--goal export", "--goal export --schema public");
    let mut bystanders = Bystanders::start(&reader).await;
    bystanders.add_neighbor(&reader.bed.publisher_url).await;
    reader.follow_until("walbraid wait").await;
    let text = std::fs::read_to_string(reader.locate("walbraid.toml")).unwrap();
    assert!(!text.contains("subscriber") && !reader.locate("walbraid.subscriber.sql").exists());
    assert_no_warning(&reader, "", None).await;
    let application = reader.open_application(&reader.bed.publisher_url).await;
    application.run(WORK).await;
    let later = "CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)";
    application.run(later).await;
    reader
        .type_command("walbraid wait --timeout 100")
        .await
        .expect(0);
    let (mut events, publisher) = (
        FoldingReader::new(&reader.bed),
        reader.bed.publisher().await,
    );
    events.read().await;
    for table in ["orders", "visits", "later"] {
        assert_eq!(events.find_difference(&publisher, table).await, None);
    }
    reader.finish().await;
    bystanders.finish().await;
}

#[tokio::test]
async fn an_application_moves_and_returns() {
    migrate(None, "").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn an_application_moves_and_returns_on_rds() {
        migrate(Some(Provider::Rds), "--set kafka.partitions=3").await;
    }

    #[tokio::test]
    async fn an_application_moves_and_returns_on_cloud_sql() {
        migrate(Some(Provider::CloudSql), "--schema public").await;
    }

    #[tokio::test]
    async fn an_application_moves_and_returns_on_supabase() {
        migrate(Some(Provider::Supabase), "--schema public").await;
    }

    #[tokio::test]
    async fn a_replica_follows_an_upgrade() {
        replicate(None).await;
    }

    #[tokio::test]
    async fn a_replica_follows_an_upgrade_on_supabase() {
        replicate(Some(Provider::Supabase)).await;
    }

    #[tokio::test]
    async fn an_export_covers_the_owners_next_table() {
        export(None).await;
    }

    #[tokio::test]
    async fn an_export_covers_the_owners_next_table_on_rds() {
        export(Some(Provider::Rds)).await;
    }
}
