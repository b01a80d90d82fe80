//! Replica identity and values that were not sent because they did not change.

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;

const NOISE: &str = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 3000) i)";

#[tokio::test]
async fn a_row_with_an_xml_declaration_is_found_by_its_published_text() {
    let bed = Bed::bare_with(
        "CREATE TABLE t (n int, x xml); ALTER TABLE t REPLICA IDENTITY FULL;
         INSERT INTO t SELECT n, '<?xml version=\"1.0\"?><a/>' FROM generate_series(1, 2) n",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let change = "DELETE FROM t WHERE n = 1; UPDATE t SET n = 3";
    bed.run_on_publisher(change).await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_toasted_value_that_did_not_change_is_kept() {
    let bed = Bed::bare_with(
        "CREATE TABLE d (id int PRIMARY KEY, big text, v int);
         CREATE TABLE i (id int PRIMARY KEY, u int NOT NULL UNIQUE, big text, v int);
         ALTER TABLE i REPLICA IDENTITY USING INDEX i_u_key;
         CREATE TABLE f (id int PRIMARY KEY, big text, v int);
         ALTER TABLE f REPLICA IDENTITY FULL;
         ALTER TABLE d ALTER big SET STORAGE EXTERNAL;
         ALTER TABLE i ALTER big SET STORAGE EXTERNAL;
         ALTER TABLE f ALTER big SET STORAGE EXTERNAL",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher
        .run(&format!(
            "BEGIN; INSERT INTO d VALUES (1, {NOISE}, 0); UPDATE d SET v = 1; COMMIT;
             INSERT INTO i VALUES (1, 1, {NOISE}, 0); INSERT INTO f VALUES (1, {NOISE}, 0)"
        ))
        .await;
    for _ in 0..5 {
        publisher.run("UPDATE d SET v = v + 1").await;
        publisher.run("UPDATE i SET v = v + 1, u = u + 1").await;
        publisher.run("UPDATE f SET v = v + 1").await;
    }
    publisher
        .run("UPDATE d SET id = 2; UPDATE i SET id = 2")
        .await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_key_that_is_itself_toasted() {
    let bed = Bed::bare_with("CREATE TABLE k (id text, note text, v int, PRIMARY KEY (id))").await;
    bed.both("ALTER TABLE k ALTER id SET STORAGE EXTERNAL, ALTER note SET STORAGE EXTERNAL")
        .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher
        .run(&format!(
            "INSERT INTO k VALUES (left({NOISE}, 2500), {NOISE}, 0)"
        ))
        .await;
    publisher.run("UPDATE k SET v = 1").await;
    publisher.run("UPDATE k SET id = reverse(id)").await;
    pipeline.catch_up_equal(&bed).await;
    publisher.run("DELETE FROM k").await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn equal_rows_without_a_key_are_changed_one_at_a_time() {
    let bed =
        Bed::bare_with("CREATE TABLE nn (a int, b int); ALTER TABLE nn REPLICA IDENTITY FULL")
            .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher
        .run(
            "INSERT INTO nn SELECT 1, NULL FROM generate_series(1, 5);
              INSERT INTO nn VALUES (NULL, NULL), (NULL, NULL)",
        )
        .await;
    let one = "(SELECT ctid FROM nn WHERE a = 1 AND b IS NULL LIMIT 1)";
    publisher
        .run(&format!("DELETE FROM nn WHERE ctid = {one}"))
        .await;
    publisher
        .run(&format!("UPDATE nn SET b = 5 WHERE ctid = {one}"))
        .await;
    publisher
        .run(&format!("DELETE FROM nn WHERE ctid = {one}"))
        .await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_composite_of_nulls_is_not_null_and_rows_without_columns_are_counted() {
    let bed = Bed::bare_with(
        "CREATE TYPE pair AS (x int, y text);
         CREATE TABLE c (a int, p pair); ALTER TABLE c REPLICA IDENTITY FULL;
         CREATE TABLE none (); ALTER TABLE none REPLICA IDENTITY FULL",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    bed.run_on_publisher(
        "INSERT INTO c VALUES (1, NULL), (1, (NULL, NULL)), (1, NULL), (1, (NULL, NULL));
             DELETE FROM c WHERE ctid = '(0,2)'; UPDATE c SET a = 2 WHERE ctid = '(0,4)';
             UPDATE c SET a = 3 WHERE ctid = '(0,1)';
             INSERT INTO none DEFAULT VALUES; INSERT INTO none DEFAULT VALUES;
             INSERT INTO none DEFAULT VALUES; DELETE FROM none WHERE ctid = '(0,2)'",
    )
    .await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn rows_are_found_by_domains_over_types_of_every_kind() {
    const DOMAINS: &[(&str, [&str; 3])] = &[
        ("mood", ["'calm'", "'angry'", "'sad'"]),
        ("mood_domain", ["'calm'", "'angry'", "'sad'"]),
        ("int[]", ["'{1,2}'", "'{NULL}'", "'{}'"]),
        ("pair", ["'(1,a)'", "'(,)'", "'(2,)'"]),
        ("int4range", ["'[1,5)'", "'empty'", "'(,)'"]),
        ("int4multirange", ["'{[1,5)}'", "'{}'", "'{(,)}'"]),
        ("numeric(6,2)", ["1.005", "'NaN'", "0"]),
    ];
    let bed = Bed::new().await.bare();
    let mut schema = "CREATE TYPE mood AS ENUM ('sad', 'calm', 'angry');
         CREATE TYPE pair AS (x int, y text); CREATE DOMAIN mood_domain AS mood;"
        .to_owned();
    let (mut insert, mut change) = (String::new(), String::new());
    for (number, (kind, [first, second, third])) in DOMAINS.iter().enumerate() {
        schema.push_str(&format!(
            "CREATE DOMAIN d{number} AS {kind};
             CREATE TABLE k{number} (d d{number} PRIMARY KEY, w int);
             CREATE TABLE f{number} (d d{number}, w int);
             ALTER TABLE f{number} REPLICA IDENTITY FULL;"
        ));
        for table in ["k", "f"] {
            insert.push_str(&format!(
                "INSERT INTO {table}{number} VALUES ({first}, 1), ({second}, 2);"
            ));
            change.push_str(&format!(
                "UPDATE {table}{number} SET w = -w; DELETE FROM {table}{number} WHERE w = -1;
                 UPDATE {table}{number} SET d = {third};"
            ));
        }
    }
    bed.both(&schema).await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run(&insert).await;
    publisher.run(&change).await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn identity_changes_on_the_way() {
    let bed =
        Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, u int NOT NULL UNIQUE, v int)").await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher
        .run("INSERT INTO t SELECT i, i, i FROM generate_series(1, 5) i")
        .await;
    for identity in ["FULL", "USING INDEX t_u_key", "DEFAULT", "FULL"] {
        publisher
            .run(&format!("ALTER TABLE t REPLICA IDENTITY {identity}"))
            .await;
        publisher
            .run("UPDATE t SET v = v + 1, u = u + 100 WHERE id < 4")
            .await;
        publisher.run("UPDATE t SET v = v WHERE id = 4").await;
        publisher
            .run("DELETE FROM t WHERE id = (SELECT max(id) FROM t)")
            .await;
    }
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn tables_whose_rows_cannot_be_found_well_are_told_before_the_first_row() {
    let bed = Bed::bare_with(
        "CREATE TABLE nothing (id int PRIMARY KEY); ALTER TABLE nothing REPLICA IDENTITY NOTHING;
         CREATE TABLE later (id int PRIMARY KEY DEFERRABLE);
         CREATE TABLE plain (id int);
         CREATE TABLE \"full\" (a int, b int); ALTER TABLE \"full\" REPLICA IDENTITY FULL;
         CREATE TABLE keyed (id int PRIMARY KEY); CREATE TABLE fine (id int PRIMARY KEY);
         CREATE TABLE half (a int, b int); ALTER TABLE half REPLICA IDENTITY FULL;
         CREATE INDEX ON half (b);
         CREATE TABLE made (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id) VIRTUAL);
         ALTER TABLE made REPLICA IDENTITY FULL;
         CREATE TABLE made_key (id int, g int GENERATED ALWAYS AS (id) STORED, PRIMARY KEY (id, g));
         CREATE TABLE made_beside (id int PRIMARY KEY, g int GENERATED ALWAYS AS (id) STORED)",
    )
    .await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run("ALTER TABLE keyed DROP CONSTRAINT keyed_pkey")
        .await;
    // A child may come before its parent; of this key it would be refused.
    subscriber
        .run(
            "CREATE TABLE child (p int CONSTRAINT to_fine REFERENCES fine);
             DO $$ DECLARE name text; BEGIN
                 FOR name IN SELECT tgname FROM pg_trigger WHERE tgrelid = 'child'::regclass LOOP
                     EXECUTE format('ALTER TABLE child ENABLE ALWAYS TRIGGER %I', name);
                 END LOOP;
             END $$",
        )
        .await;
    let refused = "public.later, public.nothing, public.plain";
    let hidden = "that are not published: public.made, public.made_key\n";
    let slow = [
        "no index of table \"public.full\" serves to find rows by all columns",
        "no index of table \"public.keyed\" serves to find rows by id",
    ];
    let mut pipeline = bed.set_up(&bed.config()).await;
    let check = pipeline.succeed(&["check"]).await.stdout;
    for part in slow.iter().chain([&refused, &hidden, &"child (to_fine)"]) {
        assert!(check.contains(part), "{part}: {check}");
    }
    for fits in ["public.fine", "public.half"] {
        assert!(!check.contains(fits), "{check}");
    }
    pipeline.start();
    pipeline
        .producer()
        .wait_for_log(event("no_replica_identity").with(refused))
        .await;
    pipeline
        .producer()
        .wait_for_log(event("identity_not_published").with(": public.made, public.made_key"))
        .await;
    pipeline
        .consumer()
        .wait_for_log(event("no_usable_index").with(": public.full, public.keyed"))
        .await;
    // All the same it arrives, and the publisher refuses what it said.
    let publisher = bed.publisher().await;
    publisher
        .run(
            "INSERT INTO nothing VALUES (1); INSERT INTO later VALUES (1);
             INSERT INTO plain VALUES (1);
             INSERT INTO \"full\" VALUES (1, 1), (1, 1), (2, NULL);
             INSERT INTO keyed VALUES (1), (2)",
        )
        .await;
    for table in ["nothing", "later", "plain", "made", "made_key"] {
        let update = format!("UPDATE {table} SET id = 2");
        assert!(publisher.batch_execute(&update).await.is_err(), "{update}");
    }
    publisher
        .run(
            "UPDATE \"full\" SET b = 3 WHERE ctid = '(0,2)'; DELETE FROM \"full\" WHERE a = 2;
             UPDATE keyed SET id = 3 WHERE id = 1; DELETE FROM keyed WHERE id = 2",
        )
        .await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_partition_keeps_its_identity_when_its_root_becomes_full() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    publisher
        .run("ALTER PUBLICATION everything SET (publish_via_partition_root = true)")
        .await;
    bed.both(
        "CREATE TABLE root (id int PRIMARY KEY, v int, note text) PARTITION BY RANGE (id);
         CREATE TABLE low PARTITION OF root FOR VALUES FROM (0) TO (100);
         CREATE TABLE high PARTITION OF root FOR VALUES FROM (100) TO (200);
         ALTER TABLE high REPLICA IDENTITY FULL; ALTER TABLE root REPLICA IDENTITY FULL;
         CREATE TABLE keyless (id int, v int) PARTITION BY RANGE (id);
         CREATE TABLE keyed PARTITION OF keyless (PRIMARY KEY (id)) FOR VALUES FROM (0) TO (9);
         CREATE TABLE fine (id int PRIMARY KEY) PARTITION BY RANGE (id);
         CREATE TABLE fine_1 PARTITION OF fine FOR VALUES FROM (0) TO (9);
         ALTER TABLE fine_1 REPLICA IDENTITY FULL",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let check = pipeline.succeed(&["check"]).await.stdout;
    let told = "partitions have a different replica identity from their root: public.keyless, \
                public.root";
    assert!(check.contains(told), "{check}");
    assert!(!check.contains("have no replica identity"), "{check}");
    pipeline
        .producer()
        .wait_for_log(event("partition_identity_differs").with(": public.keyless, public.root"))
        .await;
    publisher
        .run(
            "INSERT INTO root SELECT i, 0, 'n' FROM generate_series(1, 199) i;
             UPDATE root SET v = id, note = NULL WHERE id % 2 = 0;
             UPDATE root SET v = v + 1",
        )
        .await;
    // To the partition's own end, and to the other one.
    publisher
        .run(
            "DELETE FROM root WHERE id IN (51, 100);
             UPDATE root SET id = id + 1 WHERE id IN (50, 99)",
        )
        .await;
    publisher.run("DELETE FROM root WHERE id % 3 = 0").await;
    pipeline.finish_equal(&bed).await;
}

/// A key on the publisher and on the subscriber, and two values of it.
const KEYS: &[(&str, &str, [&str; 2])] = &[
    ("numeric", "numeric(9,2)", ["1.005", "2.001"]),
    (
        "timestamptz",
        "timestamptz(0)",
        ["2026-01-01 00:00:00.6+00", "2026-01-02 00:00:00.1+00"],
    ),
    (
        "interval",
        "interval hour to minute",
        ["1:02:03", "2:03:04"],
    ),
    ("numeric[]", "numeric(9,1)[]", ["{1.25}", "{2.34}"]),
    ("varchar", "varchar(5)", ["ab", "abc"]),
    ("char(10)", "varchar(5)", ["ab", "abc"]),
];

#[tokio::test]
async fn rows_are_found_where_the_subscriber_rounds() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    for (number, (published, held, _)) in KEYS.iter().enumerate() {
        for (session, kind) in [(&publisher, published), (&subscriber, held)] {
            session
                .run(&format!(
                    "CREATE TABLE k{number} (k {kind} PRIMARY KEY, v int);
                     CREATE TABLE f{number} (k {kind}, v int);
                     ALTER TABLE f{number} REPLICA IDENTITY FULL"
                ))
                .await;
        }
    }
    let mut pipeline = bed
        .pipeline_with(bed.config().text("consumer", "allow_narrowing", "*"))
        .await;
    for (number, (_, _, [first, second])) in KEYS.iter().enumerate() {
        for table in [format!("k{number}"), format!("f{number}")] {
            publisher
                .run(&format!("INSERT INTO {table} VALUES ('{first}', 0)"))
                .await;
            publisher
                .run(&format!("UPDATE {table} SET v = 1 WHERE v = 0"))
                .await;
            publisher
                .run(&format!("UPDATE {table} SET k = '{second}'"))
                .await;
            publisher.run(&format!("DELETE FROM {table}")).await;
        }
    }
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn rows_that_only_their_index_tells_apart() {
    let bed = Bed::bare_with(
        "CREATE COLLATION insensitive (provider = icu, locale = 'und-u-ks-level2',
                                       deterministic = false);
         CREATE TABLE n (name text COLLATE insensitive NOT NULL, v int);
         CREATE UNIQUE INDEX n_name ON n (name COLLATE \"C\");
         ALTER TABLE n REPLICA IDENTITY USING INDEX n_name",
    )
    .await;
    // Values of a domain bring its collation along, whatever that of the column is.
    bed.both(
        "CREATE DOMAIN loose AS text COLLATE insensitive;
         CREATE TABLE d (name loose COLLATE \"default\" PRIMARY KEY, v int);
         CREATE TABLE f (name loose COLLATE \"default\", v int);
         ALTER TABLE f REPLICA IDENTITY FULL;
         CREATE DOMAIN strict AS text COLLATE \"C\";
         CREATE TABLE s (name strict COLLATE \"POSIX\" PRIMARY KEY, v int)",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    for table in ["n", "d", "f", "s"] {
        publisher
            .run(&format!(
                "INSERT INTO {table} VALUES ('kim', 1), ('KIM', 2), ('Kim', 3)"
            ))
            .await;
        publisher
            .run(&format!("DELETE FROM {table} WHERE v = 1"))
            .await;
        publisher
            .run(&format!("UPDATE {table} SET v = 4 WHERE v = 3"))
            .await;
    }
    pipeline.finish_equal(&bed).await;
}
