//! The application migrates during `setup` and the first copy, and `setup` foresees obstacles.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::process::Outcome;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, eventually};

use crate::ddl::commands::assert_has;
use crate::ddl::{assert_same, migrate, replicating};

const SCHEMA: &str = "
    CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE, tag int);
    CREATE TABLE other (id int PRIMARY KEY, code int); CREATE UNIQUE INDEX ON other (code);
    CREATE TABLE child (id int PRIMARY KEY, code int);
    CREATE TABLE work (id int PRIMARY KEY CONSTRAINT reused REFERENCES child)";

/// Commits the migration while `setup` waits for its slot.
async fn interrupt_setup(bed: &Bed, pipeline: &Pipeline, command: &[&str], sql: &str) -> Outcome {
    let job = bed.publisher().await;
    job.run("BEGIN; SELECT pg_current_xact_id()").await;
    let migration = async {
        let has_slot = format!(
            "SELECT '{}' IN (SELECT slot_name FROM pg_replication_slots)",
            bed.name
        );
        job.await_true(&has_slot).await;
        job.run(&format!("{sql}; COMMIT")).await;
    };
    tokio::join!(pipeline.run(command), migration).0.expect(0)
}

/// A switch ends at a change of the same schema version.
#[tokio::test]
async fn only_a_membership_that_concerns_the_database_counts_as_a_migration() {
    let bed = Bed::with_tables("CREATE TABLE t (id int PRIMARY KEY)").await;
    let name_roles = |sql: &str| sql.replace('@', &format!("{}_", bed.name));
    let publisher = bed.publisher().await;
    let roles = "CREATE ROLE @app; CREATE ROLE @client IN ROLE @app; CREATE ROLE @other;
        CREATE ROLE @group; CREATE ROLE @admin CREATEROLE IN ROLE @app; GRANT SELECT ON t TO @app";
    publisher.run(&name_roles(roles)).await;
    let pipeline = bed.not_set_up(&replicating(&bed));
    let unrelated = "GRANT pg_monitor TO @other, @admin; GRANT @group TO @other, @app;
        SET ROLE @other; CREATE TEMP TABLE scratch (); RESET ROLE";
    for (change, counts) in [
        (unrelated, false),
        ("GRANT @app TO @other", true),
        ("GRANT pg_write_all_data TO @client", true),
        ("GRANT pg_read_all_data TO @group", true),
        ("REVOKE @app FROM @client", true),
    ] {
        let setup = interrupt_setup(&bed, &pipeline, &["setup"], &name_roles(change)).await;
        let has_warned = setup.stderr.contains("schema changed during setup");
        assert_eq!(has_warned, counts, "{change}");
        pipeline.succeed(&["teardown", "--yes"]).await;
    }
}

#[tokio::test]
async fn a_migration_during_setup_arrives() {
    let bed = Bed::new().await;
    bed.run_on_publisher(SCHEMA).await;
    let mut pipeline = bed.not_set_up(&replicating(&bed));
    let sql =
        "DROP TABLE work; ALTER TABLE parent RENAME tag TO label; CREATE INDEX ON child (code)";
    interrupt_setup(&bed, &pipeline, &["setup", "--create-schema=all"], sql).await;
    pipeline.start();
    assert_same(&bed, &pipeline).await;
    pipeline.terminate().await;
}

/// Makes the capture's audit wait for advisory lock 1, after it has taken its snapshot.
const PAUSE_AUDIT: &str = "
    ALTER FUNCTION walbraid_ddl.find_unseen RENAME TO find_unseen_at_once;
    CREATE FUNCTION walbraid_ddl.find_unseen(tops oid[])
    RETURNS TABLE (unseen oid, is_reshaped boolean, keeps_parts boolean)
    LANGUAGE sql STABLE SET lock_timeout = 0 AS $$
        SELECT pg_advisory_xact_lock_shared(1);
        SELECT * FROM walbraid_ddl.find_unseen_at_once(tops) $$;
    SELECT pg_advisory_lock(1)";

