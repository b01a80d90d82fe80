//! Tables of every shape, and statements that write them anew.

use walbraid_tests::bed::Bed;
use walbraid_tests::text::AssertText;

use crate::case::Step::{Both, Run};
use crate::case::{Case, alike, apart, check, check_every_writer};

const CASES: &[Case] = &[
    alike(
        "CREATE TABLE none ()",
        &[
            Run("INSERT INTO none DEFAULT VALUES"),
            Run("INSERT INTO none SELECT FROM generate_series(1, 50)"),
        ],
    ),
    alike(
        "CREATE TABLE dropped (a int, id int PRIMARY KEY, b text, c int);
         ALTER TABLE dropped DROP a, DROP b; CREATE TABLE emptied (a int, b int)",
        &[
            Run("INSERT INTO dropped SELECT i, i FROM generate_series(1, 100) i"),
            Run("UPDATE dropped SET c = -c; DELETE FROM dropped WHERE id = 5"),
            Run("ALTER TABLE dropped DROP c; INSERT INTO dropped VALUES (1000)"),
            Run("INSERT INTO emptied VALUES (1, 1); ALTER TABLE emptied DROP a, DROP b"),
            Run("INSERT INTO emptied DEFAULT VALUES"),
        ],
    ),
    alike(
        "CREATE TABLE parent (id int PRIMARY KEY, v text);
         CREATE TABLE child (extra int, PRIMARY KEY (id)) INHERITS (parent)",
        &[
            Run("INSERT INTO parent VALUES (1, 'p'); INSERT INTO child VALUES (1, 'c', 3)"),
            Run("INSERT INTO child VALUES (2, 'c', 4); UPDATE parent SET v = v || id"),
            Run("DELETE FROM parent WHERE id = 1; INSERT INTO parent VALUES (5, 'p')"),
            Run("TRUNCATE ONLY parent; INSERT INTO parent VALUES (6, 'p')"),
            Run("TRUNCATE parent; INSERT INTO child VALUES (7, 'c', 5)"),
        ],
    ),
    alike(
        "CREATE UNLOGGED TABLE unlogged (id int PRIMARY KEY)",
        &[
            Run("INSERT INTO unlogged VALUES (1)"),
            Run("CREATE TEMP TABLE passing (id int); INSERT INTO passing VALUES (1)"),
            Run("TRUNCATE unlogged; ALTER TABLE unlogged SET LOGGED"),
            Run("INSERT INTO unlogged VALUES (2)"),
        ],
    ),
    alike(
        "CREATE TABLE base (id int PRIMARY KEY, v varchar(10));
         CREATE MATERIALIZED VIEW seen AS SELECT * FROM base; CREATE UNIQUE INDEX ON seen (id)",
        &[
            Run("INSERT INTO base SELECT i, i FROM generate_series(1, 1000) i"),
            Run("REFRESH MATERIALIZED VIEW seen"),
            Run("UPDATE base SET v = v || 1 WHERE id < 10"),
            Run("REFRESH MATERIALIZED VIEW CONCURRENTLY seen"),
            Run("VACUUM FULL base"),
            Run("CLUSTER base USING base_pkey"),
            Both("DROP MATERIALIZED VIEW seen"),
            Run("ALTER TABLE base ALTER v TYPE int USING v::int"),
            Run("INSERT INTO base VALUES (2000, 2); UPDATE base SET v = 7 WHERE id = 3"),
            Run(
                "BEGIN; INSERT INTO base VALUES (2001, 2); ALTER TABLE base ALTER id TYPE int8;
                 INSERT INTO base VALUES (2002, 2); DELETE FROM base WHERE id = 9; COMMIT",
            ),
        ],
    ),
    apart(
        "CREATE TABLE made (id int PRIMARY KEY, a int, b int GENERATED ALWAYS AS (a * 2) VIRTUAL)",
        "CREATE TABLE made (id int PRIMARY KEY, a int, b int GENERATED ALWAYS AS (a * 2) VIRTUAL,
             c int GENERATED ALWAYS AS (a * 3) VIRTUAL, d int GENERATED ALWAYS AS (a * 4) STORED)",
        &[
            Run("INSERT INTO made (id, a) SELECT i, i FROM generate_series(1, 2000) i"),
            Run("UPDATE made SET a = a + 1"),
            Run("DELETE FROM made WHERE id < 50"),
        ],
    ),
    alike(
        "CREATE EXTENSION btree_gist;
         CREATE TABLE booked (id int, during daterange, v int,
             PRIMARY KEY (id, during WITHOUT OVERLAPS));
         CREATE TABLE wholly (LIKE booked INCLUDING ALL); ALTER TABLE wholly REPLICA IDENTITY FULL",
        &[
            Run("INSERT INTO booked SELECT i, '[2020-01-01, 2021-01-01)'
                 FROM generate_series(1, 9) i"),
            Run("INSERT INTO wholly SELECT * FROM booked"),
            Run("UPDATE wholly SET during = '[2020-01-01, 2020-06-01)', v = 1 WHERE id < 5"),
            Run("INSERT INTO wholly SELECT i, '[2020-06-01, 2021-01-01)'
                 FROM generate_series(1, 4) i"),
            Run("DELETE FROM wholly WHERE id = 3"),
        ],
    ),
    apart(
        "CREATE TABLE unindexed (id int NOT NULL, v int);
         CREATE UNIQUE INDEX identity ON unindexed (id);
         ALTER TABLE unindexed REPLICA IDENTITY USING INDEX identity",
        "CREATE TABLE unindexed (id int NOT NULL, v int)",
        &[
            Run("INSERT INTO unindexed SELECT i, i FROM generate_series(1, 20) i"),
            Run("UPDATE unindexed SET v = 0 WHERE id = 1; DELETE FROM unindexed WHERE id = 7"),
            // From here on the publisher refuses updates itself.
            Run("DROP INDEX identity; INSERT INTO unindexed VALUES (100, 1)"),
        ],
    ),
];

#[tokio::test]
async fn tables_of_every_shape_arrive() {
    check(&Bed::new().await.bare(), CASES).await;
}

#[tokio::test]
async fn tables_of_every_shape_are_repaired_and_copied() {
    check_every_writer(&Bed::new().await.bare(), CASES).await;
}

#[tokio::test]
async fn a_table_of_1600_columns_is_changed_by_many_rows_at_once() {
    let columns: String = (1..1600).map(|number| format!(", c{number} int")).collect();
    let bed = Bed::bare_with(&format!(
        "CREATE TABLE wide (id int PRIMARY KEY{columns});
         CREATE TABLE whole (id int{columns}); ALTER TABLE whole REPLICA IDENTITY FULL"
    ))
    .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    for work in [
        "INSERT INTO wide (id, c1, c1599) SELECT i, i, i FROM generate_series(1, 1000) i",
        "UPDATE wide SET c7 = id",
        "UPDATE wide SET id = id + 5000 WHERE id < 4; DELETE FROM wide WHERE id = 900",
        "INSERT INTO whole (id, c1599) SELECT i, i FROM generate_series(1, 9) i",
        "UPDATE whole SET c7 = id; DELETE FROM whole WHERE id > 5",
    ] {
        publisher.run(work).await;
    }
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_column_of_the_subscriber_that_nobody_fills_stops_by_name_until_it_has_a_default() {
    let bed = Bed::new().await.bare();
    let table = "CREATE TABLE t (id int PRIMARY KEY)";
    bed.both(table).await;
    bed.run_on_subscriber("ALTER TABLE t ADD \"Made by\" text NOT NULL")
        .await;
    let mut pipeline = bed.pipeline().await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    let message = pipeline.consumer().stops(26).await;
    message.assert_has(&["relation \"public\".\"t\"", "\"Made by\""]);
    let remedy = "ALTER TABLE t ALTER \"Made by\" SET DEFAULT 'walbraid'";
    bed.run_on_subscriber(remedy).await;
    pipeline.start_consumer();
    pipeline.finish_equal(&bed).await;
}
