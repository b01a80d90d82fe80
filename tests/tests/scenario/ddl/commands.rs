//! The commands around replicated DDL: installing and removing the capture, reports, and progress.

use serde_json::{Value, json};
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::wait::{PATIENCE, until};

use crate::ddl::replicating;

const HAS_CAPTURE: &str = "SELECT to_regnamespace('walbraid_ddl') IS NOT NULL";
const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY, name text)";

pub(crate) fn as_role(url: &str, role: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap();
    format!(
        "{scheme}://{role}:secret@{}",
        rest.split_once('@').unwrap().1
    )
}

pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

async fn run_json(pipeline: &Pipeline, arguments: &[&str], code: i32) -> Value {
    let outcome = pipeline.run(&[arguments, &["--json"]].concat()).await;
    outcome.expect(code).stdout.parse().unwrap()
}

#[tokio::test]
async fn an_ordinary_role_gets_the_sql_that_installs_and_removes_the_capture() {
    let bed = Bed::new().await.bare();
    let (publisher, role) = (bed.publisher().await, &bed.name);
    bed.both(TABLE).await;
    let create = format!(
        "CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret'; GRANT SELECT ON t TO {role}"
    );
    publisher.run(&create).await;
    let mut config = replicating(&bed);
    config.text("publisher", "url", &as_role(&bed.publisher_url, role));
    let pipeline = bed.not_set_up(&config);

    let refused = pipeline.run(&["setup"]).await.expect(12);
    assert_has(&refused.stderr, &["may not install the DDL capture"]);
    assert!(!publisher.holds(HAS_CAPTURE).await);
    let is_untouched = "SELECT to_regnamespace('walbraid') IS NULL";
    assert!(bed.subscriber().await.holds(is_untouched).await);
    publisher.run(&refused.stdout).await;
    let made = pipeline.run(&["setup"]).await.expect(0).stdout;
    assert_has(&made, &["found   DDL capture", "created slot"]);

    let kept = pipeline.run(&["teardown"]).await.expect(0);
    assert_has(&kept.stdout, &["this role may not remove it"]);
    assert!(publisher.holds(HAS_CAPTURE).await);
    publisher.run(&kept.stdout).await;
    assert!(!publisher.holds(HAS_CAPTURE).await);
}

mod long {
    use walbraid_tests::bed::PUBLICATION;

    use super::*;
    use crate::teardown::leaving::InitializedStream;

    async fn start(bed: &Bed) -> Pipeline {
        bed.both(TABLE).await;
        let mut config = replicating(bed);
        config.set("consumer", "lock_timeout_ms", 100_000);
        let pipeline = bed.pipeline_with(&config).await;
        pipeline.catch_up().await;
        pipeline
    }

    #[tokio::test]
    async fn the_script_of_a_second_stream_raises_no_alarm_in_the_first() {
        let programs = walbraid_tests::clients::Client::find("pg_dump").await;
        let bed = crate::backups::bed_for(&programs).await.bare();
        let publisher = bed.publisher().await;
        let owner = format!("{}_app", bed.name);
        bed.both(&format!("CREATE ROLE {owner}")).await;
        let options = ["--goal=replica", "--owner", &owner];
        let second = InitializedStream::new(&bed, &programs, "second", &options).await;
        let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
        publisher.run(&publish).await;
        let mut first = start(&bed).await;

        second.run_script("publisher", &[]).await.expect(0);
        first.catch_up().await;
        let status = first.run(&["status"]).await.expect(0).stdout;
        assert!(!status.contains("not replicated"), "{status}");
        let reads_key = format!(
            "SELECT has_table_privilege('{}', 'walbraid_ddl.secret', 'SELECT')",
            bed.name
        );
        assert!(publisher.holds(&reads_key).await);
        let checked = first.run(&["check"]).await.expect(0).stdout;
        assert!(!checked.contains("signing key"), "{checked}");
        first.terminate().await;
    }

