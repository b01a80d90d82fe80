//! Objects whose owner the subscriber's role cannot assign.

use walbraid_tests::bed::{Bed, Pipeline};

use super::differences;
use crate::ddl::commands::{as_role, assert_has};

const SETUP: [&str; 2] = ["setup", "--create-schema=all"];
const CUTOVER: [&str; 4] = ["cutover", "--verify", "--quiet-period", "0"];

/// A stream whose subscriber's role `@` is no superuser, and can assign only the role `@_app`.
async fn prepare(bed: &Bed, schema: &str) -> Pipeline {
    let name = |sql: &str| sql.replace('@', &bed.name);
    bed.both(&name("CREATE ROLE @_app")).await;
    bed.run_on_publisher(&name(schema)).await;
    let role = "CREATE ROLE @ LOGIN BYPASSRLS PASSWORD 'secret' IN ROLE @_app;
        GRANT CREATE ON DATABASE @ TO @; ALTER ROLE @ SET session_replication_role = replica";
    bed.run_on_subscriber(&name(role)).await;
    let mut config = bed.config();
    config
        .text(
            "subscriber",
            "url",
            &as_role(&bed.subscriber_url, &bed.name),
        )
        .text("snapshot", "mode", "initial")
        .text("ddl", "mode", "replicate")
        .text("ddl", "grants", "replicate");
    bed.not_set_up(&config)
}

async fn start(pipeline: &mut Pipeline) {
    pipeline.start();
    pipeline.consumer().expect_in_log("origin");
    pipeline.catch_up().await;
}

#[tokio::test]
async fn the_objects_of_a_superuser_are_created_and_reported() {
    let bed = Bed::new().await.bare();
    let schema = "ALTER SCHEMA public OWNER TO postgres;
        CREATE SCHEMA ext; GRANT USAGE ON SCHEMA ext TO PUBLIC;
        CREATE EXTENSION citext SCHEMA ext; CREATE EXTENSION pg_buffercache SCHEMA ext;
        ALTER DEFAULT PRIVILEGES IN SCHEMA ext GRANT SELECT ON TABLES TO @_app;
        CREATE TABLE ext.kept (id serial PRIMARY KEY, mail ext.citext);
        CREATE TABLE ext.given (id serial PRIMARY KEY); ALTER TABLE ext.given OWNER TO @_app;
        INSERT INTO ext.kept (mail) VALUES ('a')";
    let mut pipeline = prepare(&bed, schema).await;
    let (publisher, subscriber) = bed.sessions().await;
    let refusal = pipeline.fail(12, &SETUP).await;
    let (_, statement) = refusal.split_once("Statement: ").unwrap();
    subscriber.run(statement.split_once(';').unwrap().0).await;
    let warnings = pipeline.succeed(&SETUP).await.stderr;
    assert_has(&warnings, &["owner_not_set", "postgres", "schema ext"]);
    let is_assigned = format!(
        "SELECT tableowner = '{}_app' AND NOT has_schema_privilege(tableowner, 'ext', 'CREATE')
         FROM pg_tables WHERE tablename = 'given'",
        bed.name
    );
    subscriber.assert_true(&is_assigned).await;

    start(&mut pipeline).await;
    pipeline.consumer().expect_in_log("owner");
    let later = "CREATE SCHEMA later; CREATE TABLE later.t (id serial PRIMARY KEY);
        INSERT INTO later.t DEFAULT VALUES";
    publisher.run(later).await;
    pipeline.catch_up().await;
    let diff = pipeline.succeed(&["schema", "diff"]).await.stdout;
    assert_has(&diff, &["not compared: the owner postgres", "schema later"]);
    subscriber.run("DROP TABLE ext.given").await;
    pipeline.succeed(&["schema", "apply", "--yes"]).await;
    pipeline.catch_up().await;
    pipeline.succeed(&["status", "--strict"]).await;
    pipeline.succeed(&CUTOVER).await;
    pipeline.await_end().await;
}

#[tokio::test]
async fn the_code_of_an_ordinary_role_lends_no_privileges_until_it_has_its_owner() {
    let bed = Bed::new().await.bare();
    let schema = "CREATE ROLE @_other; CREATE SCHEMA s AUTHORIZATION @_other; SET ROLE @_other;
        GRANT USAGE ON SCHEMA s TO PUBLIC;
        CREATE TABLE s.t (id int PRIMARY KEY); INSERT INTO s.t VALUES (1);
        CREATE RULE ignored AS ON DELETE TO s.t DO INSTEAD NOTHING;
        CREATE VIEW s.v AS TABLE s.t; GRANT SELECT, UPDATE (id) ON s.v TO @_app;
        CREATE FUNCTION s.who() RETURNS name SECURITY DEFINER RETURN current_user; RESET ROLE;
        CREATE VIEW s.above AS TABLE s.v; GRANT SELECT ON s.above TO @_app";
    let mut pipeline = prepare(&bed, schema).await;
    let (subscriber, role) = (bed.subscriber().await, &bed.name);
    let warnings = pipeline.succeed(&SETUP).await.stderr;
    let remedy = format!("CREATE ROLE {role}_other; GRANT {role}_other TO {role};");
    assert_has(&warnings, &["owner_not_set", "view s.v", &remedy]);
    let access = format!(
        "SELECT concat_ws(' ', s.who(), has_table_privilege('{role}_app', 's.above', 'SELECT'),
             has_any_column_privilege('{role}_app', 's.v', 'SELECT, UPDATE'),
             EXISTS (SELECT FROM pg_rules WHERE rulename = 'ignored'))"
    );
    assert_eq!(subscriber.value(&access).await, "postgres f f f");

    start(&mut pipeline).await;
    pipeline.succeed(&["status", "--strict"]).await;
    let apply = ["schema", "apply", "--yes"];
    let left = pipeline.exit_with(7, &apply).await.stdout;
    assert!(left.contains(&remedy) && !left.contains("ALTER "), "{left}");
    assert_eq!(subscriber.value(&access).await, "postgres f f f");
    assert_has(&pipeline.exit_with(8, &CUTOVER).await.stdout, &[&remedy]);

    subscriber.run(&remedy).await;
    pipeline.succeed(&apply).await;
    assert_eq!(differences(&pipeline).await, [""; 0]);
    let restored = format!("{role}_other t t t");
    assert_eq!(subscriber.value(&access).await, restored);
    pipeline.terminate().await;
}

#[tokio::test]
async fn setup_names_the_owner_of_a_walbraid_schema_that_its_role_cannot_use() {
    let bed = Bed::new().await.bare();
    let pipeline = prepare(&bed, "CREATE TABLE t (id int PRIMARY KEY)").await;
    let as_owner = format!("--set=subscriber.url={}", bed.subscriber_url);
    let setup = [SETUP[0], SETUP[1], &as_owner];
    pipeline.succeed(&setup).await;
    let refusal = pipeline.fail(12, &["setup"]).await;
    assert_has(&refusal, &["Use role postgres", "`walbraid check`"]);
    let report = pipeline.run(&["check"]).await.stdout;
    assert_has(&report, &["GRANT USAGE ON SCHEMA walbraid"]);
}