#[tokio::test]
async fn a_table_that_is_dropped_during_the_audit_of_setup_causes_no_marks() {
    let bed = Bed::new().await;
    let publisher = bed.publisher().await;
    publisher.run(SCHEMA).await;
    publisher.run("INSERT INTO parent VALUES (1, 1, 1)").await;
    let mut pipeline = bed.not_set_up(&replicating(&bed));
    let capture = pipeline.succeed(&["setup", "--print-capture"]).await;
    publisher.run(&capture.stdout).await;
    publisher.run(PAUSE_AUDIT).await;
    // The capture also misses a table that is created beside its installation.
    let unseen = "SET event_triggers = off; CREATE TABLE brief (id int); RESET event_triggers";
    publisher.run(unseen).await;
    let migration = async {
        let is_paused = "SELECT EXISTS (
            SELECT FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid)))";
        publisher.await_true(is_paused).await;
        migrate(&publisher, "DROP TABLE brief\nSELECT pg_advisory_unlock(1)").await;
    };
    let setup = pipeline.run(&["setup", "--create-schema=all"]);
    tokio::join!(setup, migration).0.expect(0);
    let replacement = "ALTER TABLE parent DROP tag; ALTER TABLE parent ADD tag int";
    publisher.run(replacement).await;
    pipeline.start();
    assert_same(&bed, &pipeline).await;
    let marks = pipeline.consumer().count_in_log(event("table_out_of_sync"));
    assert_eq!(marks, 0);
    pipeline.terminate().await;
}

/// Has the subscriber apply `script` before the first copy. Its last line must create `late`.
async fn migrate_before_copy(schema: &str, script: &str) {
    let bed = Bed::new().await;
    bed.run_on_publisher(schema).await;
    let mut pipeline = bed.not_set_up(&replicating(&bed));
    pipeline.succeed(&["setup", "--create-schema"]).await;
    migrate(&bed.publisher().await, script).await;
    // No copy gets its snapshot while this transaction is open.
    let blocker = bed.publisher().await;
    blocker.run("BEGIN; SELECT pg_current_xact_id()").await;
    pipeline.start();
    let subscriber = bed.subscriber().await;
    eventually("the migration has arrived", async || {
        assert!(pipeline.consumer().is_running());
        subscriber
            .holds("SELECT to_regclass('late') IS NOT NULL")
            .await
    })
    .await;
    blocker.run("COMMIT").await;
    assert_same(&bed, &pipeline).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn new_foreign_keys_fit_the_statements_that_wait_for_the_copy() {
    let script = "INSERT INTO parent VALUES (1, 1); INSERT INTO child VALUES (1, 1)
        ALTER TABLE child ADD FOREIGN KEY (code) REFERENCES parent (code)
        ALTER TABLE work DROP CONSTRAINT reused
        ALTER TABLE work ADD CONSTRAINT reused FOREIGN KEY (id) REFERENCES child NOT VALID
        CREATE TABLE late (id int PRIMARY KEY REFERENCES other (code))";
    migrate_before_copy(SCHEMA, script).await;
}

#[tokio::test]
async fn a_foreign_key_that_is_renamed_and_rebuilt_before_the_copy_is_validated() {
    let schema = "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1);
        CREATE TABLE child (id int PRIMARY KEY, a int CONSTRAINT one REFERENCES parent,
                            b int CONSTRAINT two REFERENCES parent);
        INSERT INTO child VALUES (1, 1, 1)";
    let script = "ALTER TABLE child RENAME CONSTRAINT one TO renamed_first
        ALTER TABLE child ALTER a TYPE bigint, ALTER b TYPE bigint
        ALTER TABLE child RENAME CONSTRAINT two TO rebuilt_first
        CREATE TABLE late (id int PRIMARY KEY)";
    migrate_before_copy(schema, script).await;
}

#[tokio::test]
async fn setup_of_a_migration_refuses_another_locale_and_names_later_obstacles() {
    let bed = Bed::new().await;
    let server = Session::open(&bed.stack.addresses.subscriber_url).await;
    let recreate = "DROP DATABASE @ (FORCE)\nCREATE DATABASE @ TEMPLATE template0 LOCALE 'C'";
    migrate(&server, &recreate.replace('@', &bed.name)).await;
    let publisher = bed.publisher().await;
    publisher
        .run("CREATE UNLOGGED TABLE cache (id int); SELECT lo_create(0)")
        .await;
    let pipeline = bed.not_set_up(&bed.config());
    let comment = r#"# For walbraid init --print-sql: {"is_migration":true}"#;
    let file = std::fs::read_to_string(&pipeline.config).unwrap();
    std::fs::write(&pipeline.config, format!("{comment}\n{file}")).unwrap();
    let refusal = pipeline.fail(26, &["setup"]).await;
    assert_has(&refusal, &["another locale", "--accept schema:locale"]);
    let is_clean = "SELECT to_regnamespace('walbraid') IS NULL AND NOT EXISTS (
        SELECT FROM pg_replication_slots WHERE database = current_database())";
    assert!(publisher.holds(is_clean).await && bed.subscriber().await.holds(is_clean).await);
    let accepted = pipeline.run(&["setup", "--accept", "schema:locale"]).await;
    assert_has(
        &accepted.expect(0).stdout,
        &["not replicated: public.cache", "large objects"],
    );
    pipeline.succeed(&["setup"]).await;
}