    #[tokio::test]
    async fn an_existing_stream_gets_the_capture_and_the_last_one_removes_it() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        bed.both(TABLE).await;
        bed.set_up(&bed.config()).await;
        assert!(!publisher.holds(HAS_CAPTURE).await);
        let pipeline = bed.not_set_up(&replicating(&bed));
        let missing = pipeline.run(&["check"]).await;
        assert_ne!(missing.code, 0);
        assert_has(&missing.stdout, &["the capture is not installed"]);
        let made = pipeline.run(&["setup"]).await.expect(0).stdout;
        assert_has(&made, &["created DDL capture"]);
        let again = pipeline.run(&["setup"]).await.expect(0).stdout;
        assert_has(&again, &["already set up"]);

        publisher.run("CREATE INDEX ON t (name)").await;
        let slot = format!("{}_other", bed.name);
        let create = format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')");
        publisher.run(&create).await;
        let kept = pipeline.run(&["teardown", "--yes"]).await.expect(0);
        assert_has(&kept.stdout, &["kept DDL capture", &slot]);
        assert_has(&kept.stderr, &["it holds schema changes"]);
        let remove = format!("SELECT pg_drop_replication_slot('{slot}')");
        publisher.run(&remove).await;

        // A stream that has lost its slot still has its publication or its role.
        let grant = format!(
            "CREATE ROLE {slot}; GRANT EXECUTE ON FUNCTION walbraid_ddl.connect_producer TO {slot}"
        );
        for (sign, create, drop) in [
            (
                "publication",
                format!("CREATE PUBLICATION {slot}"),
                format!("DROP PUBLICATION {slot}"),
            ),
            (
                "role",
                grant,
                format!("DROP OWNED BY {slot}; DROP ROLE {slot}"),
            ),
        ] {
            publisher.run(&create).await;
            pipeline.run(&["setup"]).await.expect(0);
            let kept = pipeline.run(&["teardown"]).await.expect(0).stdout;
            assert_has(&kept, &[&format!("may use it ({sign} \"{slot}\")")]);
            assert!(publisher.holds(HAS_CAPTURE).await);
            publisher.run(&drop).await;
        }
        pipeline.run(&["setup"]).await.expect(0);
        let removed = pipeline.run(&["teardown"]).await.expect(0).stdout;
        assert_has(&removed, &["removed DDL capture"]);
        assert!(!publisher.holds(HAS_CAPTURE).await);
    }

    #[tokio::test]
    async fn the_capture_is_invisible_to_the_other_commands() {
        let pg_dump = walbraid_tests::clients::Client::find("pg_dump").await;
        let bed = crate::schema_diff::create_schema::long::bed(&pg_dump)
            .await
            .bare();
        let schema = format!(
            "{TABLE}; INSERT INTO t (name) VALUES ('a'); CREATE AGGREGATE total (int)
             (sfunc = int4pl, stype = int)"
        );
        bed.publisher().await.run(&schema).await;
        let mut config = replicating(&bed);
        config.text("sequences", "mode", "replicate");
        let mut pipeline = bed.not_set_up(&config);
        // The capture precedes the dump.
        bed.subscriber().await.run(TABLE).await;
        pipeline.run(&["setup"]).await.expect(0);
        let (setup, path) = (["setup", "--create-schema=all"], pg_dump.search_path());
        walbraid_tests::process::run_under(&[("PATH", &path)], &pipeline.config, &setup)
            .await
            .expect(0);
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.catch_up().await;
        for command in [
            &["schema", "diff"][..],
            &["check"],
            &["verify"],
            &["cutover"],
        ] {
            let outcome = pipeline.run(command).await.expect(0);
            let output = outcome.stdout + &outcome.stderr;
            assert!(!output.contains("walbraid_ddl"), "{output}");
        }
        assert!(!bed.subscriber().await.holds(HAS_CAPTURE).await);
        pipeline.await_end().await;
    }

    #[tokio::test]
    async fn a_report_stays_until_a_comparison_or_the_user_settles_it() {
        let bed = Bed::new().await.bare();
        let mut pipeline = start(&bed).await;
        let grant = "GRANT SELECT ON t TO PUBLIC";
        bed.publisher().await.run(grant).await;
        bed.both("CREATE LANGUAGE elsewhere HANDLER plpgsql_call_handler")
            .await;
        pipeline.catch_up().await;
        let status = run_json(&pipeline, &["status", "--check"], 0).await;
        let reports = status["ddl_reports"].as_array().unwrap().iter();
        let compared = Vec::from_iter(reports.map(|one| &one["compared"]));
        assert_eq!(compared, [true, false], "{status}");
        let text = pipeline.run(&["status"]).await.expect(0).stdout;
        assert_has(
            &text,
            &["GRANT (the grants on table public.t)", "--forget-reports"],
        );
        let diff = pipeline.run(&["schema", "diff"]).await.expect(7).stdout;
        assert_has(
            &diff,
            &["GRANT (the grants on table public.t)", "elsewhere"],
        );

        bed.subscriber().await.run(grant).await;
        let diff = run_json(&pipeline, &["schema", "diff"], 0).await;
        assert_eq!(diff["ddl_reports"].as_array().unwrap().len(), 1, "{diff}");
        let refused = pipeline.run(&["cutover", "--check"]).await.expect(8).stdout;
        assert_has(&refused, &["elsewhere", "--accept 'report:"]);
        assert!(!refused.contains("GRANT"), "{refused}");
        let accepting = ["cutover", "--check", "--accept", "report"];
        pipeline.run(&accepting).await.expect(0);

        for (option, left) in [("--yes", 1), ("--forget-reports", 0)] {
            pipeline.run(&["schema", "apply", option]).await.expect(0);
            let status = run_json(&pipeline, &["status"], 0).await;
            assert_eq!(status["ddl_reports"].as_array().unwrap().len(), left);
        }
        pipeline.run(&["cutover", "--check"]).await.expect(0);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_long_index_build_is_shown_and_waited_for() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        bed.both(
            "CREATE FUNCTION gate(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
             AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(7); RETURN $1; END'",
        )
        .await;
        let mut pipeline = start(&bed).await;
        subscriber.run("SELECT pg_advisory_lock(7)").await;
        publisher.run("INSERT INTO t (name) VALUES ('a')").await;
        publisher
            .run("ALTER TABLE t ADD added int; CREATE INDEX slow ON t (gate(id))")
            .await;
        let blocker: i32 = subscriber
            .value("SELECT pg_backend_pid()")
            .await
            .parse()
            .unwrap();
        let running = until("status shows the build", PATIENCE, async || {
            let running = run_json(&pipeline, &["status"], 0).await["schema_change"].take();
            (running["blocked_by"] == json!([blocker])).then_some(running)
        })
        .await;
        assert_eq!(running["index_build"]["table"], "public.t", "{running}");
        let text = pipeline.run(&["status", "--check"]).await.expect(0).stdout;
        assert_has(&text, &["index on public.t", &format!("pid {blocker}")]);
        // This outlasts the lock timeout of the command's own sessions.
        let late = pipeline.run(&["wait", "--timeout", "4"]).await.expect(3);
        assert_has(&late.stderr, &["a schema change is being applied"]);
        let racing = ["schema", "apply", "--yes", "--timeout", "1"];
        let refused = pipeline.run(&racing).await.expect(3);
        assert_has(&refused.stderr, &["nothing was changed"]);

        let (applied, ()) = tokio::join!(pipeline.run(&["schema", "apply", "--yes"]), async {
            subscriber.run("SELECT pg_advisory_unlock(7)").await;
            pipeline.catch_up().await;
        });
        assert_eq!(applied.expect(0).stdout, "-- The schemas are equal.\n");
        assert!(run_json(&pipeline, &["status"], 0).await["schema_change"].is_null());
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn tail_shows_schema_changes_and_cutover_counts_them_as_writes() {
        let bed = Bed::new().await.bare();
        let (mut pipeline, publisher) = (start(&bed).await, bed.publisher().await);
        let migration = "BEGIN; INSERT INTO t (name) VALUES ('a'); ALTER TABLE t ADD added int;
            ALTER TABLE t RENAME name TO title; CREATE TABLE u (id int PRIMARY KEY); COMMIT";
        publisher.run(migration).await;
        pipeline.catch_up().await;
        let text = pipeline.run(&["tail"]).await.expect(0).stdout;
        let expected = [
            "transaction xid=",
            "  DDL ALTER TABLE\n    table public.t: add column added (integer)\n",
            "table public.t: rename column name to title",
            "table public.u: created",
        ];
        assert_has(&text, &expected);
        let json = run_json(&pipeline, &["tail", "--table", "u"], 0).await;
        assert_eq!(json["kind"], "transaction");
        assert_eq!(json["changes"].as_array().unwrap().len(), 1, "{json}");
        assert_eq!(json["changes"][0]["command"], "CREATE TABLE");

        publisher.run("BEGIN; CREATE INDEX ON t (added)").await;
        let cutover = ["cutover", "--quiet-period", "0"];
        let open = pipeline.run(&cutover).await.expect(8).stdout;
        assert_has(&open, &["uncommitted changes to the schema"]);
        publisher.run("ROLLBACK").await;
        let started = "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database()
            AND application_name = 'walbraid verify'";
        let (committed, ()) = tokio::join!(pipeline.run(&["cutover"]), async {
            until("cutover has started", PATIENCE, async || {
                publisher.holds(started).await.then_some(())
            })
            .await;
            publisher.run("CREATE INDEX ON t (added)").await;
        });
        assert_has(&committed.expect(8).stdout, &["changed the schema"]);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn check_finds_missed_changes_and_missing_privileges() {
        // The role that can read the capture's key would make other tests' setups fail.
        let bed = Bed::on(walbraid_tests::stack::Stack::own(18, 18).await)
            .await
            .bare();
        let (mut pipeline, publisher) = (start(&bed).await, bed.publisher().await);
        let role = &bed.name;
        let checked = pipeline.run(&["check"]).await.expect(0).stdout;
        assert_has(&checked, &["equal to the publisher's"]);
        publisher
            .run(&format!(
                "CREATE ROLE {role} LOGIN IN ROLE pg_read_all_data;
                 ALTER EVENT TRIGGER walbraid_ddl_end DISABLE; CREATE INDEX missed ON t (name)"
            ))
            .await;
        let trusting = ["check", "--set", "ddl.trusted_roles=absent"];
        let checked = pipeline.run(&trusting).await;
        assert_ne!(checked.code, 0);
        let expected = [
            "has disabled event triggers",
            "although the stream is caught up: index public.missed",
            "signing key",
            role,
            "roles that do not exist: absent",
        ];
        assert_has(&checked.stdout, &expected);
        let second = [
            "stream=b",
            "publisher.slot=b",
            "kafka.topic=b",
            "snapshot.mode=never",
        ];
        let second = second.map(|setting| format!("--set={setting}"));
        let setup = ["setup"]
            .into_iter()
            .chain(second.iter().map(String::as_str));
        let enabled = pipeline.run(&Vec::from_iter(setup)).await.expect(2);
        assert_has(&enabled.stderr, &["signing key", "ddl.trusted_roles"]);
        assert_has(&enabled.stderr, &["may have been missed"]);
        pipeline.run(&["schema", "apply", "--yes"]).await.expect(0);
        pipeline.run(&["schema", "diff"]).await.expect(0);
        pipeline.terminate().await;

        publisher.run("ALTER TABLE t ADD pending int").await;
        let checked = pipeline.run(&["check"]).await.stdout;
        assert_has(&checked, &["subscriber: pending", "can alter the schema"]);
        assert!(!checked.contains("has no column"), "{checked}");

        let subscriber = bed.subscriber().await;
        subscriber
            .run(&format!("CREATE ROLE {role} LOGIN PASSWORD 'secret'"))
            .await;
        let url = format!("subscriber.url={}", as_role(&bed.subscriber_url, role));
        let checked = pipeline.run(&["check", "--set", &url]).await.stdout;
        let expected = [
            format!("ALTER TABLE public.t OWNER TO {role};"),
            format!("GRANT CREATE ON DATABASE {role} TO {role};"),
        ];
        assert_has(&checked, &expected.each_ref().map(String::as_str));
    }
}
