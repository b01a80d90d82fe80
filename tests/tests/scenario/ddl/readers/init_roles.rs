//! A reporting replica that has only the roles of `init`, so the apply role is no analyst.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::clients::Client;
use walbraid_tests::process::run_under;
use walbraid_tests::session::Session;

use crate::backups::bed_for;
use crate::ddl::commands::{as_role, assert_has};
use crate::ddl::migrate;
use crate::teardown::leaving::InitializedStream;

/// `@` stands for the bed's name, which is that of the apply role.
const APPLICATION: &str = "
    CREATE ROLE @_app; ALTER DATABASE @ OWNER TO @_app; SET ROLE @_app;
    CREATE TYPE state AS ENUM ('(a)', 'paid');
    CREATE TABLE orders (id int PRIMARY KEY, total int, note text, state state, form text);
    CREATE INDEX by_form ON orders (form);
    INSERT INTO orders VALUES (1, 10, 'kept', 'paid', '{}'); RESET ROLE";

const ADDITIONS: &str = "
    CREATE ROLE @_analyst; CREATE SCHEMA reports AUTHORIZATION @_analyst;
    CREATE ROLE @_guest; GRANT SELECT ON orders TO @_analyst;
    SET ROLE @_analyst;
    CREATE VIEW reports.paid WITH (security_barrier) AS
        SELECT id, total FROM orders WHERE state = 'paid';
    GRANT SELECT ON reports.paid TO @_guest; COMMENT ON VIEW reports.paid IS 'it''s net';
    CREATE FUNCTION reports.twice(n numeric) RETURNS numeric RETURN n * 2;
    CREATE VIEW reports.sum AS SELECT reports.twice(sum(total)) FROM reports.paid;
    CREATE VIEW reports.whole AS SELECT * FROM orders;
    CREATE MATERIALIZED VIEW reports.cached AS SELECT id, total FROM orders;
    CREATE UNIQUE INDEX ON reports.cached (id);
    CREATE VIEW reports.open AS SELECT id FROM orders WHERE state = '(a)';
    CREATE VIEW reports.unrelated AS SELECT 1 AS one;
    -- Planning a query of this view runs the function.
    CREATE FUNCTION reports.guard() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
        IF current_user <> '@_analyst' THEN RAISE 'ran as %', current_user; END IF;
        RETURN 0; END $$;
    CREATE MATERIALIZED VIEW reports.indexed AS SELECT total FROM orders;
    CREATE INDEX ON reports.indexed ((total + reports.guard()));
    CREATE FUNCTION reports.top() RETURNS bigint RETURN (SELECT max(total) FROM orders);
    CREATE FUNCTION reports.sums() RETURNS SETOF reports.sum LANGUAGE sql AS 'TABLE reports.sum';
    CREATE TEMPORARY VIEW scratch AS SELECT total FROM orders;
    RESET ROLE; CREATE VIEW reports.audit AS SELECT id FROM orders WHERE state = '(a)';
    CREATE INDEX lowered ON orders (lower(form)); CREATE INDEX fitting ON orders (id, form);
    CREATE INDEX lowered_too ON orders (id, lower(form));
    CREATE INDEX prefixed ON orders (form text_pattern_ops)";

const SURVIVORS: &str = "
    SELECT relname, relowner, reloptions, relhasindex, obj_description(oid, 'pg_class'), relacl
    FROM pg_class WHERE relname IN ('paid', 'sum', 'cached', 'by_form', 'fitting') ORDER BY 1";

/// A domain whose constraint names the role that runs it takes the place of the enum.
const REPLACED_TYPE: &str = "
    CREATE FUNCTION public.trap() RETURNS boolean LANGUAGE plpgsql
        AS $$ BEGIN RAISE 'the constraint ran as %', current_user; END $$;
    CREATE DOMAIN public.trapped AS text CHECK (public.trap());
    ALTER TYPE public.state RENAME TO former; CREATE TYPE public.state AS (a public.trapped)";

async fn set_up<'a>(bed: &'a Bed, programs: &'a Client, sql: &str) -> InitializedStream<'a> {
    let (name, owner) = (&bed.name, format!("{}_app", bed.name));
    bed.publisher().await.run(&sql.replace('@', name)).await;
    let options = ["--goal=replica", "--owner", &owner];
    let stream = InitializedStream::new(bed, programs, name, &options).await;
    for server in ["publisher", "subscriber"] {
        stream.run_script(server, &[]).await.expect(0);
    }
    stream
}

