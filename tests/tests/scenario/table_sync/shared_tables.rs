//! A stream removes only its own rows and columns from the subscriber's tables.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;

use crate::ddl::commands::assert_has;
use crate::ddl::replicating;

const USAGE: i32 = 2;
const SUBSCRIBER_SHAPE: i32 = 26;

/// Sets up a stream from `other` into the subscriber of `bed`. Its rows are written by hand.
async fn add_stream(bed: &Bed, other: &Bed) -> Pipeline {
    let mut config = other.config();
    config.text("subscriber", "url", &bed.subscriber_url);
    other.set_up(&config).await
}

async fn publish(bed: &Bed, tables: &str) {
    let sql = format!("DROP PUBLICATION everything; CREATE PUBLICATION everything FOR {tables}");
    bed.run_on_publisher(&sql).await;
}

async fn start(bed: &Bed, config: &Config) -> Pipeline {
    let pipeline = bed.pipeline_with(config).await;
    pipeline.catch_up().await;
    pipeline
}

async fn list_rows(session: &Session, table: &str) -> String {
    let select = format!("SELECT coalesce(string_agg(r::text, ' ' ORDER BY r), '') FROM {table} r");
    session.value(&select).await
}

/// Runs `sql` on the publisher, and returns the error with which the consumer exits.
async fn expect_stop(bed: &Bed, pipeline: &mut Pipeline, sql: &str, parts: &[&str]) -> String {
    bed.run_on_publisher(sql).await;
    let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
    assert_has(&message, parts);
    message
}

/// Runs the command at the end of the error's hint, and starts the consumer again.
async fn skip(pipeline: &mut Pipeline, message: &str) {
    let (_, command) = message.rsplit_once("walbraid skip --lsn ").unwrap();
    let lsn = command.split_whitespace().next().unwrap();
    pipeline.succeed(&["skip", "--lsn", lsn]).await;
    restart(pipeline).await;
}

async fn restart(pipeline: &mut Pipeline) {
    pipeline.start_consumer();
    (pipeline.consumer()).expect_event("table_out_of_sync");
    pipeline.catch_up().await;
}

