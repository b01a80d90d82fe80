//! A partition's new file on the publisher costs its local rows only if it comes from a TRUNCATE.

use walbraid_tests::bed::Bed;

use crate::ddl::{migrate, replicating};
use crate::table_sync::own_rows::{VIA_ROOT, follow, list_values};

/// `@` is the table's name, and `#` its columns.
const SCHEMA: &str = "CREATE TABLE @ (#) PARTITION BY RANGE (id);
    CREATE TABLE @_low PARTITION OF @ FOR VALUES FROM (0) TO (2);
    CREATE TABLE @_high PARTITION OF @ DEFAULT; INSERT INTO @ VALUES (1);
    ALTER TABLE @_low REPLICA IDENTITY FULL; ALTER TABLE @_high REPLICA IDENTITY FULL;";

const BARE: &str = "id int";
const KEY: &str = "id int PRIMARY KEY";
const TOAST: &str = "id int, note text";
const BOTH: &str = "id int PRIMARY KEY, note text";

const VACUUM: &str = "VACUUM FULL @_high\nINSERT INTO @ VALUES (3)";
const MOVE: &str = "ALTER TABLE @_high SET TABLESPACE elsewhere";
const UNLOG: &str = "ALTER TABLE @_high SET UNLOGGED\nALTER TABLE @_high SET LOGGED";
const CONVERT: &str = "ALTER TABLE @_high SET ACCESS METHOD other_heap";
/// Rewrites both partitions, and then truncates the one without the local row.
const WIDEN: &str = "ALTER TABLE @ ADD n int\nALTER TABLE @ ALTER n TYPE bigint\nTRUNCATE @_low";
const TRUNCATE: &str = "INSERT INTO @ VALUES (2); TRUNCATE @_high";
const RELOAD: &str = "INSERT INTO @ VALUES (2)
    TRUNCATE @_high; INSERT INTO @ VALUES (3); ANALYZE @_high";

/// Each table's columns, what happens to it on the publisher, and the subscriber's rows after that.
/// Row 9 is local.
const CASES: [[&str; 3]; 20] = [
    [KEY, "VACUUM FULL @_high", "1 9"],
    [KEY, VACUUM, "1 3 9"],
    [BOTH, VACUUM, "1 3 9"],
    [TOAST, VACUUM, "1 3 9"],
    [BARE, "VACUUM FULL @_high", "1 9"],
    [BOTH, MOVE, "1 9"],
    [KEY, UNLOG, "1 9"],
    [TOAST, UNLOG, "1 9"],
    [BOTH, UNLOG, "1 9"],
    [BARE, CONVERT, "1 9"],
    [KEY, CONVERT, "1 9"],
    [BOTH, CONVERT, "1 9"],
    // The catalog cannot tell which of the two partitions was truncated, so both keep their rows.
    [BARE, WIDEN, "1 9"],
    [KEY, WIDEN, "9"],
    [BARE, TRUNCATE, "1"],
    [KEY, TRUNCATE, "1"],
    [TOAST, TRUNCATE, "1"],
    [KEY, RELOAD, "1 3"],
    [BOTH, RELOAD, "1 3"],
    [TOAST, RELOAD, "1 3"],
];

#[tokio::test]
async fn only_a_truncate_of_a_partition_removes_its_local_rows() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    let fill = |text: &str, at: usize| text.replace('@', &format!("t{at}"));
    let tables = CASES.iter().enumerate();
    let schema =
        String::from_iter(tables.map(|(at, [columns, ..])| fill(SCHEMA, at).replace('#', columns)));
    let tablespace = "SET allow_in_place_tablespaces = on\nCREATE TABLESPACE elsewhere LOCATION ''";
    migrate(&publisher, tablespace).await;
    let method = "CREATE ACCESS METHOD other_heap TYPE TABLE HANDLER heap_tableam_handler";
    publisher.run(method).await;
    subscriber.run(method).await;
    let mut pipeline = follow(&bed, &replicating(&bed), VIA_ROOT, &schema).await;
    pipeline.terminate_producer().await;
    for (at, [_, script, _]) in CASES.iter().enumerate() {
        subscriber.run(&fill("INSERT INTO @ VALUES (9)", at)).await;
        migrate(&publisher, &fill(script, at)).await;
    }
    pipeline.start_producer();
    pipeline.catch_up().await;
    let mut found = Vec::new();
    for at in 0..CASES.len() {
        found.push(list_values(&bed, "id", &fill("@", at)).await);
    }
    pipeline.terminate().await;
    let undo = "ALTER TABLE ALL IN TABLESPACE elsewhere SET TABLESPACE pg_default
        DROP TABLESPACE elsewhere";
    migrate(&publisher, undo).await;
    assert_eq!(found, CASES.map(|[.., rows]| rows));
}
