//! Partitioned tables: their partitions come and go, and rows move between them.

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::text::AssertText;

use crate::case::Step::{Both, Run};
use crate::case::{Case, alike, apart, check, check_every_writer, make, work};

/// Published under the names of their leaves, or of their root.
const ALIKE: &[Case] = &[
    alike(
        "CREATE TABLE ev (id int, region text, v int, PRIMARY KEY (id, region))
             PARTITION BY LIST (region);
         CREATE TABLE ev_a PARTITION OF ev FOR VALUES IN ('a');
         CREATE TABLE ev_b PARTITION OF ev FOR VALUES IN ('b')",
        &[
            Run("INSERT INTO ev SELECT i, 'a', i FROM generate_series(1, 100) i"),
            Run("UPDATE ev SET region = 'b' WHERE id % 2 = 0; UPDATE ev SET v = -v"),
            Both("CREATE TABLE ev_c (LIKE ev INCLUDING ALL)"),
            Run("INSERT INTO ev_c VALUES (500, 'c', 1)"),
            Both("ALTER TABLE ev ATTACH PARTITION ev_c FOR VALUES IN ('c')"),
            Run("INSERT INTO ev SELECT i, 'c', i FROM generate_series(200, 230) i"),
            Run("UPDATE ev SET region = 'c' WHERE id < 12; UPDATE ev SET v = v + 1"),
            Both("ALTER TABLE ev DETACH PARTITION ev_c"),
            Run("UPDATE ev_c SET v = v + 1; INSERT INTO ev_c VALUES (501, 'c', 1)"),
            Run("UPDATE ev SET v = v + 1"),
            Both("ALTER TABLE ev ATTACH PARTITION ev_c FOR VALUES IN ('c')"),
            Run("UPDATE ev SET v = v + 1, region = 'b' WHERE region = 'c'"),
            Both("CREATE TABLE ev_z PARTITION OF ev DEFAULT"),
            Run("INSERT INTO ev VALUES (1, 'z', 1); UPDATE ev SET region = 'a' WHERE v = 1"),
            Run("TRUNCATE ev"),
            Run("INSERT INTO ev VALUES (1, 'z', 1)"),
        ],
    ),
    // The partition keeps the identity that it had, which logs less than that of the root.
    alike(
        "CREATE TABLE half (id int PRIMARY KEY, u int NOT NULL, v int) PARTITION BY RANGE (id);
         CREATE TABLE half_0 PARTITION OF half DEFAULT;
         CREATE UNIQUE INDEX half_u ON half (id, u);
         ALTER TABLE half REPLICA IDENTITY USING INDEX half_u",
        &[
            Run("INSERT INTO half SELECT i, i, i FROM generate_series(1, 20) i"),
            Run("UPDATE half SET u = u + 1; DELETE FROM half WHERE id < 9"),
        ],
    ),
    alike(
        "CREATE TABLE deep (id int, r text, PRIMARY KEY (id, r)) PARTITION BY LIST (r);
         CREATE TABLE deep_a PARTITION OF deep FOR VALUES IN ('a') PARTITION BY RANGE (id);
         CREATE TABLE deep_a1 PARTITION OF deep_a FOR VALUES FROM (0) TO (100);
         CREATE TABLE deep_a2 PARTITION OF deep_a DEFAULT;
         CREATE TABLE deep_b PARTITION OF deep FOR VALUES IN ('b')",
        &[
            Run("INSERT INTO deep SELECT i, 'a' FROM generate_series(1, 150) i"),
            Run("UPDATE deep SET id = id + 80 WHERE id > 70"),
            Run("UPDATE deep SET r = 'b' WHERE id % 5 = 0; DELETE FROM deep WHERE id % 7 = 0"),
        ],
    ),
];

