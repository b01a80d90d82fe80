//! `check` predicts what the consumer does with each table, and its SQL fixes what it reports.

use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;

/// The warnings and errors about single tables and sequences.
pub(crate) async fn problems(pipeline: &Pipeline, exit_code: i32) -> Vec<Value> {
    let outcome = pipeline.exit_with(exit_code, &["check", "--json"]).await;
    let report = outcome.json();
    let mut findings = report["findings"].as_array().unwrap().clone();
    findings.retain(|finding| {
        let subject = finding["subject"].as_str().unwrap();
        let wanted = subject.starts_with("subscriber: table ") || subject.ends_with("sequences");
        wanted && finding["standing"] != "ok"
    });
    findings
}

fn assert_messages(findings: &[Value], expected: &[&str]) {
    let messages: Vec<_> = findings
        .iter()
        .map(|one| one["message"].as_str().unwrap())
        .collect();
    assert_eq!(messages.len(), expected.len(), "{messages:#?}");
    for (message, part) in messages.iter().zip(expected) {
        assert!(message.contains(part), "{part}: {messages:#?}");
    }
}

async fn run_fixes(subscriber: &Session, findings: &[Value]) {
    for statement in findings
        .iter()
        .flat_map(|one| one["sql"].as_array().unwrap())
    {
        subscriber.run(statement.as_str().unwrap()).await;
    }
}

#[tokio::test]
async fn domain_defaults_and_triggers_fill_unpublished_columns() {
    let bed = Bed::bare_with(
        "CREATE TABLE a (id serial PRIMARY KEY); CREATE TABLE b (id int PRIMARY KEY);
         CREATE TABLE no_columns (); ALTER TABLE no_columns REPLICA IDENTITY FULL",
    )
    .await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run(
            "CREATE DOMAIN origin AS text DEFAULT 'replica';
             ALTER TABLE a ADD source origin NOT NULL; ALTER TABLE b ADD source text NOT NULL;
             CREATE FUNCTION fill() RETURNS trigger LANGUAGE plpgsql
                 AS 'BEGIN NEW.source := NEW.id; RETURN NEW; END';
             CREATE TRIGGER fill BEFORE INSERT ON b FOR EACH ROW EXECUTE FUNCTION fill();
             ALTER TABLE b ENABLE ALWAYS TRIGGER fill",
        )
        .await;
    let mut pipeline = bed.pipeline().await;
    assert_messages(&problems(&pipeline, 0).await, &[]);
    let rows = "INSERT INTO a DEFAULT VALUES; INSERT INTO b VALUES (1)";
    bed.run_on_publisher(rows).await;
    pipeline.catch_up_equal(&bed).await;
    let lagging = problems(&pipeline, 0).await;
    assert_messages(&lagging, &["public.a_id_seq of public.a.id"]);
    run_fixes(&subscriber, &lagging).await;
    assert_messages(&problems(&pipeline, 0).await, &[]);
    pipeline.terminate().await;
}