mod long {
    use std::cell::Cell;
    use std::pin::pin;
    use std::sync::atomic::{AtomicBool, Ordering};

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use tokio::sync::Mutex;
    use tokio::time::timeout;
    use walbraid_tests::clients::Client;
    use walbraid_tests::process::run_under;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;

    use super::*;
    use crate::ddl::random::long::{COMMANDS, START, attempt, write};
    use crate::schema_diff::random::choose;

    #[tokio::test]
    async fn a_migration_that_the_stream_cannot_carry_is_named_and_stalls_no_copy() {
        let bed = Bed::with_tables(SCHEMA).await;
        let mut pipeline = bed.not_set_up(&replicating(&bed));
        let outcome = interrupt_setup(&bed, &pipeline, &["setup"], "DROP TABLE work").await;
        assert_has(&outcome.stderr, &["changed during setup"]);
        pipeline.start();
        pipeline.consumer().expect_event("table_out_of_sync");
        pipeline.consumer().expect_event("schema_drift");
        pipeline.finish().await;
    }

    #[tokio::test]
    async fn a_lone_comment_during_setup_arrives() {
        let bed = Bed::new().await;
        bed.run_on_publisher(SCHEMA).await;
        let pipeline = bed.not_set_up(&replicating(&bed));
        let sql = "COMMENT ON TABLE work IS 'scratch'";
        interrupt_setup(&bed, &pipeline, &["setup", "--create-schema=all"], sql).await;
        let select = "SELECT coalesce(obj_description('work'::regclass, 'pg_class'), '')";
        assert_eq!(bed.subscriber().await.value(select).await, "scratch");
    }

    #[tokio::test]
    async fn setup_names_a_producer_that_would_count_as_a_synchronous_standby() {
        let bed = Bed::on(Stack::own(18, 18).await).await;
        let script = "ALTER SYSTEM SET synchronous_commit = local
            ALTER SYSTEM SET synchronous_standby_names = '*'
            SELECT pg_reload_conf()";
        migrate(&bed.publisher().await, script).await;
        let outcome = bed.not_set_up(&bed.config()).run(&["setup"]).await;
        assert_has(&outcome.expect(0).stdout, &["as a synchronous standby"]);
    }