/// Published under the name of their root, and partitioned otherwise on the subscriber.
const OTHERWISE: &[Case] = &[
    apart(
        "CREATE TABLE plain (id int, region text, v int, PRIMARY KEY (id, region))
             PARTITION BY LIST (region);
         CREATE TABLE plain_a PARTITION OF plain FOR VALUES IN ('a');
         CREATE TABLE plain_b PARTITION OF plain FOR VALUES IN ('b')",
        "CREATE TABLE plain (id int, region text, v int, PRIMARY KEY (id, region))",
        &[
            Run("INSERT INTO plain SELECT i, 'a', i FROM generate_series(1, 100) i"),
            Run("UPDATE plain SET region = 'b' WHERE id % 2 = 0; UPDATE plain SET v = -v"),
            Run("DELETE FROM plain WHERE id < 9"),
        ],
    ),
    apart(
        "CREATE TABLE keyed (id int, region text, v int, PRIMARY KEY (id, region))
             PARTITION BY LIST (region);
         CREATE TABLE keyed_a PARTITION OF keyed FOR VALUES IN ('a');
         CREATE TABLE keyed_b PARTITION OF keyed FOR VALUES IN ('b')",
        "CREATE TABLE keyed (id int, region text, v int, PRIMARY KEY (id, region))
             PARTITION BY HASH (id);
         CREATE TABLE keyed_0 PARTITION OF keyed FOR VALUES WITH (MODULUS 2, REMAINDER 0);
         CREATE TABLE keyed_1 PARTITION OF keyed FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
        &[
            Run("INSERT INTO keyed SELECT i, 'a', i FROM generate_series(1, 100) i"),
            Run("UPDATE keyed SET region = 'b' WHERE id % 2 = 0; UPDATE keyed SET id = id + 1000"),
            Run("TRUNCATE keyed; INSERT INTO keyed VALUES (1, 'b', 2)"),
        ],
    ),
    apart(
        "CREATE TABLE moved (id int, v int); ALTER TABLE moved REPLICA IDENTITY FULL",
        "CREATE TABLE moved (id int, v int) PARTITION BY RANGE (v);
         CREATE TABLE moved_0 PARTITION OF moved FOR VALUES FROM (0) TO (100);
         CREATE TABLE moved_1 PARTITION OF moved FOR VALUES FROM (100) TO (300)",
        &[
            Run("INSERT INTO moved SELECT i, i FROM generate_series(1, 150) i"),
            Run("UPDATE moved SET v = v + 60; DELETE FROM moved WHERE id % 7 = 0"),
        ],
    ),
    apart(
        "CREATE TABLE ordered (id int PRIMARY KEY, a text, b int) PARTITION BY RANGE (id);
         CREATE TABLE ordered_0 (b int, gone int, a text, id int NOT NULL);
         ALTER TABLE ordered_0 DROP gone;
         ALTER TABLE ordered ATTACH PARTITION ordered_0 DEFAULT",
        "CREATE TABLE ordered (id int PRIMARY KEY, a text, b int)",
        &[
            Run("INSERT INTO ordered SELECT i, 'x', i FROM generate_series(1, 50) i"),
            Run("UPDATE ordered SET a = 'y' WHERE id < 4; DELETE FROM ordered WHERE id = 9"),
        ],
    ),
];

const UNDER_THE_ROOT: &str = "ALTER PUBLICATION everything SET (publish_via_partition_root = true)";

#[tokio::test]
async fn partitions_come_and_go_while_they_are_published_by_leaf() {
    check(&Bed::new().await.bare(), ALIKE).await;
}