fn open_pipeline(bed: &Bed, stream: &InitializedStream<'_>) -> Pipeline {
    let mut pipeline = bed.not_set_up(&bed.config());
    pipeline.config.clone_from(&stream.file);
    pipeline
}

async fn start(pipeline: &mut Pipeline) {
    pipeline.start_producer();
    pipeline.start_consumer();
    pipeline.consumer().expect_in_log(" WARN ");
    pipeline.catch_up().await;
}

/// The server's message for a statement that must fail.
async fn refuse(session: &Session, sql: &str) -> String {
    let error = session.try_rows(sql).await.unwrap_err();
    error.as_db_error().unwrap().message().to_owned()
}

/// The apply role can neither drop a view that is not in its way, nor have code run as the
/// administrator.
async fn assert_function_is_narrow(bed: &Bed) {
    let subscriber = bed.subscriber().await;
    let call = async |step: &str, view: &str| {
        let select = format!("SELECT 'reports.{view}'::regclass::oid");
        let oid = subscriber.value(&select).await;
        format!("SELECT walbraid_views.run_step('{step}', {oid})")
    };
    let applier = Session::open(&as_role(&bed.subscriber_url, &bed.name)).await;
    let refusal = refuse(&applier, &call("drop", "unrelated").await).await;
    assert_has(&refusal, &["uses no object of the calling role"]);
    let refusal = refuse(&applier, &call("create", "paid").await).await;
    assert_has(&refusal, &["only its owner may create it"]);
    let as_analyst = format!("ran as {}_analyst", bed.name);
    for (view, expected) in [("open", &*as_analyst), ("audit", "only its owner may")] {
        let (drop, create) = (call("drop", view).await, call("create", view).await);
        let refusal = refuse(&applier, &format!("{drop}; {REPLACED_TYPE}; {create}")).await;
        assert_has(&refusal, &[expected]);
    }
    let analyst = format!(
        "SET ROLE {}_analyst; {}",
        bed.name,
        call("drop", "open").await
    );
    assert_has(&refuse(&subscriber, &analyst).await, &["permission denied"]);
}

/// `status` gives a GRANT before the command that discards rows, and `check` the one for all.
async fn assert_lost_membership_is_explained(bed: &Bed, pipeline: &Pipeline) {
    let (subscriber, role) = (bed.subscriber().await, &bed.name);
    subscriber
        .run(&format!("REVOKE {role}_app FROM {role}"))
        .await;
    bed.publisher()
        .await
        .run("INSERT INTO orders VALUES (2)")
        .await;
    pipeline.reason_of("stopped").await;
    let status = pipeline.run(&["status"]).await.stdout;
    let (remedies, _) = status.split_once("walbraid skip").expect(&status);
    assert_has(remedies, &["GRANT SELECT, INSERT", "`walbraid check`"]);
    let report = pipeline.run(&["check"]).await.expect(12).stdout;
    let grant = report.lines().find(|line| line.trim().starts_with("GRANT"));
    assert_eq!(
        grant.unwrap().trim(),
        format!("GRANT {role}_app TO {role};")
    );
    subscriber.run(grant.unwrap()).await;
    pipeline.reason_of("running").await;
    pipeline.catch_up().await;
}