#[tokio::test]
async fn each_mismatch_is_reported_and_the_suggested_sql_fixes_it() {
    let bed = Bed::new().await.bare();
    for name in ["a", "b", "c", "d", "\"e'; \"\"E\"", "f", "g", "h"] {
        bed.both(&format!(
            "CREATE TABLE {name} (id int PRIMARY KEY, \"V\" numeric)"
        ))
        .await;
    }
    bed.both(
        "CREATE TABLE pair (a int, b int, PRIMARY KEY (a, b));
         CREATE TABLE whole (a int); ALTER TABLE whole REPLICA IDENTITY FULL",
    )
    .await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run(
            r#"DROP TABLE a, b; CREATE VIEW b AS SELECT 1 AS id;
               ALTER TABLE c DROP "V", ADD "V" numeric GENERATED ALWAYS AS (id) STORED;
               ALTER TABLE d ALTER "V" TYPE text;
               ALTER TABLE "e'; ""E" DROP "V", SET UNLOGGED;
               CREATE RULE r AS ON INSERT TO f DO INSTEAD NOTHING;
               ALTER TABLE f ENABLE ALWAYS RULE r;
               ALTER TABLE g ALTER "V" TYPE numeric(5, 1), ADD more date NOT NULL;
               ALTER TABLE h DROP CONSTRAINT h_pkey; CREATE INDEX ON h ("V");
               ALTER TABLE pair DROP CONSTRAINT pair_pkey; CREATE INDEX ON pair (b)"#,
        )
        .await;
    let pipeline = bed.not_set_up(&bed.config());
    let manual = [
        "table \"public.a\" does not exist",
        "\"public.b\" of the subscriber is not a table",
        "\"public.c\" is generated",
        "\"V\" is numeric on the publisher and text",
    ];
    let rule = ["rule \"r\" of the subscriber's table \"public.f\" fires"];
    // These are left to `walbraid schema apply`.
    let planned = [
        "has no column \"V\"",
        "is unlogged",
        "numeric(5,1) on the subscriber, so values can be rounded",
        "\"more\" of the subscriber is NOT NULL",
        "\"public.h\" serves to find rows by id",
    ];
    let whole = ["all columns (REPLICA IDENTITY FULL)"];
    let found = problems(&pipeline, 26).await;
    let all = [&manual[..], &planned[..2], &rule, &planned[2..], &whole];
    assert_messages(&found, &all.concat());
    run_fixes(&subscriber, &found).await;
    assert_messages(
        &problems(&pipeline, 26).await,
        &[&manual[..], &planned, &whole].concat(),
    );
    // The view has the name of a missing table.
    subscriber.run("DROP VIEW b").await;
    pipeline.exit_with(7, &["schema", "apply", "--yes"]).await;
    assert_messages(&problems(&pipeline, 0).await, &whole);
}

#[tokio::test]
async fn missing_privileges_are_reported_once_and_the_suggested_sql_grants_them() {
    let bed = Bed::bare_with(
        "CREATE SCHEMA \"a.b\"; CREATE TABLE \"a.b\".t (id int PRIMARY KEY);
         CREATE TABLE owned (id int PRIMARY KEY);
         CREATE TABLE root (id int PRIMARY KEY REFERENCES owned) PARTITION BY LIST (id);
         CREATE TABLE one PARTITION OF root FOR VALUES IN (1);
         CREATE TABLE two PARTITION OF root DEFAULT",
    )
    .await;
    let subscriber = bed.subscriber().await;
    let role = crate::apply::subscriber::role(&bed, &subscriber, "\"a.b\".t, one, two").await;
    subscriber
        .run(&format!(
            "REVOKE UPDATE ON one FROM {role}; ALTER TABLE two ENABLE ROW LEVEL SECURITY"
        ))
        .await;
    let mut config = bed.config();
    let url = bed
        .subscriber_url
        .replace("postgres@", &format!("{role}:{role}@"));
    config.text("subscriber", "url", &url);
    let pipeline = bed.not_set_up(&config);
    let found = problems(&pipeline, 12).await;
    let expected = [
        "lacks USAGE on the schema of table \"a.b.t\"",
        "lacks UPDATE on table \"public.one\"",
        "\"public.two\" has row-level security",
        "lacks TRUNCATE on partitioned table \"public.root\"",
    ];
    assert_messages(&found, &expected);
    run_fixes(&subscriber, &found).await;
    assert_messages(&problems(&pipeline, 0).await, &[]);
    subscriber
        .run(&format!("DROP OWNED BY {role} CASCADE; DROP ROLE {role}"))
        .await;
}

#[tokio::test]
async fn hundreds_of_tables_give_a_short_report() {
    let bed = Bed::new().await.bare();
    for (session, columns) in [
        (bed.publisher().await, "id int PRIMARY KEY, v float8"),
        (bed.subscriber().await, "id int, v float4"),
    ] {
        let tables = (0..300).map(|number| format!("CREATE TABLE t{number} ({columns});"));
        session.run(&tables.collect::<String>()).await;
    }
    let report = bed
        .not_set_up(&bed.config())
        .run(&["check"])
        .await
        .expect(0)
        .stdout;
    assert_eq!(report.matches(" (300): public.t0").count(), 2, "{report}");
    assert!(report.lines().count() < 80, "{report}");
}