#[tokio::test]
async fn partitions_come_and_go_while_they_are_published_by_root() {
    let bed = Bed::new().await.bare();
    bed.run_on_publisher(UNDER_THE_ROOT).await;
    make(&bed, ALIKE).await;
    let mut pipeline = bed.pipeline().await;
    // The producer does not poll after every ATTACH and DETACH, and the consumer can see one of
    // them only after the subscriber has had the next.
    for table in ["table public.ev ", "table public.ev_c "] {
        let mark = event("table_out_of_sync").with(table);
        pipeline.consumer().expect_in_log(mark);
    }
    work(&bed, &pipeline, ALIKE).await;
    bed.assert_equal().await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_root_is_applied_to_a_table_that_is_partitioned_otherwise_or_not_at_all() {
    let bed = Bed::new().await.bare();
    bed.run_on_publisher(UNDER_THE_ROOT).await;
    check(&bed, OTHERWISE).await;
}

#[tokio::test]
async fn partitioned_tables_are_repaired_and_copied() {
    let bed = Bed::new().await.bare();
    bed.run_on_publisher(UNDER_THE_ROOT).await;
    check_every_writer(&bed, OTHERWISE).await;
}

#[tokio::test]
async fn rows_move_between_partitions_while_others_are_updated() {
    const TABLES: &[Case] = &[alike(
        "CREATE TABLE busy (id int, region text, v int, PRIMARY KEY (id, region))
             PARTITION BY LIST (region);
         CREATE TABLE busy_a PARTITION OF busy FOR VALUES IN ('a');
         CREATE TABLE busy_b PARTITION OF busy FOR VALUES IN ('b')",
        &[Run(
            "INSERT INTO busy SELECT i, 'a', 0 FROM generate_series(1, 1000) i",
        )],
    )];
    for root in [false, true] {
        let bed = Bed::new().await.bare();
        if root {
            bed.run_on_publisher(UNDER_THE_ROOT).await;
        }
        make(&bed, TABLES).await;
        let mut config = bed.config();
        config.set("consumer", "workers", 4);
        let mut pipeline = bed.pipeline_with(&config).await;
        work(&bed, &pipeline, TABLES).await;
        let (moving, updating) = (bed.publisher().await, bed.publisher().await);
        for round in 0..40 {
            // Rows of their own: PostgreSQL refuses to update a row that has just moved away.
            let from = round * 25;
            let moved = format!(
                "UPDATE busy SET region = CASE region WHEN 'a' THEN 'b' ELSE 'a' END
                 WHERE id BETWEEN {from} AND {from} + 24"
            );
            let updated = format!("UPDATE busy SET v = v + 1 WHERE id > 500 AND id < {from}");
            tokio::join!(moving.run(&moved), updating.run(&updated));
        }
        pipeline.finish_equal(&bed).await;
    }
}

#[tokio::test]
async fn a_partition_that_the_subscriber_lacks_stops_by_its_name() {
    let tables = "CREATE TABLE ev (id int) PARTITION BY RANGE (id);
         CREATE TABLE ev_0 PARTITION OF ev FOR VALUES FROM (0) TO (10)";
    let bed = Bed::bare_with(tables).await;
    let mut pipeline = bed.pipeline().await;
    let late = "CREATE TABLE \"ev 1\" PARTITION OF ev FOR VALUES FROM (10) TO (20)";
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO ev VALUES (1)").await;
    publisher.run(late).await;
    publisher.run("INSERT INTO ev VALUES (11)").await;
    let message = pipeline.consumer().stops(26).await;
    message.assert_has(&["relation \"public\".\"ev 1\" does not exist"]);
    bed.run_on_subscriber(late).await;
    pipeline.start_consumer();
    pipeline.catch_up_equal(&bed).await;

    // Under the root's name the partition is not named in the log: the subscriber says it.
    publisher.run(UNDER_THE_ROOT).await;
    let later = "CREATE TABLE ev_2 PARTITION OF ev FOR VALUES FROM (20) TO (30)";
    publisher.run(later).await;
    publisher.run("INSERT INTO ev VALUES (21)").await;
    let message = pipeline.consumer().stops(27).await;
    message.assert_has(&["no partition of relation \"ev\" found for row"]);
    bed.run_on_subscriber(later).await;
    pipeline.start_consumer();
    pipeline.finish_equal(&bed).await;
}
