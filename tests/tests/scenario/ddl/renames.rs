//! Renames that rows cross: of an enum label that is in use, and of a table that replaces another.

use walbraid_tests::bed::{Bed, Pipeline};

use super::{assert_same, copied_again, migrate, replicating};

const MOODS: &str = "CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE DOMAIN known AS mood;
    CREATE TYPE entry AS (note text, moods mood[]);
    CREATE TABLE t (id int, m mood, d known, e entry[], note text, PRIMARY KEY (id, m));
    CREATE TABLE other (id int PRIMARY KEY)";

/// Inserts a row that has the label in each form, and as ordinary text.
fn insert(id: u32, label: &str) -> String {
    format!(
        "INSERT INTO t VALUES ({id}, '{label}', '{label}',
             ARRAY[('{label}', ARRAY['glad', NULL, '{label}']::mood[])::entry], '{label}')"
    )
}

#[tokio::test]
async fn the_rows_of_an_open_transaction_get_the_renamed_label() {
    let bed = Bed::new().await.bare();
    bed.both(MOODS).await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    let (publisher, writer) = (bed.publisher().await, bed.publisher().await);
    publisher.run(&insert(1, "sad")).await;
    pipeline.catch_up().await;
    let rows = format!("BEGIN; {}; DELETE FROM t WHERE id = 1", insert(2, "sad"));
    writer.run(&rows).await;
    let script = "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'
        ALTER TYPE mood RENAME VALUE 'blue' TO 'a \"low\", day'";
    migrate(&publisher, script).await;
    pipeline.catch_up().await;
    writer.run("UPDATE t SET note = 'sad'; COMMIT").await;
    assert_same(&bed, &pipeline).await;
    assert_eq!(copied_again(&bed).await, "");
    pipeline.terminate().await;
}

#[tokio::test]
async fn the_schema_changes_of_an_open_transaction_get_the_renamed_label() {
    let bed = Bed::new().await.bare();
    bed.both(MOODS).await;
    bed.both("CREATE TABLE parted (m mood PRIMARY KEY) PARTITION BY LIST (m)")
        .await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    let (publisher, writer) = (bed.publisher().await, bed.publisher().await);
    publisher.run("INSERT INTO other VALUES (1)").await;
    let changes = "BEGIN;
        ALTER TABLE other ADD m mood DEFAULT 'sad', ADD d known DEFAULT 'sad',
            ADD a mood[] DEFAULT '{glad,sad}', ADD e entry DEFAULT '(sad,{sad})',
            ADD note text DEFAULT 'sad';
        ALTER TABLE t ALTER m SET DEFAULT 'sad';
        ALTER TABLE t ADD CHECK (m <> 'sad' OR note = 'sad');
        CREATE INDEX ON t (note) WHERE m = 'sad';
        CREATE DOMAIN usual AS mood DEFAULT 'sad';
        CREATE TABLE made (id int PRIMARY KEY, m mood DEFAULT 'sad');
        CREATE TABLE leaf PARTITION OF parted FOR VALUES IN ('sad');
        INSERT INTO made VALUES (1)";
    writer.run(changes).await;
    publisher
        .run("ALTER TYPE mood RENAME VALUE 'sad' TO 'it''s blue'")
        .await;
    writer.run("COMMIT").await;
    assert_same(&bed, &pipeline).await;
    assert_eq!(copied_again(&bed).await, "");
    pipeline.terminate().await;
}

/// Commits `rival` while another transaction has added a column with the default `sad`. Only a
/// publication that lists its tables makes that transaction describe the enum.
async fn add_column_across(bed: &Bed, lists_tables: bool, rival: &str) -> Pipeline {
    bed.both(MOODS).await;
    let (publisher, writer) = (bed.publisher().await, bed.publisher().await);
    let mut config = replicating(bed);
    if lists_tables {
        let create = "CREATE PUBLICATION listed FOR TABLE t, other";
        publisher.run(create).await;
        config.text("publisher", "publication", "listed");
    }
    let pipeline = bed.pipeline_with(&config).await;
    publisher.run("INSERT INTO other VALUES (1)").await;
    pipeline.catch_up().await;
    let add = "BEGIN; ALTER TABLE other ADD m mood DEFAULT 'sad'";
    writer.run(add).await;
    publisher.run(rival).await;
    writer.run("COMMIT").await;
    pipeline.catch_up().await;
    pipeline
}

