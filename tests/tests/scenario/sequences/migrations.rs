//! After a migration of its sequence, the subscriber's next INSERT still succeeds.

use walbraid_tests::bed::Bed;
use walbraid_tests::process::Process;

use super::{last_value, until_value};
use crate::ddl::{migrate, replicating};

const FILL: &str = "INSERT INTO {t} (v) SELECT 0 FROM generate_series(1, 40)";

/// Each table's name, its migration after 40 rows, and the number that it continues with.
const MIGRATIONS: [(&str, &str, i64); 7] = [
    (
        "converted",
        "ALTER TABLE {t} ALTER id DROP DEFAULT; DROP SEQUENCE {t}_id_seq; \
         ALTER TABLE {t} ALTER id ADD GENERATED ALWAYS AS IDENTITY",
        1_041,
    ),
    ("capped", "ALTER SEQUENCE {t}_id_seq MAXVALUE 999", 50),
    (
        "raised",
        "ALTER SEQUENCE {t}_id_seq MINVALUE 5000 START 5000 RESTART\n{fill}",
        6_040,
    ),
    (
        "reversed",
        "ALTER SEQUENCE {t}_id_seq MINVALUE -2147483648 START -1 INCREMENT -1 RESTART",
        -1_000,
    ),
    (
        "replaced",
        "CREATE SEQUENCE other\nALTER TABLE {t} ALTER id SET DEFAULT nextval('other')",
        1_041,
    ),
    (
        "renamed",
        "ALTER SEQUENCE {t}_id_seq RENAME TO new_name\nINSERT INTO {t} VALUES (5000)",
        6_001,
    ),
    (
        "restarted",
        "ALTER SEQUENCE {t}_id_seq MAXVALUE 900 RESTART 500",
        49,
    ),
];

async fn create_and_migrate(bed: &Bed, table: &str, migration: &str) {
    let script =
        format!("CREATE TABLE {table} (id serial PRIMARY KEY, v int)\n{FILL}\n{migration}");
    let script = script.replace("{fill}", FILL).replace("{t}", table);
    migrate(&bed.publisher().await, &script).await;
}

#[tokio::test]
async fn a_migration_leaves_no_sequence_behind_the_rows() {
    let bed = Bed::new().await;
    let mut config = replicating(&bed);
    config.text("sequences", "mode", "replicate");
    let mut pipeline = bed.set_up(&config).await;
    // No poll may make up for the migration.
    let produce = ["produce", "--set", "sequences.mode=off"];
    pipeline.producer = Some(Process::start(&pipeline.config, &produce));
    pipeline.start_consumer();
    for (table, migration, _) in MIGRATIONS {
        create_and_migrate(&bed, table, migration).await;
    }
    pipeline.catch_up().await;
    let subscriber = bed.subscriber().await;
    for (table, _, expected) in MIGRATIONS {
        let insert = format!("INSERT INTO {table} DEFAULT VALUES RETURNING id");
        let id = subscriber.value(&insert).await;
        assert_eq!(id, expected.to_string(), "{table}");
    }
    pipeline.terminate().await;
}

mod long {
    use super::*;
    use crate::ddl_commands::assert_has;

    const EXHAUST: &str = "SELECT setval('{t}_id_seq', 2147483607)\n{fill}";
    const FROM_BELOW: &str = "ALTER SEQUENCE below_id_seq MINVALUE -2147483648 RESTART -2147483648;
        INSERT INTO below (v) VALUES (0)";

    #[tokio::test]
    async fn polls_follow_a_restart_of_an_exhausted_sequence_and_a_replacement() {
        let bed = Bed::new().await;
        let mut config = replicating(&bed);
        config.text("sequences", "mode", "replicate");
        let mut pipeline = bed.pipeline_with(&config).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        for table in ["below", "purged"] {
            create_and_migrate(&bed, table, EXHAUST).await;
        }
        publisher
            .run("CREATE SEQUENCE by_client; SELECT setval('by_client', 77)")
            .await;
        pipeline.catch_up().await;
        until_value(&subscriber, "by_client", 77).await;
        for sequence in ["below_id_seq", "purged_id_seq"] {
            until_value(&subscriber, sequence, i32::MAX.into()).await;
        }
        publisher.run(FROM_BELOW).await;
        publisher
            .run(
                "ALTER SEQUENCE purged_id_seq RESTART 100;
                 DROP SEQUENCE by_client; CREATE SEQUENCE by_client;
                 SELECT setval('by_client', 77)",
            )
            .await;
        pipeline.catch_up().await;
        until_value(&subscriber, "below_id_seq", -2_147_482_648).await;
        until_value(&subscriber, "purged_id_seq", 1_100).await;
        until_value(&subscriber, "by_client", 77).await;

        // Neither a change nor a copy of the earlier rows takes it back to them.
        publisher.run("UPDATE below SET v = 1").await;
        pipeline.run(&["resync", "below", "--yes"]).await.expect(0);
        pipeline.catch_up().await;
        assert_eq!(
            last_value(&subscriber, "below_id_seq").await,
            -2_147_482_648
        );
        let report = pipeline.run(&["check"]).await.expect(0).stdout;
        assert!(!report.contains("below_id_seq"), "{report}");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn schema_apply_raises_the_sequences_that_it_creates() {
        let bed = Bed::new().await;
        bed.both("CREATE TABLE t (id serial PRIMARY KEY, v int)")
            .await;
        let mut pipeline = bed.pipeline_with(&super::super::replicating(&bed)).await;
        let script = format!("{FILL}\n{}", MIGRATIONS[0].1).replace("{t}", "t");
        migrate(&bed.publisher().await, &script).await;
        let apply = ["schema", "apply", "--yes", "--allow-drop"];
        pipeline.run(&apply).await.expect(0);
        assert_eq!(last_value(&bed.subscriber().await, "t_id_seq").await, 1_040);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn cutover_leaves_each_sequence_at_a_usable_value_or_refuses() {
        let bed = Bed::new().await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        for table in ["below", "spent"] {
            create_and_migrate(&bed, table, EXHAUST).await;
        }
        create_and_migrate(&bed, "taken", "ALTER SEQUENCE {t}_id_seq RESTART 7").await;
        let widened =
            "ALTER SEQUENCE {t}_id_seq AS bigint\nSELECT setval('{t}_id_seq', 2147483647)";
        create_and_migrate(&bed, "narrow", widened).await;
        pipeline.catch_up().await;
        subscriber
            .run("SELECT setval('below_id_seq', 2147483647)")
            .await;
        publisher.run(FROM_BELOW).await;
        let cutover = ["cutover", "--quiet-period", "0"];
        let obstacles = [
            "sequence:public.spent_id_seq",
            "sequence:public.narrow_id_seq",
        ];
        for command in [&["cutover", "--check"][..], &cutover] {
            let report = pipeline.run(command).await.expect(8).stdout;
            assert_has(&report, &obstacles);
            assert_eq!(report.matches("no usable value").count(), 2, "{report}");
        }
        for (table, expected) in [("below", "-2147483647"), ("taken", "41")] {
            let insert = format!("INSERT INTO {table} DEFAULT VALUES RETURNING id");
            assert_eq!(subscriber.value(&insert).await, expected, "{table}");
        }
        pipeline.terminate().await;
    }
}
