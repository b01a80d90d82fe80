//! `schema apply` and `verify` with changes that a comparison of definitions misses, and with
//! missing privileges.

use walbraid_tests::bed::Bed;
use walbraid_tests::text::AssertText;

use super::{NONE, differences};

const CUTOVER: [&str; 3] = ["cutover", "--quiet-period", "0"];
const APPLY: [&str; 3] = ["schema", "apply", "--yes"];

#[tokio::test]
async fn a_migration_that_only_changes_values_is_an_obstacle_until_the_table_is_copied() {
    let bed = Bed::bare_with(
        "CREATE TABLE swapped (id int PRIMARY KEY, a int, b int);
         CREATE TABLE readded (LIKE swapped INCLUDING ALL);
         CREATE TABLE scaled (LIKE swapped INCLUDING ALL);
         CREATE TABLE emptied (LIKE swapped INCLUDING ALL);
         CREATE TABLE rounded (id int PRIMARY KEY, v numeric);
         INSERT INTO swapped VALUES (1, 2, 3); INSERT INTO readded TABLE swapped;
         INSERT INTO scaled TABLE swapped",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    subscriber
        .run("ALTER TABLE rounded ALTER v TYPE numeric(5, 1)")
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect_event("table_out_of_sync");
    publisher
        .run("INSERT INTO rounded VALUES (1, 1.25); TRUNCATE emptied")
        .await;
    publisher.run("INSERT INTO emptied VALUES (1, 2, 3)").await;
    publisher.run("ALTER TABLE readded DROP a").await;
    // The name is reused only after the consumer has seen an inventory without it.
    let is_remembered = "SELECT convert_from(baseline, 'UTF8')::json #>> '{columns,gone}' <> '{}'
                         FROM walbraid.inventories";
    subscriber.await_true(is_remembered).await;
    publisher
        .run(
            "ALTER TABLE readded ADD a int; ALTER TABLE scaled ALTER a TYPE int USING a * 100;
             ALTER TABLE swapped RENAME a TO c; ALTER TABLE swapped RENAME b TO a;
             ALTER TABLE swapped RENAME c TO b; ALTER TABLE emptied ALTER a SET STATISTICS 5",
        )
        .await;
    let refused = pipeline.exit_with(8, &CUTOVER).await.stdout;
    for table in ["swapped", "readded", "scaled", "rounded"] {
        let waiver = format!("--accept mark:public.{table}]");
        assert!(refused.contains(&waiver), "{refused}");
    }
    pipeline.succeed(&APPLY).await;
    pipeline.catch_up_equal(&bed).await;
    let copied = "SELECT string_agg(table_name, ' ' ORDER BY table_name) FROM walbraid.table_sync";
    subscriber
        .assert_value(copied, "readded rounded scaled swapped")
        .await;
    pipeline.succeed(&CUTOVER).await;
    pipeline.await_end().await;
}

#[tokio::test]
async fn verify_compares_or_reports_generated_columns_that_are_not_published() {
    let bed = Bed::new().await.bare();
    let function = "FUNCTION scale(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1 *";
    bed.both(&format!(
        "CREATE {function} 2;
         CREATE TABLE t (id int PRIMARY KEY, v int GENERATED ALWAYS AS (scale(id)) STORED);
         CREATE TABLE u (id int PRIMARY KEY)"
    ))
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run(&format!(
            "CREATE OR REPLACE {function} 3;
             ALTER TABLE u ADD twice int GENERATED ALWAYS AS (id * 2) STORED"
        ))
        .await;
    let mut pipeline = bed.pipeline().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    let report = pipeline.exit_with(7, &["verify"]).await.stdout;
    let note = "Generated columns of table public.u were not compared: \"twice\"";
    report.assert_has(&["1 changed", note]);
    subscriber
        .run(&format!("CREATE OR REPLACE {function} 3"))
        .await;
    pipeline.succeed(&["verify", "--repair", "--yes"]).await;
    assert_eq!(subscriber.value("SELECT v FROM t").await, "3");
    pipeline.terminate().await;
}

#[tokio::test]
async fn an_object_that_the_role_cannot_create_holds_back_only_what_needs_it() {
    let bed = Bed::new().await.bare();
    let role = &bed.name;
    bed.both(&format!(
        "CREATE USER {role} IN ROLE auth_trust; GRANT CREATE ON SCHEMA public TO {role};
         CREATE TABLE foreign_owned (id int PRIMARY KEY); SET ROLE {role};
         CREATE TABLE t (id int PRIMARY KEY)"
    ))
    .await;
    bed.run_on_publisher(&format!(
        "CREATE FUNCTION magnitude(int) RETURNS int IMMUTABLE LANGUAGE internal AS 'int4abs';
             ALTER TABLE foreign_owned ADD v int; SET ROLE {role};
             CREATE TABLE blocked (id int, v int GENERATED ALWAYS AS (magnitude(id)) STORED);
             CREATE INDEX by_magnitude ON t (magnitude(id));
             ALTER TABLE t ADD v int; CREATE INDEX by_v ON t (v); CREATE TABLE added (id int)"
    ))
    .await;
    let pipeline = bed.not_set_up(&bed.config());
    let url = bed.subscriber_url.replace("postgres@", &format!("{role}@"));
    let url = format!("subscriber.url={url}");
    let limited = [&APPLY[..], &["--set", &url]].concat();
    let report = pipeline.exit_with(12, &limited).await.stdout;
    report.assert_has(&[
        "must be owner of table foreign_owned",
        "index public.by_magnitude. It needs function public.magnitude(integer).",
    ]);
    let left = [
        "missing function public.magnitude(integer)",
        "missing table public.blocked",
        "missing column public.foreign_owned.v",
        "missing index public.by_magnitude",
    ];
    assert_eq!(differences(&pipeline).await, left);
    pipeline.succeed(&APPLY).await;
    assert_eq!(differences(&pipeline).await, NONE);
}

#[tokio::test]
async fn a_domain_stays_when_the_object_in_its_default_is_dropped() {
    let bed = Bed::bare_with(
        "CREATE FUNCTION first() RETURNS int RETURN 1; CREATE FUNCTION pick() RETURNS int RETURN 2;
         CREATE SEQUENCE counter; CREATE EXTENSION \"uuid-ossp\";
         CREATE DOMAIN replaced int DEFAULT first(); CREATE DOMAIN extended int DEFAULT pick();
         CREATE DOMAIN counted int DEFAULT nextval('counter');
         CREATE DOMAIN random uuid DEFAULT uuid_generate_v4();
         CREATE TABLE t (id int PRIMARY KEY, a replaced, b extended, c counted, d random)",
    )
    .await;
    bed.run_on_publisher(
        "ALTER DOMAIN replaced SET DEFAULT 3; ALTER DOMAIN counted DROP DEFAULT;
             ALTER DOMAIN extended DROP DEFAULT; ALTER DOMAIN random SET DEFAULT gen_random_uuid();
             DROP FUNCTION first, pick; DROP SEQUENCE counter; DROP EXTENSION \"uuid-ossp\";
             CREATE FUNCTION pick(int DEFAULT 4) RETURNS int RETURN $1;
             ALTER DOMAIN extended SET DEFAULT pick()",
    )
    .await;
    let pipeline = bed.not_set_up(&bed.config());
    let apply = [&APPLY[..], &["--allow-drop"]].concat();
    pipeline.succeed(&apply).await;
    assert_eq!(differences(&pipeline).await, NONE);
    let insert = "INSERT INTO t VALUES (1) RETURNING (a, b, c, d IS NULL)";
    assert_eq!(bed.subscriber().await.value(insert).await, "(3,4,,f)");
}
