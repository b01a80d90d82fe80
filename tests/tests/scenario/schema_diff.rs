//! `schema diff`, `schema apply` and `setup --create-schema=all`.

mod census;
pub(crate) mod create_schema;
mod long;
mod moved_values;
mod mutations;
mod owners;
pub(crate) mod random;
mod scope;

use serde_json::Value;
use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::text::AssertText;

/// Each difference as "difference kind name".
async fn differences(pipeline: &Pipeline) -> Vec<String> {
    let outcome = pipeline.run(&["schema", "diff", "--json"]).await;
    let report: Value = serde_json::from_str(&outcome.stdout).expect(&outcome.stderr);
    let all = report["differences"].as_array().unwrap();
    outcome.expect(if all.is_empty() { 0 } else { 7 });
    let fields = ["difference", "kind", "name"];
    let describe = |one: &Value| fields.map(|name| one[name].as_str().unwrap()).join(" ");
    all.iter().map(describe).collect()
}

const NONE: [&str; 0] = [];

/// Rows in the old shape, and in shapes that existed only during the migration, are still on their
/// way when the subscriber is changed.
#[tokio::test]
async fn a_publisher_that_was_migrated_first_needs_one_command() {
    let bed = Bed::bare_with(
        "CREATE TABLE first (id int PRIMARY KEY);
         CREATE TABLE kept (id int PRIMARY KEY, code text);
         CREATE TABLE narrowed (id int PRIMARY KEY, gone int NOT NULL);
         CREATE TABLE random (id int PRIMARY KEY);
         CREATE TABLE retyped (id int PRIMARY KEY, v text);
         CREATE TABLE stepwise (id int PRIMARY KEY, v int);
         INSERT INTO kept VALUES (1, 'same'), (2, 'same'); INSERT INTO random VALUES (1);
         INSERT INTO retyped VALUES (1, 'secret'); INSERT INTO stepwise VALUES (1, 1)",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect_event("table_out_of_sync");
    let (publisher, subscriber) = bed.sessions().await;
    for step in [
        "ALTER TABLE first ADD v int; INSERT INTO first VALUES (1, 1)",
        "INSERT INTO kept VALUES (3, 'same'); INSERT INTO narrowed VALUES (1, 1)",
        "ALTER TABLE narrowed DROP gone; INSERT INTO narrowed VALUES (2)",
        "ALTER TABLE kept ADD filled int NOT NULL DEFAULT 7;
         ALTER TABLE kept ALTER filled DROP DEFAULT",
        "UPDATE kept SET code = id WHERE id > 1; ALTER TABLE kept ADD UNIQUE (code)",
        "INSERT INTO kept VALUES (4, 'new', 8); ALTER TABLE random ADD r float8 DEFAULT random()",
        "ALTER TABLE retyped ALTER v TYPE int USING length(v)",
        "ALTER TABLE stepwise ADD spare int; UPDATE stepwise SET spare = 5, v = 2",
        "ALTER TABLE stepwise DROP spare",
        "CREATE TABLE fleeting (id int PRIMARY KEY); INSERT INTO fleeting VALUES (1)",
        "DROP TABLE fleeting; CREATE TABLE added (id serial PRIMARY KEY, kept int REFERENCES kept);
         INSERT INTO added (kept) VALUES (4); CREATE VIEW codes AS SELECT code FROM kept",
    ] {
        publisher.run(step).await;
    }
    let error = pipeline.consumer().stops(26).await;
    assert!(error.contains("walbraid schema apply"), "{error}");
    bed.until_confirmed(&publisher.value("SELECT pg_current_wal_flush_lsn()").await)
        .await;
    let before = differences(&pipeline).await;
    pipeline.fail(2, &["schema", "apply"]).await;
    let uncast = pipeline.run(&["schema", "apply", "--yes"]).await;
    assert!(uncast.stderr.contains("--allow-drop") && !uncast.stderr.contains("secret"));
    assert_eq!(differences(&pipeline).await, before);

    pipeline
        .succeed(&["schema", "apply", "--yes", "--allow-drop"])
        .await;
    pipeline
        .spawn_consumer()
        .expect_event("table_out_of_sync")
        .expect_in_log("fleeting");
    pipeline.producer().expect_in_log("fleeting");
    pipeline.catch_up_equal(&bed).await;
    assert_eq!(differences(&pipeline).await, NONE);
    let copied = "SELECT string_agg(table_name, ' ' ORDER BY table_name) FROM walbraid.table_sync";
    subscriber
        .assert_value(copied, "added random retyped stepwise")
        .await;

    // On a running stream, the command itself runs the late statements.
    publisher
        .run("ALTER TABLE kept ADD CHECK (filled > 0), ADD later text DEFAULT 'x'")
        .await;
    pipeline.succeed(&["schema", "apply", "--yes"]).await;
    assert_eq!(differences(&pipeline).await, NONE);

    // Printed SQL cannot request a copy, so it marks the table.
    publisher
        .run("ALTER TABLE first ADD r float8 DEFAULT random()")
        .await;
    let sql = pipeline.exit_with(7, &["schema", "diff", "--sql"]).await;
    subscriber.run(&sql.stdout).await;
    let marked = "SELECT table_name FROM walbraid.out_of_sync WHERE cause = 'migrated'";
    assert_eq!(subscriber.value(marked).await, "first");
    pipeline.terminate().await;
}

#[tokio::test]
async fn only_the_scope_is_compared_and_no_rename_is_guessed() {
    let bed = Bed::bare_with(
        "CREATE TABLE other (id int PRIMARY KEY);
         CREATE TABLE t (id int PRIMARY KEY, old text, kind varchar(9), hidden int);
         CREATE INDEX spare ON t (id); INSERT INTO t VALUES (1, 'value')",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    let changes = format!(
        "DROP PUBLICATION {PUBLICATION}; ALTER TABLE t RENAME old TO new; DROP INDEX spare;
         CREATE PUBLICATION {PUBLICATION} FOR TABLE t (id, new, kind);
         ALTER TABLE t ADD FOREIGN KEY (id) REFERENCES other NOT VALID, ALTER hidden SET DEFAULT 1,
             ADD CONSTRAINT known CHECK (kind IN ('a', 'b'));
         ALTER TABLE other ADD v int; CREATE VIEW unrelated AS TABLE t"
    );
    publisher.run(&changes).await;
    let pipeline = bed.not_set_up(&bed.config());
    let expected = [
        "missing column public.t.new",
        "missing constraint known ON public.t",
        "extra column public.t.old",
        "extra index public.spare",
    ];
    assert_eq!(differences(&pipeline).await, expected);
    let applied = pipeline
        .exit_with(7, &["schema", "apply", "--yes"])
        .await
        .stdout;
    let rename = "ALTER TABLE public.t RENAME COLUMN old TO new";
    assert!(applied.contains(rename), "{applied}");
    assert_eq!(
        differences(&pipeline).await,
        [expected[0], expected[2], expected[3]]
    );
    subscriber.run(rename).await;
    let sql = pipeline
        .exit_with(7, &["schema", "diff", "--sql"])
        .await
        .stdout;
    subscriber.run(&sql).await;
    assert_eq!(differences(&pipeline).await, NONE);
    assert_eq!(subscriber.value("SELECT new FROM public.t").await, "value");
}

#[tokio::test]
async fn existing_rows_and_indexes_follow_the_publisher() {
    let bed = Bed::new().await.bare();
    let double = "FUNCTION scale(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1 *";
    bed.both(&format!(
        "CREATE {double} 2; END'; CREATE TABLE t (id serial PRIMARY KEY);
         CREATE INDEX scaled ON t (scale(id)); INSERT INTO t VALUES (1);
         CREATE TABLE old (id serial PRIMARY KEY, v int); CREATE TABLE u (gone text NOT NULL)"
    ))
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    let migration = format!(
        "CREATE OR REPLACE {double} 3; END'; REINDEX INDEX scaled;
         CREATE DOMAIN level AS int; ALTER TABLE t ADD level level;
         ALTER DOMAIN level SET DEFAULT 8; ALTER TABLE t RENAME CONSTRAINT t_pkey TO key;
         ALTER TABLE t ALTER id DROP DEFAULT; DROP SEQUENCE t_id_seq;
         ALTER TABLE t ALTER id ADD GENERATED ALWAYS AS IDENTITY;
         ALTER TABLE old RENAME TO new; ALTER TABLE u DROP gone"
    );
    publisher.run(&migration).await;
    let pipeline = bed.not_set_up(&bed.config());
    let applied = pipeline
        .exit_with(7, &["schema", "apply", "--yes"])
        .await
        .stdout;
    applied.assert_has(&["ALTER TABLE public.old RENAME TO new"]);
    subscriber
        .run("ALTER TABLE old RENAME TO new; INSERT INTO u DEFAULT VALUES")
        .await;
    let left = [
        "missing identity public.t.id",
        "extra sequence public.t_id_seq",
        "extra column public.u.gone",
        "extra default public.t.id",
    ];
    assert_eq!(differences(&pipeline).await, left);
    subscriber.run("SET enable_seqscan = off").await;
    let is_right = "SELECT count(*) = 1 FROM t WHERE scale(id) = 3 AND level IS NULL";
    subscriber.assert_true(is_right).await;
    pipeline
        .succeed(&["schema", "apply", "--yes", "--allow-drop"])
        .await;
    assert_eq!(differences(&pipeline).await, NONE);
}

#[tokio::test]
async fn the_whole_schema_is_created_with_its_owners_and_grants() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    let role = &bed.name;
    let schema = format!(
        "CREATE ROLE {role}; CREATE SCHEMA app AUTHORIZATION {role}; SET ROLE {role};
         CREATE SEQUENCE app.codes;
         CREATE FUNCTION app.code() RETURNS text SECURITY DEFINER LANGUAGE plpgsql
             AS $$BEGIN RETURN nextval('app.codes'); END$$;
         REVOKE ALL ON FUNCTION app.code FROM PUBLIC;
         CREATE TABLE app.users (id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY,
             code text UNIQUE DEFAULT app.code());
         CREATE TABLE app.orders (id serial PRIMARY KEY, who int REFERENCES app.users);
         CREATE INDEX by_user ON app.orders (who); COMMENT ON INDEX app.by_user IS 'lookup';
         CREATE POLICY own ON app.orders USING (who > 0);
         ALTER TABLE app.orders ENABLE ROW LEVEL SECURITY;
         CREATE MATERIALIZED VIEW app.totals AS SELECT count(*) FROM app.orders;
         GRANT SELECT ON ALL TABLES IN SCHEMA app TO pg_monitor;
         INSERT INTO app.users DEFAULT VALUES; INSERT INTO app.orders (who) VALUES (1); RESET ROLE;
         CREATE ROLE {role}_reader; GRANT SELECT ON app.users TO {role}_reader"
    );
    publisher.run(&schema).await;
    let mut config = bed.config();
    config.text("snapshot", "mode", "initial");
    config.set("ddl", "trusted_roles", format!("[\"{role}\"]"));
    let mut pipeline = bed.not_set_up(&config);
    let setup = ["setup", "--create-schema=all"];
    let login = format!("{role}_login");
    subscriber
        .run(&format!(
            "CREATE USER {login} PASSWORD 'secret'; GRANT CREATE ON DATABASE {role} TO {login};
             ALTER ROLE {login} SET session_replication_role = replica"
        ))
        .await;
    let url = crate::ddl::commands::as_role(&bed.subscriber_url, &login);
    let may_not_create_roles = format!("--set=subscriber.url={url}");
    let refusal = pipeline
        .exit_with(26, &["setup", &may_not_create_roles])
        .await
        .stderr;
    refusal.assert_has(&[&format!("CREATE ROLE {role}_reader;")]);
    let is_untouched = "SELECT count(*) = 0 FROM pg_namespace WHERE nspname IN ('app', 'walbraid')";
    subscriber.assert_true(is_untouched).await;
    for _ in 0..2 {
        pipeline.succeed(&setup).await;
    }
    pipeline.start();
    pipeline.catch_up().await;
    assert_eq!(differences(&pipeline).await, NONE);

    let setting = format!("ALTER DATABASE {role} SET search_path = app, public");
    publisher
        .run(&format!("CREATE VIEW app.later AS SELECT 1; {setting}"))
        .await;
    let cutover = ["cutover", "--quiet-period", "0"];
    let refused = pipeline.exit_with(8, &cutover).await.stdout;
    refused.assert_has(&["schema:app.later", &setting]);
    subscriber.run(&setting).await;
    pipeline.succeed(&["schema", "apply", "--yes"]).await;
    pipeline.succeed(&cutover).await;
    let work = format!(
        "SET ROLE {role}; INSERT INTO app.users DEFAULT VALUES
         RETURNING concat(id, code, (TABLE app.totals))"
    );
    assert_eq!(subscriber.value(&work).await, "221");
    pipeline.await_end().await;
}
