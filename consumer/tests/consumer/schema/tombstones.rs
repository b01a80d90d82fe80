//! Tombstones: their keys, the triggers that write them, and the periods without any.

use walbraid_subscriber::store::schema::{self, STEPS};

use super::Place;
use super::privileges::STREAM;

const TYPES: &str = "
    CREATE EXTENSION citext;
    CREATE COLLATION loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE DOMAIN amount AS numeric; CREATE DOMAIN amounts AS amount[];
    CREATE DOMAIN word AS text COLLATE loose; CREATE TYPE mood AS ENUM ('a', 'b');
    CREATE TYPE price AS (n amount, w text COLLATE loose, at timestamptz);
    CREATE DOMAIN checked_price AS price; CREATE TYPE span AS RANGE (subtype = interval)";

/// A type, two spellings of one value, and a different value.
const KEYS: &[[&str; 4]] = &[
    ["numeric", "1.0", "1.00", "-1"],
    ["amount", "10", "10.0", "1"],
    ["float8", "0", "-0", "1e-300"],
    ["float4", "0.1", "0.10", "0.10000001"],
    ["interval", "1 mon -1 day", "696 hours", "30 days"],
    ["bpchar", "a", "a  ", " a"],
    ["citext", "Abc", "aBC", "abd"],
    ["text COLLATE loose", "Abc", "aBC", "abd"],
    ["bpchar COLLATE loose", "A", "a ", "b"],
    ["name", "a", "a", "A"],
    ["word", "A", "a", "b"],
    ["mood", "a", "a", "b"],
    ["bool", "t", "yes", "f"],
    ["bytea", "a", "\\x61", "b"],
    ["inet", "10.0.0.1", "10.0.0.1/32", "10.0.0.1/8"],
    ["date", "2001-02-03", "20010203", "2001-03-02"],
    ["timestamp", "2001-02-03", "2001-02-02 24:00", "infinity"],
    [
        "timestamptz",
        "2001-02-03 01:00:00.5+01",
        "2001-02-03 00:00:00.5Z",
        "2001-02-03Z",
    ],
    [
        "timestamptz",
        "0044-03-15Z BC",
        "0044-03-15 01:00+01 BC",
        "0044-03-15Z",
    ],
    [
        "jsonb",
        r#"{"a": [1.50, 10]}"#,
        r#"{"a": [1.5, 10.0]}"#,
        r#"{"a": [-1.5, 10]}"#,
    ],
    [
        "jsonb",
        r#"["\"1.0", 0.050]"#,
        r#"["\"1.0", 0.05]"#,
        r#"["\"1", 0.05]"#,
    ],
    ["numeric[]", "{1.0,NULL}", "{1,NULL}", "[0:1]={1,NULL}"],
    ["float8[]", "{{0},{1}}", "{{-0},{1}}", "{0,1}"],
    ["text[] COLLATE loose", "{A}", "{a}", "{}"],
    ["citext[]", "{A}", "{a}", "{b}"],
    ["amounts", "{1.0}", "{1}", "{-1}"],
    ["numrange", "[1.0,2)", "[1,2.00)", "[1,2]"],
    ["span", "[1 day,)", "[24:00,)", "empty"],
    [
        "tstzrange",
        "[2001-02-03Z,)",
        "[2001-02-03 01:00+01,)",
        "(,)",
    ],
    ["nummultirange", "{[1.0,2)}", "{[1,1.5),[1.5,2)}", "{}"],
    [
        "price",
        "(1.0,A,2001-02-03Z)",
        "(1,a,2001-02-03Z)",
        "(1,a,)",
    ],
    ["checked_price", "(1.0,A,)", "(1,a,)", "(,,)"],
    ["price[]", r#"{"(1.0,A,)"}"#, r#"{"(1,a,)"}"#, "{NULL}"],
];

const TEMPORARY_SLOT: &str =
    "SELECT pg_create_logical_replication_slot(current_database(), 'pgoutput', true)";

const ODD_SETTINGS: &str = "
    SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'German'; SET IntervalStyle = 'iso_8601';
    SET extra_float_digits = -5; SET bytea_output = 'escape'";

impl Place {
    /// A database that tracks deletes, as a node of a two-way pair does.
    async fn tracking(test: &str) -> Self {
        let place = Self::new(test).await;
        schema::install(&place.sql).await.unwrap();
        place.run(STREAM).await;
        let watch = r#"CREATE PUBLICATION p FOR ALL TABLES;
            UPDATE walbraid.tracking SET scope = '[["%", "%", true], ["%", "local\\_%", false]]';
            SELECT walbraid.watch_commands()"#;
        place.run(watch).await;
        place
    }

    /// Whether every delete from the table has left a tombstone.
    async fn was_always_tracked(&self, table: &str) -> bool {
        let oid = format!("'{table}'::regclass");
        self.flag(&format!("NOT walbraid.was_untracked({oid}, '2000-01-01')"))
            .await
    }

    /// Whether the newest tombstone is that of this key.
    async fn last_deleted(&self, key: &str) -> bool {
        let newest = "FROM walbraid.tombstones ORDER BY created_at DESC LIMIT 1";
        self.flag(&format!("key_hash = sha256('({key})') {newest}"))
            .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_have_the_same_hash_exactly_if_they_are_equal() {
    let place = Place::tracking("spelling").await;
    place.run(TYPES).await;
    for [kind, one, equal, other] in KEYS {
        let create = format!("CREATE TABLE t (k {kind} PRIMARY KEY)");
        place.run(&create).await;
        assert!(place.was_always_tracked("t").await, "{kind}");
        for (value, settings) in [(one, ""), (equal, ODD_SETTINGS), (other, "")] {
            let delete = format!("INSERT INTO t VALUES ('{value}'); {settings}; DELETE FROM t");
            place.run(&format!("{delete}; RESET ALL")).await;
        }
        // A replicated change is hashed as by walbraid.row_key_hash.
        place.run(&format!("INSERT INTO t VALUES ('{one}')")).await;
        let matches = "array_agg(key_hash = walbraid.row_key_hash(t, '{k}') ORDER BY created_at)
            = '{t,t,f}' FROM t, walbraid.tombstones WHERE relation = t.tableoid";
        assert!(place.flag(matches).await, "{kind}: {one}");
        let is_duplicate = format!("INSERT INTO t VALUES ('{equal}')");
        assert!(place.sql.batch_execute(&is_duplicate).await.is_err());
        let distinct = format!("INSERT INTO t VALUES ('{other}'); DROP TABLE t");
        place.run(&distinct).await;
    }
    place.done("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_cannot_be_matched_counts_as_untracked() {
    let place = Place::tracking("unmatched").await;
    place.run(TYPES).await;
    let tables = "
        CREATE TYPE search AS (q tsquery); CREATE TABLE a (k search[] PRIMARY KEY);
        CREATE TYPE words AS RANGE (subtype = text, collation = loose);
        CREATE TABLE b (k words PRIMARY KEY);
        CREATE TABLE c (k text NOT NULL); CREATE UNIQUE INDEX i ON c (k COLLATE loose);
        ALTER TABLE c REPLICA IDENTITY USING INDEX i;
        CREATE TABLE d (k name COLLATE loose PRIMARY KEY)";
    place.run(tables).await;
    for table in ["a", "b", "c", "d"] {
        assert!(!place.was_always_tracked(table).await, "{table}");
    }
    place.done("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_migration_leaves_no_untracked_period() {
    let place = Place::tracking("migration").await;
    for (migration, table) in [
        ("CREATE TABLE t (id int PRIMARY KEY)", "t"),
        ("ALTER TABLE t ALTER id TYPE bigint", "t"),
        ("ALTER TABLE t RENAME id TO k", "t"),
        (
            "CREATE TABLE u AS SELECT 7 AS id; ALTER TABLE u REPLICA IDENTITY FULL",
            "u",
        ),
        ("ALTER TABLE u ADD PRIMARY KEY (id)", "u"),
        ("CREATE SCHEMA s CREATE TABLE v (id int PRIMARY KEY)", "s.v"),
        (
            "CREATE TABLE tree (id int) PARTITION BY LIST (id);
             CREATE TABLE leaf PARTITION OF tree DEFAULT; ALTER TABLE tree ADD PRIMARY KEY (id)",
            "leaf",
        ),
        (
            "ALTER PUBLICATION p SET (publish_via_partition_root);
             CREATE TABLE twig (id int PRIMARY KEY);
             ALTER TABLE tree ATTACH PARTITION twig FOR VALUES IN (7)",
            "tree",
        ),
    ] {
        let used = format!(
            "TRUNCATE walbraid.tombstones; {migration};
             DELETE FROM {table}; INSERT INTO {table} VALUES (7); DELETE FROM {table}"
        );
        place.run(&used).await;
        assert!(place.last_deleted("7").await, "{migration}");
        assert!(place.was_always_tracked(table).await, "{migration}");
        let is_current = format!("walbraid.missing_triggers('{table}') IS NULL");
        assert!(place.flag(&is_current).await, "{migration}");
    }
    let others = "CREATE TABLE local_a (); CREATE UNLOGGED TABLE b (); CREATE TEMP TABLE c ()";
    place.run(others).await;
    let untouched = "NOT EXISTS (
        SELECT FROM pg_trigger WHERE tgrelid = ANY ('{local_a,b,c}'::regclass[]))";
    assert!(place.flag(untouched).await);
    place.done("").await;
}

/// Without the event trigger, a session's triggers outlive the columns that they were made for.
#[tokio::test(flavor = "multi_thread")]
async fn outdated_triggers_still_work_or_count_as_untracked() {
    let place = Place::tracking("outdated").await;
    let table =
        "CREATE TABLE t (id int PRIMARY KEY, v int); DROP EVENT TRIGGER walbraid_track_tables";
    place.run(table).await;
    for (key, change, is_tracked) in [
        (1, "ADD w int", true),
        (2, "ALTER id TYPE numeric(9, 2)", true),
        (3, "RENAME id TO k", true),
        (4, "RENAME v TO id", false),
    ] {
        let used =
            format!("ALTER TABLE t {change}; INSERT INTO t VALUES ({key}, 0); DELETE FROM t");
        place.run(&used).await;
        assert_eq!(place.last_deleted(&key.to_string()).await, is_tracked);
        assert_eq!(place.was_always_tracked("t").await, is_tracked, "{change}");
    }
    place.done("").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prepared_check_notices_every_lapse_of_the_triggers() {
    let place = Place::tracking("lapse").await;
    for (number, lapse) in [
        "ALTER TABLE t DISABLE TRIGGER ALL",
        "ALTER TABLE t DISABLE TRIGGER USER; ALTER TABLE t ENABLE TRIGGER USER",
        "ALTER TABLE t DISABLE TRIGGER walbraid_track_truncate",
        "ALTER TABLE t ENABLE REPLICA TRIGGER walbraid_track_delete",
        "DROP TRIGGER walbraid_track_key ON t",
        "ALTER TABLE t DROP CONSTRAINT t_pkey, ADD PRIMARY KEY (v)",
    ]
    .iter()
    .enumerate()
    {
        let prepare = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1);
             PREPARE check{number} AS SELECT
             FROM walbraid.check_inserts('s', ARRAY['t'::regclass]::oid[], 0, '2000-01-01')"
        );
        let check = format!("EXECUTE check{number}");
        place.run(&prepare).await;
        place.run(&check).await;
        place.run(lapse).await;
        assert!(place.sql.batch_execute(&check).await.is_err(), "{lapse}");
        // With a slot, another node may have received the deletes. The next error drops it.
        place.run(TEMPORARY_SLOT).await;
        place
            .run("SELECT walbraid.track_table('t'::regclass)")
            .await;
        assert!(!place.was_always_tracked("t").await, "{lapse}");
        let has_ended = "NOT walbraid.was_untracked('t'::regclass, clock_timestamp())";
        assert!(place.flag(has_ended).await, "{lapse}");
        place.run("DROP TABLE t").await;
    }
    place
        .done("SELECT pg_drop_replication_slot(current_database())")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_delete_of_a_hot_key_is_found_without_reading_the_others() {
    let place = Place::tracking("hot").await;
    let newest = "walbraid.last_delete('t'::regclass, sha256('(1)'))";
    let churn = "DO $$ BEGIN FOR i IN 1..500 LOOP
        INSERT INTO t VALUES (1); DELETE FROM t; END LOOP; END $$";
    let remote = "SELECT walbraid.add_tombstone('s', 't'::regclass, sha256('(1)'), i, '0/1',
        now() - i * interval '1 s') FROM generate_series(1, 500) i";
    place.run("CREATE TABLE t (id int PRIMARY KEY)").await;
    // The plans are made while there are no tombstones.
    let plan = format!("SET plan_cache_mode = force_generic_plan; SELECT {newest}");
    for step in [
        &plan,
        churn,
        "SELECT walbraid.prune_tombstones(1000)",
        remote,
        churn,
    ] {
        place.run(step).await;
    }
    let read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int8 FROM pg_class
        WHERE relnamespace = 'walbraid'::regnamespace AND relname LIKE '%tombstones%'";
    let read = async || {
        place
            .sql
            .query_one(read, &[])
            .await
            .unwrap()
            .get::<_, i64>(0)
    };
    place.run("BEGIN").await;
    let before = read().await;
    let is_local =
        format!("origin IS NULL AND commit_time > now() - interval '1 min' FROM {newest}");
    assert!(place.flag(&is_local).await);
    let rows = read().await - before;
    assert!((1..10).contains(&rows), "{rows}");
    place.done("COMMIT").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_triggers_of_version_4_are_replaced_without_an_untracked_period() {
    let place = Place::new("triggers_4").await;
    let released = format!(
        "{}; {STREAM}; CREATE PUBLICATION p FOR ALL TABLES WITH (publish_via_partition_root);
         CREATE TABLE t (id int PRIMARY KEY) PARTITION BY LIST (id);
         CREATE TABLE leaf PARTITION OF t DEFAULT; INSERT INTO t VALUES (1), (2);
         DO $$ BEGIN EXECUTE walbraid.missing_triggers('t'); END $$",
        STEPS[..4].concat()
    );
    place.run(&released).await;
    place.run("CREATE TEMP TABLE started AS SELECT now()").await;
    place.run(TEMPORARY_SLOT).await;
    schema::install(&place.sql).await.unwrap();
    place.run("DELETE FROM t WHERE id = 1").await;
    assert!(place.last_deleted("1").await);
    let replace = "DO $$ BEGIN EXECUTE walbraid.missing_triggers('t'); END $$; UPDATE t SET id = 3";
    place.run(replace).await;
    assert!(place.last_deleted("2").await);
    let is_settled = "walbraid.missing_triggers('t') IS NULL
        AND NOT walbraid.was_untracked('t'::regclass, (TABLE started))
        AND NOT EXISTS (TABLE walbraid.out_of_sync)";
    assert!(place.flag(is_settled).await);
    place
        .done("SELECT pg_drop_replication_slot(current_database())")
        .await;
}