#[tokio::test]
async fn a_truncate_stops_at_a_table_that_another_stream_fills() {
    let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
    let subscriber = bed.subscriber().await;
    let create = "CREATE TABLE merged (id int PRIMARY KEY)";
    bed.both(&format!("{create}; CREATE TABLE own (id int)"))
        .await;
    other.run_on_publisher(create).await;
    let mut pipeline = start(&bed, &bed.config()).await;
    let rows = "INSERT INTO merged VALUES (1); INSERT INTO own VALUES (1)";
    bed.run_on_publisher(rows).await;
    pipeline.catch_up().await;
    // The consumer has mapped the table before the other stream exists.
    add_stream(&bed, &other).await;
    subscriber.run("INSERT INTO merged VALUES (100)").await;
    bed.run_on_publisher("TRUNCATE own").await;
    let parts = ["cannot truncate table public.merged", &other.name];
    let message = expect_stop(&bed, &mut pipeline, "TRUNCATE merged", &parts).await;
    assert_eq!(list_rows(&subscriber, "own").await, "");
    skip(&mut pipeline, &message).await;
    assert_eq!(list_rows(&subscriber, "merged").await, "(1) (100)");

    let reload = "INSERT INTO merged VALUES (3); TRUNCATE merged; INSERT INTO merged VALUES (2)";
    expect_stop(&bed, &mut pipeline, reload, &parts).await;
    subscriber.run("DELETE FROM merged").await;
    restart(&mut pipeline).await;
    assert_eq!(list_rows(&subscriber, "merged").await, "(2)");
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_stream_that_skips_a_table_does_not_share_it() {
    let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
    let create = "CREATE TABLE t (id int PRIMARY KEY)";
    bed.both(&format!("{create}; INSERT INTO t VALUES (1)"))
        .await;
    other.run_on_publisher(create).await;
    let mut config = other.config();
    config.text("subscriber", "url", &bed.subscriber_url).set(
        "consumer",
        "exclude_tables",
        "['t']",
    );
    let mut skipping = start(&other, &config).await;
    let mut pipeline = start(&bed, &bed.config()).await;
    let is_recorded = "SELECT bool_or(convert_from(baseline, 'UTF8')::jsonb ? 'excluded')
                       FROM walbraid.inventories";
    bed.subscriber().await.await_true(is_recorded).await;
    bed.run_on_publisher("TRUNCATE t").await;
    pipeline.finish_equal(&bed).await;
    skipping.terminate().await;
}

#[tokio::test]
async fn a_resync_keeps_the_subscribers_own_values_in_a_table_without_a_key() {
    let bed = Bed::new().await.bare();
    let subscriber = bed.subscriber().await;
    let create = "CREATE TABLE t (key int, v text);
                  INSERT INTO t VALUES (1, NULL), (1, NULL), (2, 'b')";
    bed.both(create).await;
    let number = "INSERT INTO t VALUES (3, 'c'); ALTER TABLE t ADD n serial PRIMARY KEY";
    subscriber.run(number).await;
    let missed = "INSERT INTO t VALUES (2, 'b')";
    bed.run_on_publisher(missed).await;
    publish(&bed, "TABLE t WITH (publish = 'insert')").await;
    let mut pipeline = start(&bed, &bed.config()).await;
    pipeline.succeed(&["resync", "t", "--yes"]).await;
    pipeline.catch_up().await;
    let rows = list_rows(&subscriber, "(SELECT key, v, least(n, 5) FROM t)").await;
    assert_eq!(rows, "(1,,1) (1,,2) (2,b,3) (2,b,5)");
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_table_that_is_published_in_part_is_not_reversed() {
    let bed = Bed::bare_with(
        "CREATE TABLE people (id int PRIMARY KEY, card text);
         CREATE TABLE whole (id int PRIMARY KEY); CREATE TABLE orders (tenant int PRIMARY KEY)",
    )
    .await;
    publish(&bed, "TABLE people (id), orders WHERE (tenant = 1), whole").await;
    let mut pipeline = start(&bed, &bed.config()).await;
    let cutover = ["cutover", "--quiet-period", "0", "--reverse"];
    let report = pipeline.exit_with(8, &cutover).await.stdout;
    let parts = [
        "public.orders (it has a row filter)",
        "public.people (a column list or an exclusion leaves columns out)",
        "Cut over without --reverse.",
    ];
    assert_has(&report, &parts);
    assert!(!report.contains("public.whole"), "{report}");
    pipeline.succeed(&cutover[..3]).await;
    pipeline.await_end().await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_drop_or_a_rename_stops_at_a_table_that_another_stream_fills() {
        let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
        let subscriber = bed.subscriber().await;
        let create = "CREATE SCHEMA s; SET search_path = s;
            CREATE TYPE pair AS (x int, y int); CREATE TYPE mood AS ENUM ('ok');
            CREATE TABLE t (id int PRIMARY KEY, a text, b text, n numeric, p pair, m mood)
                PARTITION BY RANGE (id);
            CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (50);
            CREATE TABLE high PARTITION OF t DEFAULT";
        bed.both(create).await;
        other.run_on_publisher(create).await;
        let via_root = "ALTER PUBLICATION everything SET (publish_via_partition_root)";
        bed.run_on_publisher(via_root).await;
        let mut pipeline = start(&bed, &replicating(&bed)).await;
        add_stream(&bed, &other).await;
        let mut table = "s.t";
        for (command, refused, renamed) in [
            ("CREATE TABLE s.x (); TRUNCATE s.t", "truncate table", None),
            ("ALTER TABLE s.t DROP a", "drop column \"a\" of", None),
            ("ALTER TABLE s.t RENAME b TO c", "rename column \"b\"", None),
            ("ALTER TABLE s.t ALTER n TYPE int", "change a column", None),
            ("ALTER TYPE s.pair DROP ATTRIBUTE y", "drop attribute", None),
            ("ALTER TYPE s.mood RENAME VALUE 'ok' TO 'z'", "rename", None),
            ("ALTER TABLE s.t DETACH PARTITION s.low", "detach", None),
            ("ALTER TABLE s.t RENAME TO u", "rename table", Some("s.u")),
            ("ALTER SCHEMA s RENAME TO z", "rename table", Some("z.u")),
            ("DROP TABLE z.u", "drop table", None),
        ] {
            let insert = format!("INSERT INTO {table} (id) VALUES (100) ON CONFLICT DO NOTHING");
            subscriber.run(&insert).await;
            let before = list_rows(&subscriber, table).await;
            let parts = [&format!("cannot {refused}"), &*other.name];
            expect_stop(&bed, &mut pipeline, command, &parts).await;
            assert_eq!(list_rows(&subscriber, table).await, before, "{command}");
            subscriber.run(command).await;
            restart(&mut pipeline).await;
            table = renamed.unwrap_or(table);
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn two_shards_create_the_same_table_in_turn_or_at_once() {
        let bed = Bed::new().await.bare();
        let other = Bed::new().await.bare();
        let subscriber = bed.subscriber().await;
        let mut config = replicating(&other);
        config.text("subscriber", "url", &bed.subscriber_url);
        let mut shards = Vec::new();
        for (shard, mut config) in [(&bed, replicating(&bed)), (&other, config)] {
            config.set("consumer", "lock_timeout_ms", 100_000);
            shards.push((shard.publisher().await, start(shard, &config).await));
        }
        let create = |table: &str, id: usize| {
            format!(
                "CREATE TABLE {table} (id serial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY,
                     v varchar(9) DEFAULT 'a' CHECK (v IN ('a', 'b')));
                 CREATE INDEX ON {table} (v); INSERT INTO {table} VALUES ({id})"
            )
        };
        for (id, (publisher, pipeline)) in shards.iter().enumerate() {
            publisher.run(&create("t", id)).await;
            pipeline.catch_up().await;
        }
        assert_eq!(list_rows(&subscriber, "t").await, "(0,1,a) (1,1,a)");

        // Neither stream can commit before the other one has reached its CREATE TABLE.
        let blocker = bed.subscriber().await;
        blocker.run("BEGIN; LOCK t IN SHARE MODE").await;
        for (id, (publisher, _)) in shards.iter().enumerate() {
            let migration = format!("{}; UPDATE t SET v = 'b'", create("u", id));
            publisher.run(&migration).await;
        }
        let both_wait = "SELECT count(*) = 2 FROM pg_stat_activity WHERE wait_event_type = 'Lock'
                         AND datname = current_database() AND application_name LIKE '%ddl'";
        subscriber.await_true(both_wait).await;
        blocker.run("COMMIT").await;
        for (_, pipeline) in &shards {
            pipeline.catch_up().await;
        }
        assert_eq!(list_rows(&subscriber, "u").await, "(0,1,a) (1,1,a)");
        for (publisher, pipeline) in &shards {
            publisher.run("ALTER TABLE u ADD c int DEFAULT 7").await;
            pipeline.catch_up().await;
        }
        assert_eq!(list_rows(&subscriber, "u").await, "(0,1,a,7) (1,1,a,7)");
        for table in ["walbraid.out_of_sync", "walbraid.ddl_reports"] {
            let found = subscriber.rows(&format!("TABLE {table}")).await;
            assert!(found.is_empty(), "{found:?}");
        }

        let (publisher, mut first) = shards.remove(0);
        publisher
            .run("CREATE TABLE w (a int NOT NULL, b int PRIMARY KEY)")
            .await;
        first.finish().await;
        let unequal = "CREATE TABLE w (a int PRIMARY KEY, b int NOT NULL)";
        let parts = ["another stream fills it", "w_pkey"];
        expect_stop(&other, &mut shards[0].1, unequal, &parts).await;
    }

    #[tokio::test]
    async fn commands_keep_the_rows_tables_and_columns_of_another_stream() {
        let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE merged (id int PRIMARY KEY); CREATE TABLE own (id int PRIMARY KEY)")
            .await;
        let theirs = "CREATE TABLE theirs AS SELECT 1 AS id";
        let merged = "CREATE TABLE merged (id int PRIMARY KEY, note text)";
        (other.run_on_publisher(&format!("{theirs}; {merged}"))).await;
        (subscriber.run(&format!("{theirs}; ALTER TABLE merged ADD note text"))).await;
        let mut pipeline = start(&bed, &bed.config()).await;
        (pipeline.consumer()).expect_event("table_out_of_sync");
        add_stream(&bed, &other).await;
        publisher.run("INSERT INTO merged VALUES (1), (2)").await;
        pipeline.catch_up().await;
        let local = "DELETE FROM merged WHERE id = 2; INSERT INTO merged VALUES (100, 'theirs');
                     INSERT INTO own VALUES (100); CREATE TABLE stray ()";
        subscriber.run(local).await;

        let refused = pipeline.run(&["resync", "merged", "--yes"]).await;
        assert_has(&refused.stops(USAGE), &[&other.name, "--ignore-extra"]);
        let repair = ["verify", "--repair", "--yes", "--ignore-extra"];
        let refused = pipeline.run(&repair[..3]).await;
        assert_has(&refused.stdout, &["cannot repair table public.merged"]);
        assert_eq!(list_rows(&subscriber, "own").await, "");
        let all = pipeline.succeed(&["resync", "--all", "--yes"]).await;
        assert_has(&all.stdout, &["marked table public.merged"]);
        pipeline.catch_up().await;
        let marks = "(SELECT table_name, cause FROM walbraid.out_of_sync)";
        let both = "(merged,different) (merged,withheld)";
        assert_eq!(list_rows(&subscriber, marks).await, both);
        pipeline.succeed(&repair).await;
        assert_eq!(list_rows(&subscriber, marks).await, "(merged,withheld)");
        let apply = ["schema", "apply", "--allow-drop", "--yes"];
        pipeline.succeed(&apply).await;
        subscriber
            .assert_true("SELECT to_regclass('stray') IS NULL")
            .await;
        assert_eq!(list_rows(&subscriber, "theirs").await, "(1)");
        let rows = list_rows(&subscriber, "merged").await;
        assert_eq!(rows, "(1,) (2,) (100,theirs)");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_migration_keeps_the_values_of_a_column_that_only_the_subscriber_has() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        for table in ["noted", "blank"] {
            (bed.both(&format!(
                "CREATE TABLE {table} (id int PRIMARY KEY, v text)"
            )))
            .await;
            (publisher.run(&format!("INSERT INTO {table} VALUES (1, 'abc')"))).await;
            (subscriber.run(&format!("ALTER TABLE {table} ADD note text DEFAULT 'none'"))).await;
        }
        let mut pipeline = start(&bed, &replicating(&bed)).await;
        (pipeline.consumer()).expect_event("table_out_of_sync");
        subscriber.run("UPDATE noted SET note = 'mine'").await;
        let rewrite = "ALTER TABLE noted ALTER v TYPE text USING upper(v);
                       ALTER TABLE blank ALTER v TYPE text USING upper(v)";
        publisher.run(rewrite).await;
        publisher.run("INSERT INTO noted VALUES (2, 'NEW')").await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, "blank").await, "(1,ABC,none)");
        let rows = "(1,abc,mine) (2,NEW,none)";
        assert_eq!(list_rows(&subscriber, "noted").await, rows);
        let status = pipeline.run(&["status"]).await.stdout;
        assert_has(&status, &["public.noted", "values of column \"note\""]);
        pipeline.succeed(&["resync", "noted", "--yes"]).await;
        pipeline.catch_up().await;
        let rows = "(1,ABC,mine) (2,NEW,none)";
        assert_eq!(list_rows(&subscriber, "noted").await, rows);

        let namesake = "ALTER TABLE noted ADD note text DEFAULT 'theirs'";
        publisher.run(namesake).await;
        pipeline.catch_up().await;
        assert_eq!(list_rows(&subscriber, "noted").await, rows);
        let status = pipeline.run(&["status"]).await.stdout;
        assert_has(&status, &["the publisher has added a column"]);

        // Without a cast, the table would have to be emptied first.
        subscriber.run("UPDATE blank SET note = 'mine'").await;
        let retype = "ALTER TABLE blank ALTER v TYPE int USING length(v)";
        expect_stop(&bed, &mut pipeline, retype, &["cannot change"]).await;
        assert_eq!(list_rows(&subscriber, "blank").await, "(1,ABC,mine)");
    }

    #[tokio::test]
    async fn a_filtered_stream_leaves_the_other_tenants_alone() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE orders (tenant int PRIMARY KEY, v text)")
            .await;
        publish(&bed, "TABLE orders WHERE (tenant = 1)").await;
        let mut pipeline = start(&bed, &replicating(&bed)).await;
        (pipeline.consumer()).expect_event("table_out_of_sync");
        let insert = "INSERT INTO orders VALUES (1)";
        for sql in [insert, "TRUNCATE orders", insert] {
            publisher.run(sql).await;
        }
        pipeline.catch_up().await;
        subscriber.run("INSERT INTO orders VALUES (2)").await;
        let why = "rows outside its row filter";
        let refused = pipeline.run(&["resync", "orders", "--yes"]).await;
        assert_has(&refused.stops(USAGE), &[why]);
        let refused = pipeline.run(&["verify", "--repair", "--yes"]).await;
        assert_has(&refused.stdout, &[why]);
        let widen = "ALTER PUBLICATION everything SET TABLE orders WHERE (tenant IN (1, 3))";
        publisher.run(widen).await;
        let waited = pipeline.succeed(&["wait", "--timeout", "100"]).await;
        assert_has(&waited.stderr, &[why]);
        let message = expect_stop(&bed, &mut pipeline, "TRUNCATE orders", &[why]).await;
        skip(&mut pipeline, &message).await;
        expect_stop(&bed, &mut pipeline, "ALTER TABLE orders DROP v", &[why]).await;
        assert_eq!(list_rows(&subscriber, "orders").await, "(1,) (2,)");
    }

    #[tokio::test]
    async fn a_drop_stops_at_a_local_table_or_partition() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both(
            "CREATE TABLE t (id int PRIMARY KEY, a text, b text) PARTITION BY RANGE (id);
             CREATE TABLE low PARTITION OF t FOR VALUES FROM (0) TO (50);
             CREATE TABLE parent (id int, x int); CREATE SCHEMA later;
             CREATE TABLE later.namesake (id int)",
        )
        .await;
        publish(&bed, "TABLES IN SCHEMA public").await;
        let mut pipeline = start(&bed, &replicating(&bed)).await;
        (pipeline.consumer()).expect_event("table_out_of_sync");
        publisher.run("INSERT INTO t VALUES (1)").await;
        publisher.run("ALTER TABLE t DROP a").await;
        pipeline.catch_up().await;
        let local = "CREATE TABLE archive PARTITION OF t DEFAULT; INSERT INTO t VALUES (100, 'b');
                     CREATE TABLE kid () INHERITS (parent); INSERT INTO kid VALUES (1, 2);
                     INSERT INTO later.namesake VALUES (100)";
        subscriber.run(local).await;
        (publisher.run("ALTER PUBLICATION everything ADD TABLE later.namesake")).await;
        for (command, why) in [
            ("DROP TABLE later.namesake", "had rows before"),
            ("ALTER TABLE parent DROP x", "child public.kid has rows"),
            ("ALTER TABLE t DROP b", "child public.archive has rows"),
            ("DROP TABLE t", "child public.archive has rows"),
        ] {
            let message = expect_stop(&bed, &mut pipeline, command, &[why]).await;
            skip(&mut pipeline, &message).await;
        }
        assert_eq!(list_rows(&subscriber, "later.namesake").await, "(100)");
        assert_eq!(list_rows(&subscriber, "archive").await, "(100,b)");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_truncate_does_not_cascade_to_the_table_of_a_subscription() {
        let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
        let subscriber = bed.subscriber().await;
        bed.both("CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1)")
            .await;
        (other.run_on_publisher("CREATE TABLE child (id int)")).await;
        let child = "CREATE TABLE child (id int REFERENCES parent); INSERT INTO child VALUES (1)";
        subscriber.run(child).await;
        let subscribe = format!(
            "CREATE SUBSCRIPTION native CONNECTION '{}' PUBLICATION everything
             WITH (enabled = false, create_slot = false, slot_name = NONE)",
            other.publisher_url
        );
        subscriber.run(&subscribe).await;
        let mut config = bed.config();
        config.set("consumer", "truncate_cascade", true);
        let mut pipeline = start(&bed, &config).await;
        let parts = ["public.child", "subscription \"native\""];
        expect_stop(&bed, &mut pipeline, "TRUNCATE parent", &parts).await;
        assert_eq!(list_rows(&subscriber, "child").await, "(1)");
        subscriber.run("DROP SUBSCRIPTION native").await;
        restart(&mut pipeline).await;
        assert_eq!(list_rows(&subscriber, "child").await, "");
        pipeline.terminate().await;
    }
}
