//! Publications that show a part: of the rows, the columns, the tables, the operations.

use walbraid_tests::bed::Bed;
use walbraid_tests::oracle;
use walbraid_tests::text::AssertText;

use crate::case::Step::{Both, Run};
use crate::case::{Case, alike, apart, make, work};

/// A table or two, with what publishes them.
struct Published {
    /// What stands behind CREATE PUBLICATION: a name first.
    by: &'static [&'static str],
    case: Case,
    /// A query of the subscriber with its answer, where both sides are not to be equal.
    otherwise: Option<(&'static str, &'static str)>,
}

const fn equal(by: &'static [&'static str], case: Case) -> Published {
    let otherwise = None;
    Published {
        by,
        case,
        otherwise,
    }
}

const CASES: &[Published] = &[
    equal(
        &["filtered FOR TABLE filtered WHERE (id > 10)"],
        alike(
            "CREATE TABLE filtered (id int PRIMARY KEY, v int, note text)",
            &[
                Run("INSERT INTO filtered SELECT i, i, 'x' FROM generate_series(1, 30) i"),
                // Updates that become inserts, and deletes.
                Run("UPDATE filtered SET id = id + 100 WHERE id BETWEEN 5 AND 10"),
                Run("UPDATE filtered SET id = id - 100 WHERE id IN (20, 25)"),
                Run("UPDATE filtered SET v = 1; DELETE FROM filtered WHERE id % 3 = 0"),
            ],
        ),
    ),
    equal(
        &["whole FOR TABLE whole WHERE (v > 10 AND note IS NOT NULL)"],
        alike(
            "CREATE TABLE whole (id int PRIMARY KEY, v int, note text);
             ALTER TABLE whole REPLICA IDENTITY FULL",
            &[
                Run("INSERT INTO whole SELECT i, i, 'x' FROM generate_series(1, 30) i"),
                Run("UPDATE whole SET v = v + 10 WHERE id BETWEEN 5 AND 10"),
                Run("UPDATE whole SET v = 0 WHERE id = 20"),
                Run("UPDATE whole SET note = NULL WHERE id = 22"),
                Run("UPDATE whole SET note = 'back' WHERE id = 22"),
                Run("DELETE FROM whole WHERE id % 3 = 0"),
            ],
        ),
    ),
    equal(
        &["listed FOR TABLE listed (b, id)"],
        apart(
            "CREATE TABLE listed (secret text, id int PRIMARY KEY, b int, more text)",
            "CREATE TABLE listed (b int, id int PRIMARY KEY)",
            &[
                Run("INSERT INTO listed SELECT 's', i, i FROM generate_series(1, 30) i"),
                Run("UPDATE listed SET secret = 't'; UPDATE listed SET b = 2 WHERE id < 4"),
                Run("UPDATE listed SET id = id + 100 WHERE id < 4; DELETE FROM listed WHERE b = 8"),
            ],
        ),
    ),
    equal(
        &["own FOR TABLES IN SCHEMA own"],
        alike(
            "CREATE SCHEMA own; CREATE TABLE own.a (id int PRIMARY KEY)",
            &[
                Run("INSERT INTO own.a VALUES (1)"),
                Both("CREATE TABLE own.late (id int PRIMARY KEY); CREATE TABLE moves (id int)"),
                Run("INSERT INTO own.late VALUES (1)"),
                Both("ALTER TABLE moves SET SCHEMA own"),
                Run("INSERT INTO own.moves VALUES (2)"),
            ],
        ),
    ),
    equal(
        &["made FOR TABLE made WITH (publish_generated_columns = stored)"],
        apart(
            "CREATE TABLE made (id int PRIMARY KEY, a int,
                 g int GENERATED ALWAYS AS (a * 2) STORED)",
            "CREATE TABLE made (id int PRIMARY KEY, a int, g int)",
            &[
                Run("INSERT INTO made SELECT i, i FROM generate_series(1, 5) i"),
                Run("UPDATE made SET a = 0 WHERE id = 2; DELETE FROM made WHERE id = 3"),
            ],
        ),
    ),
    equal(
        &["found FOR TABLE found (id, g)"],
        apart(
            "CREATE TABLE found (id int, g int GENERATED ALWAYS AS (id * 2) STORED NOT NULL UNIQUE);
             ALTER TABLE found REPLICA IDENTITY USING INDEX found_g_key",
            "CREATE TABLE found (id int, g int PRIMARY KEY)",
            &[
                Run("INSERT INTO found SELECT i FROM generate_series(1, 5) i"),
                Run("UPDATE found SET id = 100 WHERE id = 2; DELETE FROM found WHERE id = 3"),
            ],
        ),
    ),
    Published {
        by: &[
            "low FOR TABLE twice WHERE (id < 10)",
            "high FOR TABLE twice WHERE (id > 20)",
        ],
        case: alike(
            "CREATE TABLE twice (id int PRIMARY KEY)",
            &[
                Run("INSERT INTO twice SELECT generate_series(1, 30)"),
                Run("UPDATE twice SET id = id + 50 WHERE id < 3; DELETE FROM twice WHERE id = 4"),
                Run("UPDATE twice SET id = 100 - id WHERE id = 15"),
                Run("UPDATE twice SET id = 15 WHERE id = 3"),
            ],
        ),
        otherwise: Some((
            "SELECT string_agg(id::text, ' ' ORDER BY id) FROM twice",
            "5 6 7 8 9 21 22 23 24 25 26 27 28 29 30 51 52 85",
        )),
    },
    Published {
        by: &["kept FOR TABLE kept WITH (publish = 'insert')"],
        case: alike(
            "CREATE TABLE kept (id int PRIMARY KEY, v int)",
            &[
                Run("INSERT INTO kept SELECT i, i FROM generate_series(1, 5) i"),
                Run("UPDATE kept SET v = 0; DELETE FROM kept"),
                Run("INSERT INTO kept VALUES (6, 6); TRUNCATE kept"),
            ],
        ),
        otherwise: Some(("SELECT sum(v) FROM kept", "21")),
    },
    Published {
        by: &["changed FOR TABLE changed WITH (publish = 'update, delete')"],
        case: alike(
            "CREATE TABLE changed (id int PRIMARY KEY, v int);
             INSERT INTO changed VALUES (1, 1), (2, 2), (3, 3)",
            &[
                Run("INSERT INTO changed VALUES (4, 4); UPDATE changed SET v = 0 WHERE id = 2"),
                Run("DELETE FROM changed WHERE id = 3; TRUNCATE changed"),
            ],
        ),
        otherwise: Some((
            "SELECT string_agg(id || ':' || v, ' ' ORDER BY id) FROM changed",
            "1:1 2:0",
        )),
    },
];

