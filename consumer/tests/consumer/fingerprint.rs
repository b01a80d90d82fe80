//! The commands that change a relation's fingerprint or version, and those that do not.

use std::collections::{BTreeSet, HashMap};

use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::catalog::{self, find_version, read_versions};

use crate::bed::{Bed, connect};

const TABLES: &str = "
    CREATE DOMAIN short AS text;
    CREATE TABLE parent (id int PRIMARY KEY, code text, note short);
    CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent);
    -- An automatic ANALYZE would reset relhassubclass at an unpredictable moment.
    CREATE TABLE other (id int PRIMARY KEY, v int DEFAULT 1, w text)
        WITH (autovacuum_enabled = false);
    CREATE INDEX other_w ON other (w);
    CREATE TABLE parted (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
    CREATE TABLE leaf PARTITION OF parted FOR VALUES FROM (0) TO (10);
    CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TRIGGER fires AFTER INSERT ON other FOR EACH ROW EXECUTE FUNCTION nothing();
    CREATE RULE rule AS ON DELETE TO other DO ALSO NOTHING;
    INSERT INTO parent VALUES (1, 'a', 'b'); INSERT INTO other VALUES (1, 1, 'c');
    INSERT INTO parted VALUES (1, 'd')";

const WATCHED: &[&str] = &["parent", "child", "other", "parted", "leaf"];

/// Statements, each with the tables whose fingerprints it changes.
const CASES: &[(&str, &[&str])] = &[
    ("TRUNCATE other, parted", &[]),
    ("TRUNCATE parent CASCADE", &[]),
    ("ANALYZE", &[]),
    ("VACUUM", &[]),
    ("VACUUM FULL other, parent, leaf", &[]),
    ("REINDEX TABLE other", &[]),
    ("CLUSTER other USING other_pkey", &[]),
    ("GRANT SELECT ON other, leaf TO PUBLIC", &[]),
    ("REVOKE SELECT ON other, leaf FROM PUBLIC", &[]),
    (
        "INSERT INTO other SELECT n, n FROM generate_series(10, 100) n",
        &[],
    ),
    ("CREATE TABLE one_more (id int PRIMARY KEY)", &[]),
    ("CREATE UNIQUE INDEX other_v ON other (v)", &["other"]),
    ("DROP INDEX other_v", &["other"]),
    (
        "CREATE UNIQUE INDEX parent_code ON parent (code)",
        &["parent"],
    ),
    ("ALTER TABLE other REPLICA IDENTITY FULL", &["other"]),
    ("CREATE TABLE heir () INHERITS (other)", &["other"]),
    ("DROP TABLE heir", &[]),
    ("ALTER TABLE other ENABLE ALWAYS TRIGGER fires", &["other"]),
    ("ALTER TABLE other DISABLE TRIGGER fires", &["other"]),
    ("ALTER TABLE other ENABLE REPLICA RULE rule", &["other"]),
    ("ALTER TABLE other ALTER v TYPE int8", &["other"]),
    ("ALTER TABLE other ALTER v SET DEFAULT 2", &["other"]),
    ("ALTER TABLE other ADD CHECK (v < 1000)", &["other"]),
    ("ALTER TABLE other RENAME w TO x", &["other"]),
    ("ALTER TABLE other ENABLE ROW LEVEL SECURITY", &["other"]),
    ("ALTER DOMAIN short ADD CHECK (value <> '')", &["parent"]),
    ("ALTER TABLE leaf ADD UNIQUE (v)", &["parted", "leaf"]),
    (
        "CREATE TABLE late PARTITION OF parted FOR VALUES FROM (10) TO (20)",
        &["parted", "leaf"],
    ),
    // Of the table that references as well as of the one that is referenced.
    (
        "ALTER TABLE child ADD COLUMN again int REFERENCES parent",
        &["parent", "child"],
    ),
    (
        "DO $$ DECLARE name text; BEGIN
             SELECT tgname INTO STRICT name FROM pg_trigger
             WHERE tgrelid = 'parent'::regclass AND tgfoid::regproc::text LIKE '%noaction_del%'
             ORDER BY oid LIMIT 1;
             EXECUTE format('ALTER TABLE parent ENABLE ALWAYS TRIGGER %I', name);
         END $$",
        &["parent", "child"],
    ),
    (
        "ALTER TABLE parted ADD COLUMN other int REFERENCES other",
        &["other", "parted", "leaf"],
    ),
    ("ALTER TABLE other RENAME TO another", &["other"]),
    ("DROP TABLE child", &["parent", "child"]),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_fingerprint_changes_with_what_conflict_keys_rest_on() {
    let bed = Bed::new("fingerprint", TABLES).await;
    let reader = connect(&bed.url).await;
    let mut names = HashMap::new();
    for name in WATCHED {
        let query = format!("SELECT '{name}'::regclass::oid");
        let row = bed.sql.query_one(&query, &[]).await.unwrap();
        names.insert(row.get::<_, u32>(0), *name);
    }
    let oids: Vec<u32> = names.keys().copied().collect();
    let session = catalog::Session::for_lookups(connect(&bed.url).await)
        .await
        .unwrap();
    let fingerprints = async || {
        let fresh = catalog::fingerprints(&reader, &oids).await.unwrap();
        assert_eq!(session.fingerprints(&oids).await.unwrap(), fresh);
        fresh
    };
    let mut before = fingerprints().await;
    assert_eq!(before.len(), WATCHED.len());
    let mut findings = Vec::new();
    for (statement, expected) in CASES {
        for one in statement_list(statement) {
            bed.sql.batch_execute(one).await.unwrap();
        }
        let after = fingerprints().await;
        let changed = names
            .iter()
            .filter(|(oid, _)| before.get(oid) != after.get(oid));
        let changed: BTreeSet<&str> = changed.map(|(_, name)| *name).collect();
        let expected: BTreeSet<&str> = expected.iter().copied().collect();
        if changed != expected {
            findings.push(format!("{statement}: {changed:?}, not {expected:?}"));
        }
        before = after;
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    bed.done().await;
}

const VERSIONED_TABLES: &str = "
    CREATE TYPE mood AS ENUM ('a'); CREATE TYPE pair AS (m mood[]); CREATE DOMAIN short AS text;
    CREATE DOMAIN shorter AS short;
    CREATE FUNCTION fits(int) RETURNS bool LANGUAGE sql IMMUTABLE AS 'SELECT true';
    CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE TABLE plain (id serial PRIMARY KEY CHECK (fits(id)), p pair, s shorter);
    CREATE TABLE orders (id int PRIMARY KEY, v int) PARTITION BY LIST (id);
    CREATE TABLE o1 PARTITION OF orders FOR VALUES IN (1);
    CREATE TABLE o2 PARTITION OF orders FOR VALUES IN (2);
    CREATE TABLE items (id int REFERENCES orders ON DELETE CASCADE) PARTITION BY LIST (id);
    CREATE TABLE i1 PARTITION OF items FOR VALUES IN (1);
    CREATE TABLE i2 PARTITION OF items FOR VALUES IN (2);
    CREATE PROCEDURE fire(relation regclass) LANGUAGE plpgsql AS $$ DECLARE name text; BEGIN
        FOR name IN SELECT tgname FROM pg_trigger WHERE tgrelid = relation AND tgisinternal LOOP
            EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', relation, name);
        END LOOP;
    END $$";

/// Statements, each with the tables whose versions it changes.
const VERSION_CASES: &[(&str, &str)] = &[
    ("CREATE SCHEMA tenant; CREATE TABLE tenant.plain ()", ""),
    ("TRUNCATE plain, orders, items; ANALYZE", ""),
    ("CREATE TABLE o3 PARTITION OF orders FOR VALUES IN (3)", ""),
    ("CREATE TABLE i3 PARTITION OF items FOR VALUES IN (3)", ""),
    ("ALTER TABLE items DETACH PARTITION i3; DROP TABLE i3", ""),
    ("ALTER TABLE o2 ADD UNIQUE (v)", "o2"),
    ("ALTER TABLE orders ADD w int", "o1 o2"),
    ("ALTER TABLE ONLY orders ALTER w SET DEFAULT 1", "o1 o2"),
    ("ALTER TABLE items RENAME TO lines", "i1"),
    ("ALTER TYPE mood RENAME VALUE 'a' TO 'b'", "plain"),
    ("ALTER TYPE pair ADD ATTRIBUTE n int", "plain"),
    ("ALTER TYPE pair SET SCHEMA tenant", "plain"),
    ("ALTER SCHEMA tenant RENAME TO renamed", "plain"),
    ("ALTER DOMAIN short ADD CHECK (value <> '')", "plain"),
    ("ALTER DOMAIN shorter SET DEFAULT 'x'", "plain"),
    ("ALTER FUNCTION fits STABLE", "plain"),
    ("ALTER SEQUENCE plain_id_seq INCREMENT 2", "plain"),
    ("CREATE UNIQUE INDEX ON plain (s)", "plain"),
    (
        "CREATE TRIGGER t AFTER INSERT ON o1 FOR EACH ROW EXECUTE FUNCTION nothing()",
        "o1",
    ),
    // The key's other side is partitioned, and fires on one partition only.
    ("CALL fire('i2')", "o1 o2"),
    ("CALL fire('o3')", "i1 o1 o2"),
    // A cascade now reaches this partition.
    ("ALTER TABLE i2 ADD CHECK (id > 0)", "i1 o1 o2"),
    (
        "ALTER TABLE plain ADD o int REFERENCES orders",
        "o1 o2 plain",
    ),
    ("DROP TABLE i1", "i1 o1 o2"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_version_changes_only_with_what_the_mapping_of_rows_needs() {
    let bed = Bed::new("versions", VERSIONED_TABLES).await;
    let open = async || {
        let session = catalog::Session::for_lookups(connect(&bed.url).await);
        session.await.unwrap()
    };
    let (cached, fresh) = (open().await, open().await);
    let mut names = Vec::new();
    for name in ["i1", "o1", "o2", "plain"] {
        let query = format!("SELECT '{name}'::regclass::oid");
        let row = bed.sql.query_one(&query, &[]).await.unwrap();
        names.push((row.get::<_, u32>(0), name));
    }
    let oids = BTreeSet::from_iter(names.iter().map(|(oid, _)| *oid));
    let mut before = read_versions(&cached, &oids).await.unwrap();
    for (statement, expected) in VERSION_CASES {
        for one in statement_list(statement) {
            bed.sql.batch_execute(one).await.unwrap();
        }
        let after = read_versions(&cached, &oids).await.unwrap();
        let mut changed = Vec::new();
        for (oid, name) in &names {
            let found = find_version(&fresh, "public", name).await.unwrap();
            assert_eq!(found.map(|one| one.to_text()), after[oid], "{statement}");
            changed.extend((before[oid] != after[oid]).then_some(*name));
        }
        assert_eq!(changed.join(" "), *expected, "{statement}");
        before = after;
    }
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_check_reads_a_mapped_relation_once_unless_it_has_changed() {
    const READS: &str = "SELECT generic_plans + custom_plans AS reads FROM pg_prepared_statements
                         WHERE statement LIKE '_SELECT r.oid, facts%'";
    let bed = Bed::new("first_check", VERSIONED_TABLES).await;
    let row = bed
        .sql
        .query_one("SELECT 'orders'::regclass::oid", &[])
        .await
        .unwrap();
    let oids = BTreeSet::from([row.get::<_, u32>(0)]);
    for (before_check, expected, after_check) in [
        ("SELECT", 1, "ALTER TABLE o1 ADD CHECK (v > 0)"),
        (
            "CREATE TABLE o3 PARTITION OF orders FOR VALUES IN (3)",
            2,
            "ALTER TABLE o3 ADD CHECK (v > 0)",
        ),
    ] {
        let session = catalog::Session::for_lookups(connect(&bed.url).await)
            .await
            .unwrap();
        find_version(&session, "public", "orders").await.unwrap();
        bed.sql.batch_execute(before_check).await.unwrap();
        let first = read_versions(&session, &oids).await.unwrap();
        let counted = session.query_one(READS, &[]).await.unwrap();
        assert_eq!(counted.get::<_, i64>("reads"), expected, "{before_check}");
        bed.sql.batch_execute(after_check).await.unwrap();
        let second = read_versions(&session, &oids).await.unwrap();
        assert_ne!(first, second, "{after_check}");
    }
    bed.done().await;
}

/// VACUUM cannot run with others in one message.
fn statement_list(statement: &str) -> Vec<&str> {
    match statement.contains("$$") {
        true => vec![statement],
        false => statement.split("; ").collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn relations_that_are_read_together_equal_those_read_alone() {
    let bed = Bed::new("read_together", VERSIONED_TABLES).await;
    bed.sql.batch_execute("CALL fire('i2')").await.unwrap();
    let plain = catalog::Session::new(connect(&bed.url).await)
        .await
        .unwrap();
    plain.batch_execute("SET jit = off").await.unwrap();
    let lookups = catalog::Session::for_lookups(connect(&bed.url).await)
        .await
        .unwrap();
    catalog::prepare_queries(&lookups).await.unwrap();
    let names = ["plain", "missing", "i2", "orders", "o1", "plain", "items"];
    let tables = names.map(|name| TableName::new("public", name));
    let mut together = catalog::read_all_for_rows(&lookups, &tables).await.unwrap();
    let found = together.iter_mut().flatten().map(|one| (one, true));
    catalog::add_row_keys(&lookups, found.collect())
        .await
        .unwrap();
    for (place, name) in names.into_iter().enumerate() {
        let mut alone = catalog::read_for_rows(&plain, "public", name)
            .await
            .unwrap();
        let found = alone.iter_mut().map(|one| (one, true));
        catalog::add_row_keys(&plain, found.collect())
            .await
            .unwrap();
        assert_eq!(together[place], alone, "{name}");
    }
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_the_keys_of_a_table_does_not_scan_the_columns_of_others() {
    const SCANNED: &str = "SELECT pg_stat_get_xact_tuples_returned('pg_attribute'::regclass)";
    let create = |number| format!("CREATE TABLE t{number} (id serial PRIMARY KEY, note text);");
    let tables = String::from_iter((0..300).map(create)) + "ANALYZE";
    let bed = Bed::new("key_lookups", &tables).await;
    let session = catalog::Session::for_lookups(connect(&bed.url).await)
        .await
        .unwrap();
    catalog::prepare_queries(&session).await.unwrap();
    let found = catalog::read_for_rows(&session, "public", "t7").await;
    let mut relation = found.unwrap().unwrap();
    session.batch_execute("BEGIN").await.unwrap();
    let before: i64 = session.query_one(SCANNED, &[]).await.unwrap().get(0);
    catalog::add_row_keys(&session, vec![(&mut relation, false)])
        .await
        .unwrap();
    let after: i64 = session.query_one(SCANNED, &[]).await.unwrap().get(0);
    assert_eq!(relation.keys.numbered, [0]);
    assert_eq!(after - before, 0);
    session.close().await;
    bed.done().await;
}
