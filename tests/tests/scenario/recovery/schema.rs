//! `resync --all` makes up for lost schema changes, and `schema apply` overtakes none.

use walbraid_tests::bed::{Bed, Pipeline};

use super::RESYNC;
use crate::ddl::commands::assert_has;
use crate::ddl::{assert_same, migrate, replicating};

const RESYNC_AND_DROP: &[&str] = &["resync", "--all", "--yes", "--allow-drop"];

const SCHEMA: &str = "
    CREATE TABLE t (id int PRIMARY KEY, email text NOT NULL, secret text, code text);
    CREATE TABLE old_name (id serial PRIMARY KEY, old_column text);
    CREATE TABLE doomed (id int PRIMARY KEY)";
const ROWS: &str = "
    INSERT INTO t VALUES (1, 'a', 's', 'x'), (2, 'a', 's', 'y');
    INSERT INTO old_name (old_column) VALUES ('v'); INSERT INTO doomed VALUES (1)";

/// The subscriber's rows allow neither the index, nor the cast, nor NOT NULL.
const MIGRATION: &str = "
    UPDATE t SET email = id, code = id; CREATE UNIQUE INDEX ON t (email)
    ALTER TABLE t DROP secret, ALTER email DROP NOT NULL, ALTER code TYPE int USING code::int
    ALTER TABLE t ADD filled int; UPDATE t SET filled = id; ALTER TABLE t ALTER filled SET NOT NULL
    CREATE SCHEMA moved; ALTER TABLE old_name SET SCHEMA moved
    ALTER TABLE moved.old_name RENAME TO new_name
    ALTER TABLE moved.new_name RENAME old_column TO new_column
    DROP TABLE doomed
    CREATE TABLE added (parent int PRIMARY KEY REFERENCES t); INSERT INTO added VALUES (1)";

async fn fill(bed: &Bed, pipeline: &Pipeline) {
    bed.publisher().await.run(ROWS).await;
    pipeline.catch_up().await;
}

async fn await_producer(bed: &Bed) {
    let select = "SELECT pg_current_wal_flush_lsn()";
    let lsn = bed.publisher().await.value(select).await;
    bed.until_confirmed(&lsn).await;
}

/// Stops the consumer, and lets retention remove the script's transactions.
async fn lose(bed: &Bed, pipeline: &mut Pipeline, script: &str) {
    pipeline.consumer.take().unwrap().terminate().await;
    migrate(&bed.publisher().await, script).await;
    await_producer(bed).await;
    bed.topic.delete_before(bed.topic.end_after(1).await).await;
}