#[tokio::test]
async fn an_open_transaction_does_not_undo_an_added_label() {
    let bed = Bed::new().await.bare();
    let add = "ALTER TYPE mood ADD VALUE 'calm' BEFORE 'glad'";
    let mut pipeline = add_column_across(&bed, true, add).await;
    let insert = "INSERT INTO other VALUES (2, 'calm')";
    bed.publisher().await.run(insert).await;
    assert_same(&bed, &pipeline).await;
    assert_eq!(copied_again(&bed).await, "");
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::log::event;

    use super::*;
    use crate::ddl::with_lanes;

    #[tokio::test]
    async fn former_labels_are_replaced_in_prepared_large_and_migrating_transactions() {
        let bed = Bed::new().await.bare();
        bed.both(MOODS).await;
        let mut config = with_lanes(replicating(&bed), "dependency");
        config.set("publisher", "two_phase", true);
        let mut pipeline = bed.pipeline_with(&config).await;
        let (publisher, writer) = (bed.publisher().await, bed.publisher().await);
        publisher.run(&insert(1, "sad")).await;
        pipeline.catch_up().await;
        let large = "UPDATE t SET note = repeat('x', 3000000) WHERE id = 3";
        let migrating = "ALTER TABLE other ADD a int";
        let mut label = "sad".to_owned();
        for (id, more, is_prepared) in [(2, "", true), (3, large, false), (4, migrating, false)] {
            let rows = format!("BEGIN; {}; {more}", insert(id, &label));
            writer.run(&rows).await;
            let (gid, mut commit) = (format!("'{}'", bed.name), "COMMIT".to_owned());
            if is_prepared {
                writer.run(&format!("PREPARE TRANSACTION {gid}")).await;
                commit += &format!(" PREPARED {gid}");
            }
            let rename = format!("ALTER TYPE mood RENAME VALUE '{label}' TO 'sad{id}'");
            publisher.run(&rename).await;
            label = format!("sad{id}");
            pipeline.catch_up().await;
            if id == 3 {
                pipeline.consumer.take().unwrap().terminate().await;
                pipeline.start_consumer();
            }
            writer.run(&commit).await;
            assert_same(&bed, &pipeline).await;
        }
        assert_eq!(copied_again(&bed).await, "");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn tables_are_copied_if_a_former_label_names_another_value() {
        let bed = Bed::new().await.bare();
        bed.both(MOODS).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let (publisher, writer) = (bed.publisher().await, bed.publisher().await);
        publisher.run(&insert(1, "sad")).await;
        pipeline.catch_up().await;
        writer.run(&format!("BEGIN; {}", insert(2, "sad"))).await;
        let script = "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'
            ALTER TYPE mood ADD VALUE 'sad'";
        migrate(&publisher, script).await;
        writer.run("COMMIT").await;
        assert_same(&bed, &pipeline).await;
        assert_eq!(copied_again(&bed).await, "t");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_table_from_a_query_accepts_a_constraint_before_its_copy() {
        let bed = Bed::new().await.bare();
        bed.both(MOODS).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        let publisher = bed.publisher().await;
        let script = "ALTER TYPE mood RENAME VALUE 'sad' TO 'blue'
            ALTER TYPE mood ADD VALUE 'sad'
            INSERT INTO other VALUES (1), (2)";
        migrate(&publisher, script).await;
        pipeline.catch_up().await;
        // The UPDATE is parked for the copy, so the subscriber's rows still have NULL.
        let migration = "CREATE TABLE made AS SELECT id, NULL::mood AS m FROM other;
            ALTER TABLE made ADD PRIMARY KEY (id);
            UPDATE made SET m = 'sad';
            ALTER TABLE made ALTER m SET NOT NULL";
        publisher.run(migration).await;
        assert_same(&bed, &pipeline).await;
        assert_eq!(copied_again(&bed).await, "made t");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_table_is_copied_if_its_new_column_crosses_a_swap_of_labels() {
        let swap = "ALTER TYPE mood RENAME VALUE 'sad' TO 'swapped';
            ALTER TYPE mood RENAME VALUE 'glad' TO 'sad';
            ALTER TYPE mood RENAME VALUE 'swapped' TO 'glad'";
        for lists_tables in [false, true] {
            let bed = Bed::new().await.bare();
            let mut pipeline = add_column_across(&bed, lists_tables, swap).await;
            bed.assert_equal().await;
            assert_eq!(copied_again(&bed).await, "other t");
            let labels = "SELECT enum_range(NULL::mood)::text";
            assert_eq!(bed.subscriber().await.value(labels).await, "{glad,sad}");
            pipeline.terminate().await;
        }
    }

    #[tokio::test]
    async fn a_table_replaces_another_whether_or_not_its_former_name_is_skipped() {
        let bed = Bed::new().await.bare();
        let schema = "CREATE TABLE t (id int GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY, a int)";
        bed.both(schema).await;
        let mut config = replicating(&bed);
        config.set("consumer", "exclude_tables", "[\"draft_*\"]");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.consumer().expect_in_log(event("table_skipped"));
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t (a) VALUES (1), (2)").await;
        pipeline.catch_up().await;
        for (id, shadow, copied) in [(3, "pgosc_st_t_1f", ""), (4, "draft_t", "t")] {
            let script = format!(
                "CREATE TABLE {shadow} (LIKE t INCLUDING ALL)
                 ALTER TABLE {shadow} ALTER a TYPE int8
                 INSERT INTO {shadow} SELECT * FROM t
                 ALTER TABLE t RENAME TO old; ALTER TABLE {shadow} RENAME TO t
                 INSERT INTO t VALUES ({id}, 5000000000)
                 DROP TABLE old"
            );
            migrate(&publisher, &script).await;
            assert_same(&bed, &pipeline).await;
            assert_eq!(copied_again(&bed).await, copied);
        }
        pipeline.terminate().await;
    }
}