/// The walsender would refuse them at the first row, for good.
#[tokio::test]
async fn publications_that_contradict_each_other_are_refused_before_there_is_a_slot() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let publisher = bed.publisher().await;
    publisher
        .run("CREATE PUBLICATION part FOR TABLE t (id)")
        .await;
    let mut config = bed.config();
    config.text("publisher", "publication", "everything, part");
    let mut pipeline = bed.not_set_up(&config);
    let message = pipeline.fail(15, &["setup"]).await;
    message.assert_has(&["column lists for table public.t"]);
    let checked = pipeline.exit_with(15, &["check"]).await.stdout;
    checked.assert_has(&["column lists for table public.t"]);
    publisher.run("ALTER PUBLICATION part SET TABLE t").await;
    pipeline.succeed(&["setup"]).await;

    pipeline.spawn_producer().await_event("lanes_claimed").await;
    publisher
        .run("ALTER PUBLICATION part SET TABLE t (id)")
        .await;
    publisher.run("INSERT INTO t VALUES (1, 1)").await;
    let message = pipeline.producer().stops(15).await;
    for part in ["public.t", "the same column list", "walbraid wait"] {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
    assert!(!message.contains("The publication exists now"), "{message}");

    publisher.run("ALTER PUBLICATION part SET TABLE t").await;
    let both = pipeline.config.clone();
    config.text("publisher", "publication", "everything");
    pipeline.config = bed.write(&config, "one");
    pipeline.start();
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    pipeline.config = both;
    pipeline.start_producer();
    publisher.run("INSERT INTO t VALUES (2, 2)").await;
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn of_each_publication_what_it_shows_arrives_and_nothing_else() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    publisher.run("DROP PUBLICATION everything").await;
    let mut names = Vec::new();
    for published in CASES {
        make(&bed, std::slice::from_ref(&published.case)).await;
        for by in published.by {
            publisher.run(&format!("CREATE PUBLICATION {by}")).await;
            names.extend(by.split(' ').next());
        }
    }
    let mut config = bed.config();
    config.text("publisher", "publication", &names.join(", "));
    let mut pipeline = bed.pipeline_with(&config).await;
    let cases = CASES.iter().map(|published| &published.case);
    work(&bed, &pipeline, cases).await;
    let subscriber = bed.subscriber().await;
    for published in CASES {
        let name = published.by[0].split(' ').next().unwrap();
        if let Some((query, expected)) = published.otherwise {
            let there = bed.subscriber().await.value(query).await;
            assert_eq!(there, expected, "{name}");
            continue;
        }
        let found = oracle::differences(&publisher, &subscriber, name).await;
        assert!(found.is_empty(), "{name}: {found:#?}");
    }
    pipeline.terminate().await;
}

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::commands::assert_has;

    const IS_BLOCKING: &str = "SELECT EXISTS (SELECT FROM pg_locks
        WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))";

    #[tokio::test]
    async fn commands_survive_a_table_that_is_dropped_while_they_list_it() {
        let bed = Bed::new().await.bare();
        let (publisher, pipeline) = (bed.publisher().await, bed.not_set_up(&bed.config()));
        let commands: [&[&str]; 3] = [&["setup"], &["check"], &["schema", "diff"]];
        for command in commands {
            publisher.run("CREATE TABLE old (id int PRIMARY KEY)").await;
            publisher.run("BEGIN; DROP TABLE old").await;
            let commit = async {
                publisher.await_true(IS_BLOCKING).await;
                publisher.run("COMMIT").await;
            };
            let (outcome, ()) = tokio::join!(pipeline.run(command), commit);
            outcome.expect(0);
            // `setup` met the only published table. The later commands meet one of two.
            bed.both("CREATE TABLE IF NOT EXISTS t (id int PRIMARY KEY)")
                .await;
        }
    }

    #[tokio::test]
    async fn a_stream_without_tables_is_healthy_only_in_an_empty_database() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let publish = "DROP PUBLICATION everything;
                       CREATE PUBLICATION everything FOR TABLES IN SCHEMA public";
        publisher.run(publish).await;
        let mut pipeline = bed.pipeline_with(&bed.config()).await;
        let strict = ["status", "--strict"];
        let report_of_empty = until("the stream is healthy", PATIENCE, async || {
            let outcome = pipeline.run(&strict).await;
            (outcome.code == 0).then_some(outcome.stdout)
        })
        .await;

        let create = "CREATE SCHEMA shop; CREATE TABLE shop.t (id int PRIMARY KEY)";
        bed.both(create).await;
        let cutover = ["cutover", "--check"];
        for (command, code) in [(&strict[..], 4), (&["check"], 0), (&cutover, 8)] {
            let report = pipeline.exit_with(code, command).await.stdout;
            assert_has(&report, &["has no tables", "shop.t"]);
        }
        assert_has(&report_of_empty, &["no table is published"]);
        let accepted = ["cutover", "--check", "--accept=schema:publication"];
        let uncompared = pipeline.exit_with(8, &accepted).await.stdout;
        assert_has(&uncompared, &["no table was compared"]);
        let declined = [&accepted[..], &["--no-verify"]].concat();
        pipeline.succeed(&declined).await;

        let add = "ALTER PUBLICATION everything ADD TABLES IN SCHEMA shop";
        publisher.run(add).await;
        pipeline.catch_up().await;
        let report = pipeline.succeed(&strict).await.stdout;
        assert_has(&report, &["is healthy: lag"]);
        pipeline.terminate().await;
    }
}