    #[tokio::test]
    async fn a_migration_whose_commit_waits_for_a_standby_arrives() {
        let bed = Bed::on(Stack::own(18, 18).await).await.bare();
        let (publisher, migrator) = (bed.publisher().await, bed.publisher().await);
        let subscriber = bed.subscriber().await;
        publisher.run(SCHEMA).await;
        let mut pipeline = bed.not_set_up(&replicating(&bed));
        let capture = pipeline.succeed(&["setup", "--print-capture"]).await;
        publisher.run(&capture.stdout).await;
        publisher.run(PAUSE_AUDIT).await;
        let absent_standby = "ALTER SYSTEM SET synchronous_commit = local
            ALTER SYSTEM SET synchronous_standby_names = absent
            SELECT pg_reload_conf()";
        migrate(&publisher, absent_standby).await;
        let is_active = async |condition: &str| {
            let select = format!("SELECT EXISTS (SELECT FROM pg_stat_activity WHERE {condition})");
            publisher.holds(&select).await
        };
        let await_waiter = async |name: &str| {
            let condition = format!("wait_event = '{name}'");
            eventually(name, async || is_active(&condition).await).await;
        };
        let migration = async {
            await_waiter("advisory").await;
            let create = "SET synchronous_commit = on; CREATE TABLE late (id int PRIMARY KEY)";
            migrator.run(create).await;
        };
        let standby = async {
            await_waiter("SyncRep").await;
            publisher.run("SELECT pg_advisory_unlock(1)").await;
            eventually("setup has taken or rejected its position", async || {
                let has_schema = subscriber.holds("SELECT to_regclass('work') IS NOT NULL");
                let reads_again = is_active("application_name = 'walbraid schema'");
                has_schema.await || reads_again.await
            })
            .await;
            let release = "ALTER SYSTEM RESET synchronous_standby_names\nSELECT pg_reload_conf()";
            migrate(&publisher, release).await;
        };
        let setup = pipeline.run(&["setup", "--create-schema=all"]);
        tokio::join!(setup, migration, standby).0.expect(0);
        pipeline.start();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_repeated_setup_completes_its_own_objects_and_alters_no_others() {
        let pg_dump = Client::find("pg_dump").await;
        let bed = crate::schema_diff::create_schema::long::bed(&pg_dump)
            .await
            .bare();
        let (publisher, subscriber) = bed.sessions().await;
        let name_owner = |sql: &str| sql.replace('@', &bed.name);
        bed.both(&name_owner("CREATE ROLE @; CREATE SEQUENCE present"))
            .await;
        // With their owners, the tables need several transactions before any is attached.
        let schema = "ALTER SEQUENCE present OWNER TO @;
            CREATE TABLE root (id serial PRIMARY KEY) PARTITION BY LIST (id);
            ALTER TABLE root OWNER TO @;
            DO $$ BEGIN FOR n IN 1..350 LOOP
                EXECUTE format('CREATE SEQUENCE s%s; ALTER SEQUENCE s%1$s OWNER TO @;
                    GRANT USAGE ON s%1$s TO PUBLIC; ALTER SEQUENCE s%1$s OWNED BY root.id', n);
            END LOOP; END $$;
            CREATE TABLE leaf PARTITION OF root DEFAULT; INSERT INTO root DEFAULT VALUES;
            CREATE AGGREGATE total (int) (sfunc = int4pl, stype = int);
            ALTER AGGREGATE total (int) OWNER TO @";
        publisher.run(&name_owner(schema)).await;
        let obstacle =
            "CREATE FUNCTION public.refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$
            BEGIN
                IF current_query() ~ 'ATTACH PARTITION' THEN RAISE 'interrupted'; END IF;
            END $$;
            CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse();
            ALTER EVENT TRIGGER refuse ENABLE ALWAYS";
        subscriber.run(obstacle).await;
        let mut pipeline = bed.not_set_up(&replicating(&bed));
        let setup = ["setup", "--create-schema=all"];
        let path = pg_dump.search_path();
        let run = async || run_under(&[("PATH", &path)], &pipeline.config, &setup).await;
        assert_has(&run().await.stderr, &["interrupted"]);
        subscriber.run("DROP FUNCTION refuse CASCADE").await;
        run().await.expect(0);
        let has_changed = "SELECT relowner <> current_user::regrole FROM pg_class
                           WHERE relname = 'present'";
        assert!(!subscriber.holds(has_changed).await);
        let same_owner = name_owner("ALTER SEQUENCE present OWNER TO @");
        subscriber.run(&same_owner).await;
        pipeline.start();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// Runs random commands, and counts those that succeed. It pauses only while `turn` is locked.
    async fn alter(bed: &Bed, seed: u64, done: &Cell<u32>, is_over: &AtomicBool, turn: &Mutex<()>) {
        let session = bed.publisher().await;
        let mut random = StdRng::seed_from_u64(seed);
        let templates = Vec::from_iter(COMMANDS.lines());
        while !is_over.load(Ordering::Relaxed) {
            let _turn = turn.lock().await;
            let sql = choose(
                templates[random.random_range(..templates.len())],
                &mut random,
            );
            if attempt(&session, &sql).await {
                eprintln!("{sql}");
                done.set(done.get() + 1);
            }
        }
    }

    /// `setup` holds a migration up for only a second. If the machine is too busy to read the
    /// schema in that time, `setup` needs a pause.
    async fn set_up_during_migration(pipeline: &Pipeline, turn: &Mutex<()>) -> Outcome {
        let mut setup = pin!(pipeline.run(&["setup", "--create-schema=all"]));
        if let Ok(outcome) = timeout(PATIENCE, &mut setup).await {
            return outcome;
        }
        eprintln!("the migration pauses");
        tokio::join!(setup, turn.lock()).0
    }

    /// Sorts adjacent grants. `pg_dump` lists an object's grantees in the order in which they got
    /// their privileges, which has no effect and is not replicated.
    fn sort_grants(dump: &str) -> Vec<&str> {
        let mut lines = Vec::from_iter(dump.lines());
        let is_grant = |line: &str| line.starts_with("GRANT ");
        for adjacent in lines.chunk_by_mut(|one, next| is_grant(one) && is_grant(next)) {
            adjacent.sort_unstable();
        }
        lines
    }

    async fn play(seed: u64) {
        eprintln!("seed {seed}");
        let bed = Bed::new().await.bare();
        bed.run_on_publisher(START).await;
        let mut config = replicating(&bed);
        config.text("ddl", "grants", "replicate");
        let mut pipeline = bed.not_set_up(&config);
        let done = Cell::new(0);
        let is_over = AtomicBool::new(false);
        let turn = Mutex::new(());
        let await_commands = async |count: u32| {
            let end = done.get() + count;
            eventually("the migration advances", async || done.get() >= end).await;
        };
        let start = async {
            await_commands(StdRng::seed_from_u64(seed).random_range(..100)).await;
            let outcome = set_up_during_migration(&pipeline, &turn).await.expect(0);
            eprintln!("{}{}", outcome.stdout, outcome.stderr);
            pipeline.start();
            await_commands(60).await;
            is_over.store(true, Ordering::Relaxed);
        };
        tokio::join!(
            start,
            alter(&bed, seed, &done, &is_over, &turn),
            write(&bed, seed, &is_over)
        );
        assert_same(&bed, &pipeline).await;
        let pg_dump = Client::find("pg_dump").await;
        let options = "--schema-only --no-publications --schema=public";
        let expected = pg_dump.dump(&bed.publisher_url, options).await;
        let found = pg_dump.dump(&bed.subscriber_url, options).await;
        assert_eq!(sort_grants(&found), sort_grants(&expected));
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_stream_starts_at_any_moment_of_a_migration_history() {
        for seed in soak::seeds(20) {
            Box::pin(play(seed)).await;
        }
    }
}
