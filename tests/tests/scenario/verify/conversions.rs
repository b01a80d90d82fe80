//! Columns whose types differ, users' casts, refused repairs, and the marks that `verify` clears.

use walbraid_tests::bed::Bed;
use walbraid_tests::text::AssertText;

use super::verify;

/// The publisher's type, the subscriber's, a value that arrives whole, and one that does not.
const TYPES: &[(&str, &str, &str, Option<&str>)] = &[
    ("numeric", "float8", "0.10", Some("12345678901234567.89")),
    (
        "int8",
        "float8",
        "1000000000000000",
        Some("9007199254740993"),
    ),
    ("numeric(12,4)", "money", "1.23", Some("1.2345")),
    (
        "timestamp",
        "date",
        "2025-01-02",
        Some("2025-01-02 13:14:15"),
    ),
    ("timetz", "time", "12:00+00", Some("12:00+02")),
    ("text", "\"char\"", "x", Some("xy")),
    ("text", "int", "7", Some("007")),
    ("json", "jsonb", r#"{"a":1}"#, Some(r#"{"a":1,"a":2}"#)),
    ("numeric[]", "cents[]", "{1.5,NULL}", Some("{1.5,1.234}")),
    ("numeric", "cents", "1.5", Some("1.234")),
    (
        "timestamp[]",
        "date[]",
        "{2025-01-02}",
        Some("{2025-01-02T01:00}"),
    ),
    (
        "tsrange",
        "daterange",
        "[2025-01-02,)",
        Some("[2025-01-02T01:00,)"),
    ),
    ("int[]", "numeric(9,2)[]", "[0:1]={1,2}", None),
    ("real", "float8", "0.1", None),
    ("char(2)[]", "char(4)[]", "{a}", None),
    ("int", "varchar(9)", "1", None),
    ("text", "price", "(2,EUR)", None),
    ("price", "price", "(2,EUR)", None),
    ("mood", "text", "ok", None),
];

/// Every cast gives a wrong value.
const CASTS: &str = "
CREATE DOMAIN cents AS numeric(9,2); CREATE TYPE mood AS ENUM ('ok');
CREATE TYPE price AS (amount numeric, currency text);
CREATE FUNCTION price_of(text) RETURNS price RETURN ROW(0, 'USD')::price;
CREATE FUNCTION float_of(text) RETURNS float8 RETURN 0;
CREATE FUNCTION text_of(numeric) RETURNS text RETURN '0';
CREATE CAST (text AS price) WITH FUNCTION price_of;
CREATE CAST (text AS float8) WITH FUNCTION float_of;
CREATE CAST (numeric AS text) WITH FUNCTION text_of;";

#[tokio::test]
async fn values_are_compared_and_repaired_without_casts_and_a_loss_is_a_difference() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(CASTS).await;
    for (number, (from, to, whole, _)) in TYPES.iter().enumerate() {
        let create = |of| format!("CREATE TABLE t{number} (id int PRIMARY KEY, v {of});");
        let insert = format!("INSERT INTO t{number} VALUES (1, '{whole}'), (2, NULL)");
        publisher.run(&(create(from) + &insert)).await;
        subscriber.run(&(create(to) + &insert)).await;
        subscriber
            .run(&format!("UPDATE t{number} SET v = NULL WHERE id = 1"))
            .await;
    }
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect_event("table_out_of_sync");
    let report = verify(&pipeline, &["--repair", "--yes"], 0).await;
    for (number, (.., lost)) in TYPES.iter().enumerate() {
        assert_eq!(report[format!("t{number}")]["repaired"], 1, "t{number}");
        if let Some(lost) = lost {
            let insert = format!("INSERT INTO t{number} VALUES (3, '{lost}')");
            publisher.run(&insert).await;
        }
    }
    pipeline.catch_up().await;
    let report = verify(&pipeline, &[], 7).await;
    for (number, types) in TYPES.iter().enumerate() {
        let changed = &report[format!("t{number}")]["changed"];
        assert_eq!(*changed, i32::from(types.3.is_some()), "{types:?}");
    }

    // Only a table that is found equal, extra rows included, loses its mark.
    publisher.run("DELETE FROM t0 WHERE id = 3").await;
    pipeline.finish().await;
    let marked = "SELECT string_agg(table_name, ' ' ORDER BY table_name) FROM walbraid.out_of_sync
                  WHERE table_name IN ('t0', 't1')";
    verify(&pipeline, &["--table", "t0", "--ignore-extra"], 0).await;
    assert_eq!(subscriber.value(marked).await, "t0 t1");
    let printed = pipeline.exit_with(7, &["verify"]).await.stdout;
    printed.assert_has(&["\"v\" of table public.t1 is narrower"]);
    assert_eq!(subscriber.value(marked).await, "t1");
}

#[tokio::test]
async fn a_repair_follows_the_rules_of_streaming_or_refuses() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(
        "CREATE TABLE numbered (id int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, v text);
         CREATE TABLE bare (id int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY);
         CREATE TABLE ruled (id int PRIMARY KEY); CREATE TABLE timed (id int PRIMARY KEY);
         CREATE TABLE made (id int PRIMARY KEY)",
    )
    .await;
    publisher
        .run(
            "INSERT INTO numbered (id) VALUES (1), (2); INSERT INTO bare VALUES (1), (2);
             INSERT INTO ruled VALUES (1); INSERT INTO timed VALUES (1);
             ALTER TABLE made ADD twice int; INSERT INTO made VALUES (1, 3)",
        )
        .await;
    subscriber
        .run(
            "INSERT INTO numbered (id, v) VALUES (1, 'x'), (3, 'x'), (2, 'x');
             INSERT INTO bare VALUES (2), (1);
             ALTER TABLE numbered ADD own int; UPDATE numbered SET own = 7;
             ALTER TABLE made ADD twice int GENERATED ALWAYS AS (id * 2) STORED",
        )
        .await;
    let pipeline = bed.set_up(&bed.config()).await;
    subscriber
        .run(
            "CREATE RULE nothing AS ON INSERT TO ruled DO INSTEAD NOTHING;
             ALTER TABLE ruled ENABLE ALWAYS RULE nothing",
        )
        .await;
    let by_time = "--set=conflicts.tables.public.timed.insert_exists=last_update_wins";
    let report = verify(&pipeline, &["--repair", "--yes", by_time], 26).await;
    for (table, cause) in [
        ("made", "generates a different value"),
        ("ruled", "rule that fires"),
        ("timed", "prefer local writes"),
    ] {
        let error = report[table]["error"].to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(report[table]["repaired"], 0);
    }
    for table in ["numbered", "bare"] {
        assert_eq!(report[table]["status"], "equal", "{report:#}");
    }
    let is_kept = "SELECT bool_and(own = 7) AND NOT EXISTS (TABLE made) FROM numbered";
    subscriber.assert_true(is_kept).await;
}