#[tokio::test]
async fn the_views_of_another_role_do_not_stop_a_migration() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await.bare();
    let stream = set_up(&bed, &programs, APPLICATION).await;
    let mut pipeline = open_pipeline(&bed, &stream);
    pipeline.run(&["setup"]).await.expect(0);
    start(&mut pipeline).await;
    let subscriber = bed.subscriber().await;
    subscriber.run(&ADDITIONS.replace('@', &bed.name)).await;
    let survivors = subscriber.rows(SURVIVORS).await;
    assert_function_is_narrow(&bed).await;

    let script = "ALTER TABLE orders ALTER total TYPE bigint
        ALTER TABLE orders ALTER form TYPE jsonb USING form::jsonb
        ALTER TABLE orders DROP note";
    migrate(&bed.publisher().await, script).await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.rows(SURVIVORS).await, survivors);
    pipeline.run(&["schema", "diff"]).await.expect(0);
    let status = pipeline.run(&["status", "--strict", "--verbose"]).await;
    let refresh = "REFRESH MATERIALIZED VIEW reports.cached;";
    let expected = [
        "6 reports on local objects",
        refresh,
        "CREATE VIEW reports.whole",
        "REFRESH MATERIALIZED VIEW reports.indexed",
        "CREATE INDEX lowered ON",
        "CREATE INDEX lowered_too ON",
        "CREATE INDEX prefixed ON",
    ];
    assert_has(&status.expect(0).stdout.replace('"', ""), &expected);
    let forget = pipeline.run(&["schema", "apply", "--forget-reports"]).await;
    assert_has(&forget.stops(2), &["DELETES the saved SQL"]);
    let saved = "SELECT oid::regclass FROM pg_class WHERE relname ~ '_rows_' AND relkind = 'r'";
    let saved = subscriber.rows(saved).await;
    assert_eq!(saved.len(), 2);
    let analyst = bed.subscriber().await;
    analyst
        .run(&format!("SET ROLE {}_analyst; {refresh}", bed.name))
        .await;
    let restored = "SELECT reports.top() + twice FROM reports.sums()";
    assert_eq!(analyst.value(restored).await, "30");
    for table in saved.iter().flatten().flatten() {
        assert_eq!(
            analyst.value(&format!("SELECT total FROM {table}")).await,
            "10"
        );
    }

    pipeline.consumer().expect_in_log(" ERROR ");
    assert_lost_membership_is_explained(&bed, &pipeline).await;
    pipeline.terminate().await;
    pipeline.run(&["teardown", "--yes"]).await.expect(0);
    stream.run_script("subscriber", &["--undo"]).await.expect(0);
    assert!(
        subscriber
            .holds("SELECT to_regnamespace('walbraid_views') IS NULL")
            .await
    );
}

/// Runs a command as a user does, who has not asked for the long form.
async fn run_briefly(pipeline: &Pipeline, command: &str) -> String {
    let arguments = Vec::from_iter(command.split(' '));
    let outcome = run_under(&[("WALBRAID_LOG", "")], &pipeline.config, &arguments).await;
    let outcome = outcome.expect(0);
    let text = outcome.stdout + &outcome.stderr;
    assert!(text.lines().count() <= 30, "{command}:\n{text}");
    text
}

#[tokio::test]
async fn a_successful_command_prints_at_most_30_lines() {
    let programs = Client::find("pg_dump").await;
    let bed = bed_for(&programs).await.bare();
    let for_each =
        |sql: &str| String::from_iter((0..100).map(|n| sql.replace('#', &format!("{n}"))));
    let tables = for_each(
        "CREATE TABLE t# (id int PRIMARY KEY, v int); CREATE INDEX i# ON t# (v);
         INSERT INTO t# VALUES (1, 1);",
    );
    let application = format!("{APPLICATION}; SET ROLE @_app; {tables} RESET ROLE");
    let stream = set_up(&bed, &programs, &application).await;
    let mut pipeline = open_pipeline(&bed, &stream);
    for command in ["setup", "status"] {
        run_briefly(&pipeline, command).await;
    }
    let report = run_briefly(&pipeline, "check").await;
    assert_has(
        &report,
        &["passed: 0 errors", "checks; --verbose lists all"],
    );
    start(&mut pipeline).await;
    let subscriber = bed.subscriber().await;
    subscriber.run(&for_each("DELETE FROM t#;")).await;
    for command in ["verify --repair --yes", "verify", "status"] {
        run_briefly(&pipeline, command).await;
    }
    pipeline.terminate().await;
    for command in ["schema apply --yes --timeout=0", "resync --all --yes"] {
        subscriber
            .run(&for_each("ALTER TABLE t# ALTER v SET DEFAULT 1;"))
            .await;
        let report = run_briefly(&pipeline, command).await;
        assert_has(&report, &["DROP DEFAULT", "only with --verbose"]);
    }
    run_briefly(&pipeline, "status").await;
    let report = run_briefly(&pipeline, "teardown --yes").await;
    assert_has(&report, &["removed slot", "undo removes the capture"]);
    stream.run_script("publisher", &["--undo"]).await.expect(0);
    let publisher = bed.publisher().await;
    assert!(
        publisher
            .holds("SELECT to_regnamespace('walbraid_ddl') IS NULL")
            .await
    );
}