#[tokio::test]
async fn lost_migrations_are_restored_and_nothing_is_dropped_unasked() {
    let bed = Bed::new().await.bare();
    bed.both(SCHEMA).await;
    let subscriber = bed.subscriber().await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    fill(&bed, &pipeline).await;
    let relation = subscriber.value("SELECT 'old_name'::regclass::oid").await;
    lose(&bed, &mut pipeline, MIGRATION).await;

    let unconfirmed = pipeline.run(&["resync", "--all"]).await.stops(2);
    assert_has(&unconfirmed, &["publisher's schema", "nothing was changed"]);
    // The new column may be the dropped one under another name.
    let refused = pipeline.run(RESYNC).await.stops(26);
    assert_has(&refused, &["public.t.filled", "--allow-drop"]);
    let kept = "SELECT (SELECT count(secret) FROM t), (SELECT count(*) FROM doomed)";
    let expected = [Some("2".to_owned()), Some("1".to_owned())];
    assert_eq!(subscriber.rows(kept).await, [expected]);

    pipeline.run(RESYNC_AND_DROP).await.expect(0);
    pipeline.start_consumer();
    let later = "ALTER TABLE added ADD later int; INSERT INTO added VALUES (2, 2)";
    bed.publisher().await.run(later).await;
    assert_same(&bed, &pipeline).await;
    let renamed = "SELECT 'moved.new_name'::regclass::oid";
    assert_eq!(subscriber.value(renamed).await, relation);
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::committed::CommittedReader;
    use walbraid_tests::log::event;
    use walbraid_tests::process::Process;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::topic::Topic;
    use walbraid_tests::trouble::LANE;

    use super::*;

    /// Neither schema change can be applied to the publisher's later state.
    const TWO_STEPS: &str = "
        ALTER TABLE t ADD first int DEFAULT 7; INSERT INTO t VALUES (10, 'b')
        ALTER TABLE t RENAME first TO second
        ALTER TABLE t ALTER second DROP DEFAULT, ALTER second TYPE text USING 'n' || second";

    #[tokio::test]
    async fn a_script_keeps_local_objects_and_a_flowing_stream_is_restored_too() {
        let bed = Bed::new().await.bare();
        bed.both(SCHEMA).await;
        let subscriber = bed.subscriber().await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        fill(&bed, &pipeline).await;
        subscriber.run("CREATE INDEX local ON t (id, email)").await;
        let unambiguous = MIGRATION.lines().filter(|line| !line.contains("filled"));
        lose(&bed, &mut pipeline, &Vec::from_iter(unambiguous).join("\n")).await;
        let report = pipeline.run(RESYNC).await.expect(0).stdout;
        let left = ["public.doomed", "public.t.secret"];
        assert_has(&report, &left);
        assert_has(&report, &["the schemas still differ"]);
        pipeline.start_consumer();
        pipeline.consumer().expect(&[LANE]);
        pipeline.catch_up().await;
        assert!(subscriber.holds("SELECT count(*) = 1 FROM doomed").await);
        let rows = "SELECT string_agg(email || code, ' ' ORDER BY id) FROM t";
        assert_eq!(subscriber.value(rows).await, "11 22");

        pipeline.run(RESYNC_AND_DROP).await.expect(0);
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn exchanged_tables_and_renamed_labels_and_partition_keys_are_restored() {
        let bed = Bed::new().await.bare();
        bed.both(
            "CREATE TYPE mood AS ENUM ('sad', 'fine');
             CREATE TABLE blue (id int PRIMARY KEY, m mood);
             CREATE TABLE green (id int PRIMARY KEY);
             CREATE TABLE tree (id int PRIMARY KEY) PARTITION BY LIST (id);
             CREATE TABLE one PARTITION OF tree FOR VALUES IN (1);
             CREATE TABLE two PARTITION OF tree FOR VALUES IN (2)",
        )
        .await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let rows = "INSERT INTO blue VALUES (1, 'sad'); INSERT INTO tree VALUES (1), (2)";
        bed.publisher().await.run(rows).await;
        pipeline.catch_up().await;
        let script = "ALTER TABLE blue RENAME TO spare; ALTER TABLE green RENAME TO blue
            ALTER TABLE spare RENAME TO green
            ALTER TYPE mood RENAME VALUE 'sad' TO 'low'
            ALTER TYPE mood ADD VALUE 'calm' AFTER 'low'
            ALTER TABLE tree RENAME id TO kind";
        lose(&bed, &mut pipeline, script).await;
        pipeline.run(RESYNC_AND_DROP).await.expect(0);
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// A prepared transaction blocks slot creation on the whole server, so this test has its own.
    #[tokio::test]
    async fn schema_changes_that_are_still_in_the_slot_are_not_applied_again() {
        let bed = Bed::on(Stack::own(18, 18).await).await.bare();
        bed.both(SCHEMA).await;
        let mut config = replicating(&bed);
        config
            .set("kafka", "partitions", 3)
            .set("publisher", "two_phase", true);
        let mut pipeline = bed.pipeline_with(&config).await;
        fill(&bed, &pipeline).await;
        pipeline.terminate().await;
        let publisher = bed.publisher().await;
        publisher.until_free(&bed.name).await;
        let short_lived = "CREATE TABLE brief (id int PRIMARY KEY)
            INSERT INTO brief SELECT generate_series(1, 100000)
            BEGIN; ALTER TABLE brief ADD n int; INSERT INTO brief VALUES (0)
            PREPARE TRANSACTION 'p'
            COMMIT PREPARED 'p'
            DROP TABLE brief";
        migrate(&publisher, &[TWO_STEPS, short_lived].join("\n")).await;
        pipeline.run(RESYNC).await.expect(0);
        migrate(&publisher, "ALTER TABLE t RENAME second TO third").await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        assert_eq!(pipeline.consumer().count_in_log(event("ddl_applied")), 1);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn each_subscriber_recovers_from_a_lost_slot_in_its_own_mode() {
        let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
        bed.both(SCHEMA).await;
        other.subscriber().await.run(SCHEMA).await;
        let mut config = replicating(&bed);
        let mut pipeline = bed.pipeline_with(&config).await;
        fill(&bed, &pipeline).await;
        config
            .text("subscriber", "url", &other.subscriber_url)
            .text("kafka", "group.id", &other.name);
        let mut second = other.set_up(&config).await;
        pipeline.terminate().await;
        let publisher = bed.publisher().await;
        publisher.until_free(&bed.name).await;
        let drop = format!("SELECT pg_drop_replication_slot('{}')", bed.name);
        publisher.run(&drop).await;
        migrate(&publisher, TWO_STEPS).await;
        pipeline.run(RESYNC).await.expect(0);
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;

        let manual = [RESYNC, &["--set", "ddl.mode=off"]].concat();
        let report = second.run(&manual).await.expect(0).stdout;
        assert_has(&report, &["schema differs in 1 object and was not changed"]);
        second.run(&["schema", "diff"]).await.expect(7);
        second.run(RESYNC).await.expect(0);
        second.start_consumer();
        second.catch_up().await;
        second.run(&["schema", "diff"]).await.expect(0);
        second.run(&["verify"]).await.expect(0);
        second.terminate().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_recovery_revokes_but_neither_grants_nor_creates_untrusted_code() {
        let bed = Bed::new().await.bare();
        let (role, subscriber) = (&bed.name, bed.subscriber().await);
        bed.both(&format!(
            "{SCHEMA}; CREATE ROLE {role}; GRANT SELECT ON t TO {role};
             CREATE SCHEMA own AUTHORIZATION {role}"
        ))
        .await;
        subscriber
            .run(&format!(
                "CREATE ROLE {role}_local; GRANT SELECT ON t TO {role}_local"
            ))
            .await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        fill(&bed, &pipeline).await;
        let script = format!(
            "REVOKE SELECT ON t FROM {role}; GRANT SELECT ON doomed TO {role}
             CREATE ROLE {role}_absent; CREATE TABLE given (id int PRIMARY KEY)
             ALTER TABLE given OWNER TO {role}_absent
             SET ROLE {role}
             CREATE FUNCTION own.f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1'
             CREATE TABLE own.u (id serial PRIMARY KEY CHECK (id > 0), n int DEFAULT own.f(1))
             ALTER TABLE own.u ADD CONSTRAINT risky CHECK (set_config('a.b', 'c', true) > '')
             CREATE VIEW own.v AS TABLE own.u; INSERT INTO own.u DEFAULT VALUES"
        );
        lose(&bed, &mut pipeline, &script).await;
        let report = pipeline.run(RESYNC).await.expect(0).stdout;
        assert_has(&report, &["would only report", "own.f", "risky"]);
        pipeline.start_consumer();
        pipeline.catch_up().await;
        bed.assert_equal().await;
        for condition in [
            format!("NOT has_table_privilege('{role}', 't', 'SELECT')"),
            format!("NOT has_table_privilege('{role}', 'doomed', 'SELECT')"),
            format!("has_table_privilege('{role}_local', 't', 'SELECT')"),
            "to_regproc('own.f') IS NULL AND to_regclass('own.v') IS NOT NULL".to_owned(),
            "ARRAY(SELECT conname FROM pg_constraint WHERE conrelid = 'own.u'::regclass
                   AND contype = 'c') = '{u_id_check}'"
                .to_owned(),
        ] {
            let select = format!("SELECT {condition}");
            assert!(subscriber.holds(&select).await, "{condition}");
        }

        let policy = "CREATE POLICY p ON t AS RESTRICTIVE USING (own.f(id) = 1)";
        lose(&bed, &mut pipeline, policy).await;
        let refused = pipeline.run(RESYNC).await.stops(26);
        assert_has(&refused, &["cannot restore policy p", "ddl.trusted_roles"]);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn the_export_is_reset_only_if_it_has_lost_records() {
        const RESET: &str = "reset the export";
        let bed = Bed::new().await.bare();
        bed.both(SCHEMA).await;
        let mut config = replicating(&bed);
        config
            .text("export", "topic_prefix", &bed.name)
            .text("export", "format", "json");
        let mut pipeline = bed.pipeline_with(&config).await;
        let exporter = Process::start(&pipeline.config, &["export"]);
        fill(&bed, &pipeline).await;
        let report = pipeline.run(RESYNC).await.expect(0).stdout;
        assert!(!report.contains(RESET), "{report}");
        pipeline.catch_up().await;

        exporter.terminate().await;
        lose(&bed, &mut pipeline, "INSERT INTO doomed VALUES (77777)").await;
        assert_has(&pipeline.run(RESYNC).await.expect(0).stdout, &[RESET]);
        pipeline.start_consumer();
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        exporter.expect_in_log(event("export_incomplete"));
        assert_same(&bed, &pipeline).await;
        let topic = Topic {
            kafka: bed.topic.kafka.clone(),
            name: format!("{}.public.doomed", bed.name),
        };
        let note = |has_row: &mut bool, record: rdkafka::message::OwnedMessage| {
            let key = rdkafka::Message::key(&record).unwrap_or_default();
            *has_row |= String::from_utf8_lossy(key).contains("77777");
            true
        };
        assert!(CommittedReader::open(&topic).read(false, note).await);
        exporter.terminate().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn schema_apply_waits_for_an_absent_consumer_only_if_schema_changes_are_pending() {
        let bed = Bed::new().await.bare();
        bed.both(SCHEMA).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        fill(&bed, &pipeline).await;
        pipeline.consumer.take().unwrap().terminate().await;
        let impatient = ["schema", "apply", "--yes", "--timeout", "1"];
        publisher.run("INSERT INTO doomed VALUES (2)").await;
        subscriber.run("COMMENT ON TABLE t IS 'local'").await;
        let applied = pipeline.run(&impatient).await.expect(0).stdout;
        assert_has(&applied, &["COMMENT ON"]);

        migrate(&publisher, TWO_STEPS).await;
        let refused = pipeline.run(&impatient).await.stops(3);
        assert_has(&refused, &["no consumer", "nothing was changed"]);
        let patient = ["schema", "apply", "--yes", "--timeout", "100"];
        let mut command = Process::start(&pipeline.config, &patient);
        command.wait_for_log(event("consumer_awaited")).await;
        let is_untouched = "SELECT count(*) = 0 FROM pg_attribute WHERE attname = 'second'
                            AND attrelid = 't'::regclass";
        assert!(subscriber.holds(is_untouched).await);
        pipeline.start_consumer();
        assert_eq!(command.end().await, 0);
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }
}
